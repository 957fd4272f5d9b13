# Generated from the operator's metrics: see operator/src/fixture/alerts.rs.
rule_files: [../../../../charts/quartet/files/alerts.yaml]
tests:
  - name: a move copies
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="MembershipStable",status="True",reason="AllMembersVote"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Moving",status="True",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Progressing",status="True",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Ready",status="False",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",resource_namespace="default",resource="store"}', values: '0+1x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: []
  - name: a move stops copying
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="MembershipStable",status="True",reason="AllMembersVote"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Moving",status="True",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Progressing",status="True",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Ready",status="False",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",resource_namespace="default",resource="store"}', values: '0+1x20 20+0x68'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetNotReady"}', value: 1}]
  - name: a move compares much data
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="MembershipStable",status="True",reason="AllMembersVote"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Moving",status="True",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Progressing",status="True",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Ready",status="False",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",resource_namespace="default",resource="store"}', values: '0+1x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: []
  - name: a move stops comparing
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="MembershipStable",status="True",reason="AllMembersVote"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Moving",status="True",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Progressing",status="True",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Ready",status="False",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",resource_namespace="default",resource="store"}', values: '0+1x3 3+0x85'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetNotReady"}', value: 1}]
  - name: a move fails
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="MembershipStable",status="True",reason="AllMembersVote"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Moving",status="False",reason="MoveBlocked"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Progressing",status="False",reason="MoveBlocked"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Ready",status="False",reason="MoveBlocked"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Stalled",status="True",reason="MoveBlocked"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",resource_namespace="default",resource="store"}', values: '0+0x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetMoveOrImportBlocked"}', value: 1}, {labels: '{alertname="QuartetNotReady"}', value: 1}]
  - name: a replica is down during a move
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Degraded",status="True",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="MembershipStable",status="True",reason="AllMembersVote"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Moving",status="True",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Progressing",status="True",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Ready",status="False",reason="Moving"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",resource_namespace="default",resource="store"}', values: '0+0x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetNotReady"}', value: 1}]
  - name: an import follows its source
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Importing",status="True",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="MembershipStable",status="True",reason="AllMembersVote"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Moving",status="False",reason="Settled"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Progressing",status="True",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Ready",status="False",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",resource_namespace="default",resource="store"}', values: '0+1x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: []
  - name: an import does not finish
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Degraded",status="False",reason="Healthy"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Importing",status="True",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="MembershipStable",status="True",reason="AllMembersVote"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Moving",status="False",reason="Settled"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Progressing",status="True",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Ready",status="False",reason="Importing"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",resource_namespace="default",resource="store"}', values: '0+0x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetNotReady"}', value: 1}]
  - name: a replica is copied
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Degraded",status="True",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="MembershipStable",status="True",reason="AllMembersVote"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Moving",status="False",reason="Settled"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Progressing",status="True",reason="StartingMembers"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Ready",status="False",reason="StartingMembers"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",resource_namespace="default",resource="store"}', values: '0+1x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: []
  - name: the copy of a replica stops
    interval: 1m
    input_series:
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Accepted",status="True",reason="SpecAccepted"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Available",status="True",reason="Serving"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Degraded",status="True",reason="MembersUnready"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="LeaderElected",status="True",reason="AllLeadersElected"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="MembershipStable",status="True",reason="AllMembersVote"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Moving",status="False",reason="Settled"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Progressing",status="True",reason="StartingMembers"}', values: '1+0x89'}
      - {series: 'quartet_condition{kind="shardeddatabase",resource_namespace="default",resource="store",condition="Ready",status="False",reason="StartingMembers"}', values: '1+0x89'}
      - {series: 'quartet_leader', values: '1+0x89'}
      - {series: 'quartet_progress_total{kind="shardeddatabase",resource_namespace="default",resource="store"}', values: '0+0x89'}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 89m
        exp_samples: [{labels: '{alertname="QuartetNotReady"}', value: 1}]
