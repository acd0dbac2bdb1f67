//! The settings of `activemq.xml` that are reported without a translation.

use crate::Outcome::{Changed, Manual, Same, Unsupported, Unverified};
use crate::jms::unread::{Catalog, Known, known};

pub(super) const NETWORK: &str = "Isthmus does not join a network of brokers. Link Isthmus brokers \
    with [mesh] (docs/guides/mesh.md), and use a bridge to each ActiveMQ that stays.";

const TUNING: &str = "It tunes ActiveMQ's internals. Isthmus does not need it.";
const STRATEGIES: &str = "sharedDeadLetterStrategy individualDeadLetterStrategy";
const COMPOSITES: &str = "virtualTopic compositeQueue compositeTopic";

pub(super) const CATALOG: Catalog = Catalog { known: KNOWN, template: TEMPLATE };

/// Apache's and Amazon MQ's.
const TEMPLATE: &str = "brokerName=localhost dataDirectory start=false managementContext \
    createConnector=false persistenceAdapter kahaDB directory systemUsage memoryUsage \
    percentOfJvmHeap=70 storeUsage limit=100_gb tempUsage limit=50_gb shutdownHooks bean \
    class=org.apache.activemq.hooks.SpringContextHook id=logQuery \
    class=io.fabric8.insight.log.log4j.Log4jLogQuery \
    class=org.fusesource.insight.log.log4j.Log4jLogQuery lazy-init scope init-method destroy-method \
    maximumConnections=1000 wireFormat.maxFrameSize=104857600 wireFormat.maxFrameSize=10485760";

