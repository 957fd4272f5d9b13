# All values of the chart with their defaults. Unknown values are refused (values.schema.json).

# -- Prefix of the objects' names, before `-operator`. Default: the name of the release.
nameOverride: ""

crds:
  # -- Install and upgrade the CRDs with this chart. If false, apply them yourself: kubectl apply -f crds/
  # Existing CRDs that do not belong to the release are not changed; the notes after the installation explain how to upgrade them.
  enabled: true
  # -- Keep the CRDs when the release is uninstalled, or pruned by Argo CD or Flux. If false, all resources of these kinds are deleted, too.
  keep: true

image:
  # -- Registry and path that all images are pulled from, as given to `release/images`: registry.example.com/quartet
  # It is put before each repository below, unless that one begins with a registry itself.
  registry: ""
  # -- Tag of all images, as `release/tag` prints it. Default: the chart's appVersion.
  tag: ""
  # -- Tag of the images of PostgreSQL, MariaDB and HAProxy in place of image.tag, as `release/servers` prints it: TAG-servers-TIME.
  # It is ignored if TAG is not image.tag, so an upgrade of Quartet also upgrades the servers.
  serverTag: ""
  operator:
    # -- Image of the operator.
    repository: quartet-operator
    # -- Tag of the image. Default: image.tag.
    tag: ""
  node:
    # -- Default image of SyncCluster, StorageCluster and routers. It also manages the databases.
    repository: quartet-node
    # -- Tag of the image. Default: image.tag.
    tag: ""
  mariadb:
    # -- Default image of MariaDB 10.11 in a GaleraCluster. spec.image sets another one.
    repository: quartet-mariadb
    # -- Tag of the image. Default: image.serverTag, or image.tag.
    tag: ""
  mariadb118:
    # -- Default image of MariaDB 11.8. Default: quartet-mariadb-11.8, next to image.mariadb.
    repository: ""
    # -- Tag of the image. Default: image.serverTag, or image.tag.
    tag: ""
  haproxy:
    # -- Default image of HAProxy in a GaleraCluster. spec.proxy.image sets another one.
    repository: quartet-haproxy
    # -- Tag of the image. Default: image.serverTag, or image.tag.
    tag: ""
  postgres:
    # -- Default image of PostgreSQL 15 in a ShardedDatabase. spec.image sets another one.
    # With another name than quartet-postgres, or a tag that the operator does not have, it is the default for all versions.
    repository: quartet-postgres
    # -- Tag of the image. Default: image.serverTag, or image.tag.
    tag: ""
  postgres17:
    # -- Default image of PostgreSQL 17. Default: quartet-postgres-17, next to image.postgres.
    repository: ""
    # -- Tag of the image. Default: image.serverTag, or image.tag.
    tag: ""
  postgres18:
    # -- Default image of PostgreSQL 18. Default: quartet-postgres-18, next to image.postgres.
    repository: ""
    # -- Tag of the image. Default: image.serverTag, or image.tag.
    tag: ""
  # -- Pull policy of all images: Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent

# -- Secrets with registry credentials for the operator's own pods: [{name: …}]
imagePullSecrets: []

# -- Namespace to watch. Default: all namespaces. If set, the operator has a Role there, and its ClusterRole only reads classes.
# The namespace must exist.
watchNamespace: ""

# -- Number of operator replicas. One is active; the others take over if it fails.
replicas: 2

# -- Number of resources of one kind that are reconciled at the same time, 1 to 64. Just changed resources get as many slots again, and those with silent members twice as many.
concurrency: 8

updates:
  # -- Number of resources that restart at the same time after an upgrade of the operator. 0: all.
  maxConcurrent: 3

log:
  # -- Format of the logs: text or json.
  format: json
  # -- Log level: off, error, warn, info, debug or trace. Also per module: `info,quartet_operator=debug`.
  level: info

serviceAccount:
  # -- Create a service account for the operator.
  create: true
  # -- Name of the service account. Default: the name of the deployment. Required if create is false.
  name: ""
  # -- Annotations of the service account.
  annotations: {}

rbac:
  # -- Create the operator's roles and bindings.
  create: true
  # -- Add Quartet's kinds to the cluster roles view, edit and admin.
  aggregate: true

