//! Converts a turn's raw trace records to events, resolving IDs to names.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use isthmus_core::filtering::Readers;
use isthmus_core::topology::Topology;
use isthmus_model::{
    Batch, DeathReason, Delivery, IdMap, PublishRefusal, QueueId, RecordFlags, Sequence, SessionId,
    Settlement, Token,
};

use super::notes::{DeadLetter, Note, Turn};
use super::queue_names::QueueNames;
use crate::connection::Common;

/// Clients that are remembered. Beyond it they are looked up anew.
const CLIENTS_MAX: usize = 100_000;

/// A client, as far as it is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracedClient {
    /// Its session.
    pub session: SessionId,
    /// Its user; empty for the broker itself.
    pub user: Arc<str>,
    /// Where it is; `None` for the broker itself.
    pub address: Option<SocketAddr>,
    /// By which protocol it came; empty for the broker itself.
    pub protocol: &'static str,
}

/// Something that has happened to messages.
#[derive(Clone, Debug)]
pub struct Traced {
    /// When: the beginning of the broker's turn.
    pub at: SystemTime,
    /// In which virtual host.
    pub vhost: Arc<str>,
    /// The client that acted or received the messages; `None` for the broker itself.
    pub client: Option<Arc<TracedClient>>,
    /// What.
    pub event: TraceEvent,
}

impl Traced {
    /// About how many messages there is something to tell.
    pub(super) fn messages(&self) -> u64 {
        match &self.event {
            TraceEvent::Published { len, .. } => u64::from(*len),
            TraceEvent::Delivered { delivery, .. } => u64::from(delivery.len),
            _ => 1,
        }
    }
}

/// See [`Traced`].
#[derive(Clone, Debug)]
pub enum TraceEvent {
    /// Messages were published, all of which take the same way.
    Published {
        /// The command that did it, which [`TraceEvent::Answered`] names if its client is answered.
        token: Token,
        /// The messages that were published together.
        batch: Arc<Batch>,
        /// The first of these, by its record in the batch.
        first: u32,
        /// How many.
        len: u32,
        /// The queues that exchanges and bindings lead them to.
        queues: Vec<Arc<str>>,
        /// Whether they are held back first, as long as they ask for.
        is_delayed: bool,
        /// Whether that depends on a transaction.
        in_transaction: bool,
    },
    /// A client was answered: what it has published is safe, but for what was refused.
    Answered {
        /// The command.
        token: Token,
    },
    /// A message was refused, or returned to its publisher.
    Refused {
        /// The command that published it.
        token: Token,
        /// Where the message is.
        batch: Arc<Batch>,
        /// Its record there.
        record: u32,
        /// Why.
        refusal: PublishRefusal,
    },
    /// Messages were sent to a client.
    Delivered {
        /// The name of their queue.
        queue: Arc<str>,
        /// The messages.
        delivery: Delivery,
    },
    /// A client has settled messages.
    Settled {
        /// The name of their queue.
        queue: Arc<str>,
        /// The messages, and what becomes of them.
        settlement: Settlement,
        /// Whether that depends on a transaction.
        in_transaction: bool,
    },
    /// A message has left its queue for a dead-letter exchange. Only durable ones are seen here;
    /// for others, their next delivery tells it ([`Annotations`](isthmus_model::Annotations)).
    DeadLettered {
        /// The name of the queue that it was in.
        queue: Arc<str>,
        /// Its sequence there.
        sequence: Sequence,
        /// Why.
        reason: DeathReason,
        /// The names of the queues that it is in now.
        to: Vec<Arc<str>>,
        /// The batch that has it, and its record there; `None` if it is on disk only.
        message: Option<(Arc<Batch>, u32)>,
    },
}

/// Finds out what notes are about.
pub(super) struct Resolver {
    common: Arc<Common>,
    queues: QueueNames,
    /// Where sessions are that have entered since.
    entered: IdMap<SessionId, Arc<str>>,
    clients: HashMap<SessionId, (Arc<str>, Arc<TracedClient>)>,
}

impl Resolver {
    pub(super) fn new(common: Arc<Common>) -> Resolver {
        Resolver {
            common,
            queues: QueueNames::new(),
            entered: IdMap::default(),
            clients: HashMap::new(),
        }
    }

