# Tests of the alert rules: `promtool test rules alerts_test.yml`
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: a service that fails in turns alerts; a stopped one and a short move do not
    interval: 15s
    input_series:
      - { series: 'mqraft_service_up{job="mqraft",instance="a",name="crashes"}', values: "1 0x20" }
      - { series: 'mqraft_service_up{job="mqraft",instance="b",name="crashes"}', values: "1 0x20" }
      - { series: 'mqraft_service_state{job="mqraft",instance="a",name="crashes",state="failing"}', values: "_ 1 stale 1 stale 1 stale" }
      - { series: 'mqraft_service_up{job="mqraft",instance="a",name="stopped"}', values: "0x20" }
      - { series: 'mqraft_service_state{job="mqraft",instance="a",name="stopped",state="stopped"}', values: "1x20" }
      - { series: 'mqraft_service_up{job="mqraft",instance="a",name="moves"}', values: "1 1 1 1 0 0 1x14" }
    promql_expr_test:
      - expr: count by (alertname, name, severity) (ALERTS{alertstate="firing"})
        eval_time: 75s
        exp_samples: [{ labels: '{alertname="MqraftServiceDown",name="crashes",severity="critical"}', value: 1 }]

  - name: a move alerts once for all nodes, and for ten minutes
    interval: 15s
    input_series:
      - { series: 'mqraft_service_holder{job="mqraft",instance="a",name="moves",machine="a"}', values: "1x4 stale" }
      - { series: 'mqraft_service_holder{job="mqraft",instance="b",name="moves",machine="b"}', values: "_x5 1x60" }
      - { series: 'mqraft_service_holder{job="mqraft",instance="a",name="stays",machine="a"}', values: "1x65" }
      - { series: 'mqraft_service_holder{job="mqraft",instance="b",name="stays",machine="a"}', values: "1x65" }
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="MqraftServiceMoved",name="moves"}', value: 1 }]
      - { expr: ALERTS, eval_time: 12m }

  - name: a working service without a ready standby
    interval: 15s
    input_series:
      - { series: 'mqraft_service_up{job="mqraft",instance="a",name="alone"}', values: "1x30" }
      - { series: 'mqraft_service_standbys_ready{job="mqraft",instance="a",name="alone"}', values: "0x30" }
      - { series: 'mqraft_service_up{job="mqraft",instance="a",name="safe"}', values: "1x30" }
      - { series: 'mqraft_service_standbys_ready{job="mqraft",instance="a",name="safe"}', values: "1x30" }
      - { series: 'mqraft_service_up{job="mqraft",instance="a",name="single"}', values: "1x30" }
      - { series: 'mqraft_service_standbys_ready{job="mqraft",instance="a",name="single"}', values: "0x30" }
      - { series: 'mqraft_service_ok{job="mqraft",instance="a",name="single"}', values: "1x30" }
    promql_expr_test:
      - expr: count by (alertname, name, severity) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="MqraftServiceWithoutStandby",name="alone",severity="warning"}', value: 1 }]

  - name: a service that is mostly not ok, and one that only moves
    interval: 1m
    input_series:
      - { series: 'mqraft_service_ok{job="mqraft",instance="a",name="flaps"}', values: "0 0 0 1 0 0 0 1 0 0 0" }
      - { series: 'mqraft_service_ok{job="mqraft",instance="a",name="moves"}', values: "1 1 1 0 1x6" }
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: [{ labels: '{alertname="MqraftServiceNotOk",name="flaps"}', value: 1 }]

  - name: a voter is offline only if no node sees it
    interval: 15s
    input_series:
      - { series: 'mqraft_server_voters{job="mqraft",instance="a"}', values: "3x20" }
      - { series: 'mqraft_server_voters{job="mqraft",instance="b"}', values: "3x20" }
      - { series: 'mqraft_server_voters_online{job="mqraft",instance="a"}', values: "3x9 2x10" }
      - { series: 'mqraft_server_voters_online{job="mqraft",instance="b"}', values: "1x20" }
    alert_rule_test:
      - { alertname: MqraftVoterOffline, eval_time: 2m }
      - alertname: MqraftVoterOffline
        eval_time: 4m
        exp_alerts:
          - exp_labels: { job: mqraft, severity: warning }
            exp_annotations:
              summary: "Voters of mqraft that are offline: 1"
              description: "If more fail, writes and services may stop. `mqraft status` names them."

  - name: only the last node that goes is critical
    interval: 15s
    input_series:
      - { series: 'up{job="mqraft",instance="a"}', values: "0x20" }
      - { series: 'up{job="mqraft",instance="b"}', values: "1x9 0x10" }
      - { series: 'up{job="printers",instance="c"}', values: "0x20" }
    promql_expr_test:
      - { expr: 'ALERTS{severity="critical"}', eval_time: 2m }
      - expr: count by (alertname, job) (ALERTS{alertstate="firing",severity="critical"})
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="MqraftAllNodesDown",job="mqraft"}', value: 1 }]

  - name: unknown services alert once, with a leader and without
    interval: 15s
    input_series:
      - { series: 'mqraft_services_known{job="slow",instance="a"}', values: "0x20" }
      - { series: 'mqraft_server_has_leader{job="slow",instance="a"}', values: "1x20" }
      - { series: 'mqraft_services_known{job="split",instance="b"}', values: "0x20" }
      - { series: 'mqraft_server_has_leader{job="split",instance="b"}', values: "0x20" }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="MqraftServicesUnknown",job="slow"}', value: 1 }
          - { labels: '{alertname="MqraftNoLeader",job="split"}', value: 1 }

  - name: the verdict alerts once, and a node that is cut off does not make the cluster down
    interval: 15s
    input_series:
      - { series: 'mqraft_cluster_verdict{job="mqraft",instance="a",verdict="degraded"}', values: "1x19 0x20" }
      - { series: 'mqraft_cluster_verdict{job="mqraft",instance="a",verdict="down"}', values: "0x19 1x20" }
      - { series: 'mqraft_cluster_verdict{job="mqraft",instance="b",verdict="degraded"}', values: "0x40" }
      - { series: 'mqraft_cluster_verdict{job="mqraft",instance="b",verdict="down"}', values: "1x40" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: [{ labels: '{alertname="MqraftClusterDegraded"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 330s
        exp_samples: [{ labels: '{alertname="MqraftClusterDown"}', value: 1 }]
