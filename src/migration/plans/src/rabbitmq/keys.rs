//! The keys of RabbitMQ 3.8 to 4.3 and its plugins, as `rabbitmq.conf` spells them.

use std::sync::LazyLock;

use super::source::Source;
use crate::Outcome::{Changed, Manual, Same, Unsupported, Unverified};
use crate::Plan;
use crate::conf::{Group, Keys};

pub(super) static KEYS: LazyLock<Keys> =
    LazyLock::new(|| Keys::new(GROUPS, DEFAULTS).with_advisory(ADVISORY));

/// Timeouts, limits, monitoring and the console's options.
const ADVISORY: &str = "consumer_timeout disk_free_limit channel_max_per_node consumer_max_per_channel \
                        ranch_connection_max {,web_mqtt.,web_stomp.}max_connections vhost_max \
                        cluster_{queue,exchange}_limit credential_validator trace_vhosts \
                        rabbitmq_tracing prometheus. log. management.{path_prefix,cors,uaa,enable_uaa} \
                        management.oauth_{enabled,client,provider,scopes,initiated,resource,metadata}";

/// The beginnings of the keys whose effect tests compare with RabbitMQ's, or that only name files.
const VERIFIED: &str = "listeners.tcp mqtt.listeners.tcp stomp.listeners.tcp management.tcp quorum_queue \
                        load_definitions management.load_definitions definitions include empty";

/// Gives each entry its item.
pub(super) fn report(source: &Source, plan: &mut Plan) {
    let first = plan.items.len();
    KEYS.report(&source.entries, plan);
    for (item, entry) in plan.items[first..].iter_mut().zip(&source.entries) {
        if item.outcome == Same && !VERIFIED.split(' ').any(|key| entry.key.starts_with(key)) {
            item.outcome = Unverified;
        }
    }
}

const DEFAULTS: &[&str] = &[
    "auth_backends.1=internal",
    "auth_backends.1=rabbit_auth_backend_internal",
    "channel_max=2047",
    "collect_statistics_interval=5000",
    "default_permissions.configure=.*",
    "default_permissions.read=.*",
    "default_permissions.write=.*",
    "default_user=guest",
    "default_user_tags.administrator=true",
    "default_vhost=/",
    "disk_free_limit.absolute=50MB",
    "empty=none",
    "frame_max=131072",
    "handshake_timeout=10000",
    "heartbeat=60",
    "hipe_compile=false",
    "listeners.tcp.1=5672",
    "listeners.tcp.default=5672",
    "log.console.level=info",
    "log.console=true",
    "log.file.level=info",
    "loopback_users.guest=true",
    "management.listener.port=15672",
    "management.listener.ssl=false",
    "management.tcp.port=15672",
    "max_message_size=134217728",
    "mqtt.exchange=amq.topic",
    "mqtt.num_acceptors.ssl=10",
    "mqtt.num_acceptors.tcp=10",
    "mqtt.prefetch=10",
    "mqtt.vhost=/",
    "num_acceptors.tcp=10",
    "proxy_protocol=false",
    "ssl_options.fail_if_no_peer_cert=false",
    "ssl_options.verify=verify_none",
    "vm_memory_high_watermark.relative=0.4",
];

