# Series with one sample a minute, and what the dashboards of the resource shop/demo show for them.
# `expr` is a panel's title and query, or a variable. KIND stands for each of the dashboards. The operator runs in `ops`.
- dashboards: &kinds [synccluster, storagecluster, galeracluster, shardeddatabase]
  test:
    name: a KIND stops being Ready, and then the operator is lost
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="KIND",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="True",reason="Healthy"}', values: '1 1 stale'}
      - {series: 'quartet_condition{kind="KIND",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="False",reason="MembersUnready"}', values: '_ _ 1 stale'}
      - {series: 'quartet_condition{kind="KIND",namespace="ops",resource_namespace="shop",resource="demo",condition="Degraded",status="False",reason="Healthy"}', values: '1 1 stale'}
      - {series: 'quartet_condition{kind="KIND",namespace="ops",resource_namespace="shop",resource="demo",condition="Degraded",status="True",reason="VolumeFailing"}', values: '_ _ 1 stale'}
      - {series: 'quartet_condition{kind="KIND",namespace="shop",resource_namespace="other",resource="demo",condition="Ready",status="False",reason="Paused"}', values: '1x9'}
      - {series: 'quartet_condition{kind="KIND",namespace="ops",resource_namespace="shop",resource="other",condition="Ready",status="False",reason="Hibernated"}', values: '1x9'}
      - {series: 'quartet_condition{kind="toy",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="False",reason="NameTaken"}', values: '1x9'}
    promql_expr_test:
      - {expr: Ready/A, eval_time: 1m, exp_samples: [{labels: '{reason="Healthy"}', value: 1}]}
      - {expr: Ready/A, eval_time: 2m, exp_samples: [{labels: '{reason="MembersUnready"}', value: 0}]}
      - {expr: Ready/A, eval_time: 3m, exp_samples: []}
      - {expr: Conditions that need attention/A, eval_time: 1m, exp_samples: [{labels: '{reason="none"}', value: 0}]}
      - expr: Conditions that need attention/A
        eval_time: 2m
        exp_samples:
          - {labels: '{condition="Ready",status="False",reason="MembersUnready"}', value: 1}
          - {labels: '{condition="Degraded",status="True",reason="VolumeFailing"}', value: 1}
      - {expr: Conditions that need attention/A, eval_time: 3m, exp_samples: []}
      # These resources have no pods.
      - {expr: namespace, eval_time: 1m, exp_samples: [{labels: '{namespace="shop"}', value: 3}, {labels: '{namespace="other"}', value: 1}]}
      - {expr: resource, eval_time: 1m, exp_samples: [{labels: '{resource="demo"}', value: 2}, {labels: '{resource="other"}', value: 1}]}
      - {expr: Members up/A, eval_time: 1m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: Fullest volume/A, eval_time: 1m, exp_samples: []}
      - {expr: Requests/A, eval_time: 1m, exp_samples: []}
      - {expr: Errors/A, eval_time: 1m, exp_samples: []}

- dashboards: *kinds
  test:
    name: a KIND has no backup, and then its first
    interval: 1m
    input_series:
      - {series: 'quartet_last_backup_timestamp_seconds{kind="KIND",namespace="ops",resource_namespace="shop",resource="demo"}', values: '_ 0 0 60x9'}
      - {series: 'quartet_last_backup_timestamp_seconds{kind="KIND",namespace="shop",resource_namespace="other",resource="demo"}', values: '70x12'}
    promql_expr_test:
      - {expr: Age of the last backup/A, eval_time: 0m, exp_samples: []}
      - {expr: Age of the last backup/A, eval_time: 2m, exp_samples: []}
      - {expr: Age of the last backup/A, eval_time: 10m, exp_samples: [{labels: '{}', value: 540}]}

