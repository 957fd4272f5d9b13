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
  recovery:
    # With more members than copies: the files of a member that is down get further copies on the others.
    replaceAfter: 1h
  scrub:
    interval: 7d
  s3:
    buckets:
      - name: backups
    # Each key gets a Secret for envFrom: files-s3-backup, files-s3-restore.
    keys:
      - {name: backup, buckets: [backups]}
      - {name: restore, buckets: [backups], readOnly: true}
  # A copy of file names and locations for SQL queries:
  # metadata:
  #   mysql: {galeraClusterRef: {name: shop}, database: files}
  resources:
    requests: {cpu: 500m, memory: 2Gi}
    limits: {memory: 2Gi}
  tls: {enabled: true, required: true}
  auth:
    # Each gets a Secret: files-token-app, files-token-reports.
    tokens: [{name: app}, {name: reports, readOnly: true}]
  backup:
    # Outside of this cluster: the bucket `backups` above cannot hold its own backups.
    s3: {bucket: quartet-backups, prefix: prod, secretRef: {name: backup-bucket}}
    schedule: "20 3 * * *" # UTC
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
        - podSelector: {matchLabels: {files-client: "true"}}
        # Prometheus and the console.
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: quartet-system}}
          podSelector: {matchLabels: {app.kubernetes.io/name: quartet-console}}
  deletionPolicy: Retain
