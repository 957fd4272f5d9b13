apiVersion: quartet.dev/v1alpha1
kind: ShardedDatabase
metadata:
  name: store
spec:
  version: "15"
  shards: 2
  replicasPerShard: 1
  replication:
    applyDelay: 5s
  router:
    replicas: 3
  storage:
    size: 2Gi
  databases:
    - name: app
      initSql: "CREATE TABLE data (id bigint PRIMARY KEY, value text)"
  sharding:
    - table: data
      column: id
      range:
        - {shard: 0, from: 1, to: 6}
        - {shard: 1, from: 6}
  reads:
    from: replica
    maxLag: 10s
  users:
    - name: app
      database: app
