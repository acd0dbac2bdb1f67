//! Streams: their consumers, stored offsets, publishers and retention.
//!
//! A stream is a [`Queue`] that never has ready messages. Each consumer has a [`Reader`] with its own
//! position. The dispatcher counts credit and hands over whole runs; reading, decoding and filtering
//! are [`StreamRead`]s, which run outside the turn.

mod attach;
mod buffers;
mod commands;
mod deliver;
mod reader;
mod retention;
mod status;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use isthmus_model::stream::{NAME_BYTES_MAX, NAMES_MAX, StreamOptions};
use isthmus_model::{Batch, CommandError, IdMap, LeaseEpoch, QueueDef, QueueId, Sequence, Time};

use self::retention::{Hold, Trimming};
use super::consumers::Consumers;
use super::queues::{Queue, QueueEffect, Queues};
use super::sessions::Sessions;
use super::stats::Stats;
use super::turn::Turn;
use crate::policy::Effective;
use crate::stream::{Control, Layout, Names, StreamChange, StreamLedger, set_name};
use crate::{Fact, Placement, QueueLedger};

pub(crate) use self::buffers::Reads;
pub(crate) use self::reader::Reader;
pub use self::status::{ReaderStatus, StreamStatus};

/// About how many bytes a change of a stream has in the log, beside a name.
const CHANGE_BYTES: u64 = 32;

/// What the leader has of one stream.
#[derive(Debug)]
pub(crate) struct Stream {
    /// The settings in effect.
    pub(crate) options: StreamOptions,
    /// As in the ledger, including what is not committed yet.
    layout: Layout,
    pub(crate) control: Control,
    offsets: Names,
    publishers: Names,
    /// The super stream whose stored shards have included it. That may have been deleted since.
    pub(crate) shard_of: Option<Arc<str>>,
    /// The committed sequences and their bytes when it was last served.
    first: Sequence,
    next: Sequence,
    bytes: u64,
    /// The keys of its consumers. Each has its own epoch, by which settlements find it.
    readers: IdMap<LeaseEpoch, usize>,
    last_epoch: u64,
    /// Consumers that have read everything. Some may have been detached.
    waiting: Vec<LeaseEpoch>,
    /// The consumers of each name. The first is active.
    named: BTreeMap<Arc<str>, VecDeque<usize>>,
    trimming: Trimming,
    /// The next trim removes the messages before it.
    released: Sequence,
    hold: Hold,
    /// Counts since the term began; see [`StreamStatus`].
    trimmed: u64,
    missed: u64,
    open_publishers: u32,
}

/// Serves streams.
pub(crate) struct StreamManager<'a> {
    pub(crate) turn: &'a mut Turn,
    pub(crate) queues: &'a mut Queues,
    pub(crate) stats: &'a mut Stats,
    pub(crate) sessions: &'a mut Sessions,
    pub(crate) consumers: &'a mut Consumers,
}

impl Stream {
    /// An empty stream.
    pub(crate) fn new(def: &QueueDef) -> Stream {
        let hold = Hold::of(def);
        let options = hold.limits(StreamOptions::of(&def.arguments));
        Stream {
            options,
            layout: Layout::of(&options),
            control: Control::default(),
            shard_of: None,
            offsets: Names::default(),
            publishers: Names::default(),
            first: 1,
            next: 1,
            bytes: 0,
            readers: IdMap::default(),
            last_epoch: 0,
            waiting: Vec::new(),
            named: BTreeMap::new(),
            trimming: Trimming::Idle,
            released: 0,
            hold,
            trimmed: 0,
            missed: 0,
            open_publishers: 0,
        }
    }

    /// Takes over what the ledger holds, at the beginning of a term.
    pub(crate) fn recover(&mut self, queue: &QueueLedger) {
        let Some(held) = queue.stream.as_deref() else { return };
        self.take_state(held);
        self.follow(queue, held);
    }

    /// Takes over all of a stored stream but its messages.
    pub(crate) fn take_state(&mut self, held: &StreamLedger) {
        (self.layout, self.control) = (held.layout, held.control);
        self.options.age_ms_max = held.control.age_ms_max.or(self.options.age_ms_max);
        (self.offsets, self.publishers) = (held.offsets.clone(), held.publishers.clone());
    }

    fn follow(&mut self, queue: &QueueLedger, held: &StreamLedger) {
        (self.first, self.next) = (held.first.sequence, queue.next);
        self.bytes = held.bytes - held.first.bytes;
    }