    /// Adds to `events` what `note` says. What is of nobody's virtual host is left out.
    pub(super) fn resolve(&mut self, turn: &Turn, note: &Note, events: &mut Vec<Traced>) {
        let session = match note {
            Note::Entered { session, vhost } => {
                self.entered.insert(*session, Arc::clone(vhost));
                return;
            }
            Note::Left { session } => {
                self.entered.remove(session);
                self.clients.remove(session);
                return;
            }
            Note::DeadLettered(letter) => {
                let DeadLetter { vhost, queue, sequence, reason, to, message } = &**letter;
                let event = TraceEvent::DeadLettered {
                    queue: Arc::clone(queue),
                    sequence: *sequence,
                    reason: *reason,
                    to: to.clone(),
                    message: message.clone(),
                };
                let vhost = Arc::clone(vhost);
                events.push(Traced { at: turn.at, vhost, client: None, event });
                return;
            }
            Note::Published { session, .. }
            | Note::Answered { session, .. }
            | Note::Delivered { session, .. }
            | Note::Settled { session, .. } => *session,
        };
        let Some((vhost, client)) = self.client(session) else { return };
        let mut add = |event| {
            let (vhost, client) = (Arc::clone(&vhost), Some(Arc::clone(&client)));
            events.push(Traced { at: turn.at, vhost, client, event });
        };
        match note {
            Note::Published { token, batch, in_transaction, .. } => {
                let mut first = 0;
                while first < batch.records.len() {
                    let readers = self.common.prefilter.readers();
                    let way = Way::of(&turn.topology, &vhost, readers, batch, first);
                    let names = way.queues.iter();
                    let queues: Vec<_> =
                        names.filter_map(|id| self.queues.find(*id, &turn.topology)).collect();
                    // An exchange that delays messages puts them into a queue of the broker itself.
                    let is_hidden = queues.is_empty()
                        && !way.queues.is_empty()
                        && self.queues.are_of(&turn.topology);
                    let flags = batch.records[first].flags;
                    add(TraceEvent::Published {
                        token: *token,
                        batch: Arc::clone(batch),
                        first: first as u32,
                        len: way.len as u32,
                        is_delayed: is_hidden || flags.has(RecordFlags::DELAYED),
                        queues,
                        in_transaction: *in_transaction,
                    });
                    first += way.len;
                }
            }
            Note::Answered { token, refused, .. } => {
                for refused in refused {
                    add(TraceEvent::Refused {
                        token: *token,
                        batch: Arc::clone(&refused.batch),
                        record: refused.record,
                        refusal: refused.refusal,
                    });
                }
                add(TraceEvent::Answered { token: *token });
            }
            Note::Delivered { delivery, .. } => {
                if let Some(queue) = self.queues.find(delivery.queue, &turn.topology) {
                    add(TraceEvent::Delivered { queue, delivery: delivery.clone() });
                }
            }
            Note::Settled { settlements, in_transaction, .. } => {
                for settlement in settlements {
                    if let Some(queue) = self.queues.find(settlement.queue, &turn.topology) {
                        let (settlement, in_transaction) = (*settlement, *in_transaction);
                        add(TraceEvent::Settled { queue, settlement, in_transaction });
                    }
                }
            }
            Note::Entered { .. } | Note::Left { .. } | Note::DeadLettered(_) => {}
        }
    }

    /// A session's virtual host and client; `None` if it has no virtual host.
    fn client(&mut self, session: SessionId) -> Option<(Arc<str>, Arc<TracedClient>)> {
        if let Some(known) = self.clients.get(&session) {
            return Some(known.clone());
        }
        let Common { registry, changes, .. } = &*self.common;
        let vhost = self.entered.get(&session).cloned().or_else(|| registry.vhost_of(session))?;
        let author = registry.author(session).or_else(|| changes.author(session));
        let client = match author {
            Some(author) => TracedClient {
                session,
                user: author.user,
                address: Some(author.address),
                protocol: author.protocol,
            },
            None => TracedClient { session, user: "".into(), address: None, protocol: "" },
        };
        // The ends of sessions may have been left out.
        if self.clients.len() >= CLIENTS_MAX {
            self.clients.clear();
        }
        if self.entered.len() >= CLIENTS_MAX {
            self.entered.clear();
        }
        let known = (vhost, Arc::new(client));
        self.clients.insert(session, known.clone());
        Some(known)
    }
}

/// Where a message goes, and how many of those behind it take the same way.
struct Way {
    queues: Vec<QueueId>,
    len: usize,
}

impl Way {
    fn of(topology: &Topology, vhost: &str, readers: Readers, batch: &Batch, first: usize) -> Way {
        let mut message = readers.message(batch, first as u32);
        let mut queues = Vec::new();
        message.route(topology, vhost, &mut queues);
        Way { queues, len: message.alike() as usize }
    }
}
