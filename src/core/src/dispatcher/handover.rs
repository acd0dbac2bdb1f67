//! The dispatcher's steps before a planned end of its term (ADR 50).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::loss::{Loss, LossReason};
use isthmus_model::{BindingDef, Destination, QueueId, Sequence, TopologyObject};

use super::Dispatcher;
use super::queues::{Queue, TIMED_OUT};
use super::topology::DECLARATION_BYTES;
use crate::leases::LeasedRun;
use crate::{FORMAT_NEWEST, Fact, Ledger, MessageRun, Placement};

/// The approximate size of a placement in the log.
const PLACEMENT_BYTES: u64 = 16;

/// Limits what a change of leader costs.
#[derive(Clone, Copy, Debug)]
pub struct HandoverOptions {
    /// The memory for transient backlogs in durable queues. One queue may use a quarter.
    pub transient_bytes_max: u64,
    /// Above this size, the publishers of an in-memory queue are held when memory is low.
    pub large_queue_bytes: u64,
    /// The least number of messages by which a watermark is raised.
    pub watermark_window: u64,
    /// How long wills and session expiry wait for a client that the broker has disconnected.
    pub reconnect_grace: Duration,
}

impl HandoverOptions {
    /// The defaults for a node with this memory limit.
    pub fn for_memory(bytes: u64) -> HandoverOptions {
        HandoverOptions {
            // A handover has to replicate all of it.
            transient_bytes_max: (bytes / 8).min(64 << 20),
            large_queue_bytes: bytes / 16,
            watermark_window: 256,
            reconnect_grace: Duration::from_secs(5),
        }
    }
}

impl Default for HandoverOptions {
    fn default() -> HandoverOptions {
        HandoverOptions::for_memory(u64::MAX)
    }
}

/// Something that is only in memory, and that the next term should get.
pub struct Promotion(Subject);

enum Subject {
    /// A non-durable queue.
    Queue(QueueId),
    /// A binding of such a queue, with its virtual host.
    Binding(Arc<str>, BindingDef),
    /// A non-durable queue that goes to the trash instead, because release 0.5 could not read it.
    TrashItem(QueueId),
    Messages(Messages),
}

/// Transient messages that one fact stores, with one copy of each body.
struct Messages {
    /// Any of them: they differ only in their placements.
    sample: MessageRun,
    placements: Vec<Placement>,
}

impl Promotion {
    /// About how many bytes it adds to the log.
    pub fn bytes(&self) -> u64 {
        match &self.0 {
            Subject::Messages(messages) => messages.bytes(),
            Subject::Queue(_) | Subject::Binding(..) | Subject::TrashItem(_) => DECLARATION_BYTES,
        }
    }
}

impl Messages {
    fn bytes(&self) -> u64 {
        let (mut covered, mut bytes) = (0, 0);
        for Placement { record, len, .. } in &self.placements {
            let from = covered.max(*record);
            covered = covered.max(record + len);
            bytes += self.sample.batch.payload_bytes(from, covered - from);
            bytes += PLACEMENT_BYTES * u64::from(1 + covered - from);
        }
        bytes
    }
}

impl Dispatcher {
    /// Stops serving queues: nothing is delivered, and nothing expires.
    pub fn pause_deliveries(&mut self) {
        self.paused.get_or_insert_default();
    }

    /// Undoes [`Dispatcher::pause_deliveries`].
    pub fn resume_deliveries(&mut self) {
        self.paused.take().into_iter().flatten().for_each(|id| self.queues.mark_dirty(id));
    }

    /// Whether a client has unacknowledged messages, or has published in an open transaction.
    pub fn has_unfinished_work(&self) -> bool {
        let mut transactions = self.sessions.iter().filter_map(|it| it.transactions.as_ref());
        self.queues.iter().any(|queue| queue.checked_out() > 0)
            || transactions.any(|open| open.batches().next().is_some())
    }

    /// Whether a request continues in the next turn.
    pub fn has_suspended_requests(&self) -> bool {
        !self.sessions.suspended.is_empty() || self.catalog.is_filling_trash()
    }

    /// The durable ones first, and in a fixed order, so that a simulation replays.
    fn handed_over_queues(&self) -> Vec<&Queue> {
        let is_kept = |queue: &&Queue| {
            queue.is_stored() || queue.is_handed_over() && !self.catalog.is_dying(queue.id)
        };
        let mut queues = Vec::from_iter(self.queues.iter().filter(is_kept));
        queues.sort_unstable_by_key(|queue| (!queue.is_durable(), queue.id));
        queues
    }

    /// Whether the end of the term would lose anything that a handover stores.
    pub fn has_promotions(&self) -> bool {
        self.queues
            .iter()
            .filter(|queue| queue.is_handed_over())
            .any(|queue| !queue.is_stored() || queue.runs_to_hand_over().next().is_some())
    }

    /// Logs which messages this term has not delivered.
    pub fn log_watermarks(&mut self, ledger: &Ledger) {
        for id in Vec::from_iter(self.handed_over_queues().into_iter().map(|queue| queue.id)) {
            self.catalog.ensure_policies(&self.turn, &mut self.queues, id);
            if let Some(queue) = self.queues.get_mut(id) {
                queue.log_final_watermark(&mut self.turn, ledger);
            }
        }
    }

