//! The state of a queue that is federated, that mesh links consume from, or that links wait for.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{QueueId, Sequence, Time};

use super::link_wait::LinkWait;
use super::{Queue, Queues};
use crate::dispatcher::turn::Turn;

/// How long a request for messages counts as demand.
const POLL_COUNTS_FOR: Duration = Duration::from_secs(3);

/// A poll is renewed at most this often, because each renewal sets a timer.
const POLL_RENEWAL: Duration = Duration::from_secs(1);

/// Beyond this many different selectors, polls are not remembered.
const POLLS_MAX: usize = 32;

/// How a queue is federated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Federated {
    /// It has upstreams by a policy only.
    ByPolicy,
    /// It is a queue of the mesh.
    InMesh,
}

/// The federation state of one queue.
#[derive(Debug, Default)]
pub(crate) struct FederationState {
    /// `None` if nobody watches its demand.
    pub(crate) federated: Option<Federated>,
    /// The keys of the consumers that are mesh links.
    pub(crate) links: Vec<usize>,
    /// Whether those consumers are being served. Otherwise they have no credit.
    pub(crate) serves_links: bool,
    /// When the queue is served again for them, in monotonic time.
    pub(crate) links_due_at: Time,
    pub(crate) link_wait: LinkWait,
    /// The latest poll with each selector.
    polls: Vec<Poll>,
}

/// A request for messages from a client that is not a permanent consumer.
#[derive(Debug)]
pub(crate) struct Poll {
    pub(crate) selector: Option<Arc<str>>,
    /// If it ran out of messages, the sequence of the next message at that time.
    pub(crate) ran_out_at: Option<Sequence>,
    until: Time,
}

impl FederationState {
    /// The polls that count at `now`.
    pub(crate) fn polls(&self, now: Time) -> impl Iterator<Item = &Poll> {
        self.polls.iter().filter(move |poll| poll.until > now)
    }
}

impl Queue {
    #[inline]
    pub(crate) fn federation(&self) -> Option<&FederationState> {
        self.rare()?.federation.as_deref()
    }

    pub(crate) fn federation_mut(&mut self) -> &mut FederationState {
        self.rare_mut().federation.get_or_insert_default()
    }

    /// Whether the members of the mesh share it.
    pub(crate) fn is_in_mesh(&self) -> bool {
        self.federation().is_some_and(|state| state.federated == Some(Federated::InMesh))
    }

    /// Why its messages must not be spread over several brokers, if they must not.
    pub(crate) fn why_not_federated(&self) -> Option<&'static str> {
        if self.ready.is_fifo() {
            Some("FIFO queues cannot be federated: their order holds only within one cluster")
        } else if self.ready.groups().is_some() {
            Some(
                "a queue that is ordered by key cannot be federated: each cluster has its own order",
            )
        } else if self.options().single_active_consumer {
            Some(
                "a queue with a single active consumer cannot be federated: each cluster would have one",
            )
        } else if self.def.auto_delete {
            Some(
                "auto-delete queues cannot be federated: pausing the link would delete the upstream queue",
            )
        } else {
            None
        }
    }
}

impl Queues {
    /// A poll has ended, because it `ran_out` of messages or had enough.
    #[inline]
    pub(crate) fn note_poll(
        &mut self,
        turn: &Turn,
        id: QueueId,
        selector: Option<Arc<str>>,
        ran_out: bool,
    ) {
        let Some(queue) = self.get_mut(id).filter(|queue| queue.federation().is_some()) else {
            return;
        };
        let ran_out_at = ran_out.then_some(queue.next);
        let (polls, now) = (&mut queue.federation_mut().polls, turn.clock.monotonic);
        polls.retain(|poll| poll.until > now);
        let until = now + POLL_COUNTS_FOR;
        let is_full = polls.len() >= POLLS_MAX;
        match polls.iter_mut().find(|poll| poll.selector == selector) {
            Some(poll) => {
                poll.ran_out_at = ran_out_at;
                if poll.until + POLL_RENEWAL > until {
                    return;
                }
                poll.until = until;
            }
            None if is_full => return,
            None => polls.push(Poll { selector, ran_out_at, until }),
        }
        self.wake_at(until, id);
    }
}
