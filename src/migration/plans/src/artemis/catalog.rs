//! The settings of `broker.xml` that are reported without a translation.

use crate::Outcome::{Changed, Manual, Unsupported, Unverified};
use crate::jms::unread::{Catalog, Known, known};

const TUNING: &str = "It tunes Artemis's internals. Isthmus does not need it.";
const NO_COUNTERPART: &str = "Isthmus has no such setting.";

pub(super) const CATALOG: Catalog = Catalog { known: KNOWN, template: TEMPLATE };

/// What `artemis create` writes. It measures some values, which therefore vary.
const TEMPLATE: &str = "name persistence-enabled=true max-redelivery-records=1 journal-type \
    paging-directory bindings-directory journal-directory large-messages-directory \
    journal-datasync=true journal-min-files=2 journal-pool-files=10 journal-device-block-size \
    journal-file-size=10M journal-buffer-timeout journal-max-io disk-scan-period=5000 \
    max-disk-usage=90 max-disk-usage=100 critical-analyzer=true critical-analyzer-timeout=120000 \
    critical-analyzer-check-period=60000 critical-analyzer-policy=HALT page-sync-timeout \
    global-max-messages=-1 purge-page-folders=false tcpSendBufferSize tcpReceiveBufferSize useEpoll \
    amqpMinLargeMessageSize amqpCredits amqpLowCredits amqpDuplicateDetection supportAdvisory=false \
    suppressInternalManagementObjects dead-letter-address=DLQ expiry-address=ExpiryQueue \
    redelivery-delay=0 max-size-bytes=-1 max-size-messages=-1 message-counter-history-day-limit=10 \
    address-full-policy=PAGE auto-create-queues=true auto-create-addresses=true \
    auto-create-jms-queues=true auto-create-jms-topics=true auto-delete-queues=false \
    auto-delete-addresses=false page-size-bytes=10M max-read-page-messages=-1 \
    max-read-page-bytes=20M page-limit-bytes=-1 page-limit-messages=-1";

