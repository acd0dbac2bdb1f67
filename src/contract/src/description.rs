//! What a session tells operators about itself.

use isthmus_model::{ConsumerId, Table};

/// What only the protocol's session knows of a connection. Made when somebody asks, so that
/// connections that nobody looks at pay nothing for it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Description {
    /// What the client says of itself, as its protocol has it.
    pub client_properties: Table,
    /// The name that the client gives this connection, if it gives one.
    pub client_name: Option<String>,
    /// How the client has logged in, by the name of the mechanism.
    pub auth_mechanism: Option<String>,
    /// After how many seconds of silence the connection is closed, about; 0 for never.
    pub heartbeat_s: u32,
    /// The largest frame, in bytes, if the protocol has such a limit.
    pub frame_bytes_max: Option<u32>,
    /// The most channels, if the protocol has channels.
    pub channels_max: Option<u16>,
    /// Its channels, by number; none if the protocol has no channels.
    pub channels: Vec<ChannelDescription>,
    /// Its topic filters, if the protocol subscribes by filter rather than by consumer (MQTT).
    pub subscriptions: Vec<SubscriptionDescription>,
    /// Its publishers, in the stream protocol.
    pub stream_publishers: Vec<StreamPublisherDescription>,
    /// Its subscriptions, in the stream protocol.
    pub stream_subscriptions: Vec<StreamSubscriptionDescription>,
}

/// A publisher of the stream protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamPublisherDescription {
    /// Its number on the connection.
    pub id: u8,
    /// Its stream.
    pub stream: Box<str>,
    /// The name by which it is deduplicated; empty if it has none.
    pub reference: Box<str>,
    /// Messages that it has published.
    pub published: u64,
    /// Those that were confirmed.
    pub confirmed: u64,
    /// Those that were refused.
    pub errored: u64,
}

/// A subscription of the stream protocol.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamSubscriptionDescription {
    /// Its number on the connection.
    pub id: u8,
    /// Its stream.
    pub stream: Box<str>,
    /// Its consumer, while it is attached.
    pub consumer: Option<ConsumerId>,
    /// Chunks that it may still be sent.
    pub credits: u32,
    /// Messages that it was sent.
    pub consumed: u64,
    /// The offset of the last of them.
    pub offset: Option<u64>,
    /// False while it stands by for a single active consumer.
    pub is_active: bool,
    /// The properties that it subscribed with.
    pub properties: Table,
}

/// A subscription to a topic filter, with MQTT's options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubscriptionDescription {
    /// The filter as the client wrote it, including `$share/GROUP/`.
    pub filter: Box<str>,
    /// The granted QoS.
    pub qos: u8,
    /// Whether the client's own messages are left out.
    pub no_local: bool,
    /// Whether messages keep their retain flag.
    pub retain_as_published: bool,
    /// When retained messages are sent: 0 always, 1 if the subscription is new, 2 never.
    pub retain_handling: u8,
    /// The subscription identifier.
    pub id: Option<u32>,
}

/// A channel of a connection.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChannelDescription {
    /// Its number.
    pub number: u16,
    /// Its consumers.
    pub consumers: Vec<ConsumerId>,
    /// Unacknowledged messages that consumers to come may have; 0 for no limit.
    pub prefetch: u32,
    /// Unacknowledged messages that all of its consumers may have together; 0 for no limit.
    pub shared_prefetch: u32,
    /// Whether publishes are confirmed.
    pub confirms: bool,
    /// Whether it is in transaction mode.
    pub transacts: bool,
    /// Messages delivered on it and not acknowledged.
    pub unacked: u64,
    /// Batches of messages published on it that are not confirmed yet.
    pub unconfirmed: u64,
}
