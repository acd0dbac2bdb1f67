//! When sessions stop taking input: while publishes are held back, and while too much is pending.

use crate::{Outbox, Shortage};

/// Bytes that may wait to be written before a session stops taking input: a client that does not
/// read its replies must not ask for more of them. Deliveries are [exempt](Outbox::exempt).
pub const OUTBOX_BYTES_MAX: usize = 3 * 1024 * 1024;

/// Requests that may wait for the broker before a session stops taking input.
pub const REQUESTS_MAX: usize = 1024;

/// Whether so much waits to be written, or so many requests wait for the broker, that a session
/// takes no input.
#[inline]
pub fn is_congested(outbox: &Outbox, requests: usize) -> bool {
    outbox.is_full() || requests >= REQUESTS_MAX
}

/// Lets publishes in, or holds them back while the node is short of something or the client has
/// published as much as it may for now.
///
/// A session asks before it takes a publish ([`PublishGate::admit`]) and counts each message that
/// it took ([`PublishGate::count`]). A publish that is held back stays in the input.
#[derive(Clone, Copy, Debug)]
pub struct PublishGate {
    shortage: Shortage,
    /// Messages that may be taken until the limit is renewed.
    allowance: u64,
    held: Held,
}

/// What is left in the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Held {
    Nothing,
    /// A publish.
    Publish,
    /// A publish that does not wait for the quota.
    Refusable,
    /// More of a message that was begun, and is counted: only the node's shortage holds it back.
    Rest,
}

impl Default for PublishGate {
    fn default() -> PublishGate {
        PublishGate { shortage: Shortage::NONE, allowance: u64::MAX, held: Held::Nothing }
    }
}

impl PublishGate {
    /// An open gate.
    pub fn new() -> PublishGate {
        PublishGate::default()
    }

    /// What the node is short of has changed ([`Event::Pressure`](crate::Event::Pressure)).
    pub fn set_shortage(&mut self, shortage: Shortage) {
        self.shortage = shortage;
    }

    /// What the node is short of.
    pub fn shortage(&self) -> Shortage {
        self.shortage
    }

    /// So many messages may be taken from now on
    /// ([`Session::limit_publishes`](crate::Session::limit_publishes)).
    pub fn set_allowance(&mut self, messages: u64) {
        self.allowance = messages;
    }

    /// Whether the publish that comes next in the input may be taken. Otherwise it counts as held
    /// back.
    #[inline]
    pub fn admit(&mut self) -> bool {
        self.held = if self.is_open() { Held::Nothing } else { Held::Publish };
        self.held == Held::Nothing
    }

    /// As [`PublishGate::admit`]. If `is_refusable`, the publisher waits for an answer that can be a
    /// refusal, and a reached quota does not hold the publish back: that would also stop the consumers
    /// of its connection. The session must then refuse it if [`PublishGate::is_at_quota`].
    #[inline]
    pub fn admit_or_refuse(&mut self, is_refusable: bool) -> bool {
        if !is_refusable {
            return self.admit();
        }
        self.held = if self.is_open_but_for_quota() { Held::Nothing } else { Held::Refusable };
        self.held == Held::Nothing
    }

    /// As [`PublishGate::admit`], for the next piece of a message that was begun and counted.
    #[inline]
    pub fn admit_rest(&mut self) -> bool {
        self.held = if self.shortage.without_quota().is_any() { Held::Rest } else { Held::Nothing };
        self.held == Held::Nothing
    }

    /// Whether the virtual host has reached its storage quota.
    #[inline]
    pub fn is_at_quota(&self) -> bool {
        self.shortage.quota
    }

    #[inline]
    fn is_open_but_for_quota(&self) -> bool {
        self.allowance > 0 && !self.shortage.without_quota().is_any()
    }

    /// A message was taken.
    #[inline]
    pub fn count(&mut self) {
        self.allowance = self.allowance.saturating_sub(1);
    }

    /// Whether the allowance has room for another message. Between messages that are taken from the
    /// same input this is all there is to ask: a shortage begins with an event.
    #[inline]
    pub fn has_allowance(&self) -> bool {
        self.allowance > 0
    }

    /// Whether a publish would be taken now.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.allowance > 0 && !self.shortage.is_any()
    }

    /// Whether something is held back and must stay so for now.
    pub fn is_holding(&self) -> bool {
        match self.held {
            Held::Nothing => false,
            Held::Publish => !self.is_open(),
            Held::Refusable => !self.is_open_but_for_quota(),
            Held::Rest => self.shortage.without_quota().is_any(),
        }
    }

    /// The session looks at its input again, so nothing counts as held back until it has. Returns
    /// whether something was.
    pub fn look_again(&mut self) -> bool {
        std::mem::replace(&mut self.held, Held::Nothing) != Held::Nothing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOW_DISK: Shortage = Shortage { disk: true, ..Shortage::NONE };

    #[test]
    fn publishes_are_held_during_a_shortage() {
        let mut gate = PublishGate::new();
        assert!(gate.admit() && !gate.is_holding());
        gate.set_shortage(LOW_DISK);
        assert!(!gate.is_holding(), "nothing was refused yet");
        assert!(!gate.admit() && gate.is_holding());
        gate.set_shortage(Shortage::NONE);
        assert!(!gate.is_holding());
        assert!(gate.look_again() && !gate.look_again());
        assert!(gate.admit());
    }

    #[test]
    fn publishes_are_held_when_the_allowance_is_used_up() {
        let mut gate = PublishGate::new();
        gate.set_allowance(1);
        assert!(gate.admit());
        assert!(gate.has_allowance());
        gate.count();
        gate.count();
        assert!(!gate.has_allowance());
        assert!(!gate.admit() && gate.is_holding());
        gate.set_allowance(1);
        assert!(!gate.is_holding() && gate.admit());
    }

    #[test]
    fn the_quota_holds_only_publishes_that_cannot_be_refused() {
        let mut gate = PublishGate::new();
        gate.set_shortage(Shortage { quota: true, ..LOW_DISK });
        assert!(!gate.admit_or_refuse(true) && gate.is_holding());
        gate.set_shortage(Shortage { quota: true, ..Shortage::NONE });
        assert!(!gate.is_holding() && gate.admit_or_refuse(true) && gate.admit_rest());
        assert!(!gate.admit_or_refuse(false) && gate.is_holding());
    }

    #[test]
    fn the_rest_of_a_message_needs_no_allowance() {
        let mut gate = PublishGate::new();
        gate.set_allowance(0);
        assert!(gate.admit_rest() && !gate.is_holding());
        gate.set_shortage(LOW_DISK);
        assert!(!gate.admit_rest() && gate.is_holding());
        gate.set_shortage(Shortage::NONE);
        assert!(!gate.is_holding());
    }

    #[test]
    fn a_session_with_much_to_write_or_to_wait_for_is_congested() {
        let mut outbox = Outbox::new();
        assert!(!is_congested(&outbox, REQUESTS_MAX - 1));
        assert!(is_congested(&outbox, REQUESTS_MAX));
        outbox.push_shared(vec![0; OUTBOX_BYTES_MAX].into());
        assert!(!is_congested(&outbox, 0));
        outbox.buf().push(0);
        assert!(is_congested(&outbox, 0));
        outbox.exempt(1);
        assert!(!is_congested(&outbox, 0));
        outbox.buf().push(0);
        assert!(is_congested(&outbox, 0));
    }
}
