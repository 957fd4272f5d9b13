# Alert rules for Prometheus. docs/alerts.md has a section for each. Labels `namespace` and `resource` come from the PodMonitor.
# In the operator's metrics, `namespace` is that of the operator. Rules take the resource's from `resource_namespace`.
groups:
  - name: quartet-operator
    rules:
      - alert: QuartetOperatorInactive
        expr: absent(quartet_leader == 1)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: No replica of the Quartet operator is active
      - alert: QuartetReconcileFailing
        expr: |-
          sum by (namespace, kind) (rate(quartet_reconcile_total{outcome!~"Done|Refused"}[15m]))
            > 0.5 * sum by (namespace, kind) (rate(quartet_reconcile_total[15m]))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Most reconciliations of {{ $labels.kind }} resources fail
      - alert: QuartetUnavailable
        expr: |-
          max by (kind, resource_namespace, resource) (quartet_condition{condition="Available", status="False"}) == 1
            unless max by (kind, resource_namespace, resource) (
              quartet_starting == 1 or quartet_condition{reason=~"NotFounded|Restor.*|Hibernat.*|Following"})
        for: 2m
        labels: {severity: critical, namespace: "{{ $labels.resource_namespace }}"}
        annotations:
          summary: "{{ $labels.resource_namespace }}/{{ $labels.resource }} is not available to its clients"
      - alert: QuartetNotReady
        expr: |-
          max by (kind, resource_namespace, resource) (quartet_condition{condition="Ready", status!="True", reason!~"Hibernated|Paused|WaitingForBackup"}) == 1
            unless max by (kind, resource_namespace, resource) (increase(quartet_progress_total[5m])) > 0
        for: 30m
        labels: {severity: warning, namespace: "{{ $labels.resource_namespace }}"}
        annotations:
          summary: "{{ $labels.resource_namespace }}/{{ $labels.resource }} is not Ready, and makes no progress"
      - alert: QuartetStalled
        expr: |-
          max by (kind, resource_namespace, resource, reason) (
            quartet_condition{condition="Stalled", status="True", reason!~"MoveBlocked|ImportBlocked"}) == 1
        for: 5m
        labels: {severity: warning, namespace: "{{ $labels.resource_namespace }}"}
        annotations:
          summary: "{{ $labels.resource_namespace }}/{{ $labels.resource }} will not become Ready until somebody acts: {{ $labels.reason }}"
      - alert: QuartetMoveOrImportBlocked
        expr: |-
          max by (kind, resource_namespace, resource) (quartet_condition{reason=~"MoveBlocked|ImportBlocked"}) == 1
        for: 5m
        labels: {severity: warning, namespace: "{{ $labels.resource_namespace }}"}
        annotations:
          summary: "{{ $labels.resource_namespace }}/{{ $labels.resource }}: a move or an import is blocked or has failed"
  - name: quartet-backups
    rules:
      - alert: QuartetNotBackedUp
        # Progress excuses a late backup, but not one that has failed.
        expr: |-
          max by (kind, resource_namespace, resource) (quartet_backed_up) == 0
            unless max by (kind, resource_namespace, resource) (quartet_condition{reason="Hibernated"})
            unless (
              max by (kind, resource_namespace, resource) (quartet_condition{reason=~"BackupPending|BackupTooOld"})
                and max by (kind, resource_namespace, resource) (changes(quartet_running_backup_bytes[5m]) > 0))
            unless (
              max by (kind, resource_namespace, resource) (quartet_condition{reason=~"BackupPending|Restoring"})
                and max by (kind, resource_namespace, resource) (increase(quartet_progress_total[5m]) > 0))
        for: 30m
        labels: {severity: warning, namespace: "{{ $labels.resource_namespace }}"}
        annotations:
          summary: "{{ $labels.resource_namespace }}/{{ $labels.resource }}: the last backup failed or is too old"
      - alert: QuartetStandbyBehind
        expr: max by (kind, resource_namespace, resource) (quartet_condition{reason="StandbyBehind"}) == 1
        for: 5m
        labels: {severity: warning, namespace: "{{ $labels.resource_namespace }}"}
        annotations:
          summary: "{{ $labels.resource_namespace }}/{{ $labels.resource }}: the standby lags or cannot follow its source"
  - name: quartet-resources
    rules:
      - alert: QuartetRepeatedFailures
        # Galera has no terms, but its counters start again with each server. Planned restarts change both, too.
        expr: |-
          max by (namespace, resource) (
            changes(raft_term[30m]) > 8
              or sum by (namespace, resource, shard) (changes(database_shard_term[30m])) > 3
              or resets(mariadb_statements_total[30m]) > 2)
            unless on (namespace, resource) label_replace(
              max_over_time(quartet_starting[30m]) == 1
                or max_over_time(quartet_condition{reason=~"RollingOut|Growing|Shrinking|SwitchingOver|Securing|Restoring|Hibernating"}[30m]),
              "namespace", "$1", "resource_namespace", "(.+)")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: {{ $value }} elections or restarts in 30 minutes"
      - alert: QuartetVolumesCannotGrow
        expr: |-
          max by (kind, resource_namespace, resource, reason) (quartet_condition{condition="VolumesCannotGrow", status="True"}) == 1
        for: 5m
        labels: {severity: warning, namespace: "{{ $labels.resource_namespace }}"}
        annotations:
          summary: "{{ $labels.resource_namespace }}/{{ $labels.resource }}: a volume cannot grow: {{ $labels.reason }}"
      - alert: QuartetScrapeFailing
        expr: |-
          min by (namespace, resource, pod) (up{resource!=""}) == 0
            and on (namespace, resource) label_replace(
              quartet_condition{condition="Available", status="True"},
              "namespace", "$1", "resource_namespace", "(.+)")
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: Prometheus cannot read its metrics"
  - name: quartet-members
    rules:
      - alert: QuartetNoLeader
        expr: |-
          count by (namespace, resource, partition, group) (raft_role)
            unless count by (namespace, resource, partition, group) (raft_role == 2)
            unless on (namespace, resource) label_replace(
              quartet_starting{kind!="galeracluster"} == 1
                or quartet_condition{kind!="galeracluster", reason=~"Restor.*|Hibernat.*"},
              "namespace", "$1", "resource_namespace", "(.+)")
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: partition {{ $labels.partition }}{{ $labels.group }} has no leader"
      - alert: QuartetCertificateExpiring
        expr: min by (namespace, resource) (tls_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: a certificate expires in {{ $value | humanizeDuration }}"
      - alert: QuartetSlowDisk
        expr: |-
          histogram_quantile(0.99, sum by (namespace, resource, pod, le) (rate(fsync_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: syncing data to disk takes more than 0.5 s"
      - alert: QuartetVolumeFailing
        # A single error raises a finding for 75 s, so these alerts wait longer than that.
        expr: member_finding{reason="VolumeFailing"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: its volume fails"
      - alert: QuartetDataDamaged
        expr: member_finding{reason="DataDamaged"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: its server has found damaged data"
      - alert: QuartetConnectionsExhausted
        expr: member_finding{reason="ConnectionsExhausted"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: has reached a limit, and refuses clients"
      - alert: QuartetReplicationHeldUp
        expr: member_finding{reason="ReplicationHeldUp"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: holds up the writes of other members"
      - alert: QuartetReplicaStalled
        expr: member_finding{reason="ReplicaStalled"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: has stopped applying changes"
      - alert: QuartetSessionsBlocked
        expr: member_finding{reason="SessionsBlocked"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: clients keep waiting behind the locks of one transaction"
      - alert: QuartetQueuesFull
        expr: member_finding{reason="QueuesFull"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: refuses messages, and no consumer makes room"
      - alert: QuartetRequestsFailing
        expr: member_finding{reason="RequestsFailing"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: requests of its clients keep failing"
  - name: quartet-synccluster
    rules:
      - alert: QuartetQueueRedeliveries
        expr: |-
          sum by (namespace, resource) (rate(queue_redeliver_total[15m]))
            > 0.2 * sum by (namespace, resource) (rate(queue_consume_total{result="delivered"}[15m]))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: more than a fifth of all messages are delivered again"
      - alert: QuartetSyncClusterFull
        # All kinds with Raft have a state, but only a SyncCluster has a cache.
        expr: max by (namespace, resource) (state_bytes / state_capacity_bytes and cache_items) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: {{ $value | humanizePercentage }} of the capacity is used"
      - alert: QuartetSyncClusterOutOfSpace
        expr: max by (namespace, resource) (state_bytes / state_capacity_bytes and cache_items) > 0.92
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: {{ $value | humanizePercentage }} of the capacity is used, and publishing stops at 94%"
      - alert: QuartetDurableKeysFull
        expr: max by (namespace, resource, pattern) (cache_durable_full) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: the keys {{ $labels.pattern }} fill the room for durable keys"
  - name: quartet-storagecluster
    rules:
      - alert: QuartetStorageVolumeFilling
        expr: storage_volume_used_bytes / storage_volume_limit_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: {{ $value | humanizePercentage }} of the space for files is used"
      - alert: QuartetStorageInodesFilling
        expr: storage_volume_used_inodes / storage_volume_limit_inodes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: {{ $value | humanizePercentage }} of the inodes are used"
      - alert: QuartetStorageNamesFilling
        expr: storage_records_bytes / storage_records_limit_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: {{ $value | humanizePercentage }} of the memory for names is used"
      - alert: QuartetStorageOutOfSpace
        expr: |-
          storage_volume_used_bytes / storage_volume_limit_bytes > 0.95
            or storage_volume_used_inodes / storage_volume_limit_inodes > 0.95
            or storage_records_bytes / storage_records_limit_bytes > 0.95
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: {{ $value | humanizePercentage }} of the space, the inodes or the memory for names is used"
      - alert: QuartetCopiesFailing
        expr: max by (namespace, resource) (storage_queue_failed) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: {{ $value }} copies of files cannot be made"
      - alert: QuartetDamagedCopies
        expr: sum by (namespace, resource, pod) (increase(storage_damaged_copies_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: found damaged or missing copies of files"
      - alert: QuartetTooFewCopies
        expr: max by (namespace, resource) (storage_under_replicated_files) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: {{ $value }} files have too few copies"
      - alert: QuartetFilesLost
        expr: max by (namespace, resource) (storage_lost_files) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: {{ $value }} files have no good copy"
      - alert: QuartetScrubBehind
        expr: storage_scrub_lag_seconds > 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: the check of all copies is {{ $value | humanizeDuration }} behind"
      - alert: QuartetMysqlCopyBehind
        expr: max by (namespace, resource) (storage_mysql_lag_seconds) > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: the copy of the metadata in MySQL is {{ $value | humanizeDuration }} behind"
  - name: quartet-galeracluster
    rules:
      - alert: QuartetGaleraNoPrimary
        expr: |-
          max by (namespace, resource) (galera_member_primary) == 0
            unless on (namespace, resource) label_replace(
              quartet_starting{kind="galeracluster"} == 1
                or quartet_condition{kind="galeracluster", reason=~"Restor.*|Hibernat.*"},
              "namespace", "$1", "resource_namespace", "(.+)")
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: no member accepts statements"
      - alert: QuartetGaleraMemberOut
        expr: |-
          galera_member_routable == 0
            unless on (namespace, resource) label_replace(
              quartet_starting{kind="galeracluster"} == 1
                or quartet_condition{kind="galeracluster", reason=~"Restor.*|Hibernat.*"}
                or increase(quartet_progress_total{kind="galeracluster"}[5m]) > 0,
              "namespace", "$1", "resource_namespace", "(.+)")
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: has received no clients for 10 minutes"
      - alert: QuartetGaleraVolumeFull
        expr: galera_volume_free_bytes < 256 * 1024 * 1024 or galera_volume_free_bytes < galera_volume_size_bytes / 10
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: {{ $value | humanize1024 }}B are left on the volume"
      - alert: QuartetGaleraRowsDiffer
        expr: max by (namespace, resource) (galera_rows_differ) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: the members have different rows"
      - alert: QuartetGaleraTablesNotReplicated
        expr: max by (kind, resource_namespace, resource) (quartet_condition{reason="TablesNotReplicated"}) == 1
        for: 5m
        labels: {severity: warning, namespace: "{{ $labels.resource_namespace }}"}
        annotations:
          summary: "{{ $labels.resource_namespace }}/{{ $labels.resource }}: the rows of some tables exist on only one member"
      - alert: QuartetGaleraFlowControl
        # All members pause together. The slow one is that which asks for it most often.
        expr: |-
          rate(galera_flow_control_paused_ns_total[10m]) / 1e9 > 0.3
            and rate(galera_flow_control_sent_total[10m])
              >= on (namespace, resource) group_left () max by (namespace, resource) (rate(galera_flow_control_sent_total[10m])) / 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: pauses the writes of all members {{ $value | humanizePercentage }} of the time"
      - alert: QuartetGaleraConnections
        expr: mariadb_connections / mariadb_connections_max > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: {{ $value | humanizePercentage }} of the connections are in use"
      - alert: QuartetGaleraLongTransaction
        expr: mariadb_oldest_transaction_seconds > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: a transaction has been open for {{ $value | humanizeDuration }}"
      - alert: QuartetGaleraLockWaits
        # By default, a wait for a row fails after 50 s. The next attempt starts at 0.
        expr: max_over_time(mariadb_longest_lock_wait_seconds[3m]) > 20
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: statements wait up to {{ $value | humanizeDuration }} for locks"
      - alert: QuartetGaleraAutoIncrement
        expr: max by (namespace, resource) (mariadb_auto_increment_used_ratio) > 0.8
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: an AUTO_INCREMENT column has used {{ $value | humanizePercentage }} of its values"
      - alert: QuartetProxySettingsRefused
        expr: galera_proxy_settings_refused == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: HAProxy refuses its settings and keeps the old ones"
  - name: quartet-shardeddatabase
    rules:
      - alert: QuartetShardWithoutPrimary
        expr: |-
          max by (namespace, resource, shard) (database_shard_has_primary) == 0
            unless on (namespace, resource) label_replace(
              quartet_starting{kind="shardeddatabase"} == 1
                or quartet_condition{kind="shardeddatabase", reason=~"Restor.*|Hibernat.*|Following"},
              "namespace", "$1", "resource_namespace", "(.+)")
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: shard {{ $labels.shard }} accepts no writes"
      - alert: QuartetInstanceOut
        expr: |-
          postgres_primary + postgres_standby == 0
            unless on (namespace, resource) label_replace(
              quartet_starting{kind="shardeddatabase"} == 1
                or quartet_condition{kind="shardeddatabase", reason=~"Restor.*|Hibernat.*|Following"}
                or increase(quartet_progress_total{kind="shardeddatabase"}[5m]) > 0,
              "namespace", "$1", "resource_namespace", "(.+)")
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: is neither primary nor standby"
      - alert: QuartetShardVolumeFilling
        expr: postgres_volume_free_bytes / postgres_volume_size_bytes < 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: {{ $value | humanizePercentage }} of the volume is free"
      - alert: QuartetShardVolumeFull
        expr: postgres_volume_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: the volume has no room for more data"
      - alert: QuartetShardConnectionsHigh
        # Full pools can use less than 80 % of max_connections. Sessions of different shards can exceed the size without a wait.
        expr: |-
          sum by (namespace, resource, pod) (postgres_connections) / max by (namespace, resource, pod) (postgres_connections_max) > 0.8
            or sum by (namespace, resource, pod) (router_pool_sessions{state=~"active|pinned"})
              / max by (namespace, resource, pod) (router_pool_size) > 0.8
              and sum by (namespace, resource, pod) (rate(router_pool_wait_seconds_count[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: {{ $value | humanizePercentage }} of the connections are in use"
      - alert: QuartetShardLockWait
        expr: postgres_longest_lock_wait_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: a session has waited {{ $value | humanizeDuration }} for a lock"
      - alert: QuartetShardLongTransaction
        expr: postgres_oldest_transaction_seconds > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: a transaction has been open for {{ $value | humanizeDuration }}"
      - alert: QuartetUnfinishedCommits
        expr: max by (namespace, resource, shard) (router_unfinished_commits) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: {{ $value }} prepared transactions keep their locks on shard {{ $labels.shard }}"
      - alert: QuartetShardWraparound
        expr: postgres_transaction_id_age > 1e9 or postgres_multixact_id_age > 1e9
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: half of the transaction IDs are used up"
      - alert: QuartetShardSequence
        expr: max by (namespace, resource, database) (postgres_sequence_used_ratio) > 0.8
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: a sequence in {{ $labels.database }} has used {{ $value | humanizePercentage }} of its values"
      - alert: QuartetChangeStreamBehind
        expr: postgres_slots_retained_bytes / postgres_slots_limit_bytes > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: a change stream uses {{ $value | humanizePercentage }} of the WAL that is kept for it"
      - alert: QuartetChangeStreamLost
        expr: postgres_slots_lost > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }}: a change stream has lost its WAL"
      - alert: QuartetChangeStreamUnprotected
        expr: |-
          max by (kind, resource_namespace, resource) (quartet_condition{condition="ChangeStreamsProtected", status="False"}) == 1
        for: 15m
        labels: {severity: warning, namespace: "{{ $labels.resource_namespace }}"}
        annotations:
          summary: "{{ $labels.resource_namespace }}/{{ $labels.resource }}: a change stream would not survive a failover"
      - alert: QuartetReplicaLag
        # A measured lag can be an eighth too high. A replica that is being copied or catches up does not stream yet.
        expr: |-
          max by (namespace, resource, shard) (
            database_instance_lag_seconds > 60
              unless (database_instance_streams == 0 and on (namespace, resource) label_replace(
                increase(quartet_progress_total{kind="shardeddatabase"}[5m]) > 0,
                "namespace", "$1", "resource_namespace", "(.+)"))
            or database_instance_replay_lag_seconds
              > on (namespace, resource) group_left () 60 + 1.25 * max by (namespace, resource) (postgres_apply_delay_seconds))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.resource }}: a replica of shard {{ $labels.shard }} is {{ $value }} s behind"
