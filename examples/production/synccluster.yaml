# Survives the loss of a zone, or of any two members. Holds a backlog of about 1 GiB.
apiVersion: quartet.dev/v1alpha1
kind: SyncCluster
metadata:
  name: demo
spec:
  replicas: 5
  storage:
    size: 5Gi
    # storageClassName: one that allows expansion
  queue: {maxBytes: 1Gi}
  cache: {maxBytes: 256Mi}
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  tls: {enabled: true, required: true}
  auth:
    # Each gets a Secret: demo-token-app, demo-token-reports.
    tokens: [{name: app}, {name: reports, readOnly: true}]
  backup:
    s3: {bucket: quartet-backups, prefix: prod, secretRef: {name: backup-bucket}}
    schedule: "0 3 * * *" # UTC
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
        - podSelector: {matchLabels: {demo-client: "true"}}
        # Prometheus and the console.
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: quartet-system}}
          podSelector: {matchLabels: {app.kubernetes.io/name: quartet-console}}
  deletionPolicy: Retain
