apiVersion: quartet.dev/v1alpha1
kind: ShardedDatabase
metadata: {name: store}
spec:
  shards: 2
  replicasPerShard: 0
  databases:
    - name: app
      initSql: |
        CREATE TABLE by_number (key bigint, number int, PRIMARY KEY (key, number));
        CREATE TABLE by_text (key text, number int, PRIMARY KEY (key, number));
        CREATE TABLE by_uuid (key uuid, number int, PRIMARY KEY (key, number));
        CREATE TABLE by_range (key int, number int, PRIMARY KEY (key, number));
        CREATE TABLE by_list (key text, number int, PRIMARY KEY (key, number));
        CREATE TABLE copied (key int, number int, PRIMARY KEY (key, number));
        CREATE TABLE unsharded (key int, number int, PRIMARY KEY (key, number));
  sharding:
    - {table: by_number, column: key, hash: {}}
    - {table: by_text, column: key, hash: {}}
    - {table: by_uuid, column: key, hash: {}}
    - {table: by_range, column: key, range: [{shard: 0, to: 10}, {shard: 1, from: 10}]}
    - {table: by_list, column: key, list: [{shard: 0, values: [r0, r1]}, {shard: 1, values: [r2]}]}
  referenceTables: [copied]
  users: [{name: app, database: app}]
