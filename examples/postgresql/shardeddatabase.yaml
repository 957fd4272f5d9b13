# One PostgreSQL with two replicas, without sharding. docs/sharded-database.md explains it.
apiVersion: quartet.dev/v1alpha1
kind: ShardedDatabase
metadata: {name: store}
spec:
  version: "17"
  shards: 1
  replicasPerShard: 2
  storage: {size: 50Gi, maxSize: 500Gi} # the StorageClass must allow expansion
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  router:
    resources:
      requests: {cpu: 500m, memory: 1Gi}
      limits: {memory: 1Gi}
  parameters: {log_line_prefix: "%m [%p] %q%u@%d "} # with the user and the database
  databases: [{name: app, locale: en-US}] # the locale cannot be changed
  users: [{name: app, database: app}]
  tls: {enabled: true, required: true}
  backup:
    s3: {bucket: quartet-backups, prefix: prod, secretRef: {name: backup-bucket}}
    keepFor: 14d
  networkPolicy:
    clients:
      from: # your application, Prometheus and the console
        - podSelector: {matchLabels: {store-client: "true"}}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: quartet-system}}
          podSelector: {matchLabels: {app.kubernetes.io/name: quartet-console}}
  deletionPolicy: Retain
