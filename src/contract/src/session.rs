//! The trait that every protocol implements.

use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use isthmus_model::Time;

use crate::{ChannelQuota, Command, Description, Event, Input, Outbox, TopicSubscriber};

/// The least time that a client has to finish its handshake after a successful login. The driver
/// suspends a session's timer during the login, which may outlast the handshake timeout.
pub const HANDSHAKE_GRACE: Duration = Duration::from_secs(5);

/// One client's connection, without its socket.
///
/// A session does no I/O, reads no clock and never blocks. Whoever owns the socket, the driver,
/// calls it. The methods fall into three groups:
///
/// - `handle_*` tell the session what has happened: bytes, the end of the stream, an event of the
///   broker, a timeout.
/// - [`poll_command`], [`outbox`], [`poll_timeout`] and [`is_closed`] tell what the session wants.
///   Any `handle_*` may change all four.
/// - The others let the driver hold the client back, save memory, and write its log.
///
/// # The order of calls
///
/// The driver goes round for as long as anything changes, and then waits for its socket, the
/// broker or the timer. In each round it calls
///
/// 1. [`handle_event`] for every event that the broker has sent, in order;
/// 2. [`limit_publishes`], if its user has a limit;
/// 3. [`handle_bytes`], if it has read any; and if the input has bytes that the session left there
///    and another call, or room in the outbox, may let it go on with them. Nothing is
///    read while the session [holds back a publish](Session::is_holding);
/// 4. [`handle_eof`], once, when the stream has ended or is broken. Input that the session has left
///    is still handed to it as before;
/// 5. [`handle_timeout`], if the time of [`poll_timeout`] has come;
/// 6. [`poll_command`], until there is none: each command goes to the broker;
/// 7. [`outbox`], of which it writes as much as the socket takes.
///
/// Once [`is_closed`] is true the session takes nothing more. The driver still hands on its
/// commands (a will is among them), writes what is in the outbox, and closes the socket.
/// [`close_reason`] tells the log why.
///
/// [`handle_event`]: Session::handle_event
/// [`handle_timeout`]: Session::handle_timeout
/// [`handle_bytes`]: Session::handle_bytes
/// [`handle_eof`]: Session::handle_eof
/// [`limit_publishes`]: Session::limit_publishes
/// [`poll_command`]: Session::poll_command
/// [`outbox`]: Session::outbox
/// [`poll_timeout`]: Session::poll_timeout
/// [`is_closed`]: Session::is_closed
/// [`close_reason`]: Session::close_reason
pub trait Session: Send {
    /// Takes whole frames off `input`, in order, and leaves an incomplete one there.
    ///
    /// The session also stops when something else must come first: a full outbox, a login that is
    /// not answered, a publish that is held back. The driver calls again when that may have changed.
    fn handle_bytes(&mut self, now: Time, input: &mut Input);

    /// The client will send no more, or its connection is broken. Commands that follow from that (a
    /// will) are still carried out, though the client may not hear of them.
    fn handle_eof(&mut self, now: Time);

    /// Takes an event of the broker.
    fn handle_event(&mut self, now: Time, event: Event);

    /// The time of [`Session::poll_timeout`] has come, or is over.
    fn handle_timeout(&mut self, now: Time);

    /// The next command for the broker, in order.
    fn poll_command(&mut self) -> Option<Command>;

    /// What is to be written to the client.
    fn outbox(&mut self) -> &mut Outbox;

    /// When to call [`Session::handle_timeout`]; [`Time::NEVER`] for not at all.
    fn poll_timeout(&self) -> Time;

    /// Whether the conversation is over.
    fn is_closed(&self) -> bool;

    /// Takes in what other sessions of its protocol have shared with it in memory, and has `cx` woken
    /// when there is more. Returns whether there was anything. The driver calls it in each round.
    fn poll_shared(&mut self, cx: &mut Context<'_>) -> bool {
        let _ = cx;
        false
    }

    /// The session as a subscriber whose read permissions can be checked at delivery, if it is one.
    fn topic_subscriber(&mut self) -> Option<&mut dyn TopicSubscriber> {
        None
    }

    /// Whether the client closes the connection first after the end of the conversation. Until it
    /// does, or for a short while, [`Session::handle_bytes`] is called with what it still sends, and
    /// the answers are written.
    fn lets_client_hang_up(&self) -> bool {
        false
    }

    /// How much longer the closed session's socket must stay open, because its client would not
    /// notice an earlier close.
    fn close_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether the closed session's client publishes, and has never asked for confirms or messages.
    /// It may never read, so its socket is reset at once.
    fn ignores_close(&self) -> bool {
        false
    }

    /// Why the session ended the conversation, for the log: in the words that the client was told,
    /// or what it would have been told if its protocol had a way to say it. `None` while the
    /// conversation goes on, and when the client or the broker ([`Event::Closed`]) ended it.
    fn close_reason(&self) -> Option<&str> {
        None
    }

    /// Whether a publish is left in the input until the shortage of [`Event::Pressure`] is over, or
    /// until [`Session::limit_publishes`] allows more. What came before the publish has been taken.
    fn is_holding(&self) -> bool {
        false
    }

    /// Allows the session to take so many more messages from the input, until this is called again.
    /// The publish after the last one is held back ([`Session::is_holding`]), and the client is not
    /// told. There is no limit before the first call.
    fn limit_publishes(&mut self, messages: u64) {
        let _ = messages;
    }

    /// Counts the client as heard from now. The driver calls it after a time in which it has read
    /// nothing, since the client's heartbeats may lie unread in the socket.
    fn reset_idle_timer(&mut self, now: Time) {
        let _ = now;
    }

    /// Counts the channels that the client opens, or what its protocol has in their place, in
    /// `quota`. Called before the client has entered its virtual host.
    fn set_channel_quota(&mut self, quota: Arc<ChannelQuota>) {
        drop(quota);
    }

    /// How many bytes the driver reads ahead at the most before the client has entered its virtual
    /// host. The largest frame of a handshake must fit.
    fn greeting_bytes_max(&self) -> usize {
        4 * 1024
    }

    /// Frees memory that is reserved and not used, except the outbox's. The driver calls it before
    /// it waits.
    fn release_memory(&mut self) {}

    /// What the client has asked for together with its credentials, if its protocol sends both at once.
    fn login_target(&self) -> Option<LoginTarget> {
        None
    }

    /// What the session knows of its client, for the management API.
    fn describe(&self) -> Description {
        Description::default()
    }

    /// Protocol and version, for the log and the management API.
    fn protocol(&self) -> &'static str;
}

/// What a client logs in to. An authentication backend may base its decision on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginTarget {
    /// The virtual host.
    pub vhost: Arc<str>,
    /// The client's identifier.
    pub client: Arc<str>,
}
