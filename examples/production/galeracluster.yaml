# Survives the loss of a zone.
apiVersion: quartet.dev/v1alpha1
kind: GaleraCluster
metadata:
  name: shop
spec:
  # Applying this to an existing cluster of 10.11 upgrades its data, and it cannot go back. To keep 10.11, remove the line first.
  version: "11.8"
  replicas: 3
  storage:
    size: 50Gi
    # storageClassName: one that allows expansion
  server:
    bufferPoolSize: auto # half of the memory
    gcacheSize: auto # 2% of the volume. A member that has missed less than this needs no full copy
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  proxy:
    replicas: 2
    resources:
      requests: {cpu: 100m, memory: 256Mi}
      limits: {memory: 256Mi}
  databases: [{name: app}]
  users: [{name: app, database: app}]
  tls: {enabled: true, required: true}
  backup:
    s3: {bucket: quartet-backups, prefix: prod, secretRef: {name: backup-bucket}}
    schedule: "30 3 * * *" # UTC
    keep: 7
  scheduling:
    # priorityClassName: databases
    # Have room in three zones before you apply this: a member stays in the zone of its volume. Remove the second entry
    # if your nodes have no zones. DoNotSchedule could keep a pod from its volume when zones come or go.
    topologySpread:
      - {topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, nodeTaintsPolicy: Honor}
      - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, nodeTaintsPolicy: Honor}
  networkPolicy:
    clients:
      from:
        - podSelector: {matchLabels: {shop-client: "true"}}
        # Prometheus and the console.
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: quartet-system}}
          podSelector: {matchLabels: {app.kubernetes.io/name: quartet-console}}
  deletionPolicy: Retain
