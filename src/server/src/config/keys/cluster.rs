//! The keys of `[cluster]`.

use std::time::Duration;

use super::{Key, auto_sized, plain, ranged};
use crate::config::value::Value;
use crate::config::{ByteSize, Config, TimeSpan};

pub(super) fn cluster_keys() -> Vec<Key> {
    vec![
        node_key(),
        plain("cluster.role", |c| &mut c.cluster.role),
        plain("cluster.nodes", |c| &mut c.cluster.nodes),
        plain("cluster.listen", |c| &mut c.cluster.listen),
        plain("cluster.tls", |c| &mut c.cluster.tls),
        plain("cluster.certificate", |c| &mut c.cluster.certificate),
        plain("cluster.key", |c| &mut c.cluster.key),
        plain("cluster.ca", |c| &mut c.cluster.ca),
        plain("cluster.token", |c| &mut c.cluster.token),
        plain("cluster.join_unencrypted", |c| &mut c.cluster.join_unencrypted),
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
        auto_sized(
            "cluster.replica_log_bytes",
            |c| &mut c.cluster.replica_log_bytes,
            ByteSize::mib(1)..=ByteSize::gib(64),
        ),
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
