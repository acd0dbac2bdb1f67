//! Applying policies to queues and exchanges.
//!
//! Policies that have changed are applied in rounds. A round compares them with every queue, some in
//! each turn, and the policies that change meanwhile wait for the next. So an import of a thousand
//! policies goes through the queues a few times, not a thousand times, and holds nobody up.
//!
//! A new leader matches its queues over several turns too. A queue that is used before its turn is
//! matched at that moment, so none is ever used without its policies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::federation::MeshScope;
use isthmus_model::internal::Internal;
use isthmus_model::jms::is_pattern;
use isthmus_model::{Command, ManageOp, QueueId, SessionId, SettingKey, Time, TopologyChange};

use super::Catalog;
use crate::Ledger;
use crate::dispatcher::queues::{Expiry, Queue, Queues};
use crate::dispatcher::sessions::Sessions;
use crate::dispatcher::turn::Turn;
use crate::policy::{Changed, Effective, TopicMoves};

/// Comparisons of a policy with a name in one turn, about. Each takes a tenth of a microsecond or two.
const COMPARISONS_MAX: usize = 10_000;

/// As many comparisons count for applying policies to a queue or exchange, beside one for each policy
/// that there is.
const APPLYING_COSTS: usize = 10;

/// As many comparisons count for one with a pattern that backtracks, which can take a millisecond.
const BACKTRACKING_COSTS: usize = 200;

/// What has changed.
#[derive(Debug)]
enum Change {
    /// One policy.
    Policy(Changed),
    /// All policies of a virtual host.
    Vhost(Arc<str>),
    /// The buffers of the mesh in a virtual host.
    Mesh(Arc<str>),
}

impl Change {
    fn vhost(&self) -> &Arc<str> {
        match self {
            Change::Policy(changed) => changed.vhost(),
            Change::Vhost(vhost) | Change::Mesh(vhost) => vhost,
        }
    }

    /// Whether something else may apply to a queue than before.
    fn may_concern(&self, queue: &Queue) -> bool {
        *self.vhost() == queue.vhost
            && match self {
                Change::Policy(changed) => changed.may_concern(&queue.def, queue.policies()),
                Change::Mesh(_) => Internal::of(&queue.def) == Some(Internal::Mesh),
                Change::Vhost(_) => true,
            }
    }

    /// How many comparisons it counts for to find that out.
    fn costs(&self, queue: &Queue) -> usize {
        match self {
            Change::Policy(changed) if changed.backtracks() && *changed.vhost() == queue.vhost => {
                BACKTRACKING_COSTS
            }
            _ => 1,
        }
    }

    /// Whether it may change the options of exchanges.
    fn concerns_exchanges(&self) -> bool {
        match self {
            Change::Policy(changed) => changed.concerns_exchanges,
            Change::Mesh(_) => false,
            Change::Vhost(_) => true,
        }
    }
}

/// Policies that have changed and do not apply everywhere yet.
#[derive(Debug, Default)]
pub(super) struct PolicyRound {
    /// The changes of this round.
    changes: Vec<Change>,
    /// Queues that are still to be compared with them.
    queues: Vec<QueueId>,
    /// Exchanges whose options may have changed, by virtual host and name.
    exchanges: Vec<(Arc<str>, Arc<str>)>,
    /// Changes since the round began.
    next: Vec<Change>,
    /// Queues that were not matched with the policies in this term.
    unmatched: BTreeSet<QueueId>,
    /// Queues whose TTL is not the one in the log, because a leader failed during a round.
    unlogged_ttls: Vec<QueueId>,
}

impl PolicyRound {
    /// Whether there is anything left to apply.
    pub(super) fn is_under_way(&self) -> bool {
        !self.changes.is_empty()
            || !self.next.is_empty()
            || !self.unmatched.is_empty()
            || !self.unlogged_ttls.is_empty()
    }
}

impl Catalog {
    /// Applies the policies of every virtual host, at the beginning of a term.
    pub(super) fn apply_all_policies(
        &mut self,
        turn: &mut Turn,
        queues: &mut Queues,
        ledger: &Ledger,
    ) {
        for vhost in ledger.topology().vhosts() {
            if self.policies.is_empty(vhost) {
                continue;
            }
            for name in self.exchange_names(vhost) {
                self.apply_exchange_policy(vhost, &name);
            }
        }
        self.apply_changed_policies(turn, queues);
    }

