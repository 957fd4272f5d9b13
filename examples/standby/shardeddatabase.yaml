# A standby of examples/postgresql, for another Kubernetes cluster. docs/sharded-database/standby.md explains it.
apiVersion: quartet.dev/v1alpha1
kind: ShardedDatabase
metadata: {name: store}
spec:
  restore:
    s3: {bucket: quartet-backups, prefix: prod, secretRef: {name: source-bucket}} # the key only reads
    follow: true # false promotes it
  version: "17"
  shards: 1
  replicasPerShard: 2
  storage: {size: 50Gi}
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
  backup: # begins after the promotion
    s3: {bucket: quartet-backups, prefix: promoted, secretRef: {name: backup-bucket}}
    keepFor: 14d
  networkPolicy:
    clients:
      from: # your application, Prometheus and the console
        - podSelector: {matchLabels: {store-client: "true"}}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: quartet-system}}
          podSelector: {matchLabels: {app.kubernetes.io/name: quartet-console}}
  deletionPolicy: Retain
