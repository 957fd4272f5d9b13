# One shard without replicas and one router, for trying things out. The Secret store-app has the connection data.
apiVersion: quartet.dev/v1alpha1
kind: ShardedDatabase
metadata:
  name: store
spec:
  version: "17"
  shards: 1
  replicasPerShard: 0
  router: {replicas: 1}
  databases: [{name: app}]
  users: [{name: app, database: app}]
