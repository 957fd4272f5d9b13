apiVersion: quartet.dev/v1alpha1
kind: SyncCluster
metadata:
  name: buffer
spec:
  replicas: 3
