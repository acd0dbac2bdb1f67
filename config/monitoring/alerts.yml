# Alert rules for Prometheus: name this file under `rule_files`. See docs/operations/monitoring.md.
groups:
  - name: isthmus
    rules:
      - alert: IsthmusDown
        expr: up{job="isthmus"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      - alert: IsthmusNotReady
        expr: isthmus_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} runs, but serves no clients; its log says why"
      - alert: IsthmusPublishersBlocked
        expr: isthmus_alarm == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is short of {{ $labels.kind }} and holds publishers back"
      - alert: IsthmusDiskFills
        expr: predict_linear(isthmus_disk_free_bytes[1h], 4 * 3600) < isthmus_disk_free_limit_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will hold publishers back within four hours if the disk goes on to fill"
      - alert: IsthmusConnectionsNearLimit
        expr: isthmus_connections > 0.9 * isthmus_connections_max
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} connections, nearly as many as limits.connections_max allows"
      - alert: IsthmusFilesNearLimit
        expr: isthmus_process_open_fds > 0.8 * isthmus_process_max_fds
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is about to run out of file descriptors; raise LimitNOFILE"
      - alert: IsthmusBacklogGrows
        expr: deriv(isthmus_messages_ready[30m]) > 0 and isthmus_messages_ready > 100000
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "consumers do not keep up on {{ $labels.instance }}: {{ $value }} more messages wait each second"
      - alert: IsthmusMessagesDropped
        expr: increase(isthmus_messages_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "messages that were rejected, expired or over a limit were dropped on {{ $labels.instance }}, because their queues have no dead-letter exchange"
      - alert: IsthmusDeadLettersDiscarded
        expr: increase(isthmus_messages_discarded_total{reason=~"dead_letter_.*"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "dead letters reach no queue on {{ $labels.instance }}; the log names their source queue"
      - alert: IsthmusCertificateExpires
        expr: isthmus_expiry_timestamp_seconds{kind!="revocation_list"} - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "the certificate {{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
      - alert: IsthmusRevocationListExpired
        expr: isthmus_expiry_timestamp_seconds{kind="revocation_list"} < time()
        labels: {severity: warning}
        annotations:
          summary: "the revocation list {{ $labels.file }} on {{ $labels.instance }} has expired"
      - alert: IsthmusNoLeader
        expr: sum by (job) (isthmus_cluster_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "the cluster {{ $labels.job }} has no leader"
      - alert: IsthmusNodeMissing
        expr: isthmus_cluster_leader == 1 and isthmus_cluster_voters_heard < isthmus_cluster_voters
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the leader {{ $labels.instance }} does not hear from every node: one more failure may stop the cluster"
      - alert: IsthmusNodeLags
        expr: isthmus_cluster_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "member {{ $labels.member }} is {{ $value }} log entries behind the leader"
      - alert: IsthmusPausedAfterRestore
        expr: isthmus_paused_after_restore == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "bridges and SNS deliveries of {{ $labels.instance }} are paused after a restore; run `isthmus resume-outgoing`"
