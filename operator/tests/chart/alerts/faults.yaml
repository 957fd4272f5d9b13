# One hour of metrics for each story, and all alerts that fire at any time. Not generated.
rule_files: [../../../../charts/quartet/files/alerts.yaml]
tests:
  - name: all pods are lost
    interval: 1m
    input_series:
      - &leader {series: quartet_leader, values: '1x60'}
      - {series: 'quartet_condition{kind="synccluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="LeaderMissing"}', values: '1x60'}
      - {series: 'quartet_starting{kind="synccluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0x60'}
      - {series: 'up{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
    promql_expr_test:
      - expr: &fired max by (alertname, severity, namespace, pod) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetUnavailable",severity="critical",namespace="shop"}', value: 1}

  - name: an outage changes its reason
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="PrimaryMissing"}', values: '1 1 stale'}
      - {series: 'quartet_condition{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="ProxyUnready"}', values: '_ _ 1 1 stale'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetUnavailable",severity="critical",namespace="shop"}', value: 1}

  - name: a failover
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="PrimaryMissing"}', values: '_ 1 stale'}
      - {series: 'database_shard_term{namespace="shop",resource="demo",pod="demo-0"}', values: '1 1 2x58'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: a first spec is refused
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="synccluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="SpecInvalid"}', values: '1x60'}
      - {series: 'quartet_condition{kind="synccluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Degraded",status="False",reason="NotFounded"}', values: '1x60'}
      - {series: 'quartet_condition{kind="synccluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Stalled",status="True",reason="SpecInvalid"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetStalled",severity="warning",namespace="shop"}', value: 1}

  - name: a ShardedDatabase starts
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="PrimaryMissing"}', values: '1x60'}
      - {series: 'quartet_starting{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo"}', values: '1x60'}
      - {series: 'database_shard_has_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'raft_role{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'postgres_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'postgres_standby{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: a GaleraCluster starts
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="PrimaryMissing"}', values: '1x60'}
      - {series: 'quartet_starting{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '1x60'}
      - {series: 'galera_member_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'galera_member_routable{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: a start is stuck
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="PrimaryMissing"}', values: '1x60'}
      - {series: 'quartet_starting{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '1x15 0x44'}
      - {series: 'galera_member_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'galera_member_routable{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetUnavailable",severity="critical",namespace="shop"}', value: 1}
          - {labels: '{alertname="QuartetGaleraNoPrimary",severity="critical",namespace="shop"}', value: 1}
          - {labels: '{alertname="QuartetGaleraMemberOut",severity="warning",namespace="shop",pod="demo-0"}', value: 1}

  - name: a GaleraCluster is restored
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="PrimaryMissing"}', values: '1x60'}
      - {series: 'quartet_condition{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="False",reason="Restoring"}', values: '1x60'}
      - {series: 'quartet_progress_total{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0+1x60'}
      - {series: 'galera_member_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'galera_member_routable{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'quartet_backed_up{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0x60'}
      - {series: 'quartet_condition{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo",condition="BackedUp",status="False",reason="BackupTooOld"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: a ShardedDatabase is restored
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="PrimaryMissing"}', values: '1x60'}
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="False",reason="Restoring"}', values: '1x60'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0+1x60'}
      - {series: 'database_shard_has_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'raft_role{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'postgres_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'postgres_standby{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'quartet_backed_up{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0x60'}
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="BackedUp",status="False",reason="BackupPending"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: a restore is stuck
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="PrimaryMissing"}', values: '1x60'}
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="False",reason="Restoring"}', values: '1x60'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0x60'}
      - {series: 'database_shard_has_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'raft_role{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'postgres_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'postgres_standby{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'quartet_backed_up{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0x60'}
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="BackedUp",status="False",reason="BackupPending"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetNotReady",severity="warning",namespace="shop"}', value: 1}
          - {labels: '{alertname="QuartetNotBackedUp",severity="warning",namespace="shop"}', value: 1}

  - name: another kind with the same name is restored
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="False",reason="Restoring"}', values: '1x60'}
      - {series: 'quartet_progress_total{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0+1x60'}
      - {series: 'database_shard_has_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'raft_role{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'postgres_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'postgres_standby{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetNoLeader",severity="critical",namespace="shop"}', value: 1}
          - {labels: '{alertname="QuartetShardWithoutPrimary",severity="critical",namespace="shop"}', value: 1}
          - {labels: '{alertname="QuartetInstanceOut",severity="warning",namespace="shop",pod="demo-0"}', value: 1}

  - name: the pods stop for a hibernation
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="False",reason="Hibernating"}', values: '1x5 stale'}
      - {series: 'database_shard_has_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x5 stale'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: a resource is hibernated
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="Hibernated"}', values: '1x60'}
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="False",reason="Hibernated"}', values: '1x60'}
      - {series: 'quartet_backed_up{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0x60'}
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="BackedUp",status="False",reason="BackupTooOld"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: a resource is paused
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="synccluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="Unknown",reason="Paused"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: the operator has lost a permission
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="synccluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="Unknown",reason="StepFailed"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetNotReady",severity="warning",namespace="shop"}', value: 1}

  - name: a move is blocked
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Stalled",status="True",reason="MoveBlocked"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetMoveOrImportBlocked",severity="warning",namespace="shop"}', value: 1}

  - name: a first backup advances
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_backed_up{kind="storagecluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0x60'}
      - {series: 'quartet_condition{kind="storagecluster",namespace="ops",resource_namespace="shop",resource="demo",condition="BackedUp",status="False",reason="BackupPending"}', values: '1x60'}
      - {series: 'quartet_running_backup_bytes{kind="storagecluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0+1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: a first backup is stuck
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_backed_up{kind="storagecluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0x60'}
      - {series: 'quartet_condition{kind="storagecluster",namespace="ops",resource_namespace="shop",resource="demo",condition="BackedUp",status="False",reason="BackupPending"}', values: '1x60'}
      - {series: 'quartet_running_backup_bytes{kind="storagecluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetNotBackedUp",severity="warning",namespace="shop"}', value: 1}

  - name: backups advance and fail
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_backed_up{kind="storagecluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0x60'}
      - {series: 'quartet_condition{kind="storagecluster",namespace="ops",resource_namespace="shop",resource="demo",condition="BackedUp",status="False",reason="BackupFailed"}', values: '1x60'}
      - {series: 'quartet_running_backup_bytes{kind="storagecluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0+1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetNotBackedUp",severity="warning",namespace="shop"}', value: 1}

  - name: a member is copied
    interval: 1m
    input_series:
      - *leader
      - {series: 'galera_member_routable{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'quartet_progress_total{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0+1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: a replica is copied
    interval: 1m
    input_series:
      - *leader
      - {series: 'postgres_primary{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'postgres_standby{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0+1x60'}
      - {series: 'database_instance_streams{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'database_instance_lag_seconds{namespace="shop",resource="demo",pod="demo-0"}', values: '0+60x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: a replica receives late during a move
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_progress_total{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0+1x60'}
      - {series: 'database_instance_streams{namespace="shop",resource="demo",pod="demo-0"}', values: '1x60'}
      - {series: 'database_instance_lag_seconds{namespace="shop",resource="demo",pod="demo-0"}', values: '90x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetReplicaLag",severity="warning",namespace="shop"}', value: 1}

  - name: a replica stops replaying
    interval: 1m
    input_series:
      - *leader
      - {series: 'database_instance_lag_seconds{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'database_instance_replay_lag_seconds{namespace="shop",resource="demo",pod="demo-0"}', values: '0+60x60'}
      - {series: 'postgres_apply_delay_seconds{namespace="shop",resource="demo",pod="demo-1"}', values: '600x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetReplicaLag",severity="warning",namespace="shop"}', value: 1}

  - name: a replica has an applyDelay
    interval: 1m
    input_series:
      - *leader
      - {series: 'database_instance_replay_lag_seconds{namespace="shop",resource="demo",pod="demo-0"}', values: '4050x60'}
      - {series: 'postgres_apply_delay_seconds{namespace="shop",resource="demo",pod="demo-1"}', values: '3600x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: leaders keep crashing
    interval: 1m
    input_series:
      - *leader
      - {series: 'raft_term{namespace="shop",resource="demo",pod="demo-0"}', values: '0+1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetRepeatedFailures",severity="warning",namespace="shop"}', value: 1}

  - name: primaries keep crashing
    interval: 1m
    input_series:
      - *leader
      - {series: 'database_shard_term{namespace="shop",resource="demo",pod="demo-0"}', values: '1x5 2x5 3x5 4x5 5x35'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetRepeatedFailures",severity="warning",namespace="shop"}', value: 1}

  - name: a MariaDB keeps crashing
    interval: 1m
    input_series:
      - *leader
      - {series: 'mariadb_statements_total{namespace="shop",resource="demo",pod="demo-0"}', values: '0+9x5 0+9x5 0+9x5 0+9x5 0+9x5 0+9x5'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetRepeatedFailures",severity="warning",namespace="shop"}', value: 1}

  - name: a rolling update causes elections
    interval: 1m
    input_series:
      - *leader
      - {series: 'raft_term{namespace="shop",resource="demo",pod="demo-0"}', values: '0+1x12 12x47'}
      - {series: 'quartet_condition{kind="synccluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Progressing",status="True",reason="RollingOut"}', values: '1x11 stale'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: a NetworkPolicy blocks Prometheus
    interval: 1m
    input_series:
      - *leader
      - {series: 'up{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'quartet_condition{kind="synccluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="True",reason="Serving"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetScrapeFailing",severity="warning",namespace="shop",pod="demo-0"}', value: 1}

  - name: a table is not replicated
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Degraded",status="True",reason="TablesNotReplicated"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetGaleraTablesNotReplicated",severity="warning",namespace="shop"}', value: 1}

  - name: a commit is not finished
    interval: 1m
    input_series:
      - *leader
      - {series: 'router_unfinished_commits{namespace="shop",resource="demo",pod="demo-0"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetUnfinishedCommits",severity="warning",namespace="shop"}', value: 1}

  - name: one member is slow
    interval: 1m
    input_series:
      - *leader
      - {series: 'galera_flow_control_paused_ns_total{namespace="shop",resource="demo",pod="demo-0"}', values: '0+3e10x60'}
      - {series: 'galera_flow_control_paused_ns_total{namespace="shop",resource="demo",pod="demo-1"}', values: '0+3e10x60'}
      - {series: 'galera_flow_control_sent_total{namespace="shop",resource="demo",pod="demo-0"}', values: '0+1x60'}
      - {series: 'galera_flow_control_sent_total{namespace="shop",resource="demo",pod="demo-1"}', values: '0+50x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetGaleraFlowControl",severity="warning",namespace="shop",pod="demo-1"}', value: 1}

  - name: many statements wait briefly
    interval: 1m
    input_series:
      - *leader
      - {series: 'mariadb_row_lock_waiters{namespace="shop",resource="demo",pod="demo-0"}', values: '9x60'}
      - {series: 'mariadb_table_lock_waiters{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
      - {series: 'mariadb_longest_lock_wait_seconds{namespace="shop",resource="demo",pod="demo-0"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: statements time out behind a lock
    interval: 1m
    input_series:
      - *leader
      - {series: 'mariadb_longest_lock_wait_seconds{namespace="shop",resource="demo",pod="demo-0"}', values: '5+10x4 5+10x4 5+10x4 5+10x4 5+10x4 5+10x4'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetGaleraLockWaits",severity="warning",namespace="shop",pod="demo-0"}', value: 1}

  - name: a full volume has reached its limit
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo",condition="VolumesCannotGrow",status="True",reason="MaxSizeReached"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetVolumesCannotGrow",severity="warning",namespace="shop"}', value: 1}

  - name: the slot of a change stream is not copied
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="ChangeStreamsProtected",status="False",reason="WaitingForConsumer"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 10m
        exp_samples: []
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetChangeStreamUnprotected",severity="warning",namespace="shop"}', value: 1}

  - name: an expansion fails for some minutes
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo",condition="VolumesCannotGrow",status="True",reason="ExpansionFailed"}', values: '1x3 stale'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: an update waits for a backup
    interval: 1m
    input_series:
      - *leader
      - {series: 'quartet_condition{kind="galeracluster",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="False",reason="WaitingForBackup"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []

  - name: a SyncCluster is full
    interval: 1m
    input_series:
      - *leader
      - {series: 'state_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '93x60'}
      - {series: 'state_capacity_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '100x60'}
      - {series: 'cache_items{namespace="shop",resource="demo",pod="demo-0"}', values: '0x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetSyncClusterFull",severity="warning",namespace="shop"}', value: 1}
          - {labels: '{alertname="QuartetSyncClusterOutOfSpace",severity="critical",namespace="shop"}', value: 1}

  - name: a StorageCluster is full
    interval: 1m
    input_series:
      - *leader
      - {series: 'state_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '99x60'}
      - {series: 'state_capacity_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '100x60'}
      - {series: 'storage_records_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '99x60'}
      - {series: 'storage_records_limit_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '100x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetStorageNamesFilling",severity="warning",namespace="shop",pod="demo-0"}', value: 1}
          - {labels: '{alertname="QuartetStorageOutOfSpace",severity="critical",namespace="shop",pod="demo-0"}', value: 1}

  - name: a sequence is near its end
    interval: 1m
    input_series:
      - *leader
      - {series: 'postgres_sequence_used_ratio{namespace="shop",resource="store",pod="store-shard-0-0",database="app"}', values: '0.9x60'}
      - {series: 'postgres_sequence_used_ratio{namespace="other",resource="store",pod="store-shard-0-0",database="app"}', values: '0.7x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetShardSequence",severity="warning",namespace="shop"}', value: 1}

  - name: running members report lasting faults
    interval: 1m
    input_series:
      - *leader
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-0",reason="VolumeFailing"}', values: '0x5 1x10 0x45'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-1",reason="DataDamaged"}', values: '0x5 1x10 0x45'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-2",reason="ConnectionsExhausted"}', values: '0x5 1x10 0x45'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-3",reason="ReplicationHeldUp"}', values: '0x5 1x10 0x45'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-4",reason="ReplicaStalled"}', values: '0x5 1x10 0x45'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-5",reason="RequestsFailing"}', values: '0x5 1x10 0x45'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-6",reason="SessionsBlocked"}', values: '0x5 1x10 0x45'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-7",reason="QueuesFull"}', values: '0x5 1x10 0x45'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetVolumeFailing",severity="critical",namespace="shop",pod="demo-0"}', value: 1}
          - {labels: '{alertname="QuartetDataDamaged",severity="critical",namespace="shop",pod="demo-1"}', value: 1}
          - {labels: '{alertname="QuartetConnectionsExhausted",severity="critical",namespace="shop",pod="demo-2"}', value: 1}
          - {labels: '{alertname="QuartetReplicationHeldUp",severity="critical",namespace="shop",pod="demo-3"}', value: 1}
          - {labels: '{alertname="QuartetReplicaStalled",severity="warning",namespace="shop",pod="demo-4"}', value: 1}
          - {labels: '{alertname="QuartetRequestsFailing",severity="critical",namespace="shop",pod="demo-5"}', value: 1}
          - {labels: '{alertname="QuartetSessionsBlocked",severity="critical",namespace="shop",pod="demo-6"}', value: 1}
          - {labels: '{alertname="QuartetQueuesFull",severity="critical",namespace="shop",pod="demo-7"}', value: 1}

  - name: running members report faults for 75 s
    interval: 15s
    input_series:
      - {series: quartet_leader, values: '1x240'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-0",reason="VolumeFailing"}', values: '0x19 1x5 0x214'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-1",reason="DataDamaged"}', values: '0x19 1x5 0x214'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-2",reason="ConnectionsExhausted"}', values: '0x19 1x5 0x214'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-3",reason="ReplicationHeldUp"}', values: '0x19 1x5 0x214'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-4",reason="ReplicaStalled"}', values: '0x19 1x5 0x214'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-5",reason="RequestsFailing"}', values: '0x19 1x5 0x214'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples: []
