# For the programs that run their own tests in a second database.
kind: ShardedDatabase
metadata: {name: store}
spec:
  shards: 2
  replicasPerShard: 0
  databases: [{name: polls}, {name: test_polls}, {name: blog}, {name: test_blog}]
  users:
    - {name: polls, database: polls, alsoDatabases: [test_polls]}
    - {name: blog, database: blog, alsoDatabases: [test_blog]}
  sharding:
    - {table: polls_choice, column: id, hash: {}}
    - {table: posts, column: id, hash: {}}
