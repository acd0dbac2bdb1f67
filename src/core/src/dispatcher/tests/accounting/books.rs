//! The test's own record of every stored copy, and of what may happen to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_model::internal::{PARKED_PREFIX, TRASH_PREFIX, parking_queue};
use isthmus_model::{
    Author, Batch, DeathReason, DiscardReason, Outcome, QueueDef, QueueId, Sequence, SettingKey,
    SettingKind, Table,
};

use super::super::rig::*;
use super::QUEUES;
use super::config::Limits;
use crate::dispatcher::queues::{Exit, Removal};
use crate::fan_out::FanOut;
use crate::{Fact, LogEntry, Placement};

/// The size of the largest body.
pub(super) const BODY_BYTES_MAX: u64 = 60;

/// A body begins with its message's index in [`Books::messages`].
pub(super) fn index_of(body: &[u8]) -> usize {
    std::str::from_utf8(body).unwrap().trim_end_matches('.').parse().unwrap()
}

/// A message that a client has sent.
#[derive(Debug, Default)]
pub(super) struct Sent {
    pub(super) is_persistent: bool,
    pub(super) ttl_ms: Option<u64>,
    pub(super) delay_ms: Option<u64>,
    /// For deduplication and last values.
    pub(super) key: Option<u64>,
    /// The queues that it was addressed to.
    pub(super) targets: Vec<QueueId>,
    /// Whether its transaction was not asked to commit, or has failed.
    pub(super) is_withheld: bool,
    pub(super) stored_in: BTreeSet<QueueId>,
}

/// A message in one durable queue.
#[derive(Debug, Default)]
pub(super) struct StoredCopy {
    pub(super) message: usize,
    arrived_ms: u64,
    /// Earlier than its arrival, if it has kept its age.
    since_ms: u64,
    failures: u64,
    was_delivered: bool,
    /// The most messages that its queue may have had since its arrival.
    peak: u64,
    /// What clients have asked for.
    requested: Vec<Exit>,
    /// Its removal, until that is committed.
    exit: Option<Exit>,
    /// Whether the entry that removes it must store it elsewhere.
    must_arrive: bool,
}

#[derive(Debug)]
pub(super) struct Account {
    pub(super) def: Arc<QueueDef>,
    pub(super) limits: Limits,
    pub(super) copies: BTreeMap<Sequence, StoredCopy>,
    created_ms: u64,
    pub(super) is_deletion_requested: bool,
    /// Whether that deletion uses the trash.
    pub(super) must_keep: bool,
    /// The messages below were in the queue when it was last purged.
    pub(super) purged_below: Sequence,
    /// How many messages it had when the term began, and how many have left since.
    pub(super) opening: u64,
    pub(super) removed: u64,
}

/// A policy or its absence, from its request until its successor is known to apply.
#[derive(Debug)]
struct PolicyPeriod {
    table: Option<Table>,
    limits: Limits,
    from_ms: u64,
    until_ms: u64,
}

/// What the broker's counters must show for the current term.
#[derive(Default)]
pub(super) struct Term {
    pub(super) removals: Vec<Removal>,
    /// The sum of the responses to purges.
    pub(super) purged: u64,
    pub(super) deleted_with_queues: u64,
    pub(super) is_disk_full: bool,
    /// Including transient messages, which may be promoted.
    delivered: BTreeSet<(QueueId, Sequence)>,
}

#[derive(Default)]
pub(super) struct Books {
    pub(super) messages: Vec<Sent>,
    pub(super) accounts: BTreeMap<QueueId, Account>,
    policies: BTreeMap<&'static str, Vec<PolicyPeriod>>,
    fan_outs: Vec<Arc<FanOut>>,
    pub(super) term: Term,
    pub(super) exits: BTreeSet<String>,
}

impl Books {
    pub(super) fn new(rig: &Rig) -> Books {
        let mut books = Books::default();
        QUEUES.iter().for_each(|name| books.set_policy(rig, name, None, Limits::default()));
        books
    }

    pub(super) fn set_policy(
        &mut self,
        rig: &Rig,
        name: &'static str,
        table: Option<Table>,
        limits: Limits,
    ) {
        let (from_ms, until_ms) = (rig.clock.log.as_millis(), u64::MAX);
        self.policies.entry(name).or_default().push(PolicyPeriod {
            table,
            limits,
            from_ms,
            until_ms,
        });
    }

