# Gives Prometheus the metrics of each queue of the SyncCluster `demo`. docs/metrics.md explains it.
# Set its auth.tokens to [{name: app}, {name: prometheus, readOnly: true}], and apply this in its namespace, where the Secrets are.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: demo-queues}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: synccluster, app.kubernetes.io/instance: demo}
  podMetricsEndpoints:
    - port: http
      scheme: https
      tlsConfig:
        serverName: demo
        ca: {secret: {name: demo-ca, key: ca.crt}}
      authorization:
        credentials: {name: demo-token-prometheus, key: token}
      metricRelabelings:
        # The chart's monitor has all other metrics.
        - {action: keep, sourceLabels: [__name__], regex: "queue_(messages|oldest_message_age_seconds|dead_letters)"}
        # Set here, so that this monitor's `up` does not count as further members.
        - {action: replace, targetLabel: resource, replacement: demo}
