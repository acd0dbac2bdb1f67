//! The table of keys: the field each one sets, and the range it allows.
//!
//! A table, and not derived deserialization, because every source (file, environment, command
//! line) then goes through the same code, every problem is reported with its key instead of the
//! first alone, and the list of known keys is there to suggest from.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use super::aws::{firehose, sns};
use super::cloudwatch;
use super::elsewhere::instead_of;
use super::listen::{ListenAddrs, Listeners, ServerNames};
use super::mqtt::topic_prefix;
use super::per_listener::PerListener;
use super::stream::advertised_host;
use super::traces;
use super::units::{ByteSize, TimeSpan};
use super::value::{Setting, Value, read_word};
use super::volume::AutoSize;
use super::{Config, LogFormat, LogLevel};
use crate::protocols::Protocols;

type Apply = Box<dyn Fn(&mut Config, &Value) -> Result<(), String> + Send + Sync>;

/// A key of the configuration.
struct Key {
    /// Its path, sections separated by dots.
    path: String,
    /// Reads a value into the key's field.
    apply: Apply,
}

/// Every key of a configuration.
pub(super) struct Keys(Vec<Key>);

impl Keys {
    /// The keys of a server that speaks `protocols`.
    pub(super) fn new(protocols: Protocols) -> Self {
        let mut keys = server_keys();
        keys.extend(listener_keys(protocols));
        keys.extend(mqtt_keys());
        keys.extend(stomp_and_aws_keys());
        keys.extend(cloudwatch_keys());
        keys.extend(mobile_keys());
        keys.extend(firehose_keys());
        keys.extend(openwire_keys());
        keys.extend(stream_keys());
        keys.extend(traces_keys());
        keys.extend(bridge_keys());
        keys.extend(outgoing_keys());
        keys.extend(cluster_keys());
        keys.extend(oauth2_keys());
        keys.extend(oidc_keys());
        keys.extend(ldap_keys());
        keys.extend(auth_http_keys());
        Self(keys)
    }

    /// Reads `value` into the field of the key at `path`.
    ///
    /// # Errors
    ///
    /// What is wrong with the value or, for an unknown key, the nearest known one; without the key.
    pub(super) fn apply(
        &self,
        config: &mut Config,
        path: &str,
        value: &Value,
    ) -> Result<(), String> {
        match self.0.iter().find(|key| key.path == path) {
            Some(key) => (key.apply)(config, value),
            None => Err(unknown(path, "key", self.paths())),
        }
    }

    /// Whether `path` is a key.
    pub(super) fn is_key(&self, path: &str) -> bool {
        self.paths().any(|known| known == path)
    }

    /// Whether `path` is a section.
    pub(super) fn is_section(&self, path: &str) -> bool {
        self.sections().any(|known| known == path)
    }

    /// The message for an unknown section, with the nearest known one.
    pub(super) fn unknown_section(&self, path: &str) -> String {
        unknown(path, "section", self.sections())
    }

    /// The path of every key.
    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|key| key.path.as_str())
    }

    fn sections(&self) -> impl Iterator<Item = &str> {
        self.paths().filter_map(|path| path.rsplit_once('.').map(|(section, _)| section))
    }
}

/// `[listeners]`: a key for each listener of a protocol, and what concerns several.
fn listener_keys(protocols: Protocols) -> Vec<Key> {
    let key = |name: &str, apply: Apply| Key { path: format!("listeners.{name}"), apply };
    let mut keys = vec![
        plain("listeners.proxy_protocol_from", |c| &mut c.listeners.proxy_protocol_from),
        key(
            "anonymous_users",
            Box::new(|config, value| {
                // Those of AWS have `aws.anonymous_user`.
                let applies = |name: &str| !crate::aws::is_listener(name);
                config.listeners.anonymous_users =
                    PerListener::read(value, &config.listeners, applies)?;
                Ok(())
            }),
        ),
        key(
            "client_auth",
            Box::new(|config, value| {
                let applies = |name: &str| config.listeners.is_tls(name);
                config.listeners.client_auth =
                    PerListener::read(value, &config.listeners, applies)?;
                Ok(())
            }),
        ),
        key(
            "server_names",
            Box::new(|config, value| {
                config.listeners.server_names = ServerNames::read(value, config.protocols)?;
                Ok(())
            }),
        ),
    ];
    for each in Listeners::new(protocols).iter() {
        let name = each.listener.name;
        let apply = move |config: &mut Config, value: &Value| {
            config.listeners.set(name, &ListenAddrs::read(value)?);
            Ok(())
        };
        keys.push(key(name, Box::new(apply)));
    }
    keys
}

