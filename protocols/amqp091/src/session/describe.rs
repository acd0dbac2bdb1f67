//! What the session tells operators of its client.

use isthmus_contract::{ChannelDescription, Description};
use isthmus_model::Value;

use crate::codec::table;

use super::Amqp091Session;
use super::channel::{Channel, Mode, Slot};

/// The client property by which a client names its connection (an extension of RabbitMQ's clients).
const CONNECTION_NAME: &str = "connection_name";

impl Amqp091Session {
    pub(super) fn description(&self) -> Description {
        // They were validated when they came.
        let client_properties = table::read(&self.peer.client_properties).unwrap_or_default();
        let client_name = client_properties.get(CONNECTION_NAME).and_then(Value::as_str);
        let channels = self.channels.iter().enumerate().filter_map(|(number, slot)| match slot {
            Slot::Open(channel) => Some(describe(number as u16, channel)),
            _ => None,
        });
        Description {
            client_name: client_name.map(str::to_owned),
            auth_mechanism: (!self.peer.mechanism.is_empty())
                .then(|| self.peer.mechanism.to_string()),
            // The client is gone after two intervals of silence.
            heartbeat_s: (self.idle.timeout().as_secs() / 2) as u32,
            frame_bytes_max: Some(self.peer.frame_max),
            channels_max: Some(self.peer.channel_max),
            channels: channels.collect(),
            client_properties,
            ..Description::default()
        }
    }
}

fn describe(number: u16, channel: &Channel) -> ChannelDescription {
    ChannelDescription {
        number,
        consumers: channel.consumers.values().copied().collect(),
        prefetch: u32::from(channel.prefetch),
        shared_prefetch: u32::from(channel.shared_prefetch),
        confirms: matches!(channel.mode, Mode::Confirm(_)),
        transacts: matches!(channel.mode, Mode::Transaction(_)),
        unacked: channel.unacked.len(),
        unconfirmed: match channel.mode {
            Mode::Confirm(_) => channel.publishing.len() as u64,
            _ => 0,
        },
    }
}
