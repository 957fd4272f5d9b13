apiVersion: quartet.dev/v1alpha1
kind: StorageCluster
metadata:
  name: files
spec:
  replicas: 3
  copies: 3
  storage:
    size: 5Gi
  s3:
    buckets:
      - name: backups
    keys:
      - name: app