/// What concerns the server as a whole.
fn server_keys() -> Vec<Key> {
    vec![
        checked("data_dir", |c| &mut c.data_dir.0, |path| not_empty(path)),
        plain("websocket.origins", |c| &mut c.websocket.origins),
        plain("tls.certificate", |c| &mut c.tls.certificate),
        plain("tls.key", |c| &mut c.tls.key),
        plain("tls.directory", |c| &mut c.tls.directory),
        plain("tls.client_auth", |c| &mut c.tls.client_auth),
        plain("tls.client_ca", |c| &mut c.tls.client_ca),
        plain("tls.crls", |c| &mut c.tls.crls),
        plain("tls.expired_crls", |c| &mut c.tls.expired_crls),
        plain("tls.close_revoked", |c| &mut c.tls.close_revoked),
        plain("tls.min_version", |c| &mut c.tls.min_version),
        ranged(
            "tls.handshake_timeout",
            |c| &mut c.tls.handshake_timeout,
            TimeSpan(Duration::from_millis(100))..=TimeSpan::secs(60),
        ),
        plain("log.level", |c| &mut c.log.level),
        plain("log.format", |c| &mut c.log.format),
        plain("auth.guest", |c| &mut c.auth.guest),
        plain("auth.certificate_user", |c| &mut c.auth.certificate_user),
        ranged(
            "auth.argon2_memory_bytes",
            |c| &mut c.auth.argon2_memory_bytes,
            ByteSize::mib(8)..=ByteSize::mib(256),
        ),
        ranged("auth.argon2_iterations", |c| &mut c.auth.argon2_iterations, 1..=16),
        ranged("auth.argon2_parallelism", |c| &mut c.auth.argon2_parallelism, 1..=16),
        ranged("auth.password_bytes_max", |c| &mut c.auth.password_bytes_max, 8..=1024),
        plain("auth.backends", |c| &mut c.auth.backends),
        plain("auth.secret_file", |c| &mut c.auth.secret_file),
        plain("definitions.file", |c| &mut c.definitions.file),
        ranged("limits.connections_max", |c| &mut c.limits.connections_max, 1..=1_000_000),
        ranged("limits.channels_max", |c| &mut c.limits.channels_max, 1..=65_535),
        ranged(
            "limits.frame_bytes_max",
            |c| &mut c.limits.frame_bytes_max,
            ByteSize::kib(4)..=ByteSize::mib(16),
        ),
        ranged(
            "limits.message_bytes_max",
            |c| &mut c.limits.message_bytes_max,
            ByteSize::kib(1)..=ByteSize::mib(512),
        ),
        ranged(
            "limits.handshake_timeout",
            |c| &mut c.limits.handshake_timeout,
            TimeSpan(Duration::from_millis(100))..=TimeSpan::secs(300),
        ),
        ranged(
            "limits.connection_publish_bytes_max",
            |c| &mut c.limits.connection_publish_bytes_max,
            ByteSize::kib(64)..=ByteSize::gib(1),
        ),
        ranged(
            "limits.outbox_bytes_max",
            |c| &mut c.limits.outbox_bytes_max,
            ByteSize::kib(16)..=ByteSize::mib(64),
        ),
        ranged(
            "limits.retained_bytes",
            |c| &mut c.limits.retained_bytes,
            ByteSize(0)..=ByteSize::gib(64),
        ),
        plain("alarms.memory", |c| &mut c.alarms.memory),
        auto_sized(
            "alarms.disk_free",
            |c| &mut c.alarms.disk_free,
            ByteSize(0)..=ByteSize(1 << 60),
        ),
        ranged(
            "alarms.check_interval",
            |c| &mut c.alarms.check_interval,
            TimeSpan(Duration::from_millis(10))..=TimeSpan(Duration::from_millis(500)),
        ),
        ranged(
            "amqp.heartbeat",
            |c| &mut c.amqp.heartbeat,
            TimeSpan::secs(0)..=TimeSpan::secs(65_535),
        ),
        ranged(
            "amqp.initial_frame_bytes_max",
            |c| &mut c.amqp.initial_frame_bytes_max,
            ByteSize::kib(4)..=ByteSize::kib(128),
        ),
        plain("amqp.anonymous_user", |c| &mut c.amqp.anonymous_user),
        plain("amqp.anonymous_password", |c| &mut c.amqp.anonymous_password),
        checked("amqp.default_vhost", |c| &mut c.amqp.default_vhost, |name| vhost_name(name)),
        auto_sized(
            "storage.segment_bytes",
            |c| &mut c.storage.segment_bytes,
            ByteSize::mib(1)..=ByteSize::gib(1),
        ),
        auto_sized(
            "storage.checkpoint_after_bytes",
            |c| &mut c.storage.checkpoint_after_bytes,
            ByteSize::mib(1)..=ByteSize::gib(64),
        ),
        ranged(
            "storage.body_cache_bytes",
            |c| &mut c.storage.body_cache_bytes,
            ByteSize::mib(8)..=ByteSize::gib(64),
        ),
        checked(
            "storage.scrub_bytes_per_second",
            |c| &mut c.storage.scrub_bytes_per_second,
            |rate| scrub_rate(*rate),
        ),
        ranged(
            "storage.scrub_interval",
            |c| &mut c.storage.scrub_interval,
            TimeSpan::secs(60)..=TimeSpan::secs(365 * 86_400),
        ),
        ranged("shutdown.drain_s", |c| &mut c.shutdown.drain_s, 0..=3600),
    ]
}