    /// Lets a queue that a new leader has taken over be served, once its policies are known.
    pub(super) fn serve_once_matched(
        &mut self,
        turn: &Turn,
        queues: &mut Queues,
        vhost: &str,
        id: QueueId,
    ) {
        if self.policies.is_empty(vhost) {
            self.match_queue(turn, queues, id);
        } else {
            self.policy_round.unmatched.insert(id);
        }
    }

    /// Whether this leader has yet to match some queues with the policies.
    #[inline]
    pub(crate) fn has_unmatched_queues(&self) -> bool {
        !self.policy_round.unmatched.is_empty()
    }

    /// Applies the policies of a queue that is about to be used, if this leader has not done so yet.
    #[inline]
    pub(crate) fn ensure_policies(&mut self, turn: &Turn, queues: &mut Queues, id: QueueId) {
        if !self.policy_round.unmatched.is_empty() && self.policy_round.unmatched.remove(&id) {
            self.match_queue(turn, queues, id);
        }
    }

    /// The same for the queue whose options a command reads.
    pub(crate) fn ensure_policies_for(
        &mut self,
        turn: &Turn,
        queues: &mut Queues,
        sessions: &Sessions,
        session: SessionId,
        command: &Command,
    ) {
        if self.policy_round.unmatched.is_empty() {
            return;
        }
        let name = match command {
            Command::Attach(attach) => &attach.queue,
            Command::Recall(recall) => &recall.queue,
            Command::Enqueue(enqueue) => &enqueue.queue,
            Command::Take(take) => &take.queue,
            Command::ChangeLeases(change) => &change.queue,
            Command::Manage { op: ManageOp::Transfer(transfer), .. } => &transfer.to,
            Command::Topology { change: TopologyChange::DescribeQueue { name }, .. } => name,
            _ => return,
        };
        if let Ok((id, _)) = self.usable_queue(sessions, session, name) {
            self.ensure_policies(turn, queues, id);
        }
    }

    /// A policy was changed or removed, and that is committed: it applies from this turn on.
    pub(crate) fn policy_changed(&mut self, ledger: &Ledger, key: &SettingKey) {
        if MeshScope::is_key(key) {
            self.policies.mesh.set(&key.vhost, ledger.settings().get(key));
            return self.policy_round.next.push(Change::Mesh(Arc::clone(&key.vhost)));
        }
        if TopicMoves::is_key(key) {
            let moves =
                ledger.settings().get(key).map(|it| (Arc::clone(&key.vhost), TopicMoves::read(it)));
            self.policies.topic_moves.remove(&key.vhost);
            return self.policies.topic_moves.extend(moves);
        }
        let changed = self.policies.set(key, ledger.settings().get(key));
        self.policy_round.next.push(Change::Policy(changed));
    }

    /// Forgets the policies of a deleted virtual host; there may be a new one of its name.
    pub(crate) fn forget_policies(&mut self, vhost: &Arc<str>) {
        self.policies.forget_vhost(vhost);
        self.policy_round.next.push(Change::Vhost(Arc::clone(vhost)));
    }

    /// Applies what has changed to as many queues and exchanges as one turn may.
    pub(crate) fn apply_changed_policies(&mut self, turn: &mut Turn, queues: &mut Queues) {
        let mut comparisons = 0;
        while comparisons < COMPARISONS_MAX && self.policy_round.is_under_way() {
            if let Some(id) = self.policy_round.unlogged_ttls.pop() {
                comparisons += APPLYING_COSTS;
                if let Some(queue) = queues.get(id).filter(|_| !self.is_dying(id)) {
                    let ttl_ms = queue.ttl_ms_at(Time::NEVER);
                    queues.log_ttl(turn, id, ttl_ms);
                }
                continue;
            }
            if let Some(id) = self.policy_round.unmatched.pop_first() {
                comparisons += queues.get(id).map_or(1, |q| self.applying_costs(&q.vhost));
                self.match_queue(turn, queues, id);
                continue;
            }
            if self.policy_round.changes.is_empty() {
                self.begin_policy_round(queues);
            }
            if let Some((vhost, name)) = self.policy_round.exchanges.pop() {
                self.apply_exchange_policy(&vhost, &name);
                comparisons += self.applying_costs(&vhost);
                continue;
            }
            let Some(id) = self.policy_round.queues.pop() else {
                self.policy_round.changes.clear();
                continue;
            };
            let changes = &self.policy_round.changes;
            let Some(queue) = queues.get(id) else {
                comparisons += 1;
                continue;
            };
            comparisons += changes.iter().map(|change| change.costs(queue)).sum::<usize>();
            if changes.iter().any(|change| change.may_concern(queue)) {
                comparisons += self.applying_costs(&queue.vhost);
                let ttl_ms = queue.ttl_ms_at(Time::NEVER);
                self.apply_queue_policies(turn, queues, id);
                if !self.is_dying(id) {
                    queues.log_ttl(turn, id, ttl_ms);
                }
            }
        }
    }