    pub(crate) fn apply_policies(&mut self, policies: &Effective, def: &QueueDef) {
        self.options = self.hold.limits(policies.stream_options(def, self.control.age_ms_max));
    }

    /// How many messages it holds, and their bytes.
    pub(crate) fn size(&self) -> (u64, u64) {
        (self.next - self.first, self.bytes)
    }

    /// Stores the offset that is read next under a name, or deletes the name.
    fn set_offset(&mut self, turn: &mut Turn, id: QueueId, name: &Arc<str>, next: Option<u64>) {
        if self.offsets.get(name).copied() == next {
            return;
        }
        set_name(&mut self.offsets, name, next);
        let replaces = turn.proposals.extend_last(0, |last| match last {
            Fact::Stream { queue, change } if *queue == id => match &mut **change {
                StreamChange::Offset(same, stored) if same == name => {
                    *stored = next;
                    true
                }
                _ => false,
            },
            _ => false,
        });
        if !replaces {
            log_change(turn, id, StreamChange::Offset(Arc::clone(name), next));
        }
    }

    fn set_publisher(&mut self, turn: &mut Turn, id: QueueId, name: &Arc<str>, last: Option<u64>) {
        if self.publishers.get(name).copied() != last {
            set_name(&mut self.publishers, name, last);
            log_change(turn, id, StreamChange::Publisher(Arc::clone(name), last));
        }
    }
}

impl Queues {
    fn stream_mut(&mut self, id: QueueId) -> Option<&mut Stream> {
        self.get_mut(id).and_then(Queue::stream_mut)
    }

    /// Deletes a stored offset, if this queue is a stream.
    pub(crate) fn delete_offset(&mut self, turn: &mut Turn, id: QueueId, name: &str) {
        if let Some(stream) = self.stream_mut(id) {
            stream.set_offset(turn, id, &name.into(), None);
        }
    }

    /// Changes the retention of a stream, or closes it.
    pub(crate) fn set_stream_control(&mut self, turn: &mut Turn, id: QueueId, control: Control) {
        let Some(queue) = self.get_mut(id) else { return };
        let Some(stream) = queue.stream_mut().filter(|stream| stream.control != control) else {
            return;
        };
        let has_new_retention = stream.control.age_ms_max != control.age_ms_max;
        stream.control = control;
        queue.set_policies(queue.policies().clone());
        self.reconfigured.extend(has_new_retention.then_some(id));
        log_change(turn, id, StreamChange::Control(control));
        if control.is_closed {
            // Its readers reach the end once this is committed.
            turn.proposals.after_next(QueueEffect::Ready { queue: id, first: 1, len: 0 });
        }
        self.mark_dirty(id);
    }

    /// Whether this queue is a stream.
    #[inline]
    pub(crate) fn is_stream(&self, id: QueueId) -> bool {
        self.get(id).is_some_and(|queue| queue.stream().is_some())
    }
}

fn log_change(turn: &mut Turn, queue: QueueId, change: StreamChange) {
    let name_bytes = match &change {
        StreamChange::Offset(name, _) | StreamChange::Publisher(name, _) => name.len() as u64,
        StreamChange::Times(_, runs) => 8 * runs.len() as u64,
        _ => 0,
    };
    turn.proposals.add(Fact::Stream { queue, change: Box::new(change) }, CHANGE_BYTES + name_bytes);
}

/// Logs the timestamps that moved messages keep. Their own fact must follow.
pub(crate) fn log_times(turn: &mut Turn, batch: &Batch, placements: &[Placement]) {
    for &Placement { queue, first, record, len } in placements {
        let Some(times) = batch.marks.times_ms(record..record + len) else { return };
        let to_log = |ms| turn.calendar.to_log(Time::from_millis(ms)).as_millis();
        let runs = times.chunk_by(u64::eq).map(|same| (same.len() as u32, to_log(same[0])));
        let change = StreamChange::Times(first, runs.collect());
        log_change(turn, queue, change);
    }
}

/// Refuses a name that is invalid, or one too many. `kind` is `consumer` or `publisher`.
fn check_name(names: &Names, name: &str, kind: &str) -> Result<(), CommandError> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        let text = format!("the name of a {kind} must have 1 to {NAME_BYTES_MAX} bytes");
        return Err(CommandError::Precondition(text));
    }
    if names.size() >= NAMES_MAX && !names.contains_key(name) {
        return Err(CommandError::Limit(format!(
            "the stream has {NAMES_MAX} {kind} names: delete those that are no longer used"
        )));
    }
    Ok(())
}