fn mqtt_keys() -> Vec<Key> {
    vec![
        checked("mqtt.vhost", |c| &mut c.mqtt.vhost, |name| empty_or(name, vhost_name)),
        checked("mqtt.exchange", |c| &mut c.mqtt.exchange, |name| vhost_name(name)),
        plain("mqtt.authorize_deliveries", |c| &mut c.mqtt.authorize_deliveries),
        ranged(
            "mqtt.packet_bytes_max",
            |c| &mut c.mqtt.packet_bytes_max,
            ByteSize::kib(1)..=ByteSize::mib(16),
        ),
        ranged(
            "mqtt.connect_bytes_max",
            |c| &mut c.mqtt.connect_bytes_max,
            ByteSize::kib(1)..=ByteSize::mib(1),
        ),
        ranged("mqtt.topic_alias_max", |c| &mut c.mqtt.topic_alias_max, 0..=65_535),
        ranged("mqtt.inflight_max", |c| &mut c.mqtt.inflight_max, 1..=65_535),
        ranged("mqtt.receive_max", |c| &mut c.mqtt.receive_max, 1..=65_535),
        ranged("mqtt.subscriptions_max", |c| &mut c.mqtt.subscriptions_max, 1..=1_000_000),
        checked("mqtt.keep_alive_max", |c| &mut c.mqtt.keep_alive_max, |span| keep_alive(*span)),
        plain("mqtt.session_expiry_max", |c| &mut c.mqtt.session_expiry_max),
        ranged("mqtt.queue_messages_max", |c| &mut c.mqtt.queue_messages_max, 1..=1_000_000_000),
        ranged(
            "mqtt.queue_bytes_max",
            |c| &mut c.mqtt.queue_bytes_max,
            ByteSize::kib(1)..=ByteSize::gib(1024),
        ),
        plain("mqtt.queue_overflow", |c| &mut c.mqtt.queue_overflow),
        ranged("mqtt.qos0_messages_max", |c| &mut c.mqtt.qos0_messages_max, 1..=10_000_000),
        ranged(
            "mqtt.qos0_bytes_max",
            |c| &mut c.mqtt.qos0_bytes_max,
            ByteSize::kib(1)..=ByteSize::gib(16),
        ),
        ranged(
            "mqtt.shared_expires",
            |c| &mut c.mqtt.shared_expires,
            TimeSpan::secs(1)..=TimeSpan::secs(365 * 86_400),
        ),
        checked(
            "mqtt.response_information",
            |c| &mut c.mqtt.response_information,
            |text| topic_prefix(text),
        ),
        plain("mqtt.sys_interval", |c| &mut c.mqtt.sys_interval),
        plain("mqtt.servers", |c| &mut c.mqtt.servers),
        plain("mqtt.tls_servers", |c| &mut c.mqtt.tls_servers),
    ]
}

