# One hour of a standby, which has no primary, and all alerts that fire at any time. Not generated.
rule_files: [../../../../charts/quartet/files/alerts.yaml]
tests:
  - name: it follows, and the bucket is away for a moment
    interval: 1m
    input_series:
      - &leader {series: quartet_leader, values: '1x60'}
      - &shard {series: 'database_shard_has_primary{namespace="shop",resource="demo",shard="0"}', values: '0x60'}
      - &primary {series: 'postgres_primary{namespace="shop",resource="demo",pod="demo-shard-0-0"}', values: '0x60'}
      - &replica {series: 'postgres_standby{namespace="shop",resource="demo",pod="demo-shard-0-0"}', values: '0x60'}
      - &standby {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="Following"}', values: '1x60'}
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="True",reason="Following"}', values: '1x19 stale _ 1x38'}
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="False",reason="StandbyBehind"}', values: '_x20 1 1 stale'}
    promql_expr_test:
      - expr: &fired max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 59m
        exp_samples: []

  - name: it lags while its volumes grow
    interval: 1m
    input_series:
      - *leader
      - *shard
      - *primary
      - *replica
      - *standby
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Ready",status="False",reason="StandbyBehind"}', values: '1x60'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo"}', values: '0+1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetStandbyBehind"}', value: 1}

  - name: its promotion fails
    interval: 1m
    input_series:
      - *leader
      - *shard
      - *primary
      - *replica
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="PrimaryMissing"}', values: '1x60'}
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Stalled",status="True",reason="RestoreFailed"}', values: '1x60'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetStalled"}', value: 1}

  - name: it loses a primary after its promotion
    interval: 1m
    input_series:
      - *leader
      - *shard
      - *primary
      - *replica
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="Following"}', values: '1x20 stale'}
      - {series: 'quartet_condition{kind="shardeddatabase",namespace="ops",resource_namespace="shop",resource="demo",condition="Available",status="False",reason="PrimaryMissing"}', values: '_x21 1x39'}
    promql_expr_test:
      - expr: *fired
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="QuartetUnavailable"}', value: 1}
          - {labels: '{alertname="QuartetShardWithoutPrimary"}', value: 1}
          - {labels: '{alertname="QuartetInstanceOut"}', value: 1}
