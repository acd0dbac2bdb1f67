//! The keys of Mosquitto 1.6 to 2.1.

use std::sync::LazyLock;

use crate::Outcome::{Changed, Manual, Same, Unsupported};
use crate::conf::{Group, Keys};

pub(super) static KEYS: LazyLock<Keys> =
    LazyLock::new(|| Keys::new(GROUPS, DEFAULTS).with_advisory(ADVISORY));

/// Limits, monitoring and static files.
const ADVISORY: &str = "memory_limit max_connections global_max_clients http_dir notification \
                        enable_control_api";

const DEFAULTS: &[&str] = &[
    "allow_anonymous=false",
    "allow_zero_length_clientid=true",
    "autosave_interval=1800",
    "connection_messages=true",
    "include_dir=/etc/mosquitto/conf.d",
    "log_dest=file /var/log/mosquitto/mosquitto.log",
    "log_dest=stderr",
    "log_timestamp=true",
    "log_type=error",
    "log_type=information",
    "log_type=notice",
    "log_type=warning",
    "max_inflight_messages=20",
    "max_qos=2",
    "per_listener_settings=false",
    "persistence=true",
    "persistence_file=mosquitto.db",
    "persistence_location=/var/lib/mosquitto/",
    "pid_file=/run/mosquitto/mosquitto.pid",
    "pid_file=/var/run/mosquitto.pid",
    "protocol=mqtt",
    "retain_available=true",
    "sys_interval=10",
    "user=mosquitto",
];

const GROUPS: &[Group] = &[
    Group(
        Changed,
        "is not used, because its listener is not opened or does not need it",
        "listener port bind_{address,interface} protocol {ca,cert,key,crl}file capath socket_domain \
         require_certificate use_{identity,subject}_as_username use_username_as_clientid \
         tls_version allow_anonymous listener_allow_anonymous {password,acl}_file \
         per_listener_settings plugin{,_load,_use} {auth,global}_plugin clientid_prefixes",
    ),
    Group(
        Changed,
        "is not used, because its bridge is not imported",
        "connection address{,es} topic {,remote_}{username,password} \
         bridge_{alpn,cafile,certfile,keyfile,protocol_version,tls_use_os_certs} \
         keepalive_interval",
    ),
    Group(
        Changed,
        "the limit is not imported",
        "max_{inflight_messages,queued_messages,queued_bytes,packet_size,keepalive,topic_alias} \
         message_size_limit persistent_client_expiration sys_interval global_max_connections",
    ),
    Group(Same, "Mosquitto ignores it in an included file", "include_dir"),
    Group(
        Changed,
        "Isthmus always stores sessions, retained messages and queued messages, in data_dir",
        "persistence persistence_{file,location} retained_persistence autosave_{interval,on_changes}",
    ),
    Group(
        Changed,
        "Isthmus logs to standard error; see log.level and log.format. To follow connects and \
         disconnects, subscribe to $presence/#",
        "log_{dest,facility,timestamp,timestamp_format,type} connection_messages websockets_log_level",
    ),
    Group(Changed, "set this in the service manager or the container", "user pid_file"),
    Group(
        Changed,
        "Isthmus does not need it",
        "set_tcp_nodelay websockets_headers_size packet_buffer_size retry_interval \
         store_clean_interval auth_plugin_deny_special_chars",
    ),
    Group(
        Changed,
        "a client gets one copy for its overlapping subscriptions, at their highest QoS",
        "allow_duplicate_messages",
    ),
    Group(
        Changed,
        "only the number of messages is limited: mqtt.inflight_max",
        "max_inflight_bytes",
    ),
    Group(Changed, "mqtt.topic_alias_max applies in both directions", "max_topic_alias_broker"),
    Group(
        Changed,
        "Isthmus accepts empty client ids, and assigns its own",
        "allow_zero_length_clientid auto_id_prefix listener_auto_id_prefix",
    ),
    Group(
        Changed,
        "Isthmus always offers QoS 2 and retained messages",
        "max_qos maximum_qos retain_available retain_expiry_interval",
    ),
    Group(
        Changed,
        "a retained message stays when its publisher loses its permissions; see `isthmus retained \
         delete --publisher`",
        "check_retain_source",
    ),
    Group(
        Changed,
        "Isthmus has only ECDHE with AES-GCM or ChaCha20; clients that need CBC, CCM or RSA key \
         exchange need a TLS proxy and listeners.proxy_certificates",
        "ciphers ciphers_tls1.3 dhparamfile",
    ),
    Group(
        Changed,
        "the bridge has its own client id and a persistent session; allow it on the other broker",
        "clientid {local,remote}_clientid {,local_}cleansession bridge_session_expiry_interval",
    ),
    Group(
        Changed,
        "a resumed bridge stays connected, reconnects with back-off and tries addresses in random order",
        "start_type restart_timeout idle_timeout threshold round_robin try_private \
         bridge_{attempt_unsubscribe,reload_type,tcp_keepalive,tcp_user_timeout,max_packet_size} \
         bridge_{receive_maximum,max_topic_alias,tls_version,ciphers,ciphers_tls1.3,fatal_sub_errors}",
    ),
    Group(
        Changed,
        "a bridge has the permissions of the user who resumes it",
        "local_{username,password}",
    ),
    Group(Changed, "a bridge always verifies the server's certificate and name", "bridge_insecure"),
    Group(
        Manual,
        "set alarms.memory instead, which blocks publishers; Isthmus needs more memory than Mosquitto",
        "memory_limit",
    ),
    Group(
        Manual,
        "there is no limit per listener; set limits.connections_max, or limits of users",
        "max_connections global_max_clients",
    ),
    Group(Manual, "list the allowed origins in websocket.origins", "websockets_origin"),
    Group(
        Manual,
        "list this listener's proxies in listeners.proxy_protocol_from; if they verify client \
         certificates, also set listeners.proxy_certificates",
        "enable_proxy_protocol proxy_protocol_v2_require_tls",
    ),
    Group(Manual, "configures a plugin, which Isthmus cannot load", "plugin_opt auth_opt"),
    Group(
        Manual,
        "put the CAs into one PEM file, and add cacertfile to the bridge's URI",
        "bridge_capath",
    ),
    Group(
        Unsupported,
        "no state topic is published; use `isthmus bridges` or the metrics",
        "notifications notifications_local_only notification_topic",
    ),
    Group(
        Unsupported,
        "TLS-PSK is not supported; use passwords or client certificates, or keep these devices on \
         Mosquitto behind a bridge",
        "psk_{file,hint} bridge_{identity,psk}",
    ),
    Group(Unsupported, "keys must be PEM files", "tls_{engine,engine_kpass_sha1,keyform}"),
    Group(Unsupported, "topics cannot get a prefix by listener; use a virtual host", "mount_point"),
    Group(Unsupported, "serve these files with a web server", "http_dir"),
    Group(Changed, "is not imported; see mqtt.queue_qos0_messages", "queue_qos0_messages"),
    Group(
        Unsupported,
        "a message is never delivered above its publisher's QoS",
        "upgrade_outgoing_qos",
    ),
    Group(
        Unsupported,
        "Isthmus has no such option",
        "bridge_{bind_address,require_ocsp,outgoing_retain} accept_protocol_versions \
         enable_control_api disable_client_cert_date_checks",
    ),
];
