//! Writing a ledger to checkpoints, and its messages to pages.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use isthmus_model::{IdSalt, QueueId, Sequence};

use super::{Ledger, QueueLedger, client_bytes};
use crate::groups::Groups;
use crate::paging::{Gathered, IndexRef, Originals, Page, PageKey, Piece, WrittenRun};
use crate::topology::{HOLDING_PREFIX, QueueEntry};
use crate::{Fact, LogEntry, MessageRun, Part};

/// About how many bytes a fact has beside the bodies of its messages.
const FACT_BYTES: u64 = 128;

/// Keys of a deduplication window in one fact of a checkpoint.
const KEYS_MAX: usize = 1024;

/// About how many bytes each key has there.
const KEY_BYTES: u64 = 26;

/// About how many bytes each answer has there.
const ANSWER_BYTES: u64 = 50;

/// Runs that a segment counts as in the cost of a checkpoint, which also lists its file.
const SEGMENT_RUNS: usize = 32;

/// Runs in one page at the most, so that gathering them takes little of a turn.
const PAGE_RUNS_MAX: usize = 4096;

/// Messages in one page at the most, since the ledger remembers something of each.
const PAGE_MESSAGES_MAX: u64 = 1 << 16;

/// Sequences that a page may span: so many, and so many more for each of its messages. What the ledger
/// remembers of a page grows with its span, and must stay smaller than what paging saves.
const PAGE_SPAN: (u64, u64) = (1024, 128);

/// Which messages are to be written to pages.
#[derive(Clone, Debug, Default)]
pub struct PagingScope {
    /// Messages from log entries up to this index. Later ones may be consumed before they need a page.
    pub logged_upto: u64,
    /// Messages in pages of these files, which are being emptied.
    pub files: HashSet<u64>,
    /// About how many bytes of bodies go into one page; at least one message does.
    pub page_bytes: u64,
}

impl PagingScope {
    fn wants(&self, part: &Part) -> bool {
        match part {
            Part::Here(run) => run.logged_at <= self.logged_upto,
            Part::Paged(run) => !part.is_paged() || self.files.contains(&run.page.key.file),
        }
    }
}

impl Ledger {
    /// Queues with messages that are in memory and in no page, in order of their ids.
    pub fn unpaged_queues(&self) -> Vec<QueueId> {
        let queues = self.queues.iter().filter(|(_, queue)| queue.runs.unpaged_bytes() > 0);
        let mut ids: Vec<QueueId> = queues.map(|(id, _)| id).collect();
        ids.sort_unstable();
        ids
    }

    /// Queues with messages in pages of `files`, in order of their ids.
    pub fn queues_in(&self, files: &HashSet<u64>) -> Vec<QueueId> {
        if files.is_empty() {
            return Vec::new();
        }
        let is_in =
            |part: &Part| matches!(part, Part::Paged(run) if files.contains(&run.page.key.file));
        let queues = self.queues.iter().filter(|(_, queue)| {
            queue.runs.iter().any(is_in) || queue.segments().any(|s| files.contains(&s.index.file))
        });
        let mut ids: Vec<QueueId> = queues.map(|(id, _)| id).collect();
        ids.sort_unstable();
        ids
    }

    /// The messages of a queue for its next page, from sequence `from` on, and the sequence to go on
    /// from after that; `None` if there are none.
    pub fn gather(
        &self,
        id: QueueId,
        from: Sequence,
        wanted: &PagingScope,
    ) -> Option<(Gathered, Sequence)> {
        let queue = self.queues.get(id)?;
        let is_held = queue.def.name.starts_with(HOLDING_PREFIX);
        let has_groups = queue.groups() != Groups::None;
        let marks_zero_priority =
            crate::policy::is_quorum(&queue.def) && self.format() >= crate::FORMAT_NEWEST;
        let mut gathered =
            Gathered { queue: id, is_held, has_groups, marks_zero_priority, parts: Vec::new() };
        let from =
            if from == 0 && wanted.files.is_empty() { queue.runs.unpaged_from() } else { from };
        let (mut bytes, mut messages, mut at) = (0, 0, from);
        for part in queue.runs.iter_from(from) {
            if !wanted.wants(part) {
                if gathered.parts.is_empty() {
                    continue;
                }
                break;
            }
            for piece in pieces(part, from) {
                let first = gathered.parts.first().map_or(piece.first(), |first| first.first());
                if piece.first() - first > PAGE_SPAN.0 + PAGE_SPAN.1 * messages {
                    return Some((gathered, at));
                }
                let room = wanted.page_bytes.saturating_sub(bytes);
                let taken = fit(&piece, room, PAGE_MESSAGES_MAX - messages, messages == 0);
                let Some(taken) = taken else { return Some((gathered, at)) };
                let is_cut = taken.end() < piece.end();
                bytes += taken.body_bytes();
                messages += taken.len();
                at = taken.end();
                gathered.parts.push(taken);
                if is_cut || gathered.parts.len() >= PAGE_RUNS_MAX {
                    return Some((gathered, at));
                }
            }
        }
        (!gathered.parts.is_empty()).then_some((gathered, at))
    }