#[rustfmt::skip]
const KNOWN: &[Known] = &[
    known("configuration", Manual, "jms",
        "This old section was not imported. Declare its queues under <addresses>, and plan again."),
    known("core", Manual, "queues",
        "This old section was not imported. Declare its queues under <addresses>, and plan again."),
    known("core", Unverified, "name", "Isthmus does not need a broker name."),
    known("core", Changed,
        "paging-directory bindings-directory journal-directory large-messages-directory store \
         node-manager-lock-directory journal-retention-directory create-bindings-dir \
         create-journal-dir",
        "Isthmus has its own store in data_dir."),
    known("core", Changed,
        "persistence-enabled journal-datasync journal-sync-transactional \
         journal-sync-non-transactional large-message-sync",
        "Isthmus always writes persistent messages to disk before it confirms them."),
    known("core", Changed,
        "max-disk-usage min-disk-free disk-scan-period global-max-size global-max-messages \
         global-max-size-percent-of-jvm-max-memory memory-warning-threshold memory-measure-interval",
        "Backlogs are paged to disk. Producers are blocked at alarms.memory and alarms.disk_free."),
    known("core", Manual,
        "cluster-connections ha-policy broadcast-groups discovery-groups grouping-handler \
         connection-routers",
        "For failover, use a cluster (docs/guides/cluster.md). To share queues between brokers, \
         use a mesh (docs/guides/mesh.md)."),
    known("core", Changed,
        "connectors cluster-user cluster-password network-check-list network-check-URL-list \
         network-check-NIC network-check-period network-check-timeout network-check-ping-command \
         network-check-ping6-command",
        "Only Artemis's clusters and bridges need it."),
    known("core", Manual, "bridges federations broker-connections",
        "Use bridges (docs/guides/bridges.md) or federation (docs/guides/federation.md)."),
    known("core", Changed,
        "metrics metrics-plugin jmx-management-enabled jmx-domain jmx-use-broker-name \
         message-counter-enabled message-counter-sample-period message-counter-max-day-history \
         management-address management-notification-address",
        "Use the console, the management API or /metrics."),
    known("core", Unsupported,
        "broker-plugins remoting-incoming-interceptors remoting-outgoing-interceptors \
         connector-services",
        "Isthmus cannot run Java plugins. If one restricts clients, set permissions instead."),
    known("core", Manual, "resource-limit-settings", "Set limits for users: see docs/guides/limits.md."),
    known("core", Manual, "mask-password password-codec",
        "Hashed passwords are imported. Users with encrypted ones need new passwords."),
    known("core", Changed, "populate-validated-user reject-empty-validated-user",
        "openwire.populate_user_id sets JMSXUserID in the messages of OpenWire clients."),
    known("core", Changed, "connection-ttl-override connection-ttl-check-interval",
        "Each protocol's heartbeats detect dead connections."),
    known("core", Changed, "persist-delivery-count-before-delivery",
        "After a restart, every message of a backlog has JMSRedelivered."),
    known("core address-setting", Changed, "id-cache-size persist-id-cache",
        "Deduplication is set for each queue: see docs/guides/queues.md."),
    known("core", Unsupported,
        "transaction-timeout transaction-timeout-scan-period temporary-queue-namespace \
         uuid-namespace literal-match-markers amqp-use-core-subscription-naming",
        NO_COUNTERPART),
    known("core", Unverified,
        "journal-type journal-min-files journal-pool-files journal-device-block-size \
         journal-file-size journal-buffer-timeout journal-buffer-size journal-max-io \
         journal-compact-min-files journal-compact-percentage journal-file-open-timeout \
         journal-lock-acquisition-timeout journal-max-attic-files log-journal-write-rate \
         max-redelivery-records critical-analyzer critical-analyzer-timeout \
         critical-analyzer-check-period critical-analyzer-policy page-sync-timeout \
         page-max-concurrent-io read-whole-page purge-page-folders thread-pool-max-size \
         scheduled-thread-pool-max-size async-connection-execution-enabled server-dump-interval \
         graceful-shutdown-enabled graceful-shutdown-timeout configuration-file-refresh-period \
         security-invalidation-interval authentication-cache-size authorization-cache-size \
         address-queue-scan-period resolve-protocols \
         internal-naming-prefix suppress-session-notifications mqtt-session-scan-interval \
         system-property-prefix message-expiry-thread-priority",
        TUNING),
    known("wildcard-addresses", Changed, "routing-enabled enabled", "Wildcard subscriptions always work."),
    known("security-settings", Manual, "role-mapping",
        "It was not applied. Add the users to the mapped roles, and plan again."),
    known("security-settings", Manual, "security-setting-plugin",
        "For LDAP, write queries in [auth.ldap]: see docs/guides/auth-backends.md."),

    known("URI", Manual, "crlPath", "Set tls.crls to the revocation lists in PEM format."),
    known("URI", Manual, "enabledProtocols enabledCipherSuites verifyHost sniHost",
        "Isthmus offers TLS 1.2 and 1.3 with fixed cipher suites: see tls.min_version."),
    known("URI", Manual, "saslMechanisms saslLoginConfigScope",
        "All listeners have the same users, who log in with a password or a certificate."),
    known("URI", Changed, "connectionsAllowed", "limits.connections_max applies to the whole broker."),
    known("URI", Changed, "supportAdvisory", "OpenWire clients can always subscribe to advisories."),
    known("URI", Manual, "virtualTopicConsumerWildcards",
        "For queues other than Consumer.*.VirtualTopic.>, set virtual-topic-prefix in a policy."),
    known("URI", Changed,
        "amqpIdleTimeout connectionTtl connectionTtlMin connectionTtlMax handshake-timeout \
         heartBeatToConnectionTtlModifier wireFormat.maxInactivityDuration",
        "Isthmus uses its own timeouts, and the heartbeats that each client requests."),
    known("URI", Changed, "stompEnableMessageId", "Messages get no amqMessageId property."),
    known("URI", Unverified,
        "tcpSendBufferSize tcpReceiveBufferSize tcpNoDelay useEpoll useKQueue remotingThreads \
         batchDelay directDeliver backlog amqpCredits amqpLowCredits amqpMinCredits \
         amqpMinLargeMessageSize amqpDuplicateDetection suppressInternalManagementObjects \
         stompMinLargeMessageSize sslProvider sslAutoReload producerMaxRate",
        TUNING),

    known("queue", Changed, "durable", "A declared queue is always durable."),
    known("queue", Unsupported,
        "user max-consumers purge-on-no-consumers non-destructive consumers-before-dispatch \
         delay-before-dispatch group-rebalance group-rebalance-pause-dispatch group-buckets \
         group-first-key enabled",
        NO_COUNTERPART),
    known("divert", Unverified, "routing-name", "It has no effect on clients."),

    known("address-setting", Changed,
        "auto-create-addresses auto-delete-addresses auto-delete-addresses-delay \
         auto-delete-addresses-skip-usage-check auto-create-jms-topics auto-delete-jms-topics \
         config-delete-addresses",
        "Topics are not objects, so they are neither created nor deleted."),
    known("address-setting", Changed,
        "auto-create-jms-queues auto-delete-jms-queues auto-delete-created-queues \
         auto-delete-queues-message-count auto-delete-queues-skip-usage-check config-delete-queues \
         config-delete-diverts",
        "Users with the configure permission create queues. expires-when-empty deletes empty ones."),
    known("address-setting", Changed, "default-address-routing-type default-queue-routing-type",
        "A name without a prefix or a capability is a queue."),
    known("address-setting", Changed, "redistribution-delay",
        "The nodes of a cluster share their queues, so messages need no redistribution."),
    known("address-setting", Changed,
        "page-limit-bytes page-limit-messages page-full-policy max-size-bytes-reject-threshold",
        "To limit a backlog on disk, set max-length or max-length-bytes in a policy."),
    known("address-setting", Manual,
        "slow-consumer-threshold slow-consumer-threshold-measurement-unit slow-consumer-policy \
         slow-consumer-check-period",
        "To cancel consumers that do not acknowledge, set consumer-timeout in a policy."),
    known("address-setting", Manual, "min-expiry-delay max-expiry-delay no-expiry",
        "For a maximum time to live, set message-ttl in a policy."),
    known("address-setting", Manual, "retroactive-message-count", "For a history, use a stream."),
    known("address-setting", Unsupported,
        "send-to-dla-on-no-route redelivery-collision-avoidance-factor default-max-consumers \
         default-purge-on-no-consumers default-non-destructive default-consumers-before-dispatch \
         default-delay-before-dispatch default-group-rebalance default-group-buckets \
         default-group-rebalance-pause-dispatch default-group-first-key enable-ingress-timestamp",
        NO_COUNTERPART),
    known("address-setting", Unverified,
        "message-counter-history-day-limit page-size-bytes page-max-cache-size \
         max-read-page-messages max-read-page-bytes prefetch-page-messages prefetch-page-bytes \
         default-consumer-window-size management-browse-page-size enable-metrics \
         management-message-attribute-size-limit initial-queue-buffer-size",
        TUNING),
];