/// The first group that has a key counts.
const GROUPS: &[Group] = &[
    Group(Same, "is empty", "empty include"),
    Group(
        Changed,
        "is not used, because its listener is not opened or does not need it",
        "{,mqtt.,stomp.,stream.}listeners.{tcp,ssl}{,.*} \
         {management,web_mqtt,web_stomp,prometheus}.{tcp,ssl}.{port,ip,listener} web_stomp.port \
         prometheus.{path,return_per_object_metrics,authentication.enabled} \
         management.listener.{port,ip,ssl,ssl_opts} ssl_options \
         {ssl_options,management.ssl,management.listener.ssl_opts,web_mqtt.ssl,web_stomp.ssl,prometheus.ssl}.\
         {verify,fail_if_no_peer_cert,cacertfile,certfile,keyfile,crl_check,versions.*} \
         ssl_cert_login_{from,san_type,san_index} {mqtt,stomp,stream}.ssl_cert_login",
    ),
    Group(
        Changed,
        "is not used, because the definitions or other settings take its place",
        "default_{user,pass,vhost,user_tags,user_tags.*} default_permissions.{configure,read,write} \
         loopback_users{,.*} {mqtt,stomp}.default_{user,pass} mqtt.allow_anonymous \
         anonymous_login_{user,pass} {,management.}load_definitions definitions.local.path \
         auth_backends.* auth_mechanisms.* auth_cache.cached_backend",
    ),
    Group(
        Changed,
        "is not used, because its backend is not enabled or does not need it",
        "auth_http.{http_method,user_path,vhost_path,resource_path,topic_path} \
         auth_http.{request,connection}_timeout auth_http.ssl_options.{cacertfile,certfile,keyfile} \
         auth_ldap.{servers,servers.*,port,timeout,use_ssl,use_starttls,ssl_options.cacertfile} \
         auth_ldap.{user_dn_pattern,dn_lookup_attribute,dn_lookup_base,group_lookup_base} \
         auth_ldap.{dn_lookup,other}_bind{,.user_dn,.password} \
         auth_ldap.queries.{vhost_access,resource_access,topic_access,tags} \
         auth_oauth2.{resource_server_id,resource_server_type,additional_scopes_key,default_key} \
         auth_oauth2.{jwks_url,jwks_uri,issuer,verify_aud,scope_prefix,https.cacertfile} \
         auth_oauth2.{algorithms,preferred_username_claims,signing_keys,scope_aliases}.*",
    ),
    Group(
        Changed,
        "is not imported; Isthmus keeps its default",
        "heartbeat {,initial_}frame_max {channel,connection}_max max_message_size \
         max_channels{,_per_connection} \
         {,ssl_}handshake_timeout vm_memory_high_watermark.{relative,absolute} \
         disk_free_limit.absolute total_memory_available_override_value cluster_name default_queue_type \
         mqtt.{vhost,exchange,prefetch,subscription_ttl,max_session_expiry_interval_seconds} \
         mqtt.{max_packet_size_authenticated,topic_alias_maximum} stomp.default_vhost \
         stream.{frame_max,heartbeat,advertised_host,advertised_port,advertised_tls_port} \
         {,mqtt.,stomp.,web_mqtt.,web_stomp.}proxy_protocol",
    ),
    Group(
        Changed,
        "Isthmus logs to standard error; see log.level and log.format",
        "log.{dir,console,exchange,journald,syslog,file} management.http_log_dir auth_ldap.log \
         log.{console,exchange,journald,syslog,file,connection,channel,mirroring,queue}.* \
         log.{federation,upgrade,ra,default,levels}.* lager.* syslog.*",
    ),
    Group(
        Changed,
        "tunes Erlang or RabbitMQ's storage; Isthmus does not need it",
        "erlang.* kernel.* sysmon_handler.* raft.* ra.* mnesia.* osiris.* aten.* os_mon.* \
         net_ticktime distribution.* hipe_compile delegate_count default_worker_pool_size \
         background_gc_{enabled,target_interval} socket_writer.gc_threshold writer_gc_threshold \
         vm_memory_{high_watermark_paging_ratio,calculation_strategy} memory_monitor_interval \
         mnesia_table_loading_retry_{timeout,limit} message_store_shutdown_timeout \
         queue_index_{embed_msgs_below,max_journal_entries} classic_queue.* quorum_queue.* \
         msg_store_{credit_disc_bound,file_size_limit,io_batch_size,index_module} \
         credit_flow_default_credit fhc_{read,write}_buffering vhost_restart_strategy \
         lazy_queue_explicit_gc_run_operation_threshold channel_operation_timeout \
         mqtt.{durable_queue_type,mailbox_soft_limit} \
         mqtt.retained_message_store_dets_sync_interval deprecated_features.* \
         stream.{initial_credits,credits_required_for_unblocking} config_entry_decoder.*",
    ),
    Group(
        Changed,
        "tunes sockets or the HTTP server; Isthmus uses its own values",
        "{,mqtt.,stomp.,stream.}tcp_listen_options{,.*} reverse_dns_lookups \
         {,mqtt.,stomp.,stream.,web_mqtt.,web_stomp.}num_acceptors.{tcp,ssl} \
         {web_mqtt,web_stomp}.{cowboy_opts.*,ws_opts.*,cowboy_ws_opts.*,ws_path,tcp.backlog,ssl.backlog} \
         {management,prometheus}.{tcp,ssl}.{compress,max_keepalive,backlog,cowboy_opts.*} \
         {management,prometheus}.{tcp,ssl}.{idle,inactivity,request,shutdown}_timeout \
         management.listener.{server,cowboy_opts}.* management.http.max_body_size \
         {mqtt,stomp}.login_timeout auth_ldap.{connection_pool_size,idle_timeout}",
    ),
    Group(
        Changed,
        "Isthmus uses its own cipher suites and TLS options",
        "{ssl_options,management.ssl,management.listener.ssl_opts,web_mqtt.ssl,web_stomp.ssl,prometheus.ssl}.\
         {ciphers.*,depth,dh,dhfile,honor_cipher_order,honor_ecc_order,reuse_sessions,log_alert,\
         log_level,secure_renegotiate,client_renegotiation,bypass_pem_cache} ssl_allow_poodle_attack",
    ),
    Group(
        Changed,
        "Isthmus always verifies the server's certificate and name",
        "auth_{ldap,http}.ssl_options{,.*} auth_oauth2.https.*",
    ),
    Group(
        Changed,
        "Isthmus always collects statistics",
        "collect_statistics{,_interval} management_agent.* rabbitmq_management_agent.* \
         management.{rates_mode,sample_retention_policies.*,disable_stats,enable_queue_totals} \
         management.db_cache_multiplier",
    ),
    Group(
        Unsupported,
        "the totals include every queue",
        "prometheus.filter_aggregated_queue_metrics_pattern",
    ),
    Group(
        Changed,
        "a cluster replicates every queue, and only its majority serves clients",
        "cluster_partition_handling{,.*} cluster_keepalive_interval queue_{master,leader}_locator \
         mirroring_{sync_batch_size,sync_max_throughput,flow_control} quorum_cluster_size",
    ),
    Group(Changed, "frames are text, or binary if they are not UTF-8", "web_stomp.ws_frame"),
    Group(
        Manual,
        "NACK requeues unless the client sends requeue:false",
        "stomp.default_nack_requeue",
    ),
    Group(Changed, "retained messages are always stored on disk", "mqtt.retained_message_store"),
    Group(Changed, "new passwords are hashed with argon2id", "password_hashing_module"),
    Group(Changed, "Isthmus caches permissions for the backend's `cache`", "auth_cache.*"),
    Group(
        Changed,
        "definitions.file is imported when it has changed",
        "definitions.{import_backend,skip_if_unchanged,hashing.algorithm}",
    ),
    Group(
        Changed,
        "Isthmus has no such option; see the guide to its differences from RabbitMQ",
        "product.{name,version} motd_file server_properties{,.*} cluster_tags.* node_tags.* \
         management.{login_session_timeout,csp.policy,hsts.policy,headers.*} \
         stomp.{hide_server_info,trailing_lf} amqp1_0.{protocol_strict_mode,default_vhost} \
         mqtt.max_packet_size_unauthenticated stream.advertised_tls_host \
         session_max_per_connection link_max_per_session rabbitmq_shovel.defaults.*",
    ),
    Group(
        Manual,
        "list the nodes in cluster.nodes; see the guide to clusters",
        "cluster_formation.* autocluster.*",
    ),
    Group(Manual, "set amqp.consumer_timeout to a duration", "consumer_timeout"),
    Group(
        Changed,
        "a timeout cancels only the consumer, if its client supports that",
        "consumer_timeout_response",
    ),
    Group(
        Changed,
        "there is no default wait for a silent node; set the policy key consumer-disconnected-timeout",
        "consumer_disconnected_timeout",
    ),
    Group(Manual, "set alarms.disk_free to a size", "disk_free_limit.relative"),
    Group(
        Manual,
        "download the definitions into this folder and plan again",
        "definitions.{https.url,url,tls.*}",
    ),
    Group(
        Manual,
        "Isthmus reads unencrypted PEM files; set tls.certificate and tls.key to such files",
        "{ssl_options,management.ssl,management.listener.ssl_opts,web_mqtt.ssl,web_stomp.ssl,prometheus.ssl}.\
         {password,cert,key.*,cacerts.*}",
    ),
    Group(
        Manual,
        "configure single sign-on to the console in [auth.oidc]",
        "management.{enable_uaa,uaa_client_id,uaa_location,oauth_enabled,oauth_client_id} \
         management.oauth_{client_secret,provider_url,scopes,disable_basic_auth,initiated_logon_type} \
         management.{oauth_resource_servers.*,oauth_metadata_url}",
    ),
    Group(
        Manual,
        "set it on the virtual hosts, users or policies themselves",
        "default_{limits.*,policies.*,users.*} \
         channel_max_per_node consumer_max_per_channel ranch_connection_max max_connections \
         web_{mqtt,stomp}.max_connections vhost_max cluster_{queue,exchange}_limit",
    ),
    Group(
        Manual,
        "Isthmus has no default prefetch for AMQP 0-9-1, so a consumer without one is unlimited; set \
         it in each application (basic.qos)",
        "{,rabbit.}default_consumer_prefetch",
    ),
    Group(
        Manual,
        "anonymous clients are refused; see listeners.anonymous_users",
        "amqp1_0.default_user",
    ),
    Group(
        Manual,
        "express it with auth.ldap.user_dn_pattern and dn_lookup_attribute",
        "auth_ldap.user_bind_pattern",
    ),
    Group(
        Manual,
        "Isthmus has one resource server and one provider; see [auth.oauth2]",
        "auth_oauth2.{resource_servers.*,oauth_providers.*,default_oauth_provider,token_endpoint} \
         auth_oauth2.{end_session_endpoint,discovery_endpoint_path,discovery_endpoint_params.*}",
    ),
    Group(Unsupported, "passwords are not checked against rules", "credential_validator.*"),
    Group(Unsupported, "certificates are verified against CAs, not a list", "trust_store.*"),
    Group(
        Unsupported,
        "there is no firehose; use `isthmus trace`",
        "trace_vhosts.* rabbitmq_tracing.*",
    ),
    Group(
        Unsupported,
        "Isthmus has no such option",
        "management.{path_prefix,cors.*,disable_basic_auth,restrictions.*} {ssl_options,management.listener.ssl_opts}.psk_identity \
         mqtt.{sparkplug,ssl_cert_client_id_from} stomp.{implicit_connect,default_topic_exchange} \
         web_{stomp,mqtt}.use_http_auth auth_ldap.anon_auth message_interceptors.* event_exchange.*",
    ),
];