    pub(super) fn policies_are_applied(&mut self, rig: &Rig) {
        for (name, periods) in &mut self.policies {
            let stored =
                rig.ledger.settings().get(&SettingKey::of_vhost(SettingKind::Policy, VHOST, name));
            for period in
                periods.iter_mut().filter(|it| it.table.as_ref() != stored.map(|it| &**it))
            {
                period.until_ms = period.until_ms.min(rig.clock.log.as_millis());
            }
        }
    }

    /// The policies that may have applied to a queue at some time in this span.
    fn policies_of(&self, account: &Account, from_ms: u64, until_ms: u64) -> Vec<Limits> {
        let Some(periods) = self.policies.get(&*account.def.name) else {
            return vec![Limits::default()];
        };
        let overlapping =
            periods.iter().filter(|it| it.from_ms <= until_ms && it.until_ms >= from_ms);
        overlapping.map(|period| period.limits).collect()
    }

    fn copy_of(&mut self, got: &Got) -> Option<&mut StoredCopy> {
        self.accounts.get_mut(&got.queue)?.copies.get_mut(&got.sequence)
    }

    pub(super) fn request(&mut self, got: &Got, exit: Exit) {
        self.copy_of(got).into_iter().for_each(|copy| copy.requested.push(exit));
    }

    pub(super) fn settled(&mut self, got: &Got, outcome: Outcome) {
        let exit = match outcome {
            Outcome::Accept => Exit::Acknowledged,
            Outcome::Delete => Exit::Discarded(DiscardReason::Deleted),
            Outcome::Reject | Outcome::DeadLetter(_) => Exit::DeadLettered(DeathReason::Rejected),
            Outcome::Requeue | Outcome::Nack | Outcome::Fail | Outcome::Modify { .. } => return,
        };
        self.request(got, exit);
    }

    pub(super) fn delivered(&mut self, got: &Got, is_settled: bool) {
        let message = index_of(got.body.as_bytes());
        assert!(!self.messages[message].is_withheld, "{got:?} was never committed");
        self.term.delivered.insert((got.queue, got.sequence));
        let Some(copy) = self.copy_of(got) else { return };
        assert_eq!((copy.message, copy.exit), (message, None), "{got:?} is not in its queue");
        assert!(got.redelivered || !copy.was_delivered, "{got:?} is not marked as redelivered");
        copy.was_delivered = true;
        copy.requested.extend(is_settled.then_some(Exit::AutoAcknowledged));
    }

    pub(super) fn confirmed(&self, rig: &Rig, message: usize) {
        let sent = &self.messages[message];
        if sent.delay_ms.is_some() {
            return assert!(
                !sent.stored_in.is_empty(),
                "{message} is confirmed and lost: {sent:?}"
            );
        }
        for id in sent.targets.iter().filter(|id| self.must_store(rig, message, **id)) {
            assert!(
                sent.stored_in.contains(id),
                "{message} is confirmed and not in {id}: {sent:?}"
            );
        }
    }

    pub(super) fn rolled_back(&mut self, message: usize) {
        let sent = &mut self.messages[message];
        assert!(sent.stored_in.is_empty(), "a failed transaction has stored {message}");
        sent.is_withheld = true;
    }

    fn has_twin(&self, message: usize) -> bool {
        let key = self.messages[message].key;
        key.is_some() && self.messages.iter().filter(|other| other.key == key).count() > 1
    }

    fn must_store(&self, rig: &Rig, message: usize, id: QueueId) -> bool {
        let queue = rig.dispatcher.queues.get(id).filter(|queue| queue.is_durable());
        queue.and(self.accounts.get(&id)).is_some_and(|Account { limits, .. }| {
            (self.messages[message].is_persistent || limits.stores_transient)
                && !(limits.deduplicates && self.has_twin(message))
        })
    }

    /// Opens accounts for new queues, and checks the reasons of removals.
    pub(super) fn observe(&mut self, rig: &Rig, removals: &[Removal]) {
        let now_ms = rig.clock.log.as_millis();
        for queue in rig.dispatcher.queues.iter() {
            let account = self.accounts.entry(queue.id).or_insert_with(|| Account {
                def: Arc::clone(&queue.def),
                limits: Limits::default(),
                copies: BTreeMap::new(),
                created_ms: now_ms,
                is_deletion_requested: false,
                must_keep: false,
                purged_below: 0,
                opening: 0,
                removed: 0,
            });
            let depth = account.opening + queue.stats().counters.published - account.removed;
            let newest = account.copies.values_mut().filter(|copy| copy.peak < depth);
            newest.for_each(|copy| copy.peak = depth);
        }
        self.delete_parked_with_sources();
        for removal in removals {
            self.term.removals.push(*removal);
            self.accounts.get_mut(&removal.queue).unwrap().removed += removal.len;
            for sequence in removal.first..removal.first + removal.len {
                self.check_removal(rig, removal.queue, sequence, removal.exit);
            }
        }
    }

