//! RabbitMQ's stream protocol.

use std::sync::Arc;

use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_contract::model::EncodingId;
use isthmus_front::first::FirstBytes;
use isthmus_stream::{EntryEncoding, SessionConfig, StreamSession};

use super::{ListenerPair, Protocol};

/// Most deployments do not use them, and RabbitMQ or another broker may have their ports.
pub(crate) const LISTENERS: ListenerPair =
    ListenerPair::new(("stream", 5552), ("streams", 5551), "RabbitMQ's stream protocol").optional();

pub(super) const ROW: Protocol = Protocol {
    name: "stream",
    listeners: Some(LISTENERS),
    // A size in four bytes, the first of which is 0, and the key and version of PeerProperties.
    first_bytes: &[FirstBytes::words(b"\0", 3, b"\0\x11\0\x01")],
    alpn: &[],
    subprotocols: &[],
    encoding: (EncodingId::STREAM, &EntryEncoding),
    can_refer: false,
    relayed_as: Some(RelayProtocol::Stream),
    sessions: |config, encodings| {
        let shared = SessionConfig {
            frame_bytes_max: u32::try_from(config.stream.frame_bytes_max.0).unwrap_or(u32::MAX),
            heartbeat_s: u32::try_from(config.stream.heartbeat.0.as_secs()).unwrap_or(u32::MAX),
            message_bytes_max: config.limits.message_bytes_max.0 as usize,
            encodings,
            ..SessionConfig::default()
        };
        Arc::new(move |client, now| {
            let mut config = SessionConfig {
                has_certificate: client.has_certificate,
                handshake_timeout: client.handshake_timeout,
                ..shared.clone()
            };
            if let Some((host, port)) = client.advertised.rsplit_once(':')
                && let Ok(port) = port.parse()
            {
                (config.advertised_host, config.advertised_port) = (host.into(), port);
            }
            Box::new(StreamSession::new(config, now))
        })
    },
};