    /// Refers to a durable page for the messages that were written to it, as far as they are still here.
    pub fn page_out(&mut self, page: &Arc<Page>, written: &[WrittenRun]) {
        self.change(page.queue, |queue| queue.runs.page_out(page, written));
    }

    /// The first log entry that a checkpoint would refer to for bodies; `None` if it would refer to none.
    pub fn logged_from(&self) -> Option<u64> {
        let parts = self.queues.iter().flat_map(|(_, q)| q.runs.iter_from(q.runs.unpaged_from()));
        let logged = parts.filter_map(|part| match part {
            Part::Here(run) if run.logged_at > 0 => Some(run.logged_at),
            _ => None,
        });
        logged.min()
    }

    /// The page files that the ledger refers to, each with about how many of its bytes are needed.
    pub fn page_files(&self) -> BTreeMap<u64, u64> {
        let mut files = BTreeMap::new();
        for part in self.queues.iter().flat_map(|(_, queue)| queue.runs.iter()) {
            let Part::Paged(run) = part else { continue };
            let page = &run.page;
            let in_index = page.slot.map_or(0, |slot| slot.index.len / slot.pages);
            let bytes = page.bytes() + u64::from(in_index);
            let share = bytes * u64::from(run.left()) / u64::from(page.count.max(1));
            // Every copy counts its body, since it keeps the original in use.
            let size =
                page.slot.map_or(u64::MAX, |slot| slot.index.offset + u64::from(slot.index.len));
            let needed: &mut u64 = files.entry(page.key.file).or_default();
            *needed = size.min(*needed + share);
        }
        for segment in self.queues.iter().flat_map(|(_, queue)| queue.segments()) {
            *files.entry(segment.index.file).or_default() += segment.file_bytes;
        }
        files
    }

    /// How many runs of messages a checkpoint has to visit.
    pub fn run_count(&self) -> u64 {
        let runs =
            |queue: &QueueLedger| queue.runs.count() + queue.segments().count() * SEGMENT_RUNS;
        self.queues.iter().map(|(_, queue)| runs(queue) as u64).sum()
    }

    /// References to the indexes that describe pages of these queues.
    fn indexes(&self, ids: &[QueueId]) -> Vec<Fact> {
        let mut indexes = BTreeMap::new();
        for part in ids.iter().filter_map(|id| self.queues.get(*id)).flat_map(|q| q.runs.iter()) {
            let Part::Paged(run) = part else { continue };
            let Some(slot) = run.page.slot else { continue };
            let new = || IndexRef { key: slot.index, as_of: run.page.as_of, unchanged: Vec::new() };
            let index = indexes.entry(slot.index.file).or_insert_with(new);
            if run.is_as_indexed() {
                index.add_unchanged(slot.number);
            }
        }
        indexes.into_values().map(Fact::PageIndex).collect()
    }

