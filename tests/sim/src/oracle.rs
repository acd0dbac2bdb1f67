//! Records what clients did and were told, and checks the broker's guarantees.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::encryption::EncryptionTally;
use crate::runtime::virtual_time;

/// A violated guarantee.
pub type Violation = String;

/// What the publisher of a message was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Told {
    /// No answer, so the outcome is unknown.
    Nothing,
    Confirmed,
    /// The broker did not store it.
    Refused,
}

#[derive(Debug)]
struct Message {
    queue: usize,
    publisher: usize,
    told: Told,
    deliveries: u32,
    /// It may be delivered only once.
    exactly_once: bool,
    /// A consumer has tried to settle it.
    settling: bool,
    /// A consumer was told that it is settled.
    settled: bool,
    /// Its history, for the report of a violation.
    history: Vec<String>,
}

#[derive(Default)]
struct State {
    messages: BTreeMap<u64, Message>,
    /// The last message without the redelivered flag, for each connection, publisher and queue.
    first_seen: BTreeMap<(u64, usize, usize), u64>,
    /// How many consumers have connected.
    connections: u64,
    /// The leader of each consensus term.
    leaders: BTreeMap<u64, u64>,
    broken: Option<Violation>,
    /// A hash of all events and their times.
    digest: u64,
    /// How many deliveries were repeated, to check that the run did enough.
    redeliveries: u64,
    confirmed_by_protocol: u64,
    /// How many messages were taken by leases.
    taken: u64,
    prepared: u64,
    bridged: u64,
    notified: u64,
    forwarded: u64,
    streams: StreamTally,
}

/// Records the events of clients. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Oracle(Arc<Mutex<State>>);

/// How much was done in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Messages published.
    pub published: u64,
    /// Messages that were confirmed to their publishers.
    pub confirmed: u64,
    /// Messages that were refused.
    pub refused: u64,
    /// Messages whose settlement was confirmed.
    pub settled: u64,
    /// Repeated deliveries.
    pub redeliveries: u64,
    /// Messages that were published over AMQP or STOMP and confirmed.
    pub confirmed_by_protocol: u64,
    /// Connections that a standby has forwarded.
    pub forwarded: u64,
    /// Messages that were taken by leases.
    pub taken: u64,
    /// Two-phase transactions that were prepared.
    pub prepared: u64,
    /// Messages that a bridge has moved.
    pub bridged: u64,
    /// Messages that SNS has delivered to queues.
    pub notified: u64,
    /// Messages of QoS 2 that were delivered.
    pub exactly_once: u64,
    /// Nodes that joined without data.
    pub joined: u64,
    /// Consensus terms with a leader.
    pub terms: u64,
    /// Snapshots that were received.
    pub snapshots: u64,
    /// Checkpoints that were written.
    pub checkpoints: u64,
    /// Page files that were written.
    pub page_files: u64,
    /// Disks that lost the tail of the log.
    pub tails_lost: u64,
    /// What was done with streams.
    pub streams: StreamTally,
    /// What was done with encryption.
    pub encryption: EncryptionTally,
}

/// How much was done with streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamTally {
    /// Messages that were confirmed.
    pub confirmed: u64,
    /// Messages that the named publisher sent again.
    pub retried: u64,
    /// Messages that consumers with a filter got.
    pub filtered: u64,
    /// How often the named consumer resumed at a stored offset.
    pub resumed: u64,
    /// Messages that retention removed.
    pub trimmed: u64,
    /// Splits and merges of shards.
    pub resharded: u64,
    /// Segments that were written from the tail alone.
    pub written: u64,
    /// Segments that were merged from smaller ones.
    pub merged: u64,
    /// Segments that were moved out of a sparse file.
    pub moved: u64,
    /// Segments that were sent in snapshots.
    pub sent: u64,
}

impl Oracle {
    fn with(&self, what: impl Hash, then: impl FnOnce(&mut State) -> Option<Violation>) {
        let state = &mut *self.0.lock();
        let mut hasher = DefaultHasher::new();
        (state.digest, virtual_time(), what).hash(&mut hasher);
        state.digest = hasher.finish();
        if let Some(broken) = then(state) {
            state.broken.get_or_insert(format!("at {:?}: {broken}", virtual_time()));
        }
    }

    /// The first violation.
    pub(crate) fn broken(&self) -> Option<Violation> {
        self.0.lock().broken.clone()
    }

    /// Records a violation that another check found.
    pub(crate) fn report_violation(&self, broken: Violation) {
        self.with("broken", |_| Some(broken));
    }

    pub(crate) fn digest(&self) -> u64 {
        self.0.lock().digest
    }

