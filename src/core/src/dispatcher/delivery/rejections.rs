//! Lets some requests overtake rejections that are waiting for memory.
//!
//! A session that rejects messages while dead-lettering is paused can still settle other messages,
//! change credit and detach consumers, because that frees memory and disk space. Its other requests
//! wait behind the rejections.

use std::collections::BTreeSet;

use isthmus_model::{Command, ConsumerId, Outcome, QueueId, SessionId, Settlement, Token};

use super::Deliverer;
use crate::dispatcher::sessions::{Request, Requests};

/// What stays behind rejections that wait, as far as it matters to what would pass them.
#[derive(Debug, Default)]
struct Staying {
    /// Queues whose messages are rejected.
    rejecting: BTreeSet<QueueId>,
    /// Consumers that are yet to be attached.
    attaching: BTreeSet<ConsumerId>,
    /// Whether messages must not return to their queues yet: these are purged before, or a consumer is
    /// detached that would get them again.
    keeps_returns: bool,
}

impl Staying {
    fn add(&mut self, request: &Request) {
        match request {
            Request::Command(Command::Attach(attach)) => {
                self.attaching.insert(attach.consumer);
            }
            Request::Command(Command::Manage { .. } | Command::Detach { .. })
            | Request::Purge(_) => self.keeps_returns = true,
            _ => {}
        }
    }
}

impl Deliverer<'_> {
    /// Puts those requests of a session first that need not wait behind its rejections. Returns whether
    /// there are any.
    pub(crate) fn bring_forward(&mut self, id: SessionId) -> bool {
        let waiting = self.sessions.get_mut(id).and_then(|session| session.waiting.take());
        let Some(waiting) = waiting else { return false };
        let (mut first, mut rest) = (Requests::new(), Requests::new());
        let mut staying = Staying::default();
        for request in *waiting {
            match request {
                Request::Command(Command::Settle { token, settlements, transaction: None }) => {
                    let (mut free, mut held): (Vec<Settlement>, Vec<Settlement>) =
                        settlements.into_iter().partition(|s| self.may_settle(s, &staying));
                    // One answer is for all of them.
                    if token != Token::SILENT && !held.is_empty() {
                        held.append(&mut free);
                    }
                    let settle = |settlements| {
                        Request::Command(Command::Settle { token, settlements, transaction: None })
                    };
                    if held.is_empty() || !free.is_empty() {
                        first.push_back(settle(free));
                    }
                    if !held.is_empty() {
                        staying.rejecting.extend(held.iter().map(|s| s.queue));
                        rest.push_back(settle(held));
                    }
                }
                Request::Command(command) if self.may_pass(id, &command, &staying) => {
                    first.push_back(Request::Command(command));
                }
                request => {
                    staying.add(&request);
                    rest.push_back(request);
                }
            }
        }
        let are_any = !first.is_empty();
        first.append(&mut rest);
        if let Some(session) = self.sessions.get_mut(id) {
            session.waiting = Some(Box::new(first));
        }
        are_any
    }

    /// Whether deliveries may be settled before what stays.
    fn may_settle(&self, settlement: &Settlement, staying: &Staying) -> bool {
        match self.queues.effective_outcome(settlement.queue, settlement.outcome) {
            Outcome::Accept | Outcome::Delete => true,
            Outcome::Reject | Outcome::DeadLetter(_) => !self.queues.is_move(settlement),
            Outcome::Requeue | Outcome::Nack | Outcome::Fail | Outcome::Modify { .. } => {
                !staying.keeps_returns
            }
        }
    }

    /// Whether a command other than a settlement may be executed before what stays.
    fn may_pass(&self, id: SessionId, command: &Command, staying: &Staying) -> bool {
        match command {
            Command::Window { .. } | Command::Extend { .. } => true,
            Command::Credit { consumer, .. } => !staying.attaching.contains(consumer),
            Command::Detach { consumer, .. } => {
                let key = self.sessions.get(id).and_then(|s| s.consumers.get(*consumer));
                let queue = key.and_then(|key| self.consumers.get(*key)).map(|c| c.queue);
                // A queue that goes with its consumer would take along what is rejected.
                let takes_along = queue
                    .filter(|queue| staying.rejecting.contains(queue))
                    .and_then(|queue| self.queues.get(queue))
                    .is_some_and(|queue| queue.def.auto_delete || queue.was_released());
                !takes_along && !staying.attaching.contains(consumer)
            }
            _ => false,
        }
    }
}
