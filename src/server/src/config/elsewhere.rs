//! What people write who know another broker's configuration, and what it is called here.

/// Keys and sections of `rabbitmq.conf` and the like, each with what to use instead. A section
/// stands for everything in it.
const ELSEWHERE: [(&str, &str); 55] = [
    ("auth_backends", "`auth.backends`"),
    ("auth_cache", "`auth.http.cache` or `auth.ldap.cache`"),
    ("auth_http", "[auth.http]"),
    ("auth_ldap", "[auth.ldap]"),
    ("auth_oauth2", "[auth.oauth2]"),
    ("channel_max", "`limits.channels_max`"),
    ("cluster_formation", "`cluster.nodes`"),
    (
        "cluster_name",
        "the command isthmus cluster-name, or a global parameter in `definitions.file`",
    ),
    ("connection_max", "`limits.connections_max`"),
    ("default_pass", "the environment variable ISTHMUS_DEFAULT_PASS"),
    ("default_permissions", "`definitions.file` for the first users, or the management API"),
    ("default_queue_type", "`amqp.default_queue_type`"),
    ("default_user", "the environment variable ISTHMUS_DEFAULT_USER"),
    ("default_vhost", "`amqp.default_vhost`"),
    ("definitions.local", "`definitions.file`"),
    ("disk_free_limit", "`alarms.disk_free`"),
    ("frame_max", "`limits.frame_bytes_max`"),
    ("handshake_timeout", "`limits.handshake_timeout`"),
    ("heartbeat", "`amqp.heartbeat`"),
    ("listeners.ssl", "`listeners.amqps`, like \"0.0.0.0:5671\""),
    ("listeners.tcp", "`listeners.amqp`, like \"0.0.0.0:5672\""),
    ("load_definitions", "`definitions.file`"),
    ("log.console", "`log.level`; the log goes to standard error"),
    ("log.dir", "`log.level`; the log goes to standard error"),
    ("log.file", "`log.level`; the log goes to standard error"),
    ("log.syslog", "`log.level`; the log goes to standard error"),
    (
        "loopback_users",
        "a user of your own: only guest is restricted to localhost \
         (docs/guides/authentication.md)",
    ),
    ("management.disable_basic_auth", "`auth.oidc.password_login` for the console"),
    ("management.listener", "`listeners.http`, like \"0.0.0.0:15672\""),
    ("management.load_definitions", "`definitions.file`"),
    ("management.oauth_client_id", "`auth.oidc.client_id`"),
    ("management.oauth_client_secret", "`auth.oidc.client_secret`"),
    ("management.oauth_disable_basic_auth", "`auth.oidc.password_login`"),
    ("management.oauth_enabled", "[auth.oidc] (docs/guides/single-sign-on.md)"),
    ("management.oauth_metadata_url", "`auth.oidc.issuer`"),
    ("management.oauth_provider_url", "`auth.oidc.issuer`"),
    ("management.oauth_scopes", "`auth.oidc.scopes`"),
    ("management.ssl", "`listeners.https`, like \"0.0.0.0:15671\""),
    ("management.tcp", "`listeners.http`, like \"0.0.0.0:15672\""),
    ("max_message_size", "`limits.message_bytes_max`"),
    ("mqtt.allow_anonymous", "`listeners.anonymous_users` (docs/guides/listeners.md)"),
    ("mqtt.listeners", "`listeners.mqtt`, like \"0.0.0.0:1883\""),
    ("persistence", "`data_dir`"),
    ("port", "`listeners.amqp`, like \"0.0.0.0:5672\""),
    ("prometheus.return_per_object_metrics", "`prometheus.per_object_metrics`"),
    ("prometheus.ssl", "`listeners.prometheus_tls`, like \"0.0.0.0:15691\""),
    ("prometheus.tcp", "`listeners.prometheus`, like \"0.0.0.0:15692\""),
    ("ssl_options", "[tls] with `certificate`, `key`, `client_ca` and `client_auth`"),
    ("stomp.listeners", "`listeners.stomp`, like \"0.0.0.0:61613\""),
    ("stream.frame_max", "`stream.frame_bytes_max`"),
    ("stream.listeners", "`listeners.stream`, like \"0.0.0.0:5552\""),
    ("total_memory_available_override_value", "`alarms.memory` with a size"),
    ("vm_memory_high_watermark", "`alarms.memory`"),
    ("web_mqtt", "`listeners.http`, which serves WebSockets at /ws"),
    ("web_stomp", "`listeners.http`, which serves WebSockets at /ws"),
];

/// Sections that have a listener, with its key and its usual port.
const SERVED: [(&str, &str, u16); 6] = [
    ("amqp", "amqp", 5672),
    ("http", "http", 15672),
    ("mqtt", "mqtt", 1883),
    ("prometheus", "prometheus", 15692),
    ("stomp", "stomp", 61613),
    ("stream", "stream", 5552),
];

/// What to use instead of the unknown key or section `path`, if that is known.
pub(super) fn instead_of(path: &str) -> Option<String> {
    if let Some((section, "port" | "listen" | "listener" | "address" | "bind" | "host" | "ip")) =
        path.split_once('.')
        && let Some((_, key, port)) = SERVED.iter().find(|(name, ..)| *name == section)
    {
        return Some(format!("`listeners.{key}`, like \"0.0.0.0:{port}\""));
    }
    let is_it =
        |name: &str| path.strip_prefix(name).is_some_and(|r| r.is_empty() || r.starts_with('.'));
    let known = ELSEWHERE.iter().find(|(name, _)| is_it(name)).map(|(_, here)| (*here).to_owned());
    known.or_else(|| instead_of_oauth(path))
}

/// Whether keys in `section` have hints of their own.
pub(super) fn has_hints_in(section: &str) -> bool {
    ELSEWHERE.iter().any(|(name, _)| name.split_once('.').is_some_and(|(own, _)| own == section))
}

/// RabbitMQ's other `management.oauth_*` keys have no single counterpart.
fn instead_of_oauth(path: &str) -> Option<String> {
    path.starts_with("management.oauth_").then(|| instead_of("management.oauth_enabled"))?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::keys::Keys;
    use crate::protocols::Protocols;

    #[test]
    fn every_hint_names_what_exists() {
        let keys = Keys::new(Protocols::default());
        for (name, here) in ELSEWHERE {
            assert!(!keys.is_key(name), "{name} is a key here");
            for (at, part) in here.split('`').enumerate().filter(|(at, _)| at % 2 == 1) {
                let section = here.starts_with('[');
                assert!(section || keys.is_key(part), "{name}: no key {part} (part {at})");
            }
            if let Some((section, _)) = here.strip_prefix('[').and_then(|rest| rest.split_once(']'))
            {
                assert!(keys.is_section(section), "{name}: no section {section}");
            }
        }
    }

    #[test]
    fn whole_sections_are_known() {
        assert!(instead_of("listeners.tcp.default").is_some_and(|here| here.contains("5672")));
        assert!(instead_of("mqtt.port").is_some_and(|here| here.contains("`listeners.mqtt`")));
        assert_eq!(instead_of("listeners.tcpx"), None);
        assert_eq!(instead_of("mqtt.ports"), None);
    }
}
