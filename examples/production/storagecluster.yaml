# Each of three zones has a copy of every file.
apiVersion: quartet.dev/v1alpha1
kind: StorageCluster
metadata:
  name: files
spec:
  replicas: 3
  copies: 3
  storage:
    size: 100Gi
    # storageClassName: one that allows expansion
  resources:
    requests: {cpu: 500m, memory: 2Gi}
    limits: {memory: 2Gi}
  scheduling:
    # priorityClassName: databases
    # Pods wait rather than share a node or a zone unevenly. Remove the second entry if your nodes have no zones.
    topologySpread:
      - {topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: DoNotSchedule, nodeTaintsPolicy: Honor}
      - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: DoNotSchedule, nodeTaintsPolicy: Honor}
  networkPolicy:
    clients:
      from:
        - podSelector: {matchLabels: {files-client: "true"}}
        # Prometheus and the console.
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: quartet-system}}
          podSelector: {matchLabels: {app.kubernetes.io/name: quartet-console}}
  deletionPolicy: Retain
