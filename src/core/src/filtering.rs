//! Evaluating the filters of bindings.
//!
//! The publisher's task routes each batch through a snapshot of the topology, asks the filters that it
//! meets, and leaves their verdicts with the batch ([`Readers::prefilter`]). The dispatcher routes with
//! the real topology and looks the verdicts up. It asks a filter itself only if there is no verdict:
//! the binding is newer than the snapshot, or the message has no publisher (a dead letter, a delayed
//! message, a will). So an old snapshot costs time and never changes where a message goes.

use std::sync::Arc;

use isthmus_model::binding::Verdicts;
use isthmus_model::{
    Annotations, Batch, BindingFilter, BindingFilters, Candidate, Encoding, EncodingId, Encodings,
    FilterContext, Filtered, QueueId, RecordFlags, Stamp, Table,
};

use crate::topology::{Properties, Rule, Topology, spread};

/// Bytes of a message that a filter parses in one step of a turn's budget, about.
const PARSED_IN_A_STEP: u64 = 256;

/// What routing needs to look into messages.
#[derive(Clone, Copy, Debug)]
pub struct Readers {
    /// How heads are read.
    pub encodings: Encodings,
    /// How filters are compiled.
    pub filters: BindingFilters,
    /// What filters know beside the message.
    pub context: FilterContext,
}

impl Readers {
    /// The message at `record` of `batch`, for routing.
    #[inline]
    pub fn message(self, batch: &Batch, record: u32) -> Routed<'_> {
        Routed {
            filters: self.filters,
            message: Filtered::new(
                self.encodings,
                batch,
                &batch.records[record as usize],
                self.context,
            ),
            record,
            alike_until: u32::MAX,
            chance: Chance::Recorded,
            verdicts: None,
            evaluated: Vec::new(),
            marks: Vec::new(),
            filtered_out: 0,
        }
    }

    /// Asks the filters that the messages of `batch` meet in `topology`, and leaves the verdicts with
    /// the batch.
    pub fn prefilter(self, topology: &Topology, vhost: &str, batch: &Batch) {
        // The default exchange has no bindings.
        if batch.records.iter().all(|r| r.exchange.len == 0) || !topology.has_filters(vhost) {
            return;
        }
        let (mut all, mut queues) = (Vec::new(), Vec::new());
        let mut first = 0;
        while (first as usize) < batch.records.len() {
            let mut message = self.message(batch, first);
            message.route(topology, vhost, &mut queues);
            queues.clear();
            let len = message.alike();
            // Only the dispatcher knows the log time.
            message.evaluated.retain(|(filter, _)| !filter.reads_arrival_time());
            add_verdicts(&mut all, first, message.evaluated);
            first += len;
        }
        if all.iter().any(|verdicts| !verdicts.filters.is_empty()) {
            batch.verdicts.replace(Some(Arc::new(all)));
        }
    }
}

/// A filter, and whether a message passes it.
type Verdict = (Arc<dyn BindingFilter>, bool);

/// Identifies a filter. Verdicts keep their filters alive, so no other filter can get the address.
fn address(filter: &Arc<dyn BindingFilter>) -> usize {
    Arc::as_ptr(filter).cast::<()>().addr()
}

/// Adds the verdicts on the message `first`, unless they are those on the message before.
fn add_verdicts(all: &mut Vec<Verdicts>, first: u32, mut evaluated: Vec<Verdict>) {
    evaluated.sort_unstable_by_key(|(filter, _)| address(filter));
    let word = |some: &[Verdict]| some.iter().rfold(0, |bits, v| bits << 1 | u64::from(v.1));
    let passed: Vec<u64> = evaluated.chunks(64).map(word).collect();
    let addresses = evaluated.iter().map(|(filter, _)| address(filter));
    let filters = match all.last().filter(|last| last.filters.iter().map(address).eq(addresses)) {
        Some(last) if last.passed == passed => return,
        Some(last) => Arc::clone(&last.filters),
        None => evaluated.into_iter().map(|(filter, _)| filter).collect(),
    };
    all.push(Verdicts { first, filters, passed });
}

/// Where the number comes from by which random exchanges route a message.
#[derive(Clone, Copy)]
pub(crate) enum Chance {
    /// From its batch, if the dispatcher has routed that already.
    Recorded,
    /// From its batch, which first gets a seed from this counter if it has none.
    Published(u64),
    /// From this counter: a dead letter that comes round again may take another way.
    Fresh(u64),
}

