//! The keys of the server as a whole: listeners, limits, storage, outgoing connections, traces.

use std::path::Path;
use std::time::Duration;

use isthmus_definitions::objects::query::MEMORY_LIMITS;

use super::{Apply, Key, REQUEST_TIMEOUT, auto_sized, checked, plain, ranged, vhost_name};
use crate::config::aws::sns;
use crate::config::listen::{ListenAddrs, Listeners, ServerNames};
use crate::config::per_listener::PerListener;
use crate::config::value::{Setting, Value};
use crate::config::{ByteSize, Config, TimeSpan, traces};
use crate::protocols::Protocols;

/// `[listeners]`: a key for each listener of a protocol, and what concerns several.
pub(super) fn listener_keys(protocols: Protocols) -> Vec<Key> {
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
pub(super) fn server_keys() -> Vec<Key> {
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

pub(super) fn outgoing_keys() -> Vec<Key> {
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

pub(super) fn bridge_keys() -> Vec<Key> {
    vec![
        plain("bridges", |c| &mut c.bridges.bridges),
        plain("bridge_grants", |c| &mut c.bridges.grants),
        plain("secrets", |c| &mut c.bridges.secrets),
    ]
}

pub(super) fn sql_keys() -> Vec<Key> {
    let limits = || ByteSize(*MEMORY_LIMITS.start())..=ByteSize(*MEMORY_LIMITS.end());
    vec![
        plain("sql.local_worker", |c| &mut c.sql.local_worker),
        plain("sql.program", |c| &mut c.sql.program),
        ranged("sql.max_queries", |c| &mut c.sql.max_queries, 1..=1000),
        ranged("sql.memory_limit", |c| &mut c.sql.memory_limit, limits()),
        ranged("sql.max_memory_limit", |c| &mut c.sql.max_memory_limit, limits()),
    ]
}

pub(super) fn mesh_keys() -> Vec<Key> {
    vec![
        plain("mesh.name", |c| &mut c.mesh.name),
        plain("mesh.members", |c| &mut c.mesh.members),
        checked(
            "mesh.vhosts",
            |c| &mut c.mesh.vhosts,
            |names| names.iter().try_for_each(|name| vhost_name(name)),
        ),
        plain("mesh.queues", |c| &mut c.mesh.queues),
        plain("mesh.exchanges", |c| &mut c.mesh.exchanges),
        ranged("mesh.prefetch", |c| &mut c.mesh.prefetch, 1..=65_535),
        ranged(
            "mesh.buffer_bytes",
            |c| &mut c.mesh.buffer_bytes,
            ByteSize::kib(1)..=ByteSize(1 << 50),
        ),
        plain("mesh.overflow", |c| &mut c.mesh.overflow),
    ]
}

pub(super) fn traces_keys() -> Vec<Key> {
    vec![
        checked("traces.endpoint", |c| &mut c.traces.endpoint, |url| traces::endpoint(url)),
        checked("traces.headers", |c| &mut c.traces.headers, |all| traces::headers(&all.0)),
        plain("traces.ca_file", |c| &mut c.traces.ca_file),
        ranged("traces.timeout", |c| &mut c.traces.timeout, REQUEST_TIMEOUT),
        plain("traces.share", |c| &mut c.traces.share),
    ]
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
