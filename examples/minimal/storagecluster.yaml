# One member with one copy of each file, for trying things out. Clients connect to files:8080.
apiVersion: quartet.dev/v1alpha1
kind: StorageCluster
metadata:
  name: files
spec:
  replicas: 1