/// A message that is being routed. It is decoded only as far as routing asks.
pub struct Routed<'m> {
    filters: BindingFilters,
    message: Filtered<'m>,
    record: u32,
    /// Up to this record, messages with the same address and flags take the same route.
    alike_until: u32,
    pub(crate) chance: Chance,
    /// The batch's verdicts, and which of them are on this message.
    verdicts: Option<(Arc<Vec<Verdicts>>, usize)>,
    /// The filters that were asked, as there was no verdict.
    evaluated: Vec<Verdict>,
    marks: Vec<(QueueId, Arc<Annotations>)>,
    /// How many marked bindings have rejected it by their filters.
    pub(crate) filtered_out: u32,
}

impl Routed<'_> {
    /// Adds the queues that the message reaches by its own exchange and keys; none if it is refused.
    pub fn route(&mut self, topology: &Topology, vhost: &str, queues: &mut Vec<QueueId>) {
        let Filtered { batch, record, .. } = self.message;
        if record.flags.has(RecordFlags::FORBIDDEN) {
            return;
        }
        let (key, more) = (batch.routing_key(record), self.more_keys());
        if more.is_empty() {
            topology.route(vhost, batch.exchange(record), &[key], self, queues).ok();
            return;
        }
        let keys: Vec<&str> = std::iter::once(key).chain(more.iter().map(|k| &**k)).collect();
        topology.route(vhost, batch.exchange(record), &keys, self, queues).ok();
    }

    /// How many messages from this one on take the route that it has taken.
    #[inline]
    pub fn alike(&self) -> u32 {
        let Filtered { batch, record: own, .. } = self.message;
        let chunk = &batch.chunk[..];
        let end = batch.records.len().min(self.alike_until as usize);
        let alike = batch.records[self.record as usize + 1..end].iter().take_while(|r| {
            r.flags == own.flags
                && r.exchange.has_same_bytes(own.exchange, chunk)
                && r.routing_key.has_same_bytes(own.routing_key, chunk)
        });
        1 + alike.count() as u32
    }

    /// Its route depends on more than its address, so its neighbours may go elsewhere.
    pub(crate) fn route_individually(&mut self) {
        self.alike_until = self.record + 1;
    }

    /// The message as a consumer's filter sees it.
    pub(crate) fn candidate(&mut self) -> Candidate<'_> {
        self.route_individually();
        let Filtered { batch, record, context, .. } = self.message;
        Candidate {
            batch,
            record,
            redelivered: false,
            delivery_count: 0,
            annotations: None,
            context,
        }
    }

    /// Reads the head, which sets the message apart.
    fn read<T: Default>(&mut self, read: impl FnOnce(&dyn Encoding, &[u8]) -> T) -> T {
        self.route_individually();
        let Filtered { encodings, batch, record, .. } = self.message;
        encodings.get(batch.encoding).map(|e| read(e, batch.head(record))).unwrap_or_default()
    }

    /// The routing keys that the message names beside its own (CC and BCC).
    pub(crate) fn more_keys(&mut self) -> Vec<String> {
        if !self.message.record.flags.has(RecordFlags::MORE_KEYS) {
            return Vec::new();
        }
        self.read(|encoding, head| encoding.more_routing_keys(head))
    }

    /// What the filters that had to be asked count in a turn's budget.
    pub(crate) fn steps(&self) -> u64 {
        match self.evaluated.len() as u64 {
            0 => 0,
            asked => asked + self.message.batch.payload_bytes(self.record, 1) / PARSED_IN_A_STEP,
        }
    }

    /// Whether it is marked and has no id of its own for its copies to share.
    pub(crate) fn needs_stamp(&self) -> bool {
        !self.marks.is_empty() && self.message.batch.encoding != EncodingId::AWS
    }

    /// The marks of the bindings that it has followed.
    pub(crate) fn into_marks(mut self) -> QueueAnnotations {
        // A queue gets one copy, with the mark of the first of its bindings.
        self.marks.sort_by_key(|(queue, _)| *queue);
        self.marks.dedup_by_key(|(queue, _)| *queue);
        QueueAnnotations(self.marks)
    }

    /// The verdict that came with the batch.
    fn verdict(&mut self, filter: &Arc<dyn BindingFilter>) -> Option<bool> {
        if self.verdicts.is_none() && self.evaluated.is_empty() {
            let all = self.message.batch.verdicts.get()?;
            let next = all.partition_point(|verdicts| verdicts.first <= self.record);
            self.alike_until = self.alike_until.min(all.get(next).map_or(u32::MAX, |v| v.first));
            self.verdicts = Some((all, next.checked_sub(1)?));
        }
        let (all, own) = self.verdicts.as_ref()?;
        let Verdicts { filters, passed, .. } = &all[*own];
        let at = filters.binary_search_by_key(&address(filter), address).ok()?;
        Some(passed[at / 64] >> (at % 64) & 1 == 1)
    }

    /// How filters are compiled.
    pub(crate) fn filters(&self) -> BindingFilters {
        self.filters
    }

    pub(crate) fn passes(&mut self, filter: &Arc<dyn BindingFilter>) -> bool {
        self.verdict(filter).unwrap_or_else(|| {
            self.route_individually();
            let passes = filter.passes(&mut self.message);
            self.evaluated.push((Arc::clone(filter), passes));
            passes
        })
    }
}

