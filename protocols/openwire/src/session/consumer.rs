//! A client's consumers, and the deliveries that they have not acknowledged.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use isthmus_contract::push_merged;
use isthmus_model::jms::ConsumerPolicy;
use isthmus_model::{
    Attach, ConsumerId, IdMap, LeaseEpoch, Outcome, QueueId, Sequence, Settlement, Time,
};
use slab::Slab;

use super::destinations::Named;
use crate::codec::{Ack, AckKind, MessageId};

/// How many deliveries are searched for an id from before a reconnect: the largest default prefetch.
const SEARCHED_MAX: usize = 32_768;

/// Set in the ids of browsers' sources, so that their deliveries are known after they are closed.
pub(super) const BROWSER_BIT: u64 = 1 << 48;

/// One delivered message.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) tag: i64,
    pub(super) fingerprint: u64,
    pub(super) source: ConsumerId,
    pub(super) queue: QueueId,
    pub(super) sequence: Sequence,
    pub(super) epoch: LeaseEpoch,
    /// Whether the message has an expiration, at which the client skips it.
    pub(super) expires: bool,
}

impl Entry {
    #[inline]
    pub(super) fn settle(&self, outcome: Outcome) -> Settlement {
        Settlement { queue: self.queue, first: self.sequence, len: 1, epoch: self.epoch, outcome }
    }
}

/// The outcome that returns a message to its queue. It counts as a failed delivery if the application
/// has seen the message.
pub(super) fn returned(was_seen: bool) -> Outcome {
    Outcome::Modify { delivery_failed: was_seen, undeliverable_here: false }
}

/// Settlements for `entries`, in runs.
pub(super) fn in_runs<'a>(
    entries: impl IntoIterator<Item = &'a Entry>,
    outcome: Outcome,
) -> Vec<Settlement> {
    let mut settlements = Vec::new();
    entries.into_iter().for_each(|entry| push_merged(&mut settlements, entry.settle(outcome)));
    settlements
}

/// Why a consumer reads a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Queue,
    TemporaryQueue,
    /// The queue matches a wildcard.
    Pattern,
    Subscription,
    DurableSubscription,
}

/// What became of the explicit credit of a browser, or of a consumer that pulls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    Open,
    Spent,
    Drained,
}

/// One queue of a consumer. To the broker each is a consumer of its own.
pub(super) struct Source {
    /// The key of its consumer.
    pub(super) consumer: usize,
    pub(super) queue: Arc<str>,
    pub(super) origin: Origin,
    /// The `JMSDestination` of its messages; `None` for a subscription, where that is their topic.
    pub(super) name: Option<Arc<Named>>,
    pub(super) flow: Flow,
}

pub(super) struct Consumer {
    pub(super) id: (i64, i64),
    /// Its id, encoded.
    pub(super) wire_id: Vec<u8>,
    /// What it attaches to a queue with.
    pub(super) attach: Attach,
    pub(super) sources: Vec<ConsumerId>,
    /// Binding keys for the names of more queues, and the queues that were tried for them.
    pub(super) patterns: Vec<Arc<str>>,
    pub(super) tried: HashSet<Arc<str>>,
    /// Whether it may have several sources, which share one window.
    pub(super) is_composite: bool,
    /// 0 if it pulls each message.
    pub(super) prefetch: u32,
    /// The client's defaults for such a consumer. As in ActiveMQ, a policy replaces only these.
    pub(super) default_prefetches: &'static [u32],
    pub(super) policy: ConsumerPolicy,
    /// The size of its window, as the broker has it.
    pub(super) window: u32,
    /// Set while the client waits to hear that there are no more messages: until when to wait for
    /// one.
    pub(super) waits_until: Option<Time>,
    /// The deadline of its last pull, if the client may discard the answer as a duplicate.
    pub(super) doubtful_pull: Option<Time>,
    /// The fingerprint of a message that a transaction has acknowledged before it was redelivered.
    pub(super) rolled_back: Option<u64>,
    /// Lower tags are from before it was opened.
    pub(super) first_tag: i64,
    /// In the order of their tags.
    pub(super) unacked: VecDeque<Entry>,
    /// The application has seen the deliveries up to this tag. They do not count against the prefetch.
    pub(super) seen_up_to: i64,
    /// Deliveries that are acknowledged in open transactions. Nor do these.
    pub(super) in_transactions: usize,
    /// Hashes of the groups that it has had.
    pub(super) groups: HashSet<u64>,
}

impl Consumer {
    pub(super) fn browses(&self) -> bool {
        self.attach.look
    }