    /// A request to delete a queue covers its parked messages.
    fn delete_parked_with_sources(&mut self) {
        let deleted = self.accounts.values().filter(|account| account.is_deletion_requested);
        let names = BTreeSet::from_iter(deleted.map(|account| parking_queue(&account.def.name)));
        for account in self.accounts.values_mut().filter(|it| names.contains(&it.def.name)) {
            account.is_deletion_requested = true;
        }
    }

    fn check_removal(&mut self, rig: &Rig, id: QueueId, sequence: Sequence, exit: Exit) {
        let account = &self.accounts[&id];
        let Some(copy) = account.copies.get(&sequence) else { return };
        let (sent, now_ms) = (&self.messages[copy.message], rig.clock.log.as_millis());
        let (own, policies) = (account.limits, self.policies_of(account, copy.arrived_ms, now_ms));
        let is_over = |ms: Option<u64>| ms.is_some_and(|ms| copy.since_ms + ms <= now_ms);
        let may_die = |reason| self.may_die(account, copy, reason, now_ms);
        let is_permitted = match exit {
            Exit::Discarded(why) | Exit::Dropped(_, why) if why.author() == Author::Nobody => false,
            // Nothing that the test generates names parked messages.
            _ if account.def.name.starts_with(PARKED_PREFIX) => copy.requested.contains(&exit),
            Exit::Released => is_over(sent.delay_ms),
            Exit::Discarded(DiscardReason::Purged) => sequence < account.purged_below,
            Exit::Discarded(DiscardReason::Retention) => is_over(own.retention_ms),
            Exit::Discarded(DiscardReason::Replaced) => {
                sent.key.is_some() && policies.iter().any(|policy| policy.keeps_last_values)
            }
            Exit::DeadLettered(reason) => may_die(reason),
            Exit::Dropped(reason, why) => {
                may_die(reason) && self.may_drop(rig, account, (reason, why))
            }
            _ => copy.requested.contains(&exit),
        };
        assert!(
            is_permitted && copy.exit.is_none(),
            "nothing permits {exit:?} of {id}/{sequence} at {now_ms}\n{copy:?}\n{sent:?}\n{own:?}\n{policies:?}"
        );
        let must_arrive = match exit {
            Exit::DeadLettered(_) | Exit::Transferred => sent.is_persistent,
            Exit::Released => sent.targets.iter().any(|id| {
                self.must_store(rig, copy.message, *id)
                    && !self.may_refuse(&self.accounts[id], now_ms)
            }),
            _ => false,
        };
        assert!(!(must_arrive && self.term.is_disk_full), "{exit:?} writes to a full disk");
        self.exits.insert(format!("{exit:?}"));
        if exit == Exit::Transferred && account.def.name.starts_with(TRASH_PREFIX) {
            self.exits.insert("Restored".to_owned());
        }
        let copy = self.accounts.get_mut(&id).unwrap().copies.get_mut(&sequence).unwrap();
        (copy.exit, copy.must_arrive) = (Some(exit), must_arrive);
    }

    fn may_refuse(&self, account: &Account, now_ms: u64) -> bool {
        let policies = self.policies_of(account, now_ms, now_ms);
        policies.iter().chain([&account.limits]).any(|limits| limits.overflow.is_some())
    }

    /// A held dead letter leaves long after it died, so any policy since its arrival counts.
    fn may_die(
        &self,
        account: &Account,
        copy: &StoredCopy,
        reason: DeathReason,
        now_ms: u64,
    ) -> bool {
        let own = account.limits;
        let until_ms = if reason == DeathReason::Expired { copy.arrived_ms } else { now_ms };
        let exceeds = |limit: Option<u64>, value: u64| limit.is_some_and(|limit| value > limit);
        self.policies_of(account, copy.since_ms, until_ms).iter().any(|policy| {
            [policy, &own].iter().any(|limits| match reason {
                DeathReason::Rejected => copy.requested.contains(&Exit::DeadLettered(reason)),
                DeathReason::Expired => {
                    let ttls = [limits.ttl_ms, self.messages[copy.message].ttl_ms];
                    ttls.into_iter().flatten().any(|ms| copy.since_ms + ms <= now_ms)
                }
                DeathReason::MaxLength => {
                    own.overflow.or(policy.overflow).is_none()
                        && (exceeds(limits.length, copy.peak)
                            || exceeds(limits.bytes, copy.peak * BODY_BYTES_MAX))
                }
                DeathReason::DeliveryLimit => {
                    exceeds(limits.deliveries.or(own.default_deliveries), copy.failures + 1)
                }
            })
        })
    }