/// `[stomp]` and `[aws]`
fn stomp_and_aws_keys() -> Vec<Key> {
    vec![
        checked("stomp.vhost", |c| &mut c.stomp.vhost, |name| empty_or(name, vhost_name)),
        plain("stomp.host_is_vhost", |c| &mut c.stomp.host_is_vhost),
        ranged(
            "stomp.body_bytes_max",
            |c| &mut c.stomp.body_bytes_max,
            ByteSize::kib(1)..=ByteSize::mib(16),
        ),
        ranged("stomp.subscriptions_max", |c| &mut c.stomp.subscriptions_max, 1..=1_000_000),
        plain("aws.url", |c| &mut c.aws.url),
        plain("aws.accounts", |c| &mut c.aws.accounts),
        plain("aws.organization", |c| &mut c.aws.organization),
        plain("aws.vpc_endpoints", |c| &mut c.aws.vpc_endpoints),
        plain("aws.kinesis.rate_limits", |c| &mut c.aws.kinesis.rate_limits),
        plain("aws.sns.require_queue_policy", |c| &mut c.aws.sns.require_queue_policy),
        checked("aws.sns.targets", |c| &mut c.aws.sns.targets, |all| sns::networks(all)),
        plain("aws.sns.ports", |c| &mut c.aws.sns.ports),
        plain("aws.sns.ca_file", |c| &mut c.aws.sns.ca_file),
        plain("aws.sns.sign_for_queues", |c| &mut c.aws.sns.sign_for_queues),
        plain("aws.sns.certificate_url", |c| &mut c.aws.sns.certificate_url),
        ranged("aws.sns.topics_max", |c| &mut c.aws.sns.topics_max, 1..=1_000_000),
        ranged("aws.sns.subscriptions_max", |c| &mut c.aws.sns.subscriptions_max, 1..=12_500_000),
        plain("aws.sns.mail.relay", |c| &mut c.aws.sns.mail_relay),
        plain("aws.sns.mail.from", |c| &mut c.aws.sns.mail_from),
        plain("aws.sns.mail.hello_name", |c| &mut c.aws.sns.mail_hello_name),
        plain("aws.sns.mail.user", |c| &mut c.aws.sns.mail_user),
        plain("aws.sns.mail.password", |c| &mut c.aws.sns.mail_password),
        plain("aws.sns.lambda.endpoint", |c| &mut c.aws.sns.lambda_endpoint),
        plain("aws.sns.lambda.region", |c| &mut c.aws.sns.lambda_region),
        plain("aws.sns.lambda.credentials", |c| &mut c.aws.sns.lambda_credentials),
        plain("aws.anonymous_user", |c| &mut c.aws.anonymous_user),
    ]
}

fn firehose_keys() -> Vec<Key> {
    let path = |key: &str| format!("aws.firehose.{key}");
    let memory = ByteSize::mib(16)..=ByteSize::gib(64);
    vec![
        plain(&path("s3_endpoint"), |c| &mut c.aws.firehose.s3_endpoint),
        plain(&path("region"), |c| &mut c.aws.firehose.region),
        checked(
            &path("credentials"),
            |c| &mut c.aws.firehose.credentials,
            |source| firehose::credentials(source).map(drop),
        ),
        checked(&path("buckets"), |c| &mut c.aws.firehose.buckets, |all| firehose::names(all)),
        checked(&path("functions"), |c| &mut c.aws.firehose.functions, |all| firehose::names(all)),
        checked(&path("targets"), |c| &mut c.aws.firehose.targets, |all| sns::networks(all)),
        plain(&path("ports"), |c| &mut c.aws.firehose.ports),
        plain(&path("domains"), |c| &mut c.aws.firehose.domains),
        ranged(&path("memory_bytes"), |c| &mut c.aws.firehose.memory_bytes, memory),
        plain(&path("lambda.endpoint"), |c| &mut c.aws.firehose.lambda_endpoint),
    ]
}

fn cloudwatch_keys() -> Vec<Key> {
    let path = |key: &str| format!("aws.cloudwatch.{key}");
    let intervals = TimeSpan::secs(1)..=TimeSpan::secs(3_600);
    vec![
        checked(
            &path("queues"),
            |c| &mut c.aws.cloudwatch.queues,
            |all| cloudwatch::patterns(all).map(drop),
        ),
        checked(&path("vhost"), |c| &mut c.aws.cloudwatch.vhost, |name| empty_or(name, vhost_name)),
        ranged(&path("queues_max"), |c| &mut c.aws.cloudwatch.queues_max, 1..=10_000),
        checked(
            &path("metrics"),
            |c| &mut c.aws.cloudwatch.metrics,
            |all| cloudwatch::metrics(all),
        ),
        checked(
            &path("namespace"),
            |c| &mut c.aws.cloudwatch.namespace,
            |name| cloudwatch::namespace(name),
        ),
        checked(
            &path("dimensions"),
            |c| &mut c.aws.cloudwatch.dimensions,
            |all| cloudwatch::dimensions(&all.0),
        ),
        ranged(&path("interval"), |c| &mut c.aws.cloudwatch.interval, intervals),
        plain(&path("high_resolution"), |c| &mut c.aws.cloudwatch.high_resolution),
        plain(&path("region"), |c| &mut c.aws.cloudwatch.region),
        plain(&path("endpoint"), |c| &mut c.aws.cloudwatch.endpoint),
        checked(
            &path("credentials"),
            |c| &mut c.aws.cloudwatch.credentials,
            |source| cloudwatch::credentials(source),
        ),
    ]
}