    /// Where a message is in `unacked`, and whether the client has it from an earlier connection.
    #[inline]
    fn position(&self, id: &MessageId<'_>, reconnected: bool) -> Option<(usize, bool)> {
        let fingerprint = id.fingerprint();
        let at = match self.unacked.front()?.tag == id.tag {
            true => Ok(0),
            false => self.unacked.binary_search_by_key(&id.tag, |entry| entry.tag),
        };
        match at {
            Ok(at) if self.unacked[at].fingerprint == fingerprint => Some((at, false)),
            // A client that gets a message again within a transaction keeps its first copy.
            _ if reconnected => {
                let mut searched = self.unacked.iter().take(SEARCHED_MAX);
                Some((searched.position(|entry| entry.fingerprint == fingerprint)?, true))
            }
            _ => None,
        }
    }

    /// The deliveries that an acknowledgement covers.
    #[inline]
    pub(super) fn covered(
        &self,
        ack: &Ack<'_>,
        reconnected: bool,
    ) -> Result<Range<usize>, Unmatched> {
        let last = ack.last.as_ref().and_then(|last| self.position(last, reconnected));
        let (last, last_is_old) = last.ok_or(Unmatched::Unknown)?;
        let mut is_partly_settled = false;
        let (first, first_is_old) = match (ack.kind, &ack.first) {
            _ if self.browses() => return Ok(0..last + 1),
            (AckKind::Delivered | AckKind::Individual, _) => return Ok(last..last + 1),
            (_, Some(first)) => match self.position(first, reconnected) {
                Some(found) => found,
                // A client acknowledges messages again until their XA transaction is completed.
                None if (self.first_tag..self.unacked[last].tag).contains(&first.tag) => {
                    is_partly_settled = true;
                    (self.unacked.partition_point(|entry| entry.tag < first.tag), false)
                }
                None => return Err(Unmatched::Unknown),
            },
            (_, None) if ack.count == 1 => (last, false),
            (_, None) => (0, false),
        };
        let (is_reversed, range) = (first > last, first.min(last)..first.max(last) + 1);
        let count = usize::try_from(ack.count).unwrap_or(0);
        let is_counted = count == range.len() || is_partly_settled && count > range.len();
        if first_is_old || last_is_old {
            // After a reconnect, a message that the application has not seen may lie between the two.
            let is_sure = !is_reversed && count == range.len();
            return is_sure.then_some(range).ok_or(Unmatched::Unknown);
        }
        let is_standard = ack.kind == AckKind::Standard;
        let is_checked = is_standard && ack.transaction.is_none();
        // In a transaction, old clients leave expired messages out of the count. Any other message
        // that it lacks has not reached the application, and the commit would remove it.
        let skips_messages = || {
            count < range.len()
                && count < self.unacked.range(range.clone()).filter(|it| !it.expires).count()
        };
        match (is_checked, is_reversed) {
            (false, false) if is_standard && ack.first.is_some() && skips_messages() => {
                Err(Unmatched::Reordered(range))
            }
            (true, _) if is_reversed || !is_counted => Err(Unmatched::Reordered(range)),
            (_, true) => Err(Unmatched::Unknown),
            (_, false) => Ok(range),
        }
    }
}

/// Why an acknowledgement covers no deliveries.
pub(super) enum Unmatched {
    /// Its messages are no longer with the consumer.
    Unknown,
    /// The client has reordered its prefetch, so this range can hold unprocessed messages.
    Reordered(Range<usize>),
}

pub(super) struct Consumers {
    /// A consumer's key is also the id of its window.
    pub(super) all: Slab<Consumer>,
    pub(super) by_id: BTreeMap<(i64, i64), usize>,
    pub(super) sources: IdMap<ConsumerId, Source>,
    /// How many wildcards for queues they have together.
    pub(super) patterns: usize,
    /// When to look for new queues that match them.
    pub(super) scan_at: Time,
    last_number: u64,
    last_tag: i64,
}

impl Consumers {
    pub(super) fn new(unix_ms: i64) -> Consumers {
        Consumers {
            all: Slab::new(),
            by_id: BTreeMap::new(),
            sources: IdMap::default(),
            patterns: 0,
            scan_at: Time::NEVER,
            last_number: 0,
            // Clients report the highest tag that they have seen, so tags must grow from one
            // connection to the next. This allows for 65 million deliveries a second.
            last_tag: unix_ms.clamp(0, 1 << 46) << 16,
        }
    }

    #[inline]
    pub(super) fn key_of(&self, id: (i64, i64)) -> Option<usize> {
        self.by_id.get(&id).copied()
    }

    #[inline]
    pub(super) fn make_tag(&mut self) -> i64 {
        self.last_tag += 1;
        self.last_tag
    }

    /// A number for a source, or for the queue of a subscription.
    pub(super) fn make_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}
