apiVersion: quartet.dev/v1alpha1
kind: ShardedDatabase
metadata:
  name: orders
spec:
  shards: 2
  replicasPerShard: 1
  databases:
    - name: app
      initSql: "CREATE TABLE orders (id bigint PRIMARY KEY, item text NOT NULL)"
  sharding:
    - {table: orders, column: id, hash: {}}
  users:
    - {name: app, database: app}