- dashboards: *kinds
  test:
    name: the fullest volume of a KIND, and a member that reports a fault
    interval: 1m
    input_series:
      - {series: 'state_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '25'}
      - {series: 'state_bytes{namespace="shop",resource="demo",pod="demo-1"}', values: '25'}
      - {series: 'state_capacity_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '100'}
      - {series: 'state_capacity_bytes{namespace="shop",resource="demo",pod="demo-1"}', values: '0'}
      - {series: 'storage_volume_used_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '10'}
      - {series: 'storage_volume_limit_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '100'}
      - {series: 'storage_volume_used_inodes{namespace="shop",resource="demo",pod="demo-0"}', values: '25'}
      - {series: 'storage_volume_limit_inodes{namespace="shop",resource="demo",pod="demo-0"}', values: '100'}
      - {series: 'galera_volume_free_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '75'}
      - {series: 'galera_volume_free_bytes{namespace="shop",resource="demo",pod="demo-1"}', values: '90'}
      - {series: 'galera_volume_size_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '100'}
      - {series: 'galera_volume_size_bytes{namespace="shop",resource="demo",pod="demo-1"}', values: '100'}
      - {series: 'postgres_volume_free_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '75'}
      - {series: 'postgres_volume_free_bytes{namespace="shop",resource="demo",pod="demo-1"}', values: '0'}
      - {series: 'postgres_volume_size_bytes{namespace="shop",resource="demo",pod="demo-0"}', values: '100'}
      - {series: 'postgres_volume_size_bytes{namespace="shop",resource="demo",pod="demo-1"}', values: '0'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-0",reason="VolumeFailing"}', values: '0'}
      - {series: 'member_finding{namespace="shop",resource="demo",pod="demo-1",reason="VolumeFailing"}', values: '1'}
    promql_expr_test:
      - {expr: Fullest volume/A, exp_samples: [{labels: '{}', value: 0.25}]}
      - {expr: Faults that members report/A, exp_samples: [{labels: '{pod="demo-1",reason="VolumeFailing"}', value: 1}]}

- dashboards: [galeracluster, shardeddatabase]
  test:
    name: the kubelet has a series for the pod and its sandbox, and knows the resource demo-2
    interval: 1m
    input_series:
      - {series: 'up{namespace="shop",resource="demo",pod="demo-0",container="member"}', values: '1x9'}
      - {series: 'up{namespace="shop",resource="demo-2",pod="demo-2-0",container="member"}', values: '1x9'}
      - {series: 'container_cpu_usage_seconds_total{namespace="shop",pod="demo-0",container="member"}', values: '0+30x9'}
      - {series: 'container_cpu_usage_seconds_total{namespace="shop",pod="demo-0"}', values: '0+30x9'}
      - {series: 'container_cpu_usage_seconds_total{namespace="shop",pod="demo-2-0",container="member"}', values: '0+60x9'}
      - {series: 'container_memory_working_set_bytes{namespace="shop",pod="demo-0",container="member"}', values: '100x9'}
      - {series: 'container_memory_working_set_bytes{namespace="shop",pod="demo-0",container="POD"}', values: '1x9'}
      - {series: 'container_memory_working_set_bytes{namespace="shop",pod="demo-0"}', values: '101x9'}
      - {series: 'container_memory_working_set_bytes{namespace="other",pod="demo-0",container="member"}', values: '500x9'}
    promql_expr_test:
      - {expr: Processor/A, eval_time: 9m, exp_samples: [{labels: '{pod="demo-0"}', value: 0.5}]}
      - {expr: Memory/A, eval_time: 9m, exp_samples: [{labels: '{pod="demo-0"}', value: 100}]}

- dashboards: [galeracluster]
  test:
    name: a proxy does not answer, and a member accepts no clients
    interval: 1m
    input_series:
      - {series: 'up{namespace="shop",resource="demo",pod="demo-0"}', values: '1'}
      - {series: 'up{namespace="shop",resource="demo",pod="demo-1"}', values: '1'}
      - {series: 'up{namespace="shop",resource="demo",pod="demo-proxy-a"}', values: '1'}
      - {series: 'up{namespace="shop",resource="demo",pod="demo-proxy-b"}', values: '0'}
      - {series: 'galera_member_routable{namespace="shop",resource="demo",pod="demo-0"}', values: '1'}
      - {series: 'galera_member_routable{namespace="shop",resource="demo",pod="demo-1"}', values: '0'}
      - {series: 'galera_proxy_member_connections{namespace="shop",resource="demo",pod="demo-proxy-a",backend="members",member="demo-0"}', values: '7'}
      - {series: 'galera_proxy_member_connections{namespace="shop",resource="demo",pod="demo-proxy-a",backend="writer",member="demo-0"}', values: '2'}
    promql_expr_test:
      - {expr: Members up/A, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: Members up/B, exp_samples: [{labels: '{}', value: 2}]}
      - {expr: Connections through the proxy/A, exp_samples: [{labels: '{member="demo-0"}', value: 9}]}

- dashboards: [shardeddatabase]
  test:
    name: the position in the WAL is 0 after a crash, and falls in a rewind
    interval: 1m
    input_series:
      - {series: 'postgres_wal_received_bytes{namespace="shop",resource="demo",pod="steady"}', values: '9000+60x5'}
      - {series: 'postgres_primary{namespace="shop",resource="demo",pod="steady"}', values: '1x5'}
      - {series: 'postgres_wal_received_bytes{namespace="shop",resource="demo",pod="crashed"}', values: '0 0 0 9000 9060 9120'}
      - {series: 'postgres_primary{namespace="shop",resource="demo",pod="crashed"}', values: '0 0 0 1 1 1'}
      - {series: 'postgres_wal_received_bytes{namespace="shop",resource="demo",pod="rewound"}', values: '9000 9060 9120 9000 9060 9120'}
      - {series: 'postgres_primary{namespace="shop",resource="demo",pod="rewound"}', values: '1 1 1 0 0 0'}
      - {series: 'postgres_wal_received_bytes{namespace="shop",resource="demo",pod="between-scrapes"}', values: '9000 9060 9120 9100 9160 9220'}
      - {series: 'postgres_primary{namespace="shop",resource="demo",pod="between-scrapes"}', values: '1x5'}
    promql_expr_test:
      - {expr: WAL written/A, eval_time: 5m, exp_samples: [{labels: '{namespace="shop",resource="demo",pod="steady"}', value: 1}]}

- dashboards: [shardeddatabase]
  test:
    name: an instance without a role is down, unless the database is a standby
    interval: 1m
    input_series:
      - {series: 'up{namespace="shop",resource="demo",pod="demo-shard-0-0"}', values: '1 1'}
      - {series: 'postgres_primary{namespace="shop",resource="demo",pod="demo-shard-0-0"}', values: '0 0'}
      - {series: 'postgres_standby{namespace="shop",resource="demo",pod="demo-shard-0-0"}', values: '0 0'}
      - {series: 'quartet_condition{kind="KIND",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="True",reason="Following"}', values: '_ 1'}
    promql_expr_test:
      - {expr: Members up/C, eval_time: 0m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: Members up/C, eval_time: 1m, exp_samples: []}

- dashboards: [operator]
  test:
    name: three resources, of which one is not Ready and has no backup, and then the operator is lost
    interval: 1m
    input_series:
      - {series: 'quartet_leader{pod="a"}', values: '1x9 stale'}
      - {series: 'quartet_leader{pod="b"}', values: '0x9 stale'}
      - {series: 'process_resident_memory_bytes{pod="a"}', values: '100x9'}
      - {series: 'process_resident_memory_bytes{pod="demo-0"}', values: '500x9'}
      - {series: 'quartet_condition{kind="toy",resource_namespace="shop",resource="a",condition="Ready",status="True",reason="Healthy"}', values: '1x9 stale'}
      - {series: 'quartet_condition{kind="toy",resource_namespace="shop",resource="b",condition="Ready",status="True",reason="Healthy"}', values: '1x9 stale'}
      - {series: 'quartet_condition{kind="toy",resource_namespace="shop",resource="c",condition="Ready",status="False",reason="Paused"}', values: '1x9 stale'}
      - {series: 'quartet_last_backup_timestamp_seconds{kind="toy",resource_namespace="shop",resource="a"}', values: '40x9'}
      - {series: 'quartet_last_backup_timestamp_seconds{kind="toy",resource_namespace="shop",resource="b"}', values: '140x9'}
      - {series: 'quartet_last_backup_timestamp_seconds{kind="toy",resource_namespace="shop",resource="c"}', values: '0x9'}
      - {series: 'quartet_reconcile_total{kind="toy",outcome="Done"}', values: '0+60x9'}
      - {series: 'quartet_reconcile_total{kind="toy",outcome="Transient"}', values: '_x4 30+30x5'}
    promql_expr_test:
      - {expr: Ready/A, eval_time: 9m, exp_samples: [{labels: '{}', value: 2}]}
      - {expr: Ready/B, eval_time: 9m, exp_samples: [{labels: '{reason="Paused"}', value: 1}]}
      - {expr: Replicas up/A, eval_time: 9m, exp_samples: [{labels: '{}', value: 2}]}
      - {expr: Replicas up/B, eval_time: 9m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: Oldest backup/A, eval_time: 9m, exp_samples: [{labels: '{}', value: 500}]}
      - {expr: Oldest backup/B, eval_time: 9m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: Reconciliations/A, eval_time: 9m, exp_samples: [{labels: '{}', value: 1.5}]}
      - {expr: Errors/A, eval_time: 3m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: Errors/A, eval_time: 9m, exp_samples: [{labels: '{}', value: 0.5}]}
      - {expr: Memory/A, eval_time: 9m, exp_samples: [{labels: 'process_resident_memory_bytes{pod="a"}', value: 100}]}
      - {expr: Resources that are not Ready/A, eval_time: 9m, exp_samples: [{labels: '{kind="toy",resource_namespace="shop",resource="c",reason="Paused"}', value: 1}]}
      - {expr: Ready/A, eval_time: 20m, exp_samples: []}
      - {expr: Replicas up/B, eval_time: 20m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: Errors/A, eval_time: 20m, exp_samples: []}
