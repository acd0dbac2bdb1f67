//! The settings that must be the same on all voters, because a failover would otherwise change who
//! may log in, where messages go, or which are kept.

use std::collections::BTreeMap;
use std::fmt::Debug;

use sha2::{Digest, Sha256};

use super::{CertificateTemplates, Config};

/// Of the parsed value, so that `1m` equals `60s`.
fn digest(value: &dyn Debug) -> u32 {
    let hash = Sha256::digest(format!("{value:?}"));
    u32::from_le_bytes([hash[0], hash[1], hash[2], hash[3]])
}

/// The digests of these settings, by key. Paths and secrets do not belong here.
pub(crate) fn digests(config: &Config) -> BTreeMap<String, u32> {
    macro_rules! of {
        ($($section:ident: $($key:ident)+;)+) => {
            [$($((
                concat!(stringify!($section), ".", stringify!($key)),
                digest(&config.$section.$key),
            ),)+)+]
        };
    }
    let all = of! {
        amqp: default_vhost event_exchange_vhost relaxed_quorum_redeclaration anonymous_user
            anycast_prefixes multicast_prefixes deduplicate_while_queued accept_unverified_user_id
            split_at_double_colon default_queue_type consumer_timeout;
        audit_log: retention bytes_max;
        auth: backends remote_guest anonymous_fallback subscription_permissions certificate_user
            any_device_client_id keep_imported_hashes;
        aws: accounts anonymous_user require_encryption organization vpc_endpoints;
        backup: s3_region s3_endpoint;
        cluster: election_timeout;
        limits: message_bytes_max retained_bytes;
        mesh: name vhosts queues exchanges;
        mqtt: vhost exchange authorize_deliveries prefer_certificate packet_bytes_max
            session_expiry_max queue_messages_max queue_bytes_max queue_overflow
            queue_qos0_messages reconnect_grace payload_bytes_max acknowledge_forbidden
            queue_qos0_subscriptions offline_messages_max offline_bytes_max;
        openwire: vhost prioritized_messages populate_user_id cron_time_zone;
        stomp: vhost host_is_vhost split_at_commas anycast_prefixes multicast_prefixes
            body_bytes_max;
        trash: retention bytes_max;
    };
    let vhosts = digest(&config.auth.certificate_templates.vhosts());
    let all = all.into_iter().chain([(CertificateTemplates::KEY, vhosts)]);
    all.map(|(key, digest)| (key.to_owned(), digest)).collect()
}