    /// How many comparisons it counts for to apply policies to a queue or exchange of `vhost`.
    fn applying_costs(&self, vhost: &str) -> usize {
        let backtracking = self.policies.backtracking(vhost);
        APPLYING_COSTS + self.policies.count(vhost) + BACKTRACKING_COSTS * backtracking
    }

    fn begin_policy_round(&mut self, queues: &Queues) {
        let changes = std::mem::take(&mut self.policy_round.next);
        let mut vhosts: Vec<Arc<str>> = changes
            .iter()
            .filter(|c| c.concerns_exchanges())
            .map(|c| Arc::clone(c.vhost()))
            .collect();
        vhosts.sort_unstable();
        vhosts.dedup();
        let names = vhosts.into_iter().flat_map(|vhost| {
            let names = self.exchange_names(&vhost);
            names.into_iter().map(move |name| (Arc::clone(&vhost), name))
        });
        self.policy_round.exchanges = names.collect();
        self.policy_round.queues = queues.ids().collect();
        self.policy_round.changes = changes;
    }

    /// Applies the policies of a queue for the first time in this term.
    fn match_queue(&mut self, turn: &Turn, queues: &mut Queues, id: QueueId) {
        self.apply_queue_policies(turn, queues, id);
        if let Some(queue) = queues.get_mut(id) {
            // The previous leader may just have used the burst.
            queue.spend_rate(u32::MAX, turn.clock.monotonic, false);
        }
        if queues.get(id).is_some_and(Queue::has_unlogged_ttl) {
            self.policy_round.unlogged_ttls.push(id);
        }
    }

    /// Applies the policies of a queue.
    fn apply_queue_policies(&mut self, turn: &Turn, queues: &mut Queues, id: QueueId) {
        let now = turn.clock.monotonic;
        let Some(queue) = queues.get_mut(id) else { return };
        let before = queue.options().expires_ms;
        let had_topic = queue.topic_by_policy().is_some();
        let timeout_before = queue.consumer_timeout_ms();
        queue.set_policies(self.policies.of_queue(&queue.vhost, &queue.def));
        if had_topic || queue.topic_by_policy().is_some() || is_pattern(&queue.def.name) {
            self.rebinding.push(id);
        }
        let timeout_ms = queue.consumer_timeout_ms();
        let checkouts = queue.checkouts.as_mut().filter(|_| timeout_ms != timeout_before);
        let times_out_at = checkouts.and_then(|checkouts| checkouts.set_timeout(timeout_ms));
        let expires_ms = queue.options().expires_ms;
        if expires_ms != before {
            let timer_at = expires_ms.map(|ms| now + Duration::from_millis(ms));
            queue.rare_mut().expiry =
                timer_at.map(|timer_at| Expiry { used_at: now, timer_at, is_new: true });
            if let Some(timer_at) = timer_at {
                queues.wake_at(timer_at, id);
            }
        }
        if let Some(at) = times_out_at {
            queues.wake_at(at.max(now), id);
        }
        queues.restart_idle_time(turn, id);
        queues.configure_deduplication(turn, id);
        // Messages beyond a new limit are dropped at once.
        if !queues.get(id).is_some_and(Queue::is_blank) {
            queues.reconfigured.push(id);
            queues.mark_dirty(id);
        }
    }

    fn exchange_names(&self, vhost: &str) -> Vec<Arc<str>> {
        let exchanges = self.topology.exchanges(vhost).unwrap_or_default();
        exchanges.into_iter().map(|def| Arc::clone(&def.name)).collect()
    }

    /// Applies the policies of an exchange.
    pub(super) fn apply_exchange_policy(&mut self, vhost: &str, name: &str) {
        let effective = self.policies.of_exchange(vhost, name);
        self.topology.set_policy_alternate(vhost, name, effective.alternate_exchange());
        self.topology.set_policy_dedup(vhost, name, effective.dedup());
    }

    /// See [`crate::Dispatcher::exchange_policies`].
    pub(crate) fn exchange_policies(&self, vhost: &str, name: &str) -> Effective {
        self.policies.of_exchange(vhost, name)
    }
}
