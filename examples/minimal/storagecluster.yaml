# One member with one copy of each file, for trying things out. The Secret files-token-app has the connection data.
apiVersion: quartet.dev/v1alpha1
kind: StorageCluster
metadata:
  name: files
spec:
  replicas: 1
