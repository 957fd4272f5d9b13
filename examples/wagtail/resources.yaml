# The database, the cache and the file storage for docs/tutorial.md.
apiVersion: quartet.dev/v1alpha1
kind: StorageCluster
metadata: {name: cms-files}
spec:
  storage: {size: 1Gi}
  s3:
    buckets: [{name: media}, {name: backups}]
    keys:
      - {name: app, buckets: [media]}
      - {name: backup, buckets: [backups]}
  deletionPolicy: Delete
---
apiVersion: quartet.dev/v1alpha1
kind: SyncCluster
metadata: {name: cms-cache}
spec:
  cache:
    # Editors stay logged in if a member crashes.
    durableKeys: [":1:django.contrib.sessions.*"]
  deletionPolicy: Delete
---
apiVersion: quartet.dev/v1alpha1
kind: ShardedDatabase
metadata: {name: cms-db}
spec:
  shards: 1
  replicasPerShard: 1
  databases: [{name: app}]
  users: [{name: app, database: app}]
  backup:
    s3: {bucket: backups, secretRef: {name: cms-files-s3-backup}}
  deletionPolicy: Delete
