# Alert rules for mqraft, with the scrape configuration of docs/http.md. `promtool test rules alerts_test.yml`
groups:
  - name: mqraft
    rules:
      # These two carry the verdict of `mqraft status`. The others name single causes.
      - alert: MqraftClusterDown
        # A node that is cut off calls the cluster down, so all nodes have to agree.
        expr: min by (job) (mqraft_cluster_verdict{verdict="down"}) == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} is down"
          description: "Nothing can be written, and services stop. `mqraft status` says why."

      - alert: MqraftClusterDegraded
        # An average, so that a program which works for a moment between its failures does not reset the alert.
        expr: >-
          max by (job) (avg_over_time(mqraft_cluster_verdict{verdict="degraded"}[2m])) > 0.5
          unless on (job) min by (job) (mqraft_cluster_verdict{verdict="down"}) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} is degraded"
          description: "`mqraft status` names each problem, and its remedy."

      - alert: MqraftServiceDown
        expr: max by (job, name) (mqraft_service_up) == 0 unless on (job, name) mqraft_service_state{state="stopped"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Service {{ $labels.name }} works nowhere"
          description: "It is down, failing or blocked, or does not finish starting. `mqraft service list` says why."

      - alert: MqraftServiceWithoutStandby
        # A service that has only ever had one machine is ok.
        expr: >-
          max by (job, name) (mqraft_service_standbys_ready) == 0 and on (job, name) mqraft_service_up == 1
          unless on (job, name) mqraft_service_ok == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Service {{ $labels.name }} has no ready standby"
          description: "If its machine fails, it stops. `mqraft service list` shows the standbys."

      - alert: MqraftServiceMoved
        expr: count by (job, name) (max by (job, name, machine) (max_over_time(mqraft_service_holder[10m]))) > 1
        labels: { severity: info }
        annotations:
          summary: "Service {{ $labels.name }} has moved to another machine"
          description: "`mqraft service history {{ $labels.name }}` shows the cause and the downtime."

      - alert: MqraftServiceFilesStale
        expr: max by (job, name) (mqraft_service_files_stale) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The files of service {{ $labels.name }} are no longer copied"
          description: "Another machine would start with an old copy. `mqraft service list` shows the cause."

      - alert: MqraftServiceNotOk
        # An average, so that a program which works for a moment between its failures does not reset the alert.
        expr: >-
          max by (job, name) (avg_over_time(mqraft_service_ok[5m])) < 0.5
          unless on (job, name) ALERTS{alertname=~"MqraftService(Down|WithoutStandby|FilesStale)", alertstate="firing"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Service {{ $labels.name }} is not ok"
          description: "It does not work steadily, or a failover might not work. `mqraft service list` says why."

      - alert: MqraftServicesUnknown
        expr: max by (job) (mqraft_services_known) == 0 and on (job) max by (job) (mqraft_server_has_leader) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "No node of {{ $labels.job }} can read the services"
          description: "The leader does not answer in time, so the alerts for services cannot fire."

      - alert: MqraftAllNodesDown
        expr: max by (job) (up{job=~".*mqraft.*"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} answers"
          description: "Without a majority of the voters, services stop and writes are unavailable."

      - alert: MqraftVoterOffline
        expr: min by (job) (mqraft_server_voters - mqraft_server_voters_online) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Voters of {{ $labels.job }} that are offline: {{ $value }}"
          description: "If more fail, writes and services may stop. `mqraft status` names them."

      - alert: MqraftNoLeader
        expr: max by (job) (mqraft_server_has_leader) == 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "No leader: writes are unavailable"
          description: "No node of {{ $labels.job }} knows a leader. `mqraft status` says what is missing."

      - alert: MqraftNodeWithoutLeader
        expr: mqraft_server_has_leader == 0 and on (job) max by (job) (mqraft_server_has_leader) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} knows no leader, others do"
          description: "It is cut off from the cluster, most likely from its broker."

      - alert: MqraftNodeDown
        expr: up{job=~".*mqraft.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "If it is a voter and another one fails, writes may stop."

      - alert: MqraftLeaderChangesOften
        expr: increase(mqraft_server_leader_changes_seen_total[15m]) > 4
        labels: { severity: warning }
        annotations:
          summary: "Leadership moved {{ $value | humanize }} times in 15 minutes"
          description: "The dashboard's timeline has the reasons."

      - alert: MqraftProblem
        expr: mqraft_server_has_problem == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports a problem"
          description: "`mqraft status` names it, and what to do."

      - alert: MqraftBrokerDisconnected
        expr: mqraft_broker_connected == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no session with {{ $labels.broker }}"

      - alert: MqraftSlowDisk
        expr: histogram_quantile(0.99, rate(mqraft_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a sync"
          description: "Writes wait for it, and elections may follow."

      - alert: MqraftStateNearlyFull
        expr: mqraft_state_size_bytes / mqraft_state_size_limit_bytes > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The state is {{ $value | humanizePercentage }} full"
          description: "Writes that make it larger are refused at 100 %: delete keys that are no longer needed."