fn openwire_keys() -> Vec<Key> {
    vec![
        checked("openwire.vhost", |c| &mut c.openwire.vhost, |name| empty_or(name, vhost_name)),
        ranged("openwire.consumers_max", |c| &mut c.openwire.consumers_max, 2..=1_000_000),
        plain("openwire.cron_time_zone", |c| &mut c.openwire.cron_time_zone),
        ranged(
            "openwire.idle_connections_max",
            |c| &mut c.openwire.idle_connections_max,
            0..=1_000_000,
        ),
        plain("openwire.prioritized_messages", |c| &mut c.openwire.prioritized_messages),
        plain("openwire.populate_user_id", |c| &mut c.openwire.populate_user_id),
    ]
}

fn stream_keys() -> Vec<Key> {
    vec![
        checked(
            "stream.advertised_host",
            |c| &mut c.stream.advertised_host,
            |host| advertised_host(host),
        ),
        ranged("stream.advertised_port", |c| &mut c.stream.advertised_port, 0..=65_535),
        ranged("stream.advertised_tls_port", |c| &mut c.stream.advertised_tls_port, 0..=65_535),
        ranged(
            "stream.frame_bytes_max",
            |c| &mut c.stream.frame_bytes_max,
            ByteSize::kib(4)..=ByteSize::mib(16),
        ),
        checked("stream.heartbeat", |c| &mut c.stream.heartbeat, |span| keep_alive(*span)),
    ]
}

fn outgoing_keys() -> Vec<Key> {
    vec![
        plain("outgoing.proxy", |c| &mut c.outgoing.settings.proxy),
        checked(
            "outgoing.no_proxy",
            |c| &mut c.outgoing.settings.no_proxy,
            |all| {
                sns::networks(&Vec::from_iter(
                    all.iter().filter(|entry| entry.contains('/')).cloned(),
                ))
            },
        ),
        plain("outgoing.web_hook_proxy", |c| &mut c.outgoing.settings.web_hook_proxy),
        plain("outgoing.ca_file", |c| &mut c.outgoing.settings.ca_file),
    ]
}

fn mobile_keys() -> Vec<Key> {
    let url = |name: &str, field: fn(&mut Config) -> &mut String| {
        checked(&format!("aws.sns.push.{name}"), field, |url| super::aws::mobile::provider_url(url))
    };
    vec![
        plain("aws.sns.capture", |c| &mut c.aws.sns.mobile.capture),
        checked("aws.sns.grants", |c| &mut c.aws.sns.mobile.grants, super::aws::mobile::grants),
        ranged(
            "aws.sns.sms.messages_per_minute",
            |c| &mut c.aws.sns.mobile.sms_per_minute,
            1..=1_000_000,
        ),
        checked(
            "aws.sns.sms.gateway",
            |c| &mut c.aws.sns.mobile.sms_gateway,
            super::aws::mobile::gateway,
        ),
        plain("aws.sns.sms.format", |c| &mut c.aws.sns.mobile.sms_format),
        plain("aws.sns.sms.body", |c| &mut c.aws.sns.mobile.sms_body),
        plain("aws.sns.sms.headers", |c| &mut c.aws.sns.mobile.sms_headers),
        plain("aws.sns.sms.region", |c| &mut c.aws.sns.mobile.sms_region),
        plain("aws.sns.sms.endpoint", |c| &mut c.aws.sns.mobile.sms_endpoint),
        plain("aws.sns.sms.credentials", |c| &mut c.aws.sns.mobile.sms_credentials),
        plain("aws.sns.push.providers", |c| &mut c.aws.sns.mobile.push_providers),
        url("fcm_url", |c| &mut c.aws.sns.mobile.push_urls.fcm),
        url("fcm_token_url", |c| &mut c.aws.sns.mobile.push_urls.fcm_token),
        url("apns_url", |c| &mut c.aws.sns.mobile.push_urls.apns),
        url("apns_sandbox_url", |c| &mut c.aws.sns.mobile.push_urls.apns_sandbox),
        url("adm_url", |c| &mut c.aws.sns.mobile.push_urls.adm),
        url("adm_token_url", |c| &mut c.aws.sns.mobile.push_urls.adm_token),
    ]
}

fn bridge_keys() -> Vec<Key> {
    vec![
        plain("bridges", |c| &mut c.bridges.bridges),
        plain("bridge_grants", |c| &mut c.bridges.grants),
        plain("secrets", |c| &mut c.bridges.secrets),
    ]
}

