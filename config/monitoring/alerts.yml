# Alert rules for Prometheus: name this file under `rule_files`. See docs/guides/monitoring.md.
groups:
  # The health model runs on the leader. These rules also cover standbys, and a broker that is down.
  - name: isthmus
    rules:
      - alert: IsthmusDown
        expr: up{job=~"isthmus.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is down"
      - alert: IsthmusNotReady
        expr: isthmus_ready == 0 unless isthmus_cluster_replica == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is running but not serving clients; check its log"
      - alert: IsthmusFenced
        expr: isthmus_cluster_fenced == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} serves no clients: a promoted or recovered node has replaced its cluster"
      - alert: IsthmusNoLeader
        expr: sum by (job) (isthmus_cluster_leader unless isthmus_cluster_replica == 1) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The cluster {{ $labels.job }} has no leader"
      - alert: IsthmusDamageFound
        expr: isthmus_cluster_damaged == 1 or isthmus_cluster_repairs_total > 0 unless isthmus_cluster_repairs_total == isthmus_cluster_repairs_total offset 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damaged data; check its log and its disk"
      - alert: IsthmusPublishersBlocked
        expr: isthmus_alarm == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a {{ $labels.kind }} alarm, which blocks publishers while it leads"
      - alert: IsthmusStandbyDisksBlockPublishers
        expr: isthmus_disk_blocking_nodes > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Publishers of {{ $labels.job }} are blocked, because no majority of the nodes has disk space"
      - alert: IsthmusDiskFills
        expr: predict_linear(isthmus_disk_free_bytes[1h], 4 * 3600) < isthmus_disk_free_limit_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "At the current rate, {{ $labels.instance }} will have a disk alarm within four hours"
      - alert: IsthmusConnectionsNearLimit
        expr: isthmus_connections > 0.9 * isthmus_connections_max
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} connections, close to limits.connections_max"
      - alert: IsthmusFilesNearLimit
        expr: isthmus_process_open_fds > 0.8 * isthmus_process_max_fds
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is about to run out of file descriptors; raise LimitNOFILE"
      - alert: IsthmusCertificateExpires
        expr: isthmus_expiry_timestamp_seconds{kind!="revocation_list"} - time() < 14 * 86400
        labels:
          severity: '{{ if lt $value 172800.0 }}critical{{ else }}warning{{ end }}'
        annotations:
          summary: "The certificate {{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
      - alert: IsthmusRevocationListExpired
        expr: isthmus_expiry_timestamp_seconds{kind="revocation_list"} < time()
        labels: {severity: warning}
        annotations:
          summary: "The revocation list {{ $labels.file }} on {{ $labels.instance }} has expired"

  # The findings that the console and `isthmus status` show. An urgent one is critical.
  - name: isthmus-findings
    rules:
      - alert: IsthmusNodeMissing
        expr: isthmus_findings{kind="node_away", severity!="note"} > 0
        for: 2m
        labels: &by_severity
          severity: '{{ if eq $labels.severity "urgent" }}critical{{ else }}warning{{ end }}'
        annotations:
          summary: "Nodes that are down: {{ $value }}"
          description: &details "For details, open the console of {{ $labels.instance }} or run `isthmus status`."
      - alert: IsthmusCommitsStalled
        expr: isthmus_findings{kind="commits_stalled", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "The broker cannot commit, and confirms no durable messages"
          description: *details
      - alert: IsthmusNodeNetwork
        expr: isthmus_findings{kind="node_network", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Nodes with a network problem: {{ $value }}"
          description: *details
      - alert: IsthmusNodeCannotConnect
        expr: isthmus_findings{kind="node_connect", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Nodes that cannot open new connections to other nodes: {{ $value }}"
          description: *details
      - alert: IsthmusNodeDnsFailing
        expr: isthmus_findings{kind="node_dns", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Nodes that cannot resolve the names of other nodes: {{ $value }}"
          description: *details
      - alert: IsthmusSettingsDiffer
        expr: isthmus_findings{kind="settings_differ", severity!="note"} > 0
        for: 15m
        labels: *by_severity
        annotations:
          summary: "Nodes whose settings differ from the leader's, or whose node list is incomplete: {{ $value }}"
          description: *details
      - alert: IsthmusTaskFailed
        expr: isthmus_findings{kind="task_failed", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Nodes on which a task has failed with an internal error: {{ $value }}"
          description: *details
      - alert: IsthmusRepairSpace
        expr: isthmus_findings{kind="repair_space", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Nodes without the disk space for a repair: {{ $value }}"
          description: *details
      - alert: IsthmusQueueMemory
        expr: isthmus_findings{kind="queue_memory", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Queues that are filling the memory: {{ $value }}"
          description: *details
      - alert: IsthmusStorageQuota
        expr: isthmus_findings{kind="storage_quota", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Virtual hosts at or near their storage quota: {{ $value }}"
          description: *details
      - alert: IsthmusDiskSlow
        expr: isthmus_findings{kind="disk_slow", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Nodes with a slow or hanging disk: {{ $value }}"
          description: *details
      - alert: IsthmusNodeDamaged
        expr: isthmus_findings{kind="node_damaged", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Nodes whose damaged data is not repaired yet: {{ $value }}"
          description: *details
      - alert: IsthmusNodeLags
        expr: isthmus_findings{kind="node_behind", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Nodes that lag behind the leader: {{ $value }}"
          description: *details
      - alert: IsthmusNoFaultTolerance
        expr: isthmus_findings{kind="no_fault_tolerance", severity!="note"} > 0
        for: 10m
        labels: *by_severity
        annotations:
          summary: "The cluster has two nodes, and stops if either fails"
          description: *details
      - alert: IsthmusOldClusterRunning
        expr: isthmus_findings{kind="old_cluster_running", severity!="note"} > 0
        for: 15m
        labels: *by_severity
        annotations:
          summary: "Fenced nodes of the cluster that this one has replaced are still running"
          description: *details
      - alert: IsthmusReplicaUnreachable
        expr: isthmus_findings{kind="replica_unreachable", severity!="note"} > 0
        for: 2m
        labels: *by_severity
        annotations:
          summary: "Disaster-recovery replicas that are unreachable: {{ $value }}"
          description: *details
      - alert: IsthmusReplicaLags
        expr: isthmus_findings{kind="replica_behind", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Disaster-recovery replicas that lag behind the leader: {{ $value }}"
          description: *details
      - alert: IsthmusClockSkew
        expr: isthmus_findings{kind="clock_skew", severity!="note"} > 0
        for: 2m
        labels: *by_severity
        annotations:
          summary: "Nodes whose clock differs from the others: {{ $value }}"
          description: *details
      - alert: IsthmusLogTimeOffset
        expr: isthmus_findings{kind="log_time_offset", severity!="note"} > 0
        for: 2m
        labels: *by_severity
        annotations:
          summary: "Log time differs from the clock"
          description: *details
      - alert: IsthmusPausedAfterRestore
        expr: isthmus_findings{kind="paused_after_restore", severity!="note"} > 0
        for: 15m
        labels: *by_severity
        annotations:
          summary: "Bridges and outgoing deliveries are paused after a restore; run `isthmus resume-outgoing`"
          description: *details
      - alert: IsthmusBridgeFailing
        expr: isthmus_findings{kind=~"bridge_refused|bridge_failing", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Bridges that cannot forward messages: {{ $value }}"
          description: *details
      - alert: IsthmusFunctionFailing
        expr: isthmus_findings{kind="function_failing", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Lambda consumers whose function keeps failing: {{ $value }}"
          description: *details
      - alert: IsthmusBridgeBacklog
        expr: isthmus_findings{kind=~"bridge_paused|bridge_falls_behind|bridge_loop", severity!="note"} > 0
        for: 15m
        labels: *by_severity
        annotations:
          summary: "Bridges that are falling behind, paused with a backlog, or in a loop: {{ $value }}"
          description: *details
      - alert: IsthmusMigrationNeedsAttention
        expr: isthmus_findings{kind="migration_failing", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Problems in a migration from another broker: {{ $value }}"
          description: *details
      - alert: IsthmusFederationLinksFailing
        expr: isthmus_findings{kind=~"federation_refused|federation_failing", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Upstreams or mesh members whose links cannot forward messages: {{ $value }}"
          description: *details
      - alert: IsthmusFederationMessagesAtRisk
        expr: isthmus_findings{kind="federation_diverting", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Full queues that links skip: {{ $value }}"
          description: *details
      - alert: IsthmusFederationInactive
        expr: isthmus_findings{kind=~"federation_paused|unknown_upstream", severity!="note"} > 0
        for: 15m
        labels: *by_severity
        annotations:
          summary: "Paused upstreams, or policies that name an unknown upstream: {{ $value }}"
          description: *details
      - alert: IsthmusDownstreamBacklog
        expr: isthmus_findings{kind=~"downstream_away|downstream_behind", severity!="note"} > 0
        for: 15m
        labels: *by_severity
        annotations:
          summary: "Downstream brokers that are not consuming, or are falling behind: {{ $value }}"
          description: *details
      - alert: IsthmusDownstreamQueueFull
        expr: isthmus_findings{kind="downstream_full", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Queues of downstream brokers that are nearly full: {{ $value }}"
          description: *details
      - alert: IsthmusSnsMessagesDropped
        expr: isthmus_findings{kind="sns_dropped", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "SNS topics that are dropping messages: {{ $value }}"
          description: *details
      - alert: IsthmusSnsDeliveriesFailing
        expr: isthmus_findings{kind="sns_failing", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "SNS topics with failing subscriptions: {{ $value }}"
          description: *details
      - alert: IsthmusSnsProviderFailing
        expr: isthmus_findings{kind=~"provider_credentials|provider_failing", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "SMS or push providers that accept no messages: {{ $value }}"
          description: *details
      - alert: IsthmusSqsRequestsRefused
        expr: isthmus_findings{kind="sqs_refused", severity!="note"} > 0
        for: 10m
        labels: *by_severity
        annotations:
          summary: "Most SQS requests are refused"
          description: *details
      - alert: IsthmusQueueNotConsumed
        expr: isthmus_findings{kind=~"no_consumer|unmatched_selector|stuck|hung_consumer|redelivery_loop|queue_paused", severity!="note"} > 0
        for: 10m
        labels: *by_severity
        annotations:
          summary: "Queues whose messages are not being consumed: {{ $value }}"
          description: *details
      - alert: IsthmusUnsupportedAdvisory
        expr: isthmus_findings{kind="unsupported_advisory", severity!="note"} > 0
        for: 10m
        labels: *by_severity
        annotations:
          summary: "Advisories that have subscribers and are never sent: {{ $value }}"
          description: *details
      - alert: IsthmusBacklogGrows
        expr: isthmus_findings{kind="falls_behind", severity!="note"} > 0
        for: 15m
        labels: *by_severity
        annotations:
          summary: "Queues whose backlog keeps growing: {{ $value }}"
          description: *details
      - alert: IsthmusStreamConsumerOvertaken
        expr: isthmus_findings{kind="stream_overtaken", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Streams whose retention removes, or is about to remove, unread messages: {{ $value }}"
          description: *details
      - alert: IsthmusStreamLagGrows
        expr: isthmus_findings{kind="stream_lag", severity!="note"} > 0
        for: 15m
        labels: *by_severity
        annotations:
          summary: "Streams with a consumer whose lag keeps growing: {{ $value }}"
          description: *details
      - alert: IsthmusStreamWithoutRetention
        expr: isthmus_findings{kind="stream_without_retention", severity!="note"} > 0
        for: 15m
        labels: *by_severity
        annotations:
          summary: "Large streams without retention: {{ $value }}"
          description: *details
      - alert: IsthmusDeliveryStreamLosesRecords
        expr: isthmus_findings{kind="delivery_stream_overtaken", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Delivery streams whose source removes, or is about to remove, undelivered records: {{ $value }}"
          description: *details
      - alert: IsthmusDeliveryStreamBacklog
        expr: isthmus_findings{kind="delivery_stream_backlog", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Delivery streams that throttle puts, or soon will: {{ $value }}"
          description: *details
      - alert: IsthmusDeliveryStreamSecret
        expr: isthmus_findings{kind="delivery_stream_secret", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Delivery streams whose secret the next leader may be unable to read: {{ $value }}"
          description: *details
      - alert: IsthmusDeliveryStreamRollback
        expr: isthmus_findings{kind="delivery_stream_rollback", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Delivery streams whose database lost committed records: {{ $value }}"
          description: *details
      - alert: IsthmusDeliveryStreamFailing
        expr: isthmus_findings{kind="delivery_stream_failing", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Delivery streams that cannot deliver: {{ $value }}"
          description: *details
      - alert: IsthmusDeliveryStreamBehind
        expr: isthmus_findings{kind="delivery_stream_behind", severity!="note"} > 0
        for: 10m
        labels: *by_severity
        annotations:
          summary: "Delivery streams that are behind their buffer interval: {{ $value }}"
          description: *details
      - alert: IsthmusDeliveryStreamErrorRecords
        expr: isthmus_findings{kind="delivery_stream_errors", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Delivery streams with error records: {{ $value }}"
          description: *details
      - alert: IsthmusQueryMissed
        expr: isthmus_findings{kind="query_missed", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "SQL queries whose source removed records before they were read: {{ $value }}"
          description: *details
      - alert: IsthmusQueryFailed
        expr: isthmus_findings{kind="query_failed", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "SQL queries that keep failing: {{ $value }}"
          description: *details
      - alert: IsthmusQueryWithoutWorker
        expr: isthmus_findings{kind="query_without_worker", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "SQL queries that no worker runs: {{ $value }}"
          description: *details
      - alert: IsthmusQueryBehind
        expr: isthmus_findings{kind="query_behind", severity!="note"} > 0
        for: 10m
        labels: *by_severity
        annotations:
          summary: "SQL queries whose lag keeps growing: {{ $value }}"
          description: *details
      - alert: IsthmusQueryStalled
        expr: isthmus_findings{kind="query_stalled", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "SQL queries whose watermark is held back by one partition: {{ $value }}"
          description: *details
      - alert: IsthmusQueryMemory
        expr: isthmus_findings{kind="query_memory", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "SQL queries near their memory limit: {{ $value }}"
          description: *details
      - alert: IsthmusQueryRejects
        expr: isthmus_findings{kind="query_rejects", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "SQL queries that reject late, unreadable or failing records: {{ $value }}"
          description: *details
      - alert: IsthmusKinesisThrottled
        expr: isthmus_findings{kind="kinesis_throttled", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Data streams that throttle producers: {{ $value }}"
          description: *details
      - alert: IsthmusKinesisConsumerBehind
        expr: isthmus_findings{kind="kinesis_consumer_behind", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Data streams with a consumer that is falling behind: {{ $value }}"
          description: *details
      - alert: IsthmusMessagesParked
        expr: isthmus_findings{kind="parked", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Queues, subscriptions and bridges with parked messages: {{ $value }}"
          description: *details
      - alert: IsthmusJobInterrupted
        expr: isthmus_findings{kind="job_interrupted", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Queues with an incomplete move, redrive or restore: {{ $value }}"
          description: *details
      - alert: IsthmusDeadLetters
        expr: isthmus_findings{kind="dead_letters", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Dead-letter queues that hold messages: {{ $value }}"
          description: *details
      - alert: IsthmusMessagesLost
        expr: isthmus_findings{kind="messages_lost", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Messages were lost; review and acknowledge that with isthmus losses"
          description: *details
      - alert: IsthmusDeadLettersDiscarded
        expr: isthmus_findings{kind="dead_letters_discarded", severity!="note"} > 0
        labels: *by_severity
        annotations:
          summary: "Queues whose dead letters are discarded: {{ $value }}"
          description: *details
      - alert: IsthmusMessagesUnroutable
        expr: isthmus_findings{kind="unroutable", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Exchanges with unroutable messages: {{ $value }}"
          description: *details
      - alert: IsthmusConnectionChurn
        expr: isthmus_findings{kind="reconnects", severity!="note"} > 0
        for: 10m
        labels: *by_severity
        annotations:
          summary: "Clients reconnect in a loop, or open and close many connections per second"
          description: *details
      - alert: IsthmusAuthBackendFailing
        expr: isthmus_findings{kind="auth_backend", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "An authentication backend (LDAP, OAuth 2.0 or HTTP) is failing"
          description: *details
      - alert: IsthmusLoginsFailing
        expr: isthmus_findings{kind="failed_logins", severity!="note"} > 0
        for: 10m
        labels: *by_severity
        annotations:
          summary: "Clients keep failing to log in"
          description: *details
      - alert: IsthmusClientLimited
        expr: isthmus_findings{kind=~"slow_subscriber|retained_store|session_limit|session_conflict|missing_ack|publishes_dropped|subscription_suspended|shared_stranded", severity!="note"} > 0
        for: 2m
        labels: *by_severity
        annotations:
          summary: "A client is being limited or is missing messages, or the retained store is nearly full"
          description: *details
      - alert: IsthmusCloudWatchExportFailing
        expr: isthmus_findings{kind="cloudwatch_export", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Queue metrics are missing in CloudWatch"
          description: *details
      - alert: IsthmusBackupFailing
        expr: isthmus_findings{kind=~"backup_overdue|backup_failing", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "A scheduled backup has failed or is overdue"
          description: *details
      - alert: IsthmusAlertTopicFailing
        expr: isthmus_findings{kind="alerts_failing", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Findings cannot be published to the alert topic"
          description: *details
      - alert: IsthmusAuditLogIncomplete
        expr: increase(isthmus_audit_log_dropped_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Audit log entries were not stored"
          description: "Keep the log of {{ $labels.instance }}, which has these changes."
      - alert: IsthmusClientCertificatesExpire
        expr: isthmus_findings{kind="client_certificates", severity!="note"} > 0
        for: 10m
        labels: *by_severity
        annotations:
          summary: "Client certificates have expired or expire soon"
          description: *details
      - alert: IsthmusReloadFailed
        expr: isthmus_findings{kind="reload_failed", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Failed certificate reloads: {{ $value }}"
          description: *details
      - alert: IsthmusKeyRingLocked
        expr: isthmus_findings{kind="key_ring_locked", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Access keys do not work, because the key ring is locked"
          description: *details
      - alert: IsthmusMasterKeyMissing
        expr: isthmus_findings{kind="master_key_missing", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "Nodes that cannot restart, because their master key is missing or unusable: {{ $value }}"
          description: *details
      - alert: IsthmusKeyServiceUnavailable
        expr: isthmus_findings{kind="key_service_unavailable", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Nodes that cannot restart, because their key service is unavailable: {{ $value }}"
          description: *details
      - alert: IsthmusKeyRotationFailing
        expr: isthmus_findings{kind="key_rotation_failing", severity!="note"} > 0
        for: 15m
        labels: *by_severity
        annotations:
          summary: "Nodes whose scheduled key rotation is failing: {{ $value }}"
          description: *details
      - alert: IsthmusEncryptionFailing
        expr: isthmus_findings{kind="encryption_failing", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Nodes that fail to encrypt or decrypt their existing files: {{ $value }}"
          description: *details
      - alert: IsthmusEncryptionMixed
        expr: isthmus_findings{kind="encryption_mixed", severity!="note"} > 0
        for: 5m
        labels: *by_severity
        annotations:
          summary: "Only some nodes of the cluster are encrypted"
          description: *details
      - alert: IsthmusEncryptionRequested
        expr: isthmus_findings{kind="encryption_requested", severity!="note"} > 0
        for: 15m
        labels: *by_severity
        annotations:
          summary: "Queues, topics and streams that request encryption on a broker without it: {{ $value }}"
          description: *details
      - alert: IsthmusDataNotOnVolume
        expr: isthmus_findings{kind="data_not_on_volume", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "The data is lost when the container is removed"
          description: *details
      - alert: IsthmusRemoteGuest
        expr: isthmus_findings{kind="guest_from_elsewhere", severity!="note"} > 0
        for: 1m
        labels: *by_severity
        annotations:
          summary: "The user guest can log in remotely"
          description: *details
      - alert: IsthmusTestMode
        expr: isthmus_findings{kind="test_mode"} > 0
        labels: {severity: info}
        annotations:
          summary: "Test mode is enabled, so AWS clients are not authenticated"
      - alert: IsthmusMessagesDropped
        expr: isthmus_findings{kind="dropped"} > 0
        labels: {severity: info}
        annotations:
          summary: "Rejected, expired or excess messages were dropped, because their queues have no dead-letter exchange"
      - alert: IsthmusMasterKeyUnused
        expr: isthmus_findings{kind="master_key_unused"} > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "A new master key is not in use yet; run `isthmus encryption rotate-master-key`"
      - alert: IsthmusEncryptionInProgress
        expr: isthmus_findings{kind="encryption_in_progress"} > 0
        for: 12h
        labels: {severity: info}
        annotations:
          summary: "Nodes that have been converting their files for 12 hours: {{ $value }}"
      - alert: IsthmusHotShard
        expr: isthmus_findings{kind="hot_shard"} > 0
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "Data streams in which one shard takes most of the records: {{ $value }}"
