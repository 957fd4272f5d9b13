# Exports the results of your own SQL as metrics, for the ShardedDatabase `store` of examples/samples. docs/metrics.md explains it.
# Add {name: metrics, database: app, access: readOnly, monitor: true} to its users, and apply this in its namespace.
apiVersion: v1
kind: ConfigMap
metadata: {name: store-exporter}
data:
  # Each column becomes a label, or a metric with the name ENTRY_COLUMN.
  queries.yaml: |
    app_data:
      query: SELECT count(*) AS rows, count(*) FILTER (WHERE value IS NULL) AS rows_without_value FROM data
      metrics:
        - rows: {usage: GAUGE, description: Rows of the table data on all shards}
        - rows_without_value: {usage: GAUGE, description: Those that have no value}
    app_table:
      query: SELECT shard, schemaname, relname, total_bytes AS size_bytes FROM quartet.tables
      metrics:
        - shard: {usage: LABEL, description: The shard}
        - schemaname: {usage: LABEL, description: The schema}
        - relname: {usage: LABEL, description: The table}
        - size_bytes: {usage: GAUGE, description: Size of the table with its indexes}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: store-exporter}
spec:
  selector:
    matchLabels: {app: store-exporter}
  template:
    metadata:
      labels: {app: store-exporter, store-client: "true"}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, runAsUser: 65534, seccompProfile: {type: RuntimeDefault}}
      volumes:
        - {name: queries, configMap: {name: store-exporter}}
      containers:
        - name: queries
          image: quay.io/prometheuscommunity/postgres-exporter:v0.11.1
          args:
            - --extend.query-path=/etc/exporter/queries.yaml
            # Through the Service `store`, the built-in metrics would describe only shard 0.
            - --disable-default-metrics
            - --disable-settings-metrics
            - --no-collector.database
            - --no-collector.bgwriter
          env:
            - {name: DATA_SOURCE_URI, value: "store:5432/app?sslmode=disable"} # with `tls.required`: sslmode=require
            - {name: DATA_SOURCE_USER, value: metrics}
            - {name: DATA_SOURCE_PASS, valueFrom: {secretKeyRef: {name: store-metrics, key: password}}}
          ports: [{name: queries, containerPort: 9187}]
          volumeMounts: [{name: queries, mountPath: /etc/exporter}]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        # Optional: the built-in metrics of each shard's primary.
        - name: shard-0
          image: quay.io/prometheuscommunity/postgres-exporter:v0.11.1
          args: ["--web.listen-address=:9188"]
          env:
            - {name: DATA_SOURCE_URI, value: "store-shard-0:5432/app?sslmode=disable"}
            - {name: DATA_SOURCE_USER, value: metrics}
            - {name: DATA_SOURCE_PASS, valueFrom: {secretKeyRef: {name: store-metrics, key: password}}}
          ports: [{name: shard-0, containerPort: 9188}]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        - name: shard-1
          image: quay.io/prometheuscommunity/postgres-exporter:v0.11.1
          args: ["--web.listen-address=:9189"]
          env:
            - {name: DATA_SOURCE_URI, value: "store-shard-1:5432/app?sslmode=disable"}
            - {name: DATA_SOURCE_USER, value: metrics}
            - {name: DATA_SOURCE_PASS, valueFrom: {secretKeyRef: {name: store-metrics, key: password}}}
          ports: [{name: shard-1, containerPort: 9189}]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: store-exporter}
spec:
  selector:
    matchLabels: {app: store-exporter}
  podMetricsEndpoints: [{port: queries}, {port: shard-0}, {port: shard-1}]