fn traces_keys() -> Vec<Key> {
    vec![
        checked("traces.endpoint", |c| &mut c.traces.endpoint, |url| traces::endpoint(url)),
        checked("traces.headers", |c| &mut c.traces.headers, |all| traces::headers(&all.0)),
        plain("traces.ca_file", |c| &mut c.traces.ca_file),
        ranged("traces.timeout", |c| &mut c.traces.timeout, REQUEST_TIMEOUT),
        plain("traces.share", |c| &mut c.traces.share),
    ]
}

/// `cluster.node`: a number, or `"auto"`.
fn node_key() -> Key {
    let Key { path, apply: number } = ranged("cluster.node", |c| &mut c.cluster.node, 0..=65_535);
    let apply = move |config: &mut Config, value: &Value| {
        let is_auto = matches!(value, Value::Text(text) | Value::Given(text) if text == "auto");
        config.cluster.is_node_by_host_name = is_auto;
        if is_auto { Ok(()) } else { number(config, value) }
    };
    Key { path, apply: Box::new(apply) }
}

fn cluster_keys() -> Vec<Key> {
    vec![
        node_key(),
        plain("cluster.nodes", |c| &mut c.cluster.nodes),
        plain("cluster.listen", |c| &mut c.cluster.listen),
        plain("cluster.tls", |c| &mut c.cluster.tls),
        plain("cluster.certificate", |c| &mut c.cluster.certificate),
        plain("cluster.key", |c| &mut c.cluster.key),
        plain("cluster.ca", |c| &mut c.cluster.ca),
        plain("cluster.token", |c| &mut c.cluster.token),
        ranged(
            "cluster.heartbeat",
            |c| &mut c.cluster.heartbeat,
            TimeSpan(Duration::from_millis(10))..=TimeSpan::secs(10),
        ),
        ranged(
            "cluster.election_timeout",
            |c| &mut c.cluster.election_timeout,
            TimeSpan(Duration::from_millis(100))..=TimeSpan::secs(60),
        ),
        ranged("cluster.hold", |c| &mut c.cluster.hold, TimeSpan::secs(0)..=TimeSpan::secs(60)),
        plain("cluster.standby_clients", |c| &mut c.cluster.standby_clients),
        auto_sized(
            "cluster.log_kept_bytes",
            |c| &mut c.cluster.log_kept_bytes,
            ByteSize::mib(1)..=ByteSize::gib(64),
        ),
    ]
}

fn oauth2_keys() -> Vec<Key> {
    vec![
        plain("auth.oauth2.resource_server_id", |c| &mut c.auth.oauth2.resource_server_id),
        plain("auth.oauth2.verify_aud", |c| &mut c.auth.oauth2.verify_aud),
        plain("auth.oauth2.issuer", |c| &mut c.auth.oauth2.issuer),
        plain("auth.oauth2.jwks_file", |c| &mut c.auth.oauth2.jwks_file),
        plain("auth.oauth2.jwks_url", |c| &mut c.auth.oauth2.jwks_url),
        plain("auth.oauth2.ca_file", |c| &mut c.auth.oauth2.ca_file),
        ranged("auth.oauth2.timeout", |c| &mut c.auth.oauth2.timeout, REQUEST_TIMEOUT),
        ranged(
            "auth.oauth2.refresh_interval",
            |c| &mut c.auth.oauth2.refresh_interval,
            TimeSpan::secs(1)..=TimeSpan::secs(7 * 86_400),
        ),
        ranged(
            "auth.oauth2.min_refresh_interval",
            |c| &mut c.auth.oauth2.min_refresh_interval,
            TimeSpan::secs(1)..=TimeSpan::secs(3600),
        ),
        plain("auth.oauth2.default_key", |c| &mut c.auth.oauth2.default_key),
        plain("auth.oauth2.algorithms", |c| &mut c.auth.oauth2.algorithms),
        ranged(
            "auth.oauth2.leeway",
            |c| &mut c.auth.oauth2.leeway,
            TimeSpan::secs(0)..=TimeSpan::secs(600),
        ),
        plain("auth.oauth2.preferred_username_claims", |c| {
            &mut c.auth.oauth2.preferred_username_claims
        }),
        plain("auth.oauth2.additional_scopes_key", |c| &mut c.auth.oauth2.additional_scopes_key),
        plain("auth.oauth2.resource_server_type", |c| &mut c.auth.oauth2.resource_server_type),
        plain("auth.oauth2.scope_prefix", |c| &mut c.auth.oauth2.scope_prefix),
        plain("auth.oauth2.scope_aliases", |c| &mut c.auth.oauth2.scope_aliases),
    ]
}