    /// Whether a dead letter has no target that would have to keep it, and a user has asked for its
    /// discard. A default asks for nothing.
    fn may_drop(
        &self,
        rig: &Rig,
        account: &Account,
        (reason, why): (DeathReason, DiscardReason),
    ) -> bool {
        let (own, now_ms) = (account.limits, rig.clock.log.as_millis());
        self.policies_of(account, now_ms, now_ms).iter().any(|policy| {
            let target = own.dead_letters.or(policy.dead_letters);
            let holds = (own.at_least_once || policy.at_least_once)
                && own.overflow.or(policy.overflow).is_some();
            let is_missing = |name| {
                rig.find_status(name).is_none_or(|it| self.accounts[&it.id].created_ms == now_ms)
            };
            let is_requested = match why {
                DiscardReason::DeadLetterUnroutable | DiscardReason::DeadLetterCycle => {
                    reason == DeathReason::MaxLength
                }
                DiscardReason::DeliveryLimit => {
                    [policy, &own].iter().any(|it| it.deliveries.is_some())
                }
                _ => true,
            };
            (is_requested || policy.discards_undeliverable)
                && !policy.has_dead_letter_queue
                && match why {
                    DiscardReason::DeadLetterUnroutable => target.is_some_and(is_missing) && !holds,
                    DiscardReason::DeadLetterCycle => target.is_some_and(|it| QUEUES.contains(&it)),
                    _ => target.is_none(),
                }
        })
    }

    /// Follows a committed entry.
    pub(super) fn apply(&mut self, entry: &LogEntry) {
        let now_ms = entry.time.as_millis();
        let (mut arrived, mut left) = (Vec::new(), Vec::new());
        let new = |message, since_ms| StoredCopy {
            message,
            since_ms,
            arrived_ms: now_ms,
            ..StoredCopy::default()
        };
        for fact in &entry.facts {
            let mut added = Vec::new();
            let mut place = |batch: &Batch, placements: &[Placement], since_ms| {
                for Placement { queue, first, record, len } in placements {
                    for (sequence, record) in
                        (*first..).zip(&batch.records[*record as usize..][..*len as usize])
                    {
                        added.push((*queue, sequence, new(index_of(batch.body(record)), since_ms)));
                    }
                }
            };
            match fact {
                Fact::Enqueue { batch, placements, .. } => place(batch, placements, now_ms),
                Fact::Promote { batch, placements, enqueued_at, delivery_count, .. } => {
                    place(batch, placements, enqueued_at.as_millis());
                    for (queue, sequence, copy) in &mut added {
                        (copy.arrived_ms, copy.failures) =
                            (copy.since_ms, (*delivery_count).into());
                        copy.was_delivered = self.term.delivered.contains(&(*queue, *sequence));
                        let account = self.accounts.get_mut(queue).unwrap();
                        account.opening += u64::from(account.def.name.starts_with(TRASH_PREFIX));
                    }
                }
                Fact::FanOut(fan_out) => self.fan_outs.push(Arc::clone(fan_out)),
                Fact::Place { id, placements, .. } => {
                    let fan_out = self.fan_outs.iter().find(|it| it.id == *id).unwrap();
                    place(&fan_out.batch, placements, fan_out.published_at.as_millis());
                }
                Fact::Move { queue, sequence, to, .. }
                | Fact::MoveOn { queue, sequence, to, .. } => {
                    let old = self.take(*queue, *sequence);
                    for (queue, sequence) in to {
                        let mut copy = new(old.message, now_ms);
                        if let Fact::MoveOn { enqueued_at, delivery_count, .. } = fact {
                            (copy.since_ms, copy.failures) =
                                (enqueued_at.as_millis(), (*delivery_count).into());
                        }
                        added.push((*queue, *sequence, copy));
                    }
                    left.push(old);
                }
                Fact::Settle { queue, first, len } => {
                    left.extend((*first..first + len).map(|sequence| self.take(*queue, sequence)))
                }
                Fact::Trash { queue, first, len, to } => {
                    let account = self.accounts.get_mut(queue).unwrap();
                    let is_deleted = account.is_deletion_requested;
                    for (at, old) in account.copies.extract_if(*first..first + len, |_, _| true) {
                        let is_purged = old.exit == Some(Exit::Discarded(DiscardReason::Purged));
                        assert!(is_purged || is_deleted, "nothing permits trashing {old:?}");
                        added.push((*to, at, new(old.message, now_ms)));
                        self.exits.insert("Trashed".to_owned());
                    }
                    match self.accounts.get_mut(to) {
                        Some(trash) => trash.opening += added.len() as u64,
                        None => added.clear(),
                    }
                }
                Fact::Count { queue, first, len } => {
                    let copies = &mut self.accounts.get_mut(queue).unwrap().copies;
                    copies.range_mut(*first..first + len).for_each(|(_, copy)| copy.failures += 1);
                }
                Fact::DeleteQueue { id } => self.close_account(*id, now_ms),
                _ => {}
            }
            for (id, sequence, copy) in added {
                arrived.push(copy.message);
                self.add(id, sequence, copy);
            }
        }
        for copy in left.iter().filter(|copy| copy.must_arrive) {
            let at = arrived.iter().position(|message| *message == copy.message);
            arrived.swap_remove(at.unwrap_or_else(|| panic!("{copy:?} was moved to nowhere")));
        }
    }

