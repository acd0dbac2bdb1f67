//! Raw trace records: what a turn did with messages, by internal IDs.

use std::sync::Arc;
use std::time::SystemTime;

use isthmus_core::topology::Topology;
use isthmus_core::{Fact, Ledger, Output};
use isthmus_model::stream::StreamCommand;
use isthmus_model::{
    Batch, ChangeLeases, Command, DeathReason, Delivery, Enqueue, Event, LeaseChange, LeaseEnd,
    Outcome, Publish, PublishException, QueueId, Reply, Sequence, SessionId, Settlement, Token,
};

/// About how many bytes a note takes beside its messages.
const NOTE_BYTES: u64 = 128;

/// About how many bytes each change of the topology adds to those that are kept of earlier turns.
const CHANGE_BYTES: u64 = 4096;

/// One thing that happened.
#[derive(Debug)]
pub(super) enum Note {
    /// A session has entered a virtual host.
    Entered { session: SessionId, vhost: Arc<str> },
    /// A session has ended.
    Left { session: SessionId },
    /// A session has published messages.
    Published { session: SessionId, token: Token, batch: Arc<Batch>, in_transaction: bool },
    /// What it has published is safe, but for what was refused.
    Answered { session: SessionId, token: Token, refused: Vec<PublishException> },
    /// A session was given messages.
    Delivered { session: SessionId, delivery: Delivery },
    /// A session has settled messages.
    Settled { session: SessionId, settlements: Vec<Settlement>, in_transaction: bool },
    /// A message has left its queue for a dead-letter exchange.
    DeadLettered(Box<DeadLetter>),
}

#[derive(Debug)]
pub(super) struct DeadLetter {
    pub(super) vhost: Arc<str>,
    pub(super) queue: Arc<str>,
    pub(super) sequence: Sequence,
    pub(super) reason: DeathReason,
    /// The queues that it is in now.
    pub(super) to: Vec<Arc<str>>,
    /// The message, unless it is on disk only.
    pub(super) message: Option<(Arc<Batch>, u32)>,
}

/// The notes of a turn that goes on.
#[derive(Debug)]
pub(crate) struct Notes {
    at: SystemTime,
    notes: Vec<Note>,
    messages: u64,
    bytes: u64,
    /// The address of the batch that was noted last.
    last: usize,
    /// The topology's revision when the turn began.
    revision: u64,
}

/// The notes of a turn.
#[derive(Debug)]
pub(super) struct Turn {
    pub(super) at: SystemTime,
    /// Exchanges, queues and bindings as they were at its end.
    pub(super) topology: Topology,
    pub(super) notes: Vec<Note>,
    /// Messages in the notes, each as often as something happened to it.
    pub(super) messages: u64,
    /// About how much memory the notes hold.
    pub(super) bytes: u64,
}

impl Notes {
    pub(super) fn new(at: SystemTime, topology: &Topology) -> Notes {
        let revision = topology.revision();
        Notes { at, notes: Vec::new(), messages: 0, bytes: 0, last: 0, revision }
    }

    /// `None` if nothing was noted.
    pub(super) fn end(self, topology: &Topology) -> Option<Turn> {
        let Notes { at, notes, messages, bytes, revision, .. } = self;
        let changes = topology.revision().saturating_sub(revision);
        let bytes = bytes + NOTE_BYTES * notes.len() as u64 + CHANGE_BYTES * changes;
        let topology = topology.clone();
        (!notes.is_empty()).then_some(Turn { at, topology, notes, messages, bytes })
    }

    /// A batch stays in memory as a whole. Neighbouring notes are mostly about the same one.
    fn hold(&mut self, batch: &Arc<Batch>) {
        let address = Arc::as_ptr(batch).addr();
        if std::mem::replace(&mut self.last, address) != address {
            self.bytes += batch.chunk.len() as u64;
        }
    }

    pub(crate) fn entered(&mut self, session: SessionId, vhost: &Arc<str>) {
        self.notes.push(Note::Entered { session, vhost: Arc::clone(vhost) });
    }

    pub(crate) fn left(&mut self, session: SessionId) {
        self.notes.push(Note::Left { session });
    }

    /// A session's command is about to be carried out.
    pub(crate) fn command(&mut self, session: SessionId, command: &Command) {
        match command {
            Command::Publish(Publish { token, batch, transaction, .. }) => {
                self.published(session, *token, batch, transaction.is_some());
            }
            Command::Stream(StreamCommand { token, op, .. }) => {
                if let Some(batch) = op.appended() {
                    self.published(session, *token, batch, false);
                }
            }
            Command::Enqueue(Enqueue { token, batch, .. }) => {
                self.published(session, *token, batch, false);
            }
            Command::Settle { settlements, transaction, .. } => {
                self.settled(session, settlements.clone(), transaction.is_some());
            }
            Command::ChangeLeases(ChangeLeases { changes, .. }) => {
                let settlements: Vec<_> = changes.iter().filter_map(settlement).collect();
                if !settlements.is_empty() {
                    self.settled(session, settlements, false);
                }
            }
            _ => {}
        }
    }

