//! Plugins.

use super::source::Source;
use crate::Outcome::{self, Changed, Manual, Unsupported, Unverified};
use crate::Plan;
use crate::conf::nearest;

const NOT_NEEDED: &str = "Isthmus does not need it";

/// How deduplication differs from the plugin's.
pub(super) const DEDUPLICATION: &str = "deduplication is built in, but also applies to quorum queues \
                                        and after a restart, and duplicates are not dead-lettered";

/// Names without `rabbitmq_`.
const PLUGINS: [(Outcome, &str, &str); 13] = [
    (
        Changed,
        "is built in, but some reason codes and converted properties differ",
        "mqtt web_mqtt amqp1_0",
    ),
    (
        Changed,
        "is built in, but user-id is not verified, and a SEND to a missing /amq/queue/ is an error",
        "stomp web_stomp",
    ),
    (
        Unverified,
        "is built in",
        "management management_agent web_dispatch stream stream_management shovel \
         shovel_management federation federation_management federation_common exchange_federation \
         queue_federation auth_backend_ldap auth_backend_http auth_backend_oauth2 auth_backend_cache \
         auth_mechanism_ssl random_exchange jms_topic_exchange delayed_message_exchange",
    ),
    (Changed, DEDUPLICATION, "message_deduplication"),
    (Changed, "is built in, but a key may go to a different queue", "consistent_hash_exchange"),
    (
        Changed,
        "is built in, but has no Erlang metrics, and only totals for connections, channels and exchanges",
        "prometheus",
    ),
    (
        Changed,
        "is built in, but most of its metrics have other names; see the reference of metrics",
        "shovel_prometheus federation_prometheus",
    ),
    (Changed, NOT_NEEDED, "top web_mqtt_examples web_stomp_examples"),
    (
        Manual,
        "list the nodes in cluster.nodes",
        "peer_discovery_common peer_discovery_k8s peer_discovery_aws peer_discovery_consul peer_discovery_etcd",
    ),
    (
        Manual,
        "x-modulus-hash is built in, but sharding policies are not: declare the queues",
        "sharding",
    ),
    (
        Changed,
        "amq.rabbitmq.event reports only connections, consumers, queues and users, with fewer headers",
        "event_exchange",
    ),
    (Unsupported, "there is no firehose; use `isthmus trace`", "tracing"),
    (
        Unsupported,
        "Isthmus has no counterpart",
        "recent_history_exchange trust_store message_timestamp",
    ),
];

/// The plugins whose features Isthmus has.
pub fn built_in_plugins() -> impl Iterator<Item = String> {
    let groups =
        PLUGINS.iter().filter(|(outcome, detail, _)| *outcome <= Changed && *detail != NOT_NEEDED);
    groups.flat_map(|(.., names)| names.split(' ')).map(|name| format!("rabbitmq_{name}"))
}

/// What Isthmus has in place of a plugin.
#[must_use]
pub fn describe_plugin(name: &str) -> (Outcome, String) {
    let short = name.strip_prefix("rabbitmq_").unwrap_or(name);
    let group = PLUGINS.iter().find(|(.., names)| names.split(' ').any(|known| known == short));
    match (group, nearest(short, PLUGINS.iter().flat_map(|group| group.2.split(' ')))) {
        (Some((outcome, detail, _)), _) => (*outcome, (*detail).to_owned()),
        (None, Some(nearest)) => {
            (Manual, format!("unknown plugin; did you mean rabbitmq_{nearest}?"))
        }
        (None, None) => (Unsupported, "unknown plugin; Isthmus cannot load plugins".to_owned()),
    }
}

pub(super) fn plan(source: &Source, plan: &mut Plan) {
    // Applications declare queues too, so the definitions cannot show whether this is needed.
    plan.set("amqp.deduplicate_while_queued", true);
    for (origin, name) in source.plugins.iter().flatten() {
        let short = name.strip_prefix("rabbitmq_").unwrap_or(name);
        let (outcome, detail) = describe_plugin(name);
        let item = plan.note(outcome, origin.clone(), format!("plugin {name}"), detail);
        item.vendor_default = ["management", "management_agent", "web_dispatch"].contains(&short);
        // They do nothing until settings or objects use them, which have their own items.
        item.is_advisory = short.starts_with("peer_discovery_") || short == "tracing";
    }
}

/// Whether the plugin whose keys begin with `name` runs. Without `enabled_plugins`, a key shows that.
pub(super) fn is_enabled(source: &Source, name: &str) -> bool {
    let Some(plugins) = &source.plugins else {
        return source.entries.iter().any(|entry| entry.key.split('.').next() == Some(name));
    };
    // Plugins enable those that they depend on.
    plugins.iter().filter_map(|(_, plugin)| plugin.strip_prefix("rabbitmq_")).any(|plugin| {
        plugin == name
            || plugin.strip_prefix("web_") == Some(name)
            || name == "prometheus" && plugin.ends_with("_prometheus")
            || plugin
                .strip_suffix("_management")
                .is_some_and(|base| [base, "management"].contains(&name))
    })
}