    /// The non-durable queues and transient messages that the next term should get, as far as the
    /// disks have space; and the rest.
    pub fn promotions(&self, ledger: &Ledger) -> (Vec<Promotion>, Vec<Promotion>) {
        let (queues, topology) = (self.handed_over_queues(), self.catalog.topology());
        let mut all = Vec::new();
        for queue in queues.iter().filter(|queue| !queue.is_stored()) {
            if ledger.format() < FORMAT_NEWEST {
                all.push(Subject::TrashItem(queue.id));
                continue;
            }
            all.push(Subject::Queue(queue.id));
            let (vhost, end) = (&queue.vhost, Destination::Queue(Arc::clone(&queue.def.name)));
            let bindings = topology.bindings_to(vhost, &end).into_iter().flatten();
            let bindings = bindings.filter(|def| topology.is_stored(vhost, &def.source));
            all.extend(bindings.map(|def| Subject::Binding(Arc::clone(vhost), def.clone())));
        }
        all.extend(transient_messages(&queues).into_iter().map(Subject::Messages));
        let mut bytes = 0;
        all.into_iter().map(Promotion).partition(|promotion| {
            bytes += promotion.bytes();
            self.turn.has_move_space(bytes)
        })
    }

    /// Records the loss of the messages that the term ends without storing.
    pub fn abandon(&mut self, promotions: &[Promotion]) {
        let mut counts = BTreeMap::<QueueId, u64>::new();
        for Promotion(subject) in promotions {
            let Subject::Messages(messages) = subject else { continue };
            for placement in &messages.placements {
                *counts.entry(placement.queue).or_default() += u64::from(placement.len);
            }
        }
        for (id, count) in counts {
            if let Some(queue) = self.queues.get(id) {
                self.stats.record_loss(Loss::new(queue.subject(), LossReason::DiskFull, count));
            }
        }
        self.flush_losses();
    }

    /// Logs the promotions in their order, after [`Dispatcher::log_watermarks`]. Messages then exist
    /// twice, so the term must end without another command or dispatch.
    pub fn promote(&mut self, ledger: &Ledger, Promotion(subject): Promotion) {
        match subject {
            Subject::Queue(id) => {
                self.topology_editor().store_queue(id);
                if let Some(queue) = self.queues.get_mut(id) {
                    queue.log_final_watermark(&mut self.turn, ledger);
                }
            }
            Subject::Binding(vhost, def) => {
                let fact = Fact::Bind { vhost: Arc::clone(&vhost), def: def.clone() };
                self.turn.proposals.add(fact, DECLARATION_BYTES);
                self.topology_editor().log_creator(&vhost, TopologyObject::Binding(def));
            }
            Subject::TrashItem(id) => self.redirect_to_trash(ledger, id),
            Subject::Messages(messages) => self.promote_messages(messages),
        }
    }

    /// Does not delete the queue, because its consumers would be cancelled instead of reconnecting.
    fn redirect_to_trash(&mut self, ledger: &Ledger, id: QueueId) {
        let record = self.topology_editor().own_trash_record(ledger, id);
        let Some((queue, record)) = self.queues.get(id).zip(record) else { return };
        let (vhost, name) = (Arc::clone(&queue.vhost), Arc::clone(&queue.def.name));
        let item = self.topology_editor().open_trash(&vhost, &name, record);
        if let Some(queue) = self.queues.get_mut(id) {
            queue.rare_mut().trash_item = item.map(|item| item.id);
        }
    }

    fn promote_messages(&mut self, messages: Messages) {
        let (bytes, Messages { sample, mut placements }) = (messages.bytes(), messages);
        let mut hidden = Vec::new();
        for placement in &mut placements {
            let Some(queue) = self.queues.get(placement.queue) else { continue };
            match queue.rare().and_then(|rare| rare.trash_item) {
                Some(item) => placement.queue = item,
                None => hidden.extend(leases(queue, placement)),
            }
        }
        let MessageRun { batch, enqueued_at, delivery_count, annotations, .. } = sample;
        let fact = Fact::Promote { batch, placements, enqueued_at, delivery_count, annotations };
        self.turn.proposals.add(fact, bytes);
        hidden.into_iter().for_each(|(id, run)| self.turn.log_lease(id, run));
    }
}

fn transient_messages(queues: &[&Queue]) -> Vec<Messages> {
    let (mut all, mut positions) = (Vec::new(), HashMap::new());
    for queue in queues {
        for run in queue.runs_to_hand_over() {
            let shared = (Arc::as_ptr(&run.batch), run.annotations.as_ref().map(Arc::as_ptr));
            let key = (shared, run.enqueued_at.0, run.delivery_count);
            let at = *positions.entry(key).or_insert(all.len());
            if at == all.len() {
                all.push(Messages { sample: run.clone(), placements: Vec::new() });
            }
            let MessageRun { first, record, len, .. } = run;
            all[at].placements.push(Placement { queue: queue.id, first, record, len });
        }
    }
    all.iter_mut().for_each(|one| one.placements.sort_by_key(|placement| placement.record));
    all
}

/// The delays and visibility timeouts of some messages.
fn leases(queue: &Queue, messages: &Placement) -> Vec<(QueueId, LeasedRun)> {
    let end = messages.first + u64::from(messages.len);
    let from = |at: Sequence| {
        let run = queue.leased()?.hidden.next_from(at).filter(|run| run.first < end)?;
        Some(LeasedRun { len: run.len.min(end - run.first), ..run })
    };
    let all = std::iter::successors(from(messages.first), |run| from(run.first + run.len));
    all.filter(|run| run.lease.until < TIMED_OUT).map(|run| (queue.id, run)).collect()
}
