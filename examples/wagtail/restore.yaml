# A new database from the backups of cms-db.
apiVersion: quartet.dev/v1alpha1
kind: ShardedDatabase
metadata: {name: cms-restored}
spec:
  shards: 1
  replicasPerShard: 1
  databases: [{name: app}]
  users: [{name: app, database: app}]
  restore:
    s3: {bucket: backups, secretRef: {name: cms-files-s3-backup}}
    backup: latest
  deletionPolicy: Delete
