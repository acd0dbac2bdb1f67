//! AMQP 0-9-1.

use std::sync::Arc;

use isthmus_amqp091::{Amqp091Encoding, Amqp091Session, SessionConfig};
use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_contract::model::{EncodingId, Encodings, SessionId};
use isthmus_front::first::FirstBytes;
use isthmus_front::frames::Payload;
use isthmus_front::upgrade::Subprotocol;

use super::{ListenerPair, NewClient, Protocol};
use crate::config::Config;

pub(super) const ROW: Protocol = Protocol {
    name: "amqp",
    listeners: Some(ListenerPair::new(("amqp", 5672), ("amqps", 5671), "AMQP 0-9-1 and 1.0")),
    // Of every version: the session answers other versions with its own header.
    first_bytes: &[FirstBytes::word(b"AMQP")],
    alpn: &["amqp"],
    subprotocols: &[Subprotocol { name: "amqp", payload: Payload::Bytes }],
    encoding: (EncodingId::AMQP_0_9_1, &Amqp091Encoding),
    can_refer: false,
    relayed_as: Some(RelayProtocol::Amqp091),
    sessions: |config, encodings| {
        let shared = settings(config, encodings);
        Arc::new(move |client, now| {
            let NewClient { id, name_secret, has_certificate, handshake_timeout, .. } = client;
            let mut shared = shared.clone();
            if let Some(name) = client.cluster_name {
                shared.cluster_name = Arc::clone(name);
            }
            let config =
                SessionConfig { id, name_secret, has_certificate, handshake_timeout, ..shared };
            Box::new(Amqp091Session::new(config, now))
        })
    },
};

fn settings(config: &Config, encodings: Encodings) -> SessionConfig {
    let limits = &config.limits;
    SessionConfig {
        frame_max: u32::try_from(limits.frame_bytes_max.0).unwrap_or(u32::MAX),
        initial_frame_max: u32::try_from(config.amqp.initial_frame_bytes_max.0).unwrap_or(u32::MAX),
        channel_max: u16::try_from(limits.channels_max).unwrap_or(u16::MAX),
        heartbeat_s: u16::try_from(config.amqp.heartbeat.0.as_secs()).unwrap_or(u16::MAX),
        message_bytes_max: limits.message_bytes_max.0,
        encodings,
        ..SessionConfig::new(SessionId(0))
    }
}
