//! OpenWire. It has no listeners of its own: `any` and `anys` are on ActiveMQ's ports.

use std::sync::{Arc, LazyLock};

use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_contract::model::{EncodingId, Encodings, SessionId};
use isthmus_front::first::FirstBytes;
use isthmus_openwire::{IdleConnections, OpenWireEncoding, OpenWireSession, SessionConfig};

use super::{NewClient, Protocol};
use crate::config::Config;

/// One table for the process, like the file descriptors that its limit protects.
pub(crate) static IDLE_CONNECTIONS: LazyLock<Arc<IdleConnections>> = LazyLock::new(Arc::default);

pub(super) const ROW: Protocol = Protocol {
    name: "openwire",
    listeners: None,
    // A length in four bytes, the first of which is always 0, a type and a magic word.
    first_bytes: &[FirstBytes::words(b"\0", 3, b"\x01ActiveMQ")],
    alpn: &[],
    subprotocols: &[],
    encoding: (EncodingId::OPENWIRE, &OpenWireEncoding),
    can_refer: false,
    relayed_as: Some(RelayProtocol::OpenWire),
    sessions: |config, encodings| {
        let shared = settings(config, encodings);
        Arc::new(move |client, now| {
            Box::new(OpenWireSession::new(for_client(&shared, &client), now))
        })
    },
};

pub(super) fn settings(config: &Config, encodings: Encodings) -> SessionConfig {
    let settings = &config.openwire;
    // Idle connections must leave room for clients that log in, also on a standby, where each
    // takes two descriptors.
    let room = crate::descriptors::limit().min(config.limits.connections_max.into()) / 4;
    SessionConfig {
        idle_connections: Arc::clone(&IDLE_CONNECTIONS),
        idle_connections_max: room.min(settings.idle_connections_max.into()) as usize,
        vhost: config.vhost_or_default(&settings.vhost).into(),
        message_bytes_max: config.limits.message_bytes_max.0 as usize,
        consumers_max: settings.consumers_max as usize,
        prioritized_messages: settings.prioritized_messages,
        anonymous_fallback: config.auth.anonymous_fallback,
        populate_user_id: settings.populate_user_id,
        encodings,
        ..SessionConfig::new(SessionId(0))
    }
}

pub(super) fn for_client(shared: &SessionConfig, client: &NewClient<'_>) -> SessionConfig {
    SessionConfig {
        id: client.id,
        vhost: Arc::clone(client.default_vhost.unwrap_or(&shared.vhost)),
        address: client.address,
        name_secret: client.name_secret,
        has_certificate: client.has_certificate,
        allows_anonymous: client.allows_anonymous,
        connect_timeout: client.handshake_timeout,
        unix_ms_at_zero: client.unix_ms_at_zero,
        ..shared.clone()
    }
}