fn oidc_keys() -> Vec<Key> {
    vec![
        plain("auth.oidc.issuer", |c| &mut c.auth.oidc.issuer),
        plain("auth.oidc.client_id", |c| &mut c.auth.oidc.client_id),
        plain("auth.oidc.client_secret", |c| &mut c.auth.oidc.client_secret),
        plain("auth.oidc.client_secret_file", |c| &mut c.auth.oidc.client_secret_file),
        plain("auth.oidc.scopes", |c| &mut c.auth.oidc.scopes),
        plain("auth.oidc.username_claims", |c| &mut c.auth.oidc.username_claims),
        plain("auth.oidc.groups_claims", |c| &mut c.auth.oidc.groups_claims),
        plain("auth.oidc.groups", |c| &mut c.auth.oidc.groups),
        plain("auth.oidc.userinfo", |c| &mut c.auth.oidc.userinfo),
        plain("auth.oidc.ca_file", |c| &mut c.auth.oidc.ca_file),
        plain("auth.oidc.provider_name", |c| &mut c.auth.oidc.provider_name),
        plain("auth.oidc.password_login", |c| &mut c.auth.oidc.password_login),
        plain("auth.oidc.logout_url", |c| &mut c.auth.oidc.logout_url),
        ranged("auth.oidc.timeout", |c| &mut c.auth.oidc.timeout, REQUEST_TIMEOUT),
    ]
}

fn auth_http_keys() -> Vec<Key> {
    vec![
        plain("auth.http.http_method", |c| &mut c.auth.http.http_method),
        plain("auth.http.user_path", |c| &mut c.auth.http.user_path),
        plain("auth.http.vhost_path", |c| &mut c.auth.http.vhost_path),
        plain("auth.http.resource_path", |c| &mut c.auth.http.resource_path),
        plain("auth.http.topic_path", |c| &mut c.auth.http.topic_path),
        plain("auth.http.ca_file", |c| &mut c.auth.http.ca_file),
        plain("auth.http.certificate", |c| &mut c.auth.http.certificate),
        plain("auth.http.key", |c| &mut c.auth.http.key),
        ranged(
            "auth.http.connection_timeout",
            |c| &mut c.auth.http.connection_timeout,
            REQUEST_TIMEOUT,
        ),
        ranged("auth.http.request_timeout", |c| &mut c.auth.http.request_timeout, REQUEST_TIMEOUT),
        ranged(
            "auth.http.cache",
            |c| &mut c.auth.http.cache,
            TimeSpan::secs(0)..=TimeSpan::secs(86_400),
        ),
    ]
}

fn ldap_keys() -> Vec<Key> {
    vec![
        plain("auth.ldap.servers", |c| &mut c.auth.ldap.servers),
        plain("auth.ldap.starttls", |c| &mut c.auth.ldap.starttls),
        plain("auth.ldap.ca_file", |c| &mut c.auth.ldap.ca_file),
        ranged("auth.ldap.timeout", |c| &mut c.auth.ldap.timeout, REQUEST_TIMEOUT),
        plain("auth.ldap.user_dn_pattern", |c| &mut c.auth.ldap.user_dn_pattern),
        plain("auth.ldap.dn_lookup_attribute", |c| &mut c.auth.ldap.dn_lookup_attribute),
        plain("auth.ldap.dn_lookup_base", |c| &mut c.auth.ldap.dn_lookup_base),
        plain("auth.ldap.dn_lookup_bind", |c| &mut c.auth.ldap.dn_lookup_bind),
        plain("auth.ldap.other_bind", |c| &mut c.auth.ldap.other_bind),
        plain("auth.ldap.account_dn", |c| &mut c.auth.ldap.account_dn),
        plain("auth.ldap.account_password", |c| &mut c.auth.ldap.account_password),
        plain("auth.ldap.group_lookup_base", |c| &mut c.auth.ldap.group_lookup_base),
        plain("auth.ldap.tag_queries", |c| &mut c.auth.ldap.tag_queries),
        plain("auth.ldap.vhost_access_query", |c| &mut c.auth.ldap.vhost_access_query),
        plain("auth.ldap.resource_access_query", |c| &mut c.auth.ldap.resource_access_query),
        plain("auth.ldap.topic_access_query", |c| &mut c.auth.ldap.topic_access_query),
        ranged(
            "auth.ldap.cache",
            |c| &mut c.auth.ldap.cache,
            TimeSpan::secs(0)..=TimeSpan::secs(86_400),
        ),
    ]
}

