# One member, for trying things out. The Secret demo-token-app has the connection data.
apiVersion: quartet.dev/v1alpha1
kind: SyncCluster
metadata:
  name: demo
spec:
  replicas: 1
