//! The queue of events from the engine to a connection's task.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use atomic_waker::AtomicWaker;
use isthmus_contract::{Delivery, Event};
use parking_lot::Mutex;

/// Where a turn leaves the events of a session.
///
/// The session's task is woken by the first event after it has gone to rest, and by none while it
/// works: it looks again before it rests. A connection that publishes mostly runs the turn that
/// answers it itself. Were it woken by that, tokio would wake another of its threads for each
/// message, which would find nothing to do.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    contents: Mutex<Contents>,
    waker: AtomicWaker,
    /// Whether the engine takes no more publishes from this session for now.
    is_held: AtomicBool,
    /// The same for lack of memory, which can last and is reported to the client.
    is_blocked: AtomicBool,
    /// Whether its virtual host has reached its storage quota.
    is_at_quota: AtomicBool,
}

#[derive(Debug, Default)]
struct Contents {
    events: Vec<Event>,
    /// What the deliveries among them count against the outbox bound, in bytes.
    bytes: u64,
    /// The task waits to be woken.
    resting: bool,
}

impl Mailbox {
    /// Leaves events; returns the waker to call, outside of any lock, if the task rests.
    pub(crate) fn post(&self, post: impl FnOnce(&mut Post<'_>)) -> Option<Waker> {
        let mut contents = self.contents.lock();
        post(&mut Post(&mut contents));
        let wake = contents.resting && !contents.events.is_empty();
        contents.resting &= !wake;
        drop(contents);
        if wake { self.waker.take() } else { None }
    }

    /// Leaves one event and wakes the task.
    pub(crate) fn send(&self, event: Event) {
        if let Some(waker) = self.post(|post| post.event(event)) {
            waker.wake();
        }
    }

    /// Takes everything, into an empty `events`; returns what the deliveries count, in bytes. The
    /// task is at work from then on.
    pub(crate) fn take(&self, events: &mut Vec<Event>) -> u64 {
        let mut contents = self.contents.lock();
        contents.resting = false;
        std::mem::swap(&mut contents.events, events);
        std::mem::take(&mut contents.bytes)
    }

    /// The task has nothing to do and wants to be woken by the next event; `false` if there is one
    /// already. Frees the mailbox's memory.
    #[must_use]
    pub(crate) fn rest(&self) -> bool {
        let mut contents = self.contents.lock();
        contents.resting = contents.events.is_empty();
        if contents.resting {
            contents.events = Vec::new();
        }
        contents.resting
    }

    /// Wakes the task though there may be no event: something else has changed.
    pub(crate) fn wake(&self) {
        self.waker.wake();
    }

    pub(crate) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Acquire)
    }

    pub(crate) fn hold(&self) {
        self.is_held.store(true, Ordering::Release);
    }

    /// Returns the waker to call, outside of any lock.
    pub(crate) fn release(&self) -> Option<Waker> {
        self.is_held.store(false, Ordering::Release);
        self.waker.take()
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Ordering::Acquire)
    }

    /// Returns the waker to call, outside of any lock.
    pub(crate) fn set_blocked(&self, is_blocked: bool) -> Option<Waker> {
        let has_changed = self.is_blocked.swap(is_blocked, Ordering::AcqRel) != is_blocked;
        has_changed.then(|| self.waker.take())?
    }

    pub(crate) fn is_at_quota(&self) -> bool {
        self.is_at_quota.load(Ordering::Acquire)
    }

    /// Returns the waker to call, outside of any lock.
    pub(crate) fn set_at_quota(&self, is_at_quota: bool) -> Option<Waker> {
        let has_changed = self.is_at_quota.swap(is_at_quota, Ordering::AcqRel) != is_at_quota;
        has_changed.then(|| self.waker.take())?
    }

    /// Sets whom to wake. To be called before looking into the mailbox.
    pub(crate) fn register(&self, waker: &Waker) {
        self.waker.register(waker);
    }
}

/// An open mailbox.
pub(crate) struct Post<'a>(&'a mut Contents);

impl Post<'_> {
    pub(crate) fn event(&mut self, event: Event) {
        self.0.events.push(event);
    }

    /// Adds a delivery, to those before it if nothing else came between.
    pub(crate) fn delivery(&mut self, delivery: Delivery, bytes: u64) {
        self.0.bytes += bytes;
        if let Some(Event::Deliveries(deliveries)) = self.0.events.last_mut() {
            deliveries.push(delivery);
        } else {
            self.0.events.push(Event::Deliveries(vec![delivery]));
        }
    }
}