    fn add(&mut self, id: QueueId, sequence: Sequence, copy: StoredCopy) {
        let (sent, account) =
            (&mut self.messages[copy.message], self.accounts.get_mut(&id).unwrap());
        assert!(!sent.is_withheld, "{copy:?} was never committed");
        sent.stored_in.insert(id);
        if account.def.name.starts_with(PARKED_PREFIX) {
            self.exits.insert("Parked".to_owned());
        }
        if !account.def.is_stream() {
            assert!(account.copies.insert(sequence, copy).is_none(), "{id}/{sequence} is reused");
        }
    }

    fn take(&mut self, id: QueueId, sequence: Sequence) -> StoredCopy {
        let copy = self.accounts.get_mut(&id).unwrap().copies.remove(&sequence);
        let copy = copy.unwrap_or_else(|| panic!("{id}/{sequence} is removed twice"));
        assert!(copy.exit.is_some(), "{id}/{sequence} is removed without a reason: {copy:?}");
        copy
    }

    fn close_account(&mut self, id: QueueId, now_ms: u64) {
        let account = self.accounts.remove(&id).unwrap();
        let policies = self.policies_of(&account, account.created_ms, now_ms);
        let mut expiries = policies.iter().chain([&account.limits]).filter_map(|it| it.expires_ms);
        let is_permitted = account.is_deletion_requested
            || account.def.auto_delete
            || expiries.any(|ms| account.created_ms + ms <= now_ms);
        assert!(is_permitted || account.copies.is_empty(), "nothing permits deleting {account:?}");
        assert!(!account.must_keep || account.copies.is_empty(), "the trash lacks {account:?}");
        if !account.def.name.starts_with(TRASH_PREFIX) {
            self.term.deleted_with_queues += account.copies.len() as u64;
        }
    }

    /// Forgets what was not committed, and compares the rest with the recovered ledger.
    pub(super) fn begin_term(&mut self, rig: &Rig) {
        self.term = Term::default();
        self.accounts.retain(|id, account| {
            let Some(stored) = rig.ledger.queue(*id) else {
                assert!(account.copies.is_empty(), "a restart has lost {account:?}");
                return false;
            };
            let found = (1..stored.next).filter(|at| stored.runs.find(*at, 1).is_some());
            assert!(
                account.def.is_stream() || found.eq(account.copies.keys().copied()),
                "the ledger differs from {account:?}"
            );
            let depth = account.copies.len() as u64;
            for copy in account.copies.values_mut() {
                copy.peak = copy.peak.max(depth);
                (copy.exit, copy.requested) = (None, Vec::new());
            }
            (account.opening, account.removed) = (account.copies.len() as u64, 0);
            (account.is_deletion_requested, account.purged_below) = (false, 0);
            account.must_keep = false;
            true
        });
        // The IDs of queues that were not stored are used again.
        for sent in &mut self.messages {
            sent.targets.retain(|id| self.accounts.contains_key(id));
        }
    }
}
