# One member, for trying things out. Clients connect to demo:8100.
apiVersion: quartet.dev/v1alpha1
kind: SyncCluster
metadata:
  name: demo
spec:
  replicas: 1