    /// Entries for a checkpoint, which bring an empty ledger to the same state. Each has about
    /// `entry_bytes_max` bytes, and one fact at least. They refer to bodies in the log and in pages.
    pub fn entries(&self, entry_bytes_max: u64) -> impl Iterator<Item = LogEntry> + '_ {
        self.entries_with(entry_bytes_max, true)
    }

    /// As [`Ledger::entries`], with the bodies that are in the log, so that the log is not needed.
    pub fn entries_without_log(&self, entry_bytes_max: u64) -> impl Iterator<Item = LogEntry> + '_ {
        self.entries_with(entry_bytes_max, false)
    }

    fn entries_with(
        &self,
        entry_bytes_max: u64,
        use_log: bool,
    ) -> impl Iterator<Item = LogEntry> + '_ {
        let mut ids: Vec<QueueId> = self.queues.iter().map(|(id, _)| id).collect();
        ids.sort_unstable();
        let indexes = self.indexes(&ids);
        let mut known: HashSet<PageKey> = HashSet::new();
        let mut originals = Originals::default();
        let shares = move |id| self.queue(id).is_some_and(|q| q.shares_bodies);
        let queues = ids.into_iter().filter_map(move |id| Some((id, self.queues.get(id)?)));
        let messages = queues.flat_map(move |(id, queue)| {
            let state = Fact::QueueState {
                id,
                next: queue.next,
                redelivered_below: queue.redelivered_below,
            };
            let is_indexed = |part: &Part| matches!(part, Part::Paged(run) if run.is_as_indexed());
            let parts = queue.runs.iter().filter(move |part| !is_indexed(part));
            let parts = parts.map(move |part| Message::Part(id, part));
            let beside = Ledger::invisible_facts(id, queue).chain(queue.salt_facts(id));
            let watermark = Some(queue.watermark).filter(|below| *below != Sequence::MAX);
            let beside = beside.chain(watermark.map(|below| Fact::Watermark { queue: id, below }));
            let beside = beside.chain(queue.stream_facts(id)).map(Message::State);
            parts.chain([Message::State(state)]).chain(beside)
        });
        let messages = messages.flat_map(move |message| -> Vec<Fact> {
            match message {
                Message::State(state) => vec![state],
                Message::Part(id, Part::Here(run)) if use_log && run.logged_at > 0 => {
                    vec![logged(id, run)]
                }
                Message::Part(id, Part::Here(run)) if shares(id) => {
                    restore_once(id, run, &mut originals)
                }
                Message::Part(id, Part::Here(run)) => vec![restore(id, run)],
                Message::Part(id, Part::Paged(run)) => {
                    let page = &run.page;
                    let is_new = page.slot.is_none() && known.insert(page.key);
                    let new = is_new.then(|| Fact::Page(Arc::clone(page)));
                    new.into_iter().chain([run.to_fact(id)]).collect()
                }
            }
        });
        let time = self.time;
        let windows = self.windows.iter().flat_map(|(of, window)| {
            let mut keys = window.iter();
            std::iter::from_fn(move || {
                let keys: Vec<_> = keys.by_ref().take(KEYS_MAX).collect();
                (!keys.is_empty()).then(|| Fact::Remember { window: of.clone(), keys })
            })
        });
        let facts = self.topology_facts().into_iter().chain(windows).chain(self.client_facts());
        let branches = self.branches.iter().map(|(key, branch)| Fact::Branch {
            key: key.clone(),
            branch: Some(Arc::clone(branch)),
        });
        let facts = facts.chain(self.answer_facts()).chain(branches).chain(self.fan_out_facts());
        let mut facts = facts.chain(self.retained_facts()).chain(indexes).chain(messages);
        std::iter::from_fn(move || {
            let mut entry = LogEntry { time, facts: Vec::new() };
            let mut bytes = 0;
            while entry.facts.is_empty() || bytes < entry_bytes_max {
                let Some(fact) = facts.next() else { break };
                bytes += match &fact {
                    Fact::Restore { batch, .. } | Fact::Retain { batch, .. } => {
                        batch.chunk.len() as u64
                    }
                    Fact::Remember { keys, .. } => keys.len() as u64 * KEY_BYTES,
                    Fact::RememberAnswers { answers, .. } => answers.len() as u64 * ANSWER_BYTES,
                    Fact::Client { key, change } => client_bytes(key, change),
                    Fact::Branch { branch: Some(branch), .. } => branch.bytes(),
                    Fact::FanOut(fan_out) => fan_out.bytes(),
                    Fact::Page(page) => u64::from(page.span),
                    Fact::Paged { gone: Some(bits), .. } => bits.len() as u64 * 8,
                    _ => 0,
                };
                bytes += FACT_BYTES;
                entry.facts.push(fact);
            }
            (!entry.facts.is_empty()).then_some(entry)
        })
    }

    fn topology_facts(&self) -> Vec<Fact> {
        let mut facts = Vec::new();
        if self.term > 0 {
            facts.push(Fact::Term(self.term));
        }
        if self.number > 0 {
            facts.push(Fact::EntryNumber(self.number));
        }
        facts.extend(self.members.iter().cloned().map(Fact::Members));
        facts.extend(self.formats.facts());
        if self.calendar != Arc::default() {
            facts.push(Fact::Calendar(Arc::clone(&self.calendar)));
        }
        facts.extend((self.salt != IdSalt::NONE).then_some(Fact::Salt(self.salt)));
        let topology = &self.topology;
        for vhost in topology.stored_vhosts() {
            facts.push(Fact::DeclareVhost(Arc::clone(vhost)));
            for def in topology.exchanges(vhost).unwrap_or_default() {
                if !def.name.is_empty() {
                    let (vhost, def) = (Arc::clone(vhost), (**def).clone());
                    facts.push(Fact::DeclareExchange { vhost, def });
                }
            }
            for QueueEntry { id, def } in topology.all_queues(vhost).unwrap_or_default() {
                let (vhost, def) = (Arc::clone(vhost), Arc::clone(def));
                facts.push(Fact::DeclareQueue { vhost, id: *id, def });
            }
            for def in topology.bindings(vhost).into_iter().flatten() {
                facts.push(Fact::Bind { vhost: Arc::clone(vhost), def: def.clone() });
            }
            if self.format() >= crate::FORMAT_NEWEST {
                facts.extend(topology.creators(vhost).into_iter().map(|(object, creator)| {
                    Fact::Creator { vhost: Arc::clone(vhost), object: Box::new(object), creator }
                }));
            }
        }
        facts.extend(self.settings.iter().map(|(key, value)| Fact::Setting {
            key: key.clone(),
            value: Some(Arc::clone(value)),
        }));
        facts.extend(self.deleting().map(|(vhost, exchange)| Fact::Deleting { vhost, exchange }));
        facts.push(Fact::NextQueue(self.next_queue));
        facts
    }
}