/// The range of timeouts for requests to other servers.
const REQUEST_TIMEOUT: RangeInclusive<TimeSpan> =
    TimeSpan(Duration::from_millis(100))..=TimeSpan(Duration::from_secs(60));

fn unknown<'k>(path: &str, what: &str, known: impl Iterator<Item = &'k str>) -> String {
    if let Some(here) = instead_of(path) {
        return format!("unknown {what}; use {here}");
    }
    match nearest(path, known) {
        Some(nearest) => format!("unknown {what}; did you mean `{nearest}`?"),
        None => format!("unknown {what}; remove it"),
    }
}

/// The known name most like `path`, if any is like it: one that ends in the same word (the key
/// stands in the wrong section), or one few letters away.
pub(super) fn nearest<'k>(path: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    let last = |path: &str| path.rsplit('.').next().map(str::to_owned);
    known
        .map(|name| {
            let same_word = last(name) == last(path);
            (if same_word { 0 } else { strsim::damerau_levenshtein(name, path) }, name)
        })
        .min()
        .filter(|(distance, _)| *distance <= (path.len() / 3).max(1))
        .map(|(_, name)| name)
}

/// A key of any value its type allows.
fn plain<T: Setting + 'static>(path: &str, field: fn(&mut Config) -> &mut T) -> Key {
    checked(path, field, |_| Ok(()))
}

/// A key whose value must lie in a range.
fn ranged<T>(path: &str, field: fn(&mut Config) -> &mut T, range: RangeInclusive<T>) -> Key
where
    T: Setting + PartialOrd + Display + Send + Sync + 'static,
{
    checked(path, field, move |value| within(&range, value))
}

/// A key whose value is `"auto"` or a size in a range.
fn auto_sized(
    path: &str,
    field: fn(&mut Config) -> &mut AutoSize,
    range: RangeInclusive<ByteSize>,
) -> Key {
    checked(path, field, move |size| size.0.map_or(Ok(()), |size| within(&range, &size)))
}

fn within<T: PartialOrd + Display>(range: &RangeInclusive<T>, value: &T) -> Result<(), String> {
    if range.contains(value) {
        Ok(())
    } else {
        Err(format!("must be from {} to {}, not {value}", range.start(), range.end()))
    }
}

/// A key whose value must pass a check.
fn checked<T: Setting + 'static>(
    path: &str,
    field: fn(&mut Config) -> &mut T,
    check: impl Fn(&T) -> Result<(), String> + Send + Sync + 'static,
) -> Key {
    let apply = move |config: &mut Config, value: &Value| {
        let value = T::read(value)?;
        check(&value)?;
        *field(config) = value;
        Ok(())
    };
    Key { path: path.to_owned(), apply: Box::new(apply) }
}

/// Whole seconds in 16 bits, as MQTT sends its keep alive.
fn keep_alive(span: TimeSpan) -> Result<(), String> {
    let (secs, max) = (span.0.as_secs(), u64::from(u16::MAX));
    if span.0 == Duration::from_secs(secs) && secs <= max {
        Ok(())
    } else {
        Err(format!("must be whole seconds from 0s to {max}s, not {span}"))
    }
}

fn not_empty(path: &Path) -> Result<(), String> {
    if path.as_os_str().is_empty() { Err("must not be empty".to_owned()) } else { Ok(()) }
}

fn scrub_rate(rate: ByteSize) -> Result<(), String> {
    // At a lower rate a large backlog would never be verified to its end.
    let (least, most) = (ByteSize::mib(1), ByteSize::gib(64));
    if rate.0 == 0 || (least..=most).contains(&rate) {
        Ok(())
    } else {
        Err(format!("must be 0, which turns it off, or from {least} to {most}, not {rate}"))
    }
}

fn empty_or(text: &str, check: fn(&str) -> Result<(), String>) -> Result<(), String> {
    if text.is_empty() { Ok(()) } else { check(text) }
}

fn vhost_name(name: &str) -> Result<(), String> {
    // AMQP 0-9-1 sends it as a short string.
    if (1..=255).contains(&name.len()) && !name.contains(char::is_control) {
        Ok(())
    } else {
        Err("must be 1 to 255 bytes without control characters".to_owned())
    }
}

impl Setting for LogLevel {
    fn read(value: &Value) -> Result<Self, String> {
        let words = "off, error, warn, info, debug or trace, \
                     alone or with levels of modules like \"info,isthmus_storage=debug\"";
        read_word(value, words)
    }
}

impl Setting for LogFormat {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"text\" or \"json\"")
    }
}
