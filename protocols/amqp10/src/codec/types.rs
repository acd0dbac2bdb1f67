//! The composite types of the specification, with their fields in wire order.

use super::composite::composites;
use super::{
    Binary, Compound, Decode, Described, Encode, Item, Malformed, Symbol, Timestamp, descriptor,
};

/// The `role` of the end of a link that sends messages.
pub const SENDER: bool = false;
/// The `role` of the end of a link that receives messages.
pub const RECEIVER: bool = true;

/// `snd_settle_mode`: every delivery is sent unsettled.
pub const MODE_UNSETTLED: u8 = 0;
/// `snd_settle_mode`: every delivery is sent settled.
pub const MODE_SETTLED: u8 = 1;
/// `snd_settle_mode`: the sender chooses for each delivery. This is the default.
pub const MODE_MIXED: u8 = 2;

/// The outcome of a message that was processed (3.4.2).
pub const ACCEPTED: Item<'static> = Item { code: 0, data: b"\x53\x24\x45" };
/// The outcome of a message that was not acted on (3.4.4).
pub const RELEASED: Item<'static> = Item { code: 0, data: b"\x53\x26\x45" };

composites! {
    /// Opens a connection (2.7.1).
    Open<'a> = OPEN {
        container_id: Option<&'a str>,
        hostname: Option<&'a str>,
        max_frame_size: Option<u32>,
        channel_max: Option<u16>,
        idle_time_out: Option<u32>,
        outgoing_locales: Item<'a>,
        incoming_locales: Item<'a>,
        offered_capabilities: Item<'a>,
        desired_capabilities: Item<'a>,
        properties: Item<'a>,
    }

    /// Begins a session on a channel (2.7.2).
    Begin = BEGIN {
        remote_channel: Option<u16>,
        next_outgoing_id: u32,
        incoming_window: u32,
        outgoing_window: u32,
        handle_max: Option<u32>,
    }

    /// Attaches a link to a session (2.7.3). The target is a [`Target`] or a [`Coordinator`].
    Attach<'a> = ATTACH {
        name: &'a str,
        handle: u32,
        role: bool,
        snd_settle_mode: Option<u8>,
        rcv_settle_mode: Option<u8>,
        source: Item<'a>,
        target: Item<'a>,
        unsettled: Item<'a>,
        incomplete_unsettled: Option<bool>,
        initial_delivery_count: Option<u32>,
        max_message_size: Option<u64>,
        offered_capabilities: Item<'a>,
        desired_capabilities: Item<'a>,
        properties: Item<'a>,
    }

    /// Updates the windows of a session, and the credit of a link if it has a handle (2.7.4).
    Flow = FLOW {
        next_incoming_id: Option<u32>,
        incoming_window: u32,
        next_outgoing_id: u32,
        outgoing_window: u32,
        handle: Option<u32>,
        delivery_count: Option<u32>,
        link_credit: Option<u32>,
        available: Option<u32>,
        drain: bool,
        echo: bool,
    }

    /// Carries a message, or a part of one (2.7.5).
    Transfer<'a> = TRANSFER {
        handle: u32,
        delivery_id: Option<u32>,
        delivery_tag: Option<Binary<'a>>,
        message_format: Option<u32>,
        settled: bool,
        more: bool,
        rcv_settle_mode: Option<u8>,
        state: Item<'a>,
        resume: bool,
        aborted: bool,
    }

    /// Gives the state of a range of deliveries (2.7.6).
    Disposition<'a> = DISPOSITION {
        role: bool,
        first: u32,
        last: Option<u32>,
        settled: bool,
        state: Item<'a>,
    }

    /// Detaches or closes a link (2.7.7).
    Detach<'a> = DETACH { handle: u32, closed: bool, error: Option<Error<'a>> }

    /// Ends a session (2.7.8).
    End<'a> = END { error: Option<Error<'a>> }

    /// Closes a connection (2.7.9).
    Close<'a> = CLOSE { error: Option<Error<'a>> }

    /// Why something failed (2.8.14).
    Error<'a> = ERROR { condition: Symbol<'a>, description: Option<&'a str>, info: Item<'a> }

    /// How a message is to be delivered (3.2.1).
    Header = HEADER {
        durable: bool,
        priority: Option<u8>,
        ttl: Option<u32>,
        first_acquirer: bool,
        delivery_count: Option<u32>,
    }

    /// The standard properties of a message (3.2.4).
    Properties<'a> = PROPERTIES {
        message_id: Item<'a>,
        user_id: Option<Binary<'a>>,
        to: Option<&'a str>,
        subject: Option<&'a str>,
        reply_to: Option<&'a str>,
        correlation_id: Item<'a>,
        content_type: Option<Symbol<'a>>,
        content_encoding: Option<Symbol<'a>>,
        absolute_expiry_time: Option<Timestamp>,
        creation_time: Option<Timestamp>,
        group_id: Option<&'a str>,
        group_sequence: Option<u32>,
        reply_to_group_id: Option<&'a str>,
    }

    /// The outcome of an invalid message (3.4.3).
    Rejected<'a> = REJECTED { error: Option<Error<'a>> }

    /// The outcome of a message that is given back with changes (3.4.5).
    Modified<'a> = MODIFIED {
        delivery_failed: bool,
        undeliverable_here: bool,
        message_annotations: Item<'a>,
    }

    /// Where the messages of a link come from (3.5.3).
    Source<'a> = SOURCE {
        address: Option<&'a str>,
        durable: Option<u32>,
        expiry_policy: Option<Symbol<'a>>,
        timeout: Option<u32>,
        dynamic: bool,
        dynamic_node_properties: Item<'a>,
        distribution_mode: Option<Symbol<'a>>,
        filter: Item<'a>,
        default_outcome: Item<'a>,
        outcomes: Item<'a>,
        capabilities: Item<'a>,
    }

    /// Where the messages of a link go (3.5.4).
    Target<'a> = TARGET {
        address: Option<&'a str>,
        durable: Option<u32>,
        expiry_policy: Option<Symbol<'a>>,
        timeout: Option<u32>,
        dynamic: bool,
        dynamic_node_properties: Item<'a>,
        capabilities: Item<'a>,
    }

    /// The target of a link that controls transactions (4.5.1).
    Coordinator<'a> = COORDINATOR { capabilities: Item<'a> }

    /// Asks for a transaction (4.5.2).
    Declare<'a> = DECLARE { global_id: Item<'a> }

    /// Commits a transaction or rolls it back (4.5.3).
    Discharge<'a> = DISCHARGE { txn_id: Binary<'a>, fail: bool }

    /// The outcome of a [`Declare`] (4.5.5).
    Declared<'a> = DECLARED { txn_id: Binary<'a> }

    /// The state of a delivery that is part of a transaction (4.5.6).
    TransactionalState<'a> = TRANSACTIONAL_STATE { txn_id: Binary<'a>, outcome: Item<'a> }

    /// The mechanisms that a server offers (5.3.3.1).
    SaslMechanisms<'a> = SASL_MECHANISMS { sasl_server_mechanisms: Item<'a> }

    /// The mechanism that a client chooses (5.3.3.2).
    SaslInit<'a> = SASL_INIT {
        mechanism: Symbol<'a>,
        initial_response: Option<Binary<'a>>,
        hostname: Option<&'a str>,
    }

    /// Asks a client for more (5.3.3.3).
    SaslChallenge<'a> = SASL_CHALLENGE { challenge: Binary<'a> }

    /// Answers a [`SaslChallenge`] (5.3.3.4).
    SaslResponse<'a> = SASL_RESPONSE { response: Binary<'a> }

    /// The result of a login; code 0 is success (5.3.3.5).
    SaslOutcome = SASL_OUTCOME { code: u8 }
}

impl Flow {
    /// How many more transfer frames its sender accepts from a peer that began with the transfer
    /// id 0 and sends `next_outgoing_id` next (2.5.6).
    pub fn window_left(&self, next_outgoing_id: u32) -> u32 {
        left(self.incoming_window, self.next_incoming_id, next_outgoing_id)
    }

    /// How many more messages its sender accepts from a peer whose delivery count began at 0 and is
    /// `delivery_count` now (2.6.7).
    pub fn credit_left(&self, delivery_count: u32) -> Option<u32> {
        Some(left(self.link_credit?, self.delivery_count, delivery_count))
    }
}

/// What is left of a grant, less what was still on its way when the peer made it.
fn left(granted: u32, seen: Option<u32>, sent: u32) -> u32 {
    let in_flight = sent.wrapping_sub(seen.unwrap_or(0)).cast_signed();
    // A peer that claims to have seen more than was sent gets what it granted, and no more.
    granted.saturating_sub(in_flight.max(0).cast_unsigned())
}

impl std::fmt::Display for Error<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.condition.0)?;
        self.description.map_or(Ok(()), |description| write!(f, ": {description}"))
    }
}