/// What a checkpoint says of a queue, in order.
enum Message<'l> {
    Part(QueueId, &'l Part),
    State(Fact),
}

/// The stretches of a part without a gap, from sequence `from` on.
fn pieces(part: &Part, from: Sequence) -> Vec<Part> {
    match part {
        Part::Here(run) => vec![Part::Here(run.part(from.max(run.first), u64::MAX))],
        Part::Paged(run) => {
            let stretches = run.parts().filter(|stretch| stretch.end() > from);
            stretches
                .filter_map(|stretch| stretch.part(from.max(stretch.first), u64::MAX))
                .map(Part::Paged)
                .collect()
        }
    }
}

/// As many messages from the front of `piece` as fit into `bytes` and `messages`; the first in any case
/// if `at_least_one`.
fn fit(piece: &Part, bytes: u64, messages: u64, at_least_one: bool) -> Option<Part> {
    let (mut taken, mut sum) = (0u64, 0);
    let len = piece.len().min(messages);
    while taken < len {
        sum += match piece {
            Part::Here(run) => {
                let record = &run.batch.records[run.record as usize + taken as usize];
                u64::from(record.body.len) + u64::from(record.head.len)
            }
            Part::Paged(run) => u64::from(run.page.sizes.get(run.position + taken as u32)),
        };
        if sum > bytes && !(taken == 0 && at_least_one) {
            break;
        }
        taken += 1;
    }
    if taken == 0 {
        return None;
    }
    match piece {
        Part::Here(run) => Some(Part::Here(run.part(run.first, taken))),
        Part::Paged(run) => run.part(run.first, taken).map(Part::Paged),
    }
}

/// The run as a checkpoint keeps it if the log has its bodies.
fn logged(queue: QueueId, run: &MessageRun) -> Fact {
    Fact::Logged {
        queue,
        first: run.first,
        len: run.len,
        enqueued_at: run.enqueued_at,
        delivery_count: run.delivery_count,
        annotations: run.annotations.clone(),
        logged_at: run.logged_at,
    }
}

/// The run as a checkpoint keeps it, with just its own bytes.
fn restore(queue: QueueId, run: &MessageRun) -> Fact {
    Fact::Restore {
        queue,
        first: run.first,
        batch: Arc::new(run.batch.compacted(run.record, run.len)),
        enqueued_at: run.enqueued_at,
        delivery_count: run.delivery_count,
        annotations: run.annotations.clone(),
    }
}

/// As [`restore`], with references to the bodies that the checkpoint already has.
fn restore_once(queue: QueueId, run: &MessageRun, originals: &mut Originals) -> Vec<Fact> {
    let mut pieces = Vec::new();
    originals.split(queue, run, |_, _| true, &mut pieces);
    let fact = |piece| match piece {
        Piece::Copy(copy) => Fact::Copy(Box::new(copy)),
        Piece::Original(run) => {
            originals.add(PageKey::default(), queue, &run);
            restore(queue, &run)
        }
    };
    pieces.into_iter().map(fact).collect()
}
