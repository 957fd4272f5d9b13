# Survives the loss of a zone without losing a confirmed write.
apiVersion: quartet.dev/v1alpha1
kind: ShardedDatabase
metadata:
  name: store
spec:
  version: "17"
  shards: 4 # a change needs moves.enabled
  replicasPerShard: 2
  storage:
    size: 50Gi
    # storageClassName: one that allows expansion
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  parameters:
    log_line_prefix: "%m [%p] %q%u@%d " # with the user and the database
  router:
    replicas: 3
    resources:
      requests: {cpu: 500m, memory: 1Gi}
      limits: {memory: 1Gi}
  databases:
    - name: app
      initSql: |
        CREATE TABLE countries (code text PRIMARY KEY, name text NOT NULL);
        CREATE TABLE customers (id bigint PRIMARY KEY, name text NOT NULL, country text REFERENCES countries);
        CREATE TABLE orders (customer bigint REFERENCES customers, id uuid, total numeric, PRIMARY KEY (customer, id));
  # A customer and their orders are on the same shard.
  sharding:
    - {table: customers, column: id, hash: {}}
    - {table: orders, column: customer, hash: {}}
  referenceTables: [countries]
  users: [{name: app, database: app}]
  tls: {enabled: true, required: true}
  backup:
    s3: {bucket: quartet-backups, prefix: prod, secretRef: {name: backup-bucket}}
    schedule: "40 3 * * *" # UTC
    keep: 7
    fullEvery: 7d # the backups between are differential
  scheduling:
    # priorityClassName: databases
    # Have room in three zones before you apply this: a member stays in the zone of its volume. Remove the second entry
    # if your nodes have no zones. DoNotSchedule could keep a pod from its volume when zones come or go.
    topologySpread:
      - {topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, nodeTaintsPolicy: Honor}
      - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, nodeTaintsPolicy: Honor}
  networkPolicy:
    clients:
      from:
        - podSelector: {matchLabels: {store-client: "true"}}
        # Prometheus and the console.
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: quartet-system}}
          podSelector: {matchLabels: {app.kubernetes.io/name: quartet-console}}
  deletionPolicy: Retain
