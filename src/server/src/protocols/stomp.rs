//! STOMP 1.0, 1.1 and 1.2.

use std::sync::Arc;

use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_broker::StompDialect;
use isthmus_contract::jms::Prefixes;
use isthmus_contract::model::{EncodingId, Encodings, SessionId};
use isthmus_front::first::FirstBytes;
use isthmus_front::frames::Payload;
use isthmus_front::upgrade::Subprotocol;
use isthmus_stomp::codec::{Limits, Version};
use isthmus_stomp::{ActiveMqSession, Dialect, SessionConfig, StompEncoding, StompSession};

use super::{ListenerPair, Protocol, openwire};
use crate::config::Config;

pub(super) const ROW: Protocol = Protocol {
    name: "stomp",
    listeners: Some(ListenerPair::new(
        ("stomp", 61613),
        ("stomps", 61614),
        "STOMP 1.0, 1.1 and 1.2",
    )),
    first_bytes: &[FirstBytes::word(b"CONNECT"), FirstBytes::word(b"STOMP")],
    alpn: &["stomp"],
    subprotocols: &[
        Subprotocol { name: "v12.stomp", payload: Payload::Stomp },
        Subprotocol { name: "v11.stomp", payload: Payload::Stomp },
        Subprotocol { name: "v10.stomp", payload: Payload::Stomp },
        // ActiveMQ accepts this name too.
        Subprotocol { name: "stomp", payload: Payload::Stomp },
    ],
    encoding: (EncodingId::STOMP, &StompEncoding),
    can_refer: false,
    relayed_as: Some(RelayProtocol::Stomp),
    sessions: |config, encodings| {
        let shared = settings(config, encodings);
        let jms = openwire::settings(config, encodings);
        Arc::new(move |client, now| {
            let config = SessionConfig {
                id: client.id,
                vhost: Arc::clone(client.default_vhost.unwrap_or(&shared.vhost)),
                name_secret: client.name_secret,
                id_prefix: client.nonce,
                has_certificate: client.has_certificate,
                allows_anonymous: client.allows_anonymous,
                connect_timeout: client.handshake_timeout,
                unix_ms_at_zero: client.unix_ms_at_zero,
                versions: versions(client.subprotocol),
                ..shared.clone()
            };
            match client.stomp_dialect {
                StompDialect::RabbitMq => Box::new(StompSession::new(config, now)),
                StompDialect::ActiveMq => {
                    Box::new(ActiveMqSession::new(config, openwire::for_client(&jms, &client), now))
                }
            }
        })
    },
};

/// The versions that a client may speak, the preferred one first. A WebSocket subprotocol stands for
/// one, but CONNECT decides, as in RabbitMQ: some clients offer another there.
fn versions(subprotocol: Option<&str>) -> &'static [Version] {
    use Version::{V1_0, V1_1, V1_2};
    match subprotocol {
        Some("v11.stomp") => &[V1_1, V1_2, V1_0],
        Some("v10.stomp") => &[V1_0, V1_2, V1_1],
        _ => &Version::ALL,
    }
}

fn settings(config: &Config, encodings: Encodings) -> SessionConfig {
    let settings = &config.stomp;
    let defaults = SessionConfig::new(SessionId(0));
    let body_max = settings.body_bytes_max.0.min(config.limits.message_bytes_max.0);
    SessionConfig {
        vhost: config.vhost_or_default(&settings.vhost).into(),
        host_is_vhost: settings.host_is_vhost,
        anonymous_fallback: config.auth.anonymous_fallback,
        dialect: Dialect {
            prefixes: Prefixes::new(&settings.anycast_prefixes, &settings.multicast_prefixes),
            splits_at_commas: settings.split_at_commas,
        },
        limits: Limits {
            body_bytes_max: usize::try_from(body_max).unwrap_or(usize::MAX),
            ..defaults.limits
        },
        subscriptions_max: settings.subscriptions_max as usize,
        encodings,
        ..defaults
    }
}