# -- Requests and limits of the operator. Above 500 resources, add 1Mi of memory for each further one.
resources:
  requests: {cpu: 50m, memory: 64Mi}
  limits: {memory: 512Mi}

# -- Extra labels and annotations of the operator's pods.
podLabels: {}
podAnnotations: {}

# -- Scheduling of the operator's pods.
nodeSelector: {}
tolerations: []
# -- Default: the replicas prefer different nodes and zones.
affinity: {}

# -- Priority class of the pods of the operator and the console.
priorityClassName: ""

# -- User and group IDs of pods. image: those of the images. platform: none, because the platform assigns them, as OpenShift does.
# auto: platform on OpenShift, otherwise image. A resource's spec.securityContext takes precedence.
userIds: auto

podDisruptionBudget:
  # -- Keep one replica running while nodes are drained. Not created for a single replica, because it would block every drain.
  enabled: true

networkPolicy:
  # -- Restrict the operator's traffic to what it needs. Requires a network plugin that enforces NetworkPolicy.
  # Resources have their own spec.networkPolicy.enabled.
  enabled: true
  metrics:
    # -- Who can read /metrics, as NetworkPolicy peers. Default: pods with the label of Prometheus in all namespaces. [] = nobody.
    from:
      - namespaceSelector: {}
        podSelector:
          matchLabels: {app.kubernetes.io/name: prometheus}
  apiServer:
    # -- Address of the API server, as NetworkPolicy peers. [] = everywhere, because addresses differ between clusters, and Cilium
    # does not accept an ipBlock for nodes. Set this if you know yours.
    to: []
    # -- Ports of the API server behind the Service `kubernetes`: usually 6443; 8443 in minikube, 16443 in MicroK8s.
    ports: [443, 6443, 8443, 16443]
  dns:
    # -- Address of the cluster's DNS, as NetworkPolicy peers. [] = everywhere: it can be a pod, the node or a service of the cloud.
    to: []
    # -- Ports of the DNS server behind its Service: 53; 5353 on OpenShift.
    ports: [53, 5353]

metrics:
  service:
    # -- Create a Service for the operator's metrics.
    enabled: true
    # -- Annotations of the Service.
    annotations: {}
  serviceMonitor:
    # -- Create a ServiceMonitor. Requires the CRDs of the Prometheus operator, and metrics.service.enabled.
    enabled: false
    # -- Scrape interval.
    interval: 30s
    # -- Labels that your Prometheus uses to select ServiceMonitors.
    labels: {}
  podMonitor:
    # -- Create a PodMonitor for the pods of all resources. Requires the same CRDs. Alerts and dashboards need its labels.
    enabled: false
    # -- Scrape interval.
    interval: 30s
    # -- Labels that your Prometheus uses to select PodMonitors.
    labels: {}
    # -- Namespaces that each get a PodMonitor for their own pods, as OpenShift's Prometheus needs it. They must exist.
    # Default: one PodMonitor in the release's namespace, for all watched namespaces.
    namespaces: []
  alerts:
    # -- Create a PrometheusRule with the alerts of docs/alerts.md. Requires the same CRDs.
    enabled: false
    # -- Labels that your Prometheus uses to select rules.
    labels: {}
    # -- URL where you publish docs/alerts.md. Each alert then links to its section.
    runbooks: ""
  dashboards:
    # -- Create ConfigMaps with Grafana dashboards: one for each kind, and one for the operator.
    enabled: false
    # -- Labels that Grafana's sidecar uses to find dashboards.
    labels: {grafana_dashboard: "1"}
    # -- Annotations, for example the folder that the sidecar puts them in.
    annotations: {}

console:
  # -- Run the web console, at the Service RELEASE-console.
  enabled: true
  # -- Allow changes from these pages: locks, messages, files, rows.
  write: false
  # -- Secret with the keys `token`, for logging in, and `key`, from which the console's database passwords are derived. Default: a
  # generated Secret. Required if the chart is rendered without access to the cluster, for example by Argo CD.
  existingSecret: ""
  # -- Other sites that can use the JSON API, such as https://app.example
  corsOrigins: []
  service:
    # -- ClusterIP, NodePort or LoadBalancer. Expose it only behind a proxy with TLS: the token is sent with each request.
    type: ClusterIP
    # -- Annotations of the Service.
    annotations: {}
  # -- Requests and limits of the console's container.
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 256Mi}