    pub(crate) fn tally(&self) -> Tally {
        let state = self.0.lock();
        let count = |is_so: fn(&Message) -> bool| {
            state.messages.values().map(|message| u64::from(is_so(message))).sum()
        };
        Tally {
            published: state.messages.len() as u64,
            confirmed: count(|message| message.told == Told::Confirmed),
            refused: count(|message| message.told == Told::Refused),
            settled: count(|message| message.settled),
            redeliveries: state.redeliveries,
            confirmed_by_protocol: state.confirmed_by_protocol,
            taken: state.taken,
            prepared: state.prepared,
            bridged: state.bridged,
            notified: state.notified,
            streams: state.streams,
            exactly_once: count(|message| message.exactly_once && message.deliveries > 0),
            terms: state.leaders.len() as u64,
            forwarded: state.forwarded,
            ..Tally::default()
        }
    }

    /// Records that messages are about to be published; returns their numbers.
    pub(crate) fn publishing(&self, publisher: usize, queue: usize, count: u64) -> Vec<u64> {
        let mut ids = Vec::new();
        self.with(("publishing", publisher, queue, count), |state| {
            let first = state.messages.len() as u64 + 1;
            ids = (first..first + count).collect();
            for id in &ids {
                let message = Message {
                    queue,
                    publisher,
                    told: Told::Nothing,
                    deliveries: 0,
                    exactly_once: false,
                    settling: false,
                    settled: false,
                    history: vec![format!("{:?}: published by {publisher}", virtual_time())],
                };
                state.messages.insert(*id, message);
            }
            None
        });
        ids
    }

    /// Records that a message must be delivered exactly once.
    pub(crate) fn exactly_once(&self, id: u64) {
        self.with(("exactly once", id), |state| {
            state.messages.get_mut(&id)?.exactly_once = true;
            None
        });
    }

    /// Records that messages were confirmed or refused to their publisher.
    pub(crate) fn told(&self, ids: &[u64], is_stored: bool) {
        self.with(("told", ids, is_stored), |state| {
            for id in ids {
                let Some(message) = state.messages.get_mut(id) else { continue };
                message.told = if is_stored { Told::Confirmed } else { Told::Refused };
                message.note(if is_stored { "confirmed" } else { "refused" });
            }
            let delivered = ids.iter().find(|id| {
                !is_stored && state.messages.get(id).is_some_and(|message| message.deliveries > 0)
            });
            delivered.map(|id| format!("{id} was refused after it was delivered"))
        });
    }

    /// Counts messages that were published over a protocol and confirmed.
    pub(crate) fn confirmed_by_protocol(&self, messages: usize) {
        self.0.lock().confirmed_by_protocol += messages as u64;
    }

    /// Records that messages were taken by leases.
    pub(crate) fn taken(&self, messages: usize) {
        self.with(("taken", messages), |state| {
            state.taken += messages as u64;
            None
        });
    }

    /// Records that a two-phase transaction was prepared.
    pub(crate) fn prepared(&self) {
        self.with("prepared", |state| {
            state.prepared += 1;
            None
        });
    }

    /// Records that a queue has got so many messages of SNS.
    pub(crate) fn notified(&self, messages: usize) {
        self.with(("notified", messages), |state| {
            state.notified += messages as u64;
            None
        });
    }

    /// Records that a bridge has moved so many messages.
    pub(crate) fn bridged(&self, messages: usize) {
        self.with(("bridged", messages), |state| {
            state.bridged += messages as u64;
            None
        });
    }

    /// Records that a standby has forwarded a connection.
    pub(crate) fn forwarded(&self) {
        self.0.lock().forwarded += 1;
    }

    /// Records what was done with streams, and a hash of it.
    pub(crate) fn streamed(&self, tally: StreamTally, digest: u64) {
        self.with(("streamed", digest), |state| {
            state.streams = tally;
            None
        });
    }

    /// Records that a consumer has connected; returns a number for its connection.
    pub(crate) fn connected(&self) -> u64 {
        let state = &mut *self.0.lock();
        state.connections += 1;
        state.connections
    }

    /// Records that a consumer received a message.
    pub(crate) fn delivered(&self, connection: u64, id: u64, queue: usize, redelivered: bool) {
        self.with(("delivered", connection, id, queue, redelivered), |state| {
            let Some(message) = state.messages.get_mut(&id) else {
                return Some(format!("{id} was delivered, but never published"));
            };
            message.note(if redelivered { "delivered again" } else { "delivered" });
            message.deliveries += 1;
            let problem = if message.queue != queue {
                Some("was delivered from another queue")
            } else if message.told == Told::Refused {
                Some("was delivered after it was refused")
            } else if message.settled {
                Some("was delivered after it was settled")
            } else if message.exactly_once && message.deliveries > 1 {
                Some("was delivered twice with QoS 2")
            } else if message.deliveries > 1 && !redelivered {
                Some("was delivered twice without the redelivered flag")
            } else {
                None
            };
            let (deliveries, publisher) = (message.deliveries, message.publisher);
            let mut broken = problem.map(|problem| format!("{id} {problem}: {message:?}"));
            if deliveries > 1 {
                state.redeliveries += 1;
            }
            // A flagged message may be older, because an earlier delivery may have been lost.
            if !redelivered {
                let last = state.first_seen.entry((connection, publisher, queue)).or_default();
                if *last > id {
                    broken.get_or_insert(format!("{id} was delivered after {last}"));
                }
                *last = id.max(*last);
            }
            broken
        });
    }