    fn published(
        &mut self,
        session: SessionId,
        token: Token,
        batch: &Arc<Batch>,
        in_transaction: bool,
    ) {
        self.hold(batch);
        self.messages += batch.records.len() as u64;
        let batch = Arc::clone(batch);
        self.notes.push(Note::Published { session, token, batch, in_transaction });
    }

    fn settled(&mut self, session: SessionId, settlements: Vec<Settlement>, in_transaction: bool) {
        self.messages += settlements.iter().map(|s| u64::from(s.len)).sum::<u64>();
        self.bytes += size_of_val(&settlements[..]) as u64;
        self.notes.push(Note::Settled { session, settlements, in_transaction });
    }

    fn delivered(&mut self, session: SessionId, delivery: &Delivery) {
        self.hold(&delivery.batch);
        self.messages += u64::from(delivery.len);
        self.notes.push(Note::Delivered { session, delivery: delivery.clone() });
    }

    /// A session is about to be told something.
    pub(crate) fn output(&mut self, session: SessionId, output: &Output) {
        match output {
            Output::Delivery { delivery, .. } => self.delivered(session, delivery),
            Output::Event(Event::Done { token, result: Ok(reply) }) => match reply {
                Reply::Published { exceptions } => {
                    exceptions.iter().for_each(|exception| self.hold(&exception.batch));
                    self.bytes += size_of_val(&exceptions[..]) as u64;
                    let (token, refused) = (*token, exceptions.clone());
                    self.notes.push(Note::Answered { session, token, refused });
                }
                // Where some were refused, the answer does not have those messages.
                Reply::Enqueued(each) if each.iter().all(Result::is_ok) => {
                    let (token, refused) = (*token, Vec::new());
                    self.notes.push(Note::Answered { session, token, refused });
                }
                Reply::Taken(taken) => {
                    taken.deliveries.iter().for_each(|delivery| self.delivered(session, delivery));
                }
                _ => {}
            },
            Output::Event(_) => {}
        }
    }

    /// These facts are proposed; `ledger` has not applied them yet.
    pub(crate) fn facts(&mut self, ledger: &Ledger, facts: &[Fact]) {
        for fact in facts {
            let (Fact::Move { queue, sequence, to, annotations }
            | Fact::MoveOn { queue, sequence, to, annotations, .. }) = fact
            else {
                continue;
            };
            let (Some(death), Some(from)) = (annotations.deaths.first(), ledger.queue(*queue))
            else {
                continue;
            };
            let run = from.runs.run(*sequence);
            // Operators move messages, too, which may have died before.
            let before = run.and_then(|run| run.annotations.as_ref());
            if death.queue != from.def.name
                || before.is_some_and(|b| b.deaths == annotations.deaths)
            {
                continue;
            }
            let message = run
                .map(|run| (Arc::clone(&run.batch), run.record + (*sequence - run.first) as u32));
            if let Some((batch, _)) = &message {
                self.hold(batch);
            }
            let name = |id: &QueueId| Some(Arc::clone(&ledger.queue(*id)?.def.name));
            self.messages += 1;
            self.notes.push(Note::DeadLettered(Box::new(DeadLetter {
                vhost: Arc::clone(&from.vhost),
                queue: Arc::clone(&from.def.name),
                sequence: *sequence,
                reason: death.reason,
                to: to.iter().filter_map(|(id, _)| name(id)).collect(),
                message,
            })));
        }
    }
}

/// What the end of a lease means for its message; `None` if the lease goes on.
fn settlement(change: &LeaseChange) -> Option<Settlement> {
    let LeaseChange { queue, sequence: first, epoch, to, .. } = *change;
    let outcome = match to {
        LeaseEnd::Delete | LeaseEnd::Discard => Outcome::Accept,
        LeaseEnd::VisibleAfter(0) | LeaseEnd::UnlessChanged(0) => Outcome::Requeue,
        LeaseEnd::VisibleAfter(_) | LeaseEnd::UnlessChanged(_) => return None,
        LeaseEnd::NotDelivered => {
            Outcome::Modify { delivery_failed: false, undeliverable_here: false }
        }
    };
    Some(Settlement { queue, first, len: 1, epoch, outcome })
}
