//! AMQP 1.0, at the listeners of AMQP 0-9-1.

use std::sync::Arc;

use isthmus_amqp10::{Amqp10Encoding, Amqp10Session, SessionConfig};
use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_contract::jms::Prefixes;
use isthmus_contract::model::{Credentials, EncodingId, Encodings, Secret, SessionId};
use isthmus_front::first::FirstBytes;
use isthmus_front::frames::Payload;
use isthmus_front::upgrade::Subprotocol;

use super::{Protocol, amqp091};
use crate::config::Config;
use crate::run::node_name;

pub(super) const ROW: Protocol = Protocol {
    name: "amqp10",
    listeners: amqp091::ROW.listeners,
    // The major version is the sixth byte, after the id of the layer: AMQP, TLS or SASL.
    first_bytes: &[
        FirstBytes::word(b"AMQP\0\x01"),
        FirstBytes::word(b"AMQP\x02\x01"),
        FirstBytes::word(b"AMQP\x03\x01"),
    ],
    // `amqp` is in the row of 0-9-1, and leads to both.
    alpn: &[],
    subprotocols: &[
        Subprotocol { name: "amqp", payload: Payload::Bytes },
        // The name in a draft of the WebSocket binding, which Azure's clients still use.
        Subprotocol { name: "AMQPWSB10", payload: Payload::Bytes },
    ],
    encoding: (EncodingId::AMQP_1_0, &Amqp10Encoding::DEFAULT),
    can_refer: false,
    relayed_as: Some(RelayProtocol::Amqp10),
    sessions: |config, encodings| {
        let shared = settings(config, encodings);
        Arc::new(move |client, now| {
            // The listener's anonymous user comes before `amqp.anonymous_user`.
            let anonymous = client.allows_anonymous.then_some(Credentials::Anonymous);
            let config = SessionConfig {
                anonymous: anonymous.or_else(|| shared.anonymous.clone()),
                id: client.id,
                vhost: Arc::clone(client.default_vhost.unwrap_or(&shared.vhost)),
                name_secret: client.name_secret,
                has_certificate: client.has_certificate,
                handshake_timeout: client.handshake_timeout,
                unix_ms_at_zero: client.unix_ms_at_zero,
                ..shared.clone()
            };
            Box::new(Amqp10Session::new(config, now))
        })
    },
};

/// The row's encoding, with the settings that affect reply addresses.
pub(super) fn encoding(config: &Config) -> &'static Amqp10Encoding {
    let amqp = &config.amqp;
    let prefixes = Prefixes::new(&amqp.anycast_prefixes, &amqp.multicast_prefixes);
    Amqp10Encoding::configured(prefixes, amqp.split_at_double_colon)
}

fn settings(config: &Config, encodings: Encodings) -> SessionConfig {
    let (amqp, limits) = (&config.amqp, &config.limits);
    let anonymous = (!amqp.anonymous_user.is_empty()).then(|| Credentials::Password {
        user: amqp.anonymous_user.clone(),
        password: Secret(amqp.anonymous_password.0.reveal().to_owned()),
    });
    SessionConfig {
        vhost: amqp.default_vhost.as_str().into(),
        node: node_name(config).into(),
        frame_bytes_max: u32::try_from(limits.frame_bytes_max.0).unwrap_or(u32::MAX),
        initial_frame_bytes_max: u32::try_from(amqp.initial_frame_bytes_max.0).unwrap_or(u32::MAX),
        channel_max: u16::try_from(limits.channels_max).unwrap_or(u16::MAX),
        message_bytes_max: usize::try_from(limits.message_bytes_max.0).unwrap_or(usize::MAX),
        heartbeat: amqp.heartbeat.0,
        anonymous,
        splits_at_double_colon: amqp.split_at_double_colon,
        accepts_unverified_user: amqp.accept_unverified_user_id,
        verifies_jms_user: config.openwire.populate_user_id,
        prefixes: Prefixes::new(&amqp.anycast_prefixes, &amqp.multicast_prefixes),
        encodings,
        ..SessionConfig::new(SessionId(0))
    }
}