impl Properties for Routed<'_> {
    fn headers(&mut self) -> Table {
        self.read(|encoding, head| encoding.headers(head))
    }

    fn property(&mut self, name: &str) -> Option<String> {
        self.read(|encoding, head| encoding.property(head, name))
    }

    fn seed(&mut self) -> u32 {
        self.route_individually();
        let of_batch = &self.message.batch.seed;
        let seed = match self.chance {
            Chance::Recorded => of_batch.get().unwrap_or(0),
            Chance::Published(counter) => of_batch.get_or_set(spread(counter) as u32),
            Chance::Fresh(counter) => spread(counter) as u32,
        };
        seed.wrapping_add(self.record)
    }

    fn follows(&mut self, rule: &Rule) -> bool {
        let follows = rule.filter(self.filters).is_none_or(|filter| self.passes(filter));
        if follows {
            self.marks.extend(rule.mark());
        } else {
            self.filtered_out += u32::from(rule.is_marked());
        }
        follows
    }
}

/// The queues whose copies of a message are marked, in order, each with annotations that hold only the
/// mark, and the address of a forwarded copy.
#[derive(Debug, Default)]
pub(crate) struct QueueAnnotations(Vec<(QueueId, Arc<Annotations>)>);

impl QueueAnnotations {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The queues whose copies have a mark, and not only an address.
    pub(crate) fn marked_queues(&self) -> impl Iterator<Item = QueueId> {
        self.0.iter().filter(|(_, copy)| copy.mark.is_some()).map(|(queue, _)| *queue)
    }

    /// The annotations of a new message's copy in `queue`, if that is marked.
    pub(crate) fn of(&self, queue: QueueId) -> Option<&Arc<Annotations>> {
        self.0.binary_search_by_key(&queue, |(queue, _)| *queue).ok().map(|at| &self.0[at].1)
    }

    /// [`QueueAnnotations::of`] each queue. It needs no search while they are in the same order.
    pub(crate) fn of_each(
        &self,
        queues: &[QueueId],
    ) -> impl Iterator<Item = (QueueId, Option<&Arc<Annotations>>)> {
        let mut marks = self.0.iter().peekable();
        queues.iter().map(move |id| {
            let next = marks.next_if(|(queue, _)| queue == id).map(|(_, mark)| mark);
            (*id, next.or_else(|| self.of(*id)))
        })
    }

    /// Gives forwarded copies the exchange and routing key of their targets.
    pub(crate) fn readdress(&mut self, addresses: &[(QueueId, Arc<Annotations>)]) {
        let marked = self.0.len();
        for (queue, address) in addresses {
            let Ok(at) = self.0[..marked].binary_search_by_key(queue, |(queue, _)| *queue) else {
                self.0.push((*queue, Arc::clone(address)));
                continue;
            };
            let own = Arc::make_mut(&mut self.0[at].1);
            own.exchange.clone_from(&address.exchange);
            own.routing_key.clone_from(&address.routing_key);
        }
        self.0.sort_by_key(|(queue, _)| *queue);
    }

    /// Stamps every copy. Neighbours with the same mark share their annotations.
    pub(crate) fn stamp(&mut self, stamp: Stamp) {
        for alike in self.0.chunk_by_mut(|(_, one), (_, next)| one.mark == next.mark) {
            let stamped = Arc::new(Annotations { stamp: Some(stamp), ..(*alike[0].1).clone() });
            alike.iter_mut().for_each(|(_, marked)| *marked = Arc::clone(&stamped));
        }
    }
}