#[rustfmt::skip]
const KNOWN: &[Known] = &[
    known("beans", Changed, "bean",
        "Isthmus runs no Spring beans. If this one has application logic, run it as a client."),
    known("beans", Manual, "camelContext routeContext",
        "Run the Camel routes in a separate process, with Isthmus as their broker."),
    known("beans", Manual, "broker beans", "Only the first top-level broker was planned."),
    known("beans broker", Same, "id description", "It has no effect on clients."),

    known("broker", Changed, "brokerName brokerId useLocalHostBrokerName brokerObjectName",
        "Clients, advisories and statistics show Isthmus's own name and id."),
    known("broker", Changed,
        "dataDirectory dataDirectoryFile tmpDataDirectory schedulerDirectory schedulerDirectoryFile \
         persistenceAdapter persistenceFactory jobSchedulerStore tempDataStore",
        "Isthmus has its own store in data_dir, and a cluster instead of a shared store. Move the \
         backlog with `isthmus migrate start` or `move`."),
    known("broker", Changed, "persistent deleteAllMessagesOnStartup",
        "Isthmus always stores persistent messages, and keeps them at a restart."),
    known("broker", Changed, "systemUsage producerSystemUsage consumerSystemUsage",
        "Backlogs are paged to disk. Producers are blocked at alarms.memory and alarms.disk_free. \
         Non-persistent messages can be redelivered after a restart, unless a policy sets \
         transient-messages to memory."),
    known("broker", Changed, "useJmx managementContext populateUserNameInMBeans mbeanInvocationTimeout",
        "There is no JMX. Use the management API, /metrics or the read-only Jolokia agent."),
    known("broker", Manual, "networkConnectorURIs", NETWORK),
    known("broker", Manual, "transportConnectorURIs", "Set a listener for each URI."),
    known("broker", Manual, "jmsBridgeConnectors proxyConnectors",
        "Use a bridge: see docs/guides/bridges.md."),
    known("broker", Manual, "offlineDurableSubscriberTimeout offlineDurableSubscriberTaskSchedule",
        "To delete abandoned subscriptions, set expires in a policy for ^jms-subscription-."),
    known("broker", Manual, "useMirroredQueues useTempMirroredQueues",
        "To copy a queue's messages to a topic, set forward-to in its policy."),
    known("broker transportConnector", Unsupported, "messageAuthorizationPolicy",
        "Isthmus authorizes destinations, not messages."),
    known("broker", Unsupported,
        "services rejectDurableConsumers allowTempAutoCreationOnSend maxSchedulerRepeatAllowed \
         anonymousProducerAdvisorySupport enableMessageExpirationOnActiveDurableSubs",
        "Isthmus has no such setting."),
    known("broker", Changed, "useAuthenticatedPrincipalForJMSXUserID",
        "JMSXUserID is always the authenticated user."),
    known("broker", Changed, "rollbackOnlyOnAsyncException",
        "A failed asynchronous send always fails its transaction."),
    known("broker", Changed, "cacheTempDestinations timeBeforePurgeTempDestinations",
        "Temporary destinations are deleted with their connection."),
    known("broker", Changed, "vmConnectorURI", "Isthmus has no vm transport."),
    known("broker", Changed,
        "waitForSlave waitForSlaveTimeout passiveSlave shutdownOnMasterFailure shutdownOnSlaveFailure",
        "For failover, use a cluster: see docs/guides/cluster.md."),
    known("broker", Unverified,
        "start startAsync restartAllowed shutdownHooks useShutdownHook useLoggingForShutdownErrors \
         systemExitOnShutdown systemExitOnShutdownExitCode ioExceptionHandler dedicatedTaskRunner \
         taskRunnerFactory taskRunnerPriority persistenceTaskRunnerFactory persistenceThreadPriority \
         keepDurableSubsActive networkConnectorStartAsync \
         producerSystemUsagePortion consumerSystemUsagePortion splitSystemUsageForProducersConsumers \
         monitorConnectionSplits schedulePeriodForDiskUsageCheck diskUsageCheckRegrowThreshold \
         maxPurgedDestinationsPerSweep storeOpenWireVersion useVirtualDestSubs \
         useVirtualDestSubsOnCreation adjustUsageLimits",
        TUNING),
    known("networkConnectors", Manual, "networkConnector ldapNetworkConnector multicastNetworkConnector",
        NETWORK),

    known("transportConnector", Changed,
        "updateClusterClients rebalanceClusterClients updateClusterClientsOnRemove \
         updateClusterFilter discoveryUri discoveryAgent publishedAddressPolicy",
        "Isthmus does not announce its nodes. List them all in the clients' failover: URL."),
    known("transportConnector", Changed, "allowLinkStealing",
        "An MQTT client takes over its client id. A JMS client id that is in use is refused."),
    known("transportConnector", Changed,
        "maximumConsumersAllowedPerConnection maximumProducersAllowedPerConnection",
        "openwire.consumers_max limits the consumers of a connection. Producers have no limit."),
    known("transportConnector", Unverified,
        "enableStatusMonitor disableAsyncDispatch auditNetworkProducers warnOnRemoteClose \
         displayStackTrace taskRunnerFactory",
        TUNING),
    known("URI", Changed, "maximumConnections wireFormat.maxFrameSize wireFormat.maxAmqpFrameSize",
        "Limits apply to the whole broker: see limits.connections_max and limits.message_bytes_max."),
    known("URI", Manual, "enabledProtocols enabledCipherSuites verifyHostName",
        "Isthmus offers TLS 1.2 and 1.3 with fixed cipher suites: see tls.min_version."),
    known("URI", Changed, "transformer wireFormat.transformer",
        "Messages are always converted between protocols: see docs/reference/interop.md."),
    known("URI", Changed, "auto.protocols", "The listener accepts all protocols."),
    known("URI", Changed,
        "soTimeout soWriteTimeout useKeepAlive useInactivityMonitor defaultKeepAlive defaultHeartBeat \
         hbGracePeriodMultiplier connectAttemptTimeout wireFormat.maxInactivityDuration \
         wireFormat.maxInactivityDurationInitalDelay wireFormat.idleTimeout",
        "Isthmus uses its own timeouts, and the heartbeats that each client requests."),
    known("URI", Changed, "subscriptionStrategy activeMQSubscriptionPrefetch",
        "An MQTT session has one queue, which JMS clients cannot consume, and the limits in [mqtt]."),
    known("URI", Changed, "wireFormat.allowNonSaslConnections",
        "An AMQP client without SASL needs a listener with an anonymous user."),
    known("URI", Unverified,
        "trace tcpNoDelay keepAlive soLinger socketBufferSize ioBufferSize daemon closeAsync \
         threadName connectionTimeout backlog reuseAddress wireFormat.tightEncodingEnabled \
         wireFormat.cacheEnabled wireFormat.tcpNoDelayEnabled wireFormat.stackTraceEnabled",
        TUNING),

    known("plugins", Same, "statisticsBrokerPlugin", "ActiveMQ.Statistics.* is always available."),
    known("plugins", Changed,
        "loggingBrokerPlugin traceBrokerPathPlugin multicastTraceBrokerPlugin udpTraceBrokerPlugin \
         destinationDotFilePlugin connectionDotFilePlugin",
        "Use the console, the audit log or traces (docs/guides/traces.md)."),
    known("plugins", Changed, "runtimeConfigurationPlugin destinationsPlugin",
        "Users, permissions, policies and queues are stored, and change without a restart."),
    known("plugins", Manual, "timeStampingBrokerPlugin",
        "Timestamps are not rewritten. For a maximum time to live, set message-ttl in a policy."),
    known("plugins", Manual, "discardingDLQBrokerPlugin",
        "To discard dead letters, set max-length or message-ttl on the dead-letter queues."),
    known("plugins", Unsupported,
        "forcePersistencyModeBrokerPlugin destinationPathSeparatorPlugin \
         virtualSelectorCacheBrokerPlugin",
        "Isthmus has no counterpart of this plugin."),
    known("plugins", Manual,
        "simpleAuthenticationPlugin jaasAuthenticationPlugin jaasCertificateAuthenticationPlugin \
         jaasDualAuthenticationPlugin",
        "Only the last authentication plugin was imported."),
    known("plugins", Unsupported, "bean ref shiroPlugin", "Isthmus cannot run Java plugins."),
    known("jaasAuthenticationPlugin jaasCertificateAuthenticationPlugin jaasDualAuthenticationPlugin",
        Same, "discoverLoginConfig", "The plan reads login.config beside this file."),
    known("map", Manual, "cachedLDAPAuthorizationMap lDAPAuthorizationMap",
        "No permissions were granted. Write queries in [auth.ldap]: see docs/guides/auth-backends.md."),
    known("redeliveryPlugin", Changed, "fallbackToDeadLetter sendToDlqIfMaxRetriesExceeded",
        "A poison message without further retries is always dead-lettered."),
    known("redeliveryPolicy", Changed, "useCollisionAvoidance collisionAvoidancePercent preDispatchCheck",
        "Retry delays have no random part."),

    known("destinationInterceptors", Manual, "mirroredQueue",
        "To copy a queue's messages to a topic, set forward-to in its policy."),
    known(COMPOSITES, Same, "concurrentSend transactedSend local",
        "All copies of a message are stored together."),
    known(COMPOSITES, Unverified, "copyMessage", TUNING),
    known("virtualTopic", Changed, "dropOnResourceLimit setOriginalDestination",
        "A full queue follows its overflow policy, and getOriginalDestination() is always set."),

    known("policyEntry", Changed, "messageEvictionStrategy",
        "A slow subscriber above its pending-message-limit always loses its oldest messages."),
    known("policyEntry", Changed,
        "producerFlowControl memoryLimit cursorMemoryHighWaterMark storeUsageHighWaterMark \
         blockedProducerWarningInterval",
        "Backlogs are paged to disk. To limit a queue, set max-length-bytes in its policy."),
    known("policyEntry", Changed, "queueBrowserPrefetch maxBrowsePageSize",
        "A browser uses its client's prefetch, and sees the whole queue."),
    known("policyEntry", Changed, "maxExpirePageSize",
        "A scan for expired messages covers the first 1,000 of a queue."),
    known("policyEntry", Changed, "maxPageSize lazyDispatch",
        "Selectors, message groups and priorities apply to the whole queue, not to one page of it."),
    known("policyEntry", Changed, "messageGroupMapFactory messageGroupMapFactoryType",
        "Each message group is assigned to a consumer separately, not by a hash or a cache."),
    known("policyEntry", Changed, "persistJMSRedelivered",
        "After a restart, every message of a backlog has JMSRedelivered."),
    known("policyEntry", Changed,
        "enableAudit maxAuditDepth maxQueueAuditDepth maxProducersToAudit sendDuplicateFromStoreToDLQ",
        "A persistent send that a client repeats within ten minutes is always dropped."),
    known("policyEntry", Manual, "slowConsumerStrategy",
        "To cancel consumers that do not acknowledge, set consumer-timeout in a policy."),
    known("policyEntry", Manual, "subscriptionRecoveryPolicy alwaysRetroactive",
        "A new subscriber can get only the retained message. For a history, use a stream."),
    known("policyEntry", Manual, "maxDestinations", "Limit the queues of the virtual host instead."),
    known("policyEntry", Unsupported,
        "sendAdvisoryIfNoConsumers advisoryForSlowConsumers advisoryForDiscardingMessages \
         advisoryWhenFull advisoryForDelivery advisoryForConsumed advisoryForFastProducers \
         advisoryForDispatched includeBodyForAdvisory",
        "Isthmus does not send these advisories."),
    known("policyEntry", Unsupported,
        "dispatchPolicy strictOrderDispatch useConsumerPriority timeBeforeDispatchStarts \
         consumersBeforeDispatchStarts",
        "Queues deliver at once, in turn to the consumers with the highest priority."),
    known("policyEntry", Same, "useCache optimizedDispatch reduceMemoryFootprint", TUNING),
    known("policyEntry", Unverified,
        "pendingQueuePolicy pendingSubscriberPolicy pendingDurableSubscriberPolicy minimumMessageSize \
         doOptimzeMessageStorage optimizeMessageStoreInFlightLimit useTopicSubscriptionInflightStats \
         gcWithNetworkConsumers networkBridgeFilterFactory",
        TUNING),
    known("deadLetterStrategy", Manual, "discarding discardingDeadLetterStrategy bean",
        "Dead letters go to ActiveMQ.DLQ. To discard them, set max-length or message-ttl on it."),
    known(STRATEGIES, Changed, "enableAudit maxAuditDepth maxProducersToAudit",
        "Each queue and subscription dead-letters its own copy of a message."),
    known(STRATEGIES, Manual, "destinationPerDurableSubscriber",
        "For a dead-letter queue per subscription, use {queue} in the policy named subscriptions."),
];
