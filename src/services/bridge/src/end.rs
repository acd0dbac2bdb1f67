//! The two ends of a bridge, as each protocol implements them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_model::CommandError;

use crate::discard::Discard;
use crate::message::{Id, Message, Receipt};
use crate::meter::State;

/// Characters of an error that are kept: the other side chooses some of them.
const TEXT_MAX: usize = 500;

/// The size of a batch, unless the destination has its own limit.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// The future that an end returns.
pub type Work<'a, T = ()> = BoxFuture<'a, Result<T, Failure>>;

/// What a failure to send is attributed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The destination: any other message would have failed too.
    Outage,
    /// The destination or a message. Isolation finds out which.
    Unknown,
    /// Probably the message, which has something that the destination is allowed to refuse.
    Message,
}

/// Why something cannot be done now. The bridge tries again, unless a message halts its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The state that operators see meanwhile.
    pub(crate) state: State,
    /// For operators. It must not hold a secret.
    pub(crate) text: Arc<str>,
    pub(crate) cause: Cause,
    /// The shortest pause that the other side has asked for.
    pub(crate) retry_after: Option<Duration>,
}

impl From<isthmus_tasks::Panic> for Failure {
    fn from(panic: isthmus_tasks::Panic) -> Failure {
        Failure::temporary(panic.to_string())
    }
}

impl Failure {
    /// A failure during which the bridge shows `state`. `text` must not contain a secret.
    pub fn new(state: State, text: impl AsRef<str>) -> Failure {
        let printable = text.as_ref().chars().map(|c| if c.is_control() { ' ' } else { c });
        Failure {
            state,
            cause: Cause::Unknown,
            retry_after: None,
            text: printable.take(TEXT_MAX).collect::<String>().into(),
        }
    }

    /// A failure that may clear by itself.
    pub fn temporary(text: impl AsRef<str>) -> Failure {
        Failure::new(State::Retrying, text)
    }

    /// A failure that an operator must fix.
    pub fn refused(text: impl AsRef<str>) -> Failure {
        Failure::new(State::Refused, text)
    }

    /// Sets the cause, which is [`Cause::Unknown`] otherwise.
    #[must_use]
    pub fn caused_by(self, cause: Cause) -> Failure {
        Failure { cause, ..self }
    }

    /// The state that operators see meanwhile.
    pub fn state(&self) -> State {
        self.state
    }

    /// What has failed.
    pub fn text(&self) -> &Arc<str> {
        &self.text
    }

    /// Whether it says nothing about the messages that were sent.
    pub(crate) fn is_outage(&self) -> bool {
        self.cause == Cause::Outage || !matches!(self.state, State::Retrying | State::Refused)
    }

    /// Whether a source stays closed after it, because each attempt uses up deliveries of a message.
    pub(crate) fn halts(&self) -> bool {
        self.cause == Cause::Message && self.state == State::Refused
    }

    /// Says at which end it happened.
    #[must_use]
    pub fn at(&self, end: &str) -> Failure {
        let Failure { text, .. } = Failure::new(self.state, format!("{end}: {}", self.text));
        Failure { text, ..self.clone() }
    }

    /// No queue is bound for `message`.
    pub fn unroutable(message: &Message) -> Failure {
        let Message { exchange, routing_key, .. } = message;
        let text = match exchange.as_str() {
            "" => format!("there is no queue '{routing_key}'"),
            _ => format!("exchange '{exchange}' routes key '{routing_key}' to no queue"),
        };
        Failure::new(State::Unroutable, text)
    }
}

impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Failure {
        match error {
            _ if error.is_temporary() => {
                Failure::temporary(error.to_string()).caused_by(Cause::Outage)
            }
            CommandError::Limit(_) => Failure::temporary(error.to_string()),
            _ => Failure::refused(error.to_string()),
        }
    }
}

impl From<isthmus_outbound::Error> for Failure {
    fn from(error: isthmus_outbound::Error) -> Failure {
        use isthmus_outbound::Error::{Forbidden, Invalid};
        match error {
            Forbidden(text) | Invalid(text) => Failure::refused(text),
            other => Failure::temporary(other.to_string()),
        }
    }
}

/// What [`Source::next`] returns.
pub enum Received {
    /// At least one message.
    Messages(Vec<Message>),
    /// The source has processed the settlements of these messages, so they will not come again.
    Confirmed(Vec<Id>),
}

/// How many unsettled messages a source asks its server for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Window {
    /// The prefetch count.
    Full,
    /// At most this many.
    Reduced(u16),
}

impl Window {
    /// The number of messages, for a bridge with this prefetch count.
    pub fn size(self, prefetch: u16) -> u16 {
        match self {
            Window::Full => prefetch,
            Window::Reduced(size) => size.min(prefetch),
        }
    }
}

