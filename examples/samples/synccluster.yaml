apiVersion: quartet.dev/v1alpha1
kind: SyncCluster
metadata:
  name: demo
spec:
  replicas: 3
  partitions: 8 # shows how queues and keys are distributed; the default is 1
  storage:
    size: 1Gi
