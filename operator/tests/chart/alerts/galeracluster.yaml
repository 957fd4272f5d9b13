# Generated from the operator's metrics: see operator/src/fixture/alerts.rs.
rule_files: [../../../../charts/quartet/files/alerts.yaml]
tests:
  - name: a full copy advances
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Degraded",status="True",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Progressing",status="True",reason="Joining"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="ProxyAvailable",status="True",reason="ProxyServing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Quorate",status="True",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Ready",status="False",reason="Joining"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Recovering",status="False",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="SchemaApplied",status="True",reason="SchemaInForce"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="galeracluster",resource_namespace="default",resource="shop"}', values: '0+1x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: []
  - name: a full copy starts again once
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Degraded",status="True",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Progressing",status="True",reason="Joining"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="ProxyAvailable",status="True",reason="ProxyServing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Quorate",status="True",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Ready",status="False",reason="Joining"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Recovering",status="False",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="SchemaApplied",status="True",reason="SchemaInForce"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="galeracluster",resource_namespace="default",resource="shop"}', values: '0+1x49 49+1x39'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: []
  - name: a full copy stops
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Degraded",status="True",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Progressing",status="True",reason="Joining"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="ProxyAvailable",status="True",reason="ProxyServing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Quorate",status="True",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Ready",status="False",reason="Joining"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Recovering",status="False",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="SchemaApplied",status="True",reason="SchemaInForce"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="galeracluster",resource_namespace="default",resource="shop"}', values: '0+1x40 40+0x48'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetNotReady"}', value: 1}]
  - name: a full copy starts again in a loop
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Degraded",status="True",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Progressing",status="True",reason="Joining"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="ProxyAvailable",status="True",reason="ProxyServing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Quorate",status="True",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Ready",status="False",reason="Joining"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Recovering",status="False",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="SchemaApplied",status="True",reason="SchemaInForce"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="galeracluster",resource_namespace="default",resource="shop"}', values: '0+1x9 9+1x9 18+1x9 27+0x59'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetNotReady"}', value: 1}]
  - name: a member stays a donor
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Degraded",status="True",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Progressing",status="False",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="ProxyAvailable",status="True",reason="ProxyServing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Quorate",status="True",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Ready",status="False",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Recovering",status="False",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="SchemaApplied",status="True",reason="SchemaInForce"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="galeracluster",resource_namespace="default",resource="shop"}', values: '0+0x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetNotReady"}', value: 1}]
  - name: an import copies
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Importing",status="True",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Progressing",status="True",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="ProxyAvailable",status="True",reason="ProxyServing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Quorate",status="True",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Ready",status="False",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Recovering",status="False",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="SchemaApplied",status="False",reason="SchemaPending"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="galeracluster",resource_namespace="default",resource="shop"}', values: '0+1x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: []
  - name: an import stops copying
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Importing",status="True",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Progressing",status="True",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="ProxyAvailable",status="True",reason="ProxyServing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Quorate",status="True",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Ready",status="False",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Recovering",status="False",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="SchemaApplied",status="False",reason="SchemaPending"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="galeracluster",resource_namespace="default",resource="shop"}', values: '0+0x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetNotReady"}', value: 1}]
  - name: an import follows its source
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Importing",status="True",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Progressing",status="True",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="ProxyAvailable",status="True",reason="ProxyServing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Quorate",status="True",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Ready",status="False",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Recovering",status="False",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="SchemaApplied",status="False",reason="SchemaPending"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="galeracluster",resource_namespace="default",resource="shop"}', values: '0+1x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: []
  - name: an import stops following
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Importing",status="True",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Progressing",status="True",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="ProxyAvailable",status="True",reason="ProxyServing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Quorate",status="True",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Ready",status="False",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="Recovering",status="False",reason="PrimaryComponent"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="galeracluster",resource_namespace="default",resource="shop",condition="SchemaApplied",status="False",reason="SchemaPending"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="galeracluster",resource_namespace="default",resource="shop"}', values: '0+1x9 9+0x79'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetNotReady"}', value: 1}]