/// What a source does with the messages that are given back to it.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaseTerms {
    /// Whether it holds back the rest of their groups.
    pub is_fifo: bool,
    /// Its visibility timeout, if one is set.
    pub visibility: Option<Duration>,
    /// It removes a message that has been received this often.
    pub receives_max: Option<u32>,
    /// Whether it then dead-letters the message.
    pub dead_letters: bool,
}

/// Where messages come from. After a failure it is closed and opened again; what was not accepted
/// must then be delivered again.
pub trait Source: Send {
    /// Asks for deliveries. Called once, when the destination has answered.
    fn start(&mut self) -> Work<'_>;

    /// Limits further deliveries, for servers that count them against a delivery limit. Called before
    /// `start` and before each `next`.
    fn set_window(&mut self, _window: Window) {}

    /// Waits for confirmations, or for at most `room` messages. Also called with no room and before `start`, so
    /// that the connection stays alive. Must be cancel safe.
    fn next(&mut self, room: usize) -> Work<'_, Received>;

    /// Asks for no more deliveries, before a planned stop. Returns whether some are not accepted yet
    /// that the server would count as failed. If so, `next` also returns when that changes.
    fn stop_intake(&mut self) -> bool {
        false
    }

    /// Settles messages, in any order. Their ids must come back as [`Received::Confirmed`].
    fn accept(&mut self, receipts: &[Receipt]);

    /// Called before `accept` for a message that the destination has stored, now if `is_new`.
    fn note_stored(&mut self, _message: &Message, _is_new: bool) {}

    /// Called before `accept` for a message that is not wanted at the destination.
    fn note_dropped(&mut self, _message: &Message, _reason: Discard) {}

    /// Returns expired messages to their queue, which expires them by its own rules. False if this
    /// source cannot do that.
    fn return_expired(&mut self, _receipts: &[Receipt]) -> bool {
        false
    }

    /// `Some` if it implements [`Source::give_back`].
    fn lease_terms(&self) -> Option<LeaseTerms> {
        None
    }

    /// Returns messages to their queue or shard. With a `delay` their delivery has failed, and they are
    /// hidden for that long, unless the function has set their visibility timeout itself. Without, it
    /// does not count if the source can avoid that.
    fn give_back(&mut self, _receipts: &[Receipt], _delay: Option<Duration>) {}

    /// Called every second for upkeep; must not wait for the network. Returns how many messages
    /// wait at the source, if that is known.
    fn tick(&mut self) -> Work<'_, Option<u64>>;

    /// For a source whose count is only an estimate: whether its last request found no message.
    fn was_found_empty(&self) -> Option<bool> {
        None
    }

    /// For a source with shards: how far the bridge is behind the newest record.
    fn lag(&self) -> Option<Duration> {
        None
    }

    /// Sends outstanding settlements and gives the other messages back.
    fn close(self: Box<Self>) -> Work<'static>;
}

/// What a destination made of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It was not sent, and goes into the next batch.
    Unsent,
    /// It was sent, and no answer came.
    InDoubt,
    /// It is stored there.
    Accepted,
    /// It was stored there before.
    Known,
    /// It is refused for now.
    Retry(Failure),
    /// A function has failed to process it, for this reason. The attempt counts.
    Failed(String),
    /// It, or another message of its batch, will never be accepted. Each is sent again alone.
    Suspect,
    /// The same, but the destination has stored nothing of the batch, so no duplicate can follow.
    BatchRefused,
    /// It will never be accepted, for this reason.
    Rejected(String),
}

impl Verdict {
    /// The destination will never accept one of the messages in doubt, and has not said which.
    pub fn blame(verdicts: &mut [Verdict], failure: &Failure) {
        let is_alone = verdicts.len() == 1;
        for verdict in verdicts.iter_mut().filter(|verdict| **verdict == Verdict::InDoubt) {
            *verdict = if is_alone {
                Verdict::Rejected(failure.text.to_string())
            } else {
                Verdict::Suspect
            };
        }
    }
}

/// Where messages go. After a failure it is dropped and opened again.
pub trait Destination: Send {
    /// Sends a batch in order and waits for the answers. `verdicts` has one for each message and
    /// begins as all [`Verdict::Unsent`]. They count after a failure too.
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a>;

    /// Only a batch of one message is larger than this.
    fn batch_bytes_max(&self) -> usize {
        BATCH_BYTES_MAX
    }

    /// Keeps the connection alive between batches, and returns when it fails. Must be cancel safe.
    fn idle(&mut self) -> Work<'_> {
        Box::pin(std::future::pending())
    }

    /// Another handle, if several batches may be under way at once. The pump sends several only to
    /// AWS and to HTTP APIs.
    fn share(&self) -> Option<Box<dyn Destination>> {
        None
    }

    /// The source will not deliver these messages again.
    fn forget(&mut self, _ids: &[Id]) {}

    /// Closes the connection gracefully.
    fn close(self: Box<Self>) -> Work<'static> {
        Box::pin(async { Ok(()) })
    }
}