    /// Records that a consumer is about to settle a message.
    pub(crate) fn settling(&self, id: u64) {
        self.with(("settling", id), |state| {
            let message = state.messages.get_mut(&id)?;
            message.note("settling");
            message.settling = true;
            None
        });
    }

    /// Records that a consumer was told that a message is settled.
    pub(crate) fn settled(&self, id: u64) {
        self.with(("settled", id), |state| {
            let message = state.messages.get_mut(&id)?;
            message.note("settled");
            message.settled = true;
            None
        });
    }

    /// Records the leader of a term.
    pub(crate) fn leads(&self, term: u64, member: u64) {
        self.with(("leads", term, member), |state| {
            let known = *state.leaders.entry(term).or_insert(member);
            (known != member).then(|| format!("{known} and {member} both lead term {term}"))
        });
    }

    /// Checks the content of each queue at the end of the run. Messages of other queues must have
    /// been delivered.
    pub(crate) fn finish(&self, held: &[Vec<u64>]) {
        self.with("finish", |state| {
            for (queue, ids) in held.iter().enumerate() {
                if let Some(broken) = state.check_held(queue, ids) {
                    return Some(broken);
                }
            }
            let queues = held.len();
            let held: BTreeSet<u64> = held.iter().flatten().copied().collect();
            let lost = state.messages.iter().find(|(id, message)| {
                let may_be_gone = match message.queue < queues {
                    true => message.settling || held.contains(id),
                    false => message.deliveries > 0,
                };
                message.told == Told::Confirmed && !may_be_gone
            });
            lost.map(|(id, message)| format!("{id} was confirmed, but is lost: {message:?}"))
        });
    }
}

impl State {
    fn check_held(&self, queue: usize, ids: &[u64]) -> Option<Violation> {
        let mut last: BTreeMap<usize, u64> = BTreeMap::new();
        for id in ids {
            let Some(message) = self.messages.get(id) else {
                return Some(format!("queue {queue} contains {id}, which was never published"));
            };
            let last = last.entry(message.publisher).or_default();
            let problem = if message.queue != queue {
                "is in another queue"
            } else if message.settled {
                "was settled, but is in the queue"
            } else if message.told == Told::Refused {
                "was refused, but is in the queue"
            } else if *last == *id {
                "is in the queue twice"
            } else if *last > *id {
                "follows a later message of its publisher"
            } else {
                *last = *id;
                continue;
            };
            return Some(format!("{id} {problem}: {message:?}; the queue holds {ids:?}"));
        }
        None
    }
}

impl Message {
    fn note(&mut self, what: &str) {
        self.history.push(format!("{:?}: {what}", virtual_time()));
    }
}

impl Tally {
    /// The sum of two.
    #[must_use]
    pub fn and(self, other: Tally) -> Tally {
        Tally {
            published: self.published + other.published,
            confirmed: self.confirmed + other.confirmed,
            refused: self.refused + other.refused,
            settled: self.settled + other.settled,
            redeliveries: self.redeliveries + other.redeliveries,
            confirmed_by_protocol: self.confirmed_by_protocol + other.confirmed_by_protocol,
            forwarded: self.forwarded + other.forwarded,
            taken: self.taken + other.taken,
            prepared: self.prepared + other.prepared,
            bridged: self.bridged + other.bridged,
            notified: self.notified + other.notified,
            exactly_once: self.exactly_once + other.exactly_once,
            joined: self.joined + other.joined,
            terms: self.terms + other.terms,
            snapshots: self.snapshots + other.snapshots,
            checkpoints: self.checkpoints + other.checkpoints,
            page_files: self.page_files + other.page_files,
            tails_lost: self.tails_lost + other.tails_lost,
            streams: self.streams.and(other.streams),
            encryption: self.encryption.and(other.encryption),
        }
    }
}

impl StreamTally {
    fn and(self, other: StreamTally) -> StreamTally {
        StreamTally {
            confirmed: self.confirmed + other.confirmed,
            retried: self.retried + other.retried,
            filtered: self.filtered + other.filtered,
            resumed: self.resumed + other.resumed,
            trimmed: self.trimmed + other.trimmed,
            resharded: self.resharded + other.resharded,
            written: self.written + other.written,
            merged: self.merged + other.merged,
            moved: self.moved + other.moved,
            sent: self.sent + other.sent,
        }
    }
}
