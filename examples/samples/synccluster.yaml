apiVersion: quartet.dev/v1alpha1
kind: SyncCluster
metadata:
  name: demo
spec:
  replicas: 3
  storage:
    size: 1Gi
