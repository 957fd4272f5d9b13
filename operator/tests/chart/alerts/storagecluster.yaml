# Generated from the operator's metrics: see operator/src/fixture/alerts.rs.
rule_files: [../../../../charts/quartet/files/alerts.yaml]
tests:
  - name: a member receives a snapshot
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Degraded",status="True",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="FullyReplicated",status="True",reason="AllCopiesStored"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="MembershipStable",status="True",reason="AllMembersVote"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Progressing",status="False",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Ready",status="False",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="storagecluster",resource_namespace="default",resource="files"}', values: '0+1x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: []
  - name: a member is not ready
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Degraded",status="True",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="FullyReplicated",status="True",reason="AllCopiesStored"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="MembershipStable",status="True",reason="AllMembersVote"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Progressing",status="False",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Ready",status="False",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="storagecluster",resource_namespace="default",resource="files"}', values: '0+0x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetNotReady"}', value: 1}]
  - name: a member is emptied
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="FullyReplicated",status="False",reason="Rebalancing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="MembershipStable",status="False",reason="MembershipChanging"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Progressing",status="True",reason="Shrinking"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Ready",status="False",reason="Shrinking"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="storagecluster",resource_namespace="default",resource="files"}', values: '0+1x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: []
  - name: a member keeps its copies
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="FullyReplicated",status="False",reason="Rebalancing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="MembershipStable",status="False",reason="MembershipChanging"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Progressing",status="True",reason="Shrinking"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="storagecluster",resource_namespace="default",resource="files",condition="Ready",status="False",reason="Shrinking"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="storagecluster",resource_namespace="default",resource="files"}', values: '0+0x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetNotReady"}', value: 1}]
