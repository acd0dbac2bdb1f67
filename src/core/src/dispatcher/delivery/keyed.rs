//! Order by key: only the first message of each key is delivered, by priority and then by age.
//!
//! Keys are read only as far as receivers need them, so the index stays small while no key is blocked.
//! Neighbours with different keys are still delivered as one run.

use isthmus_model::QueueId;

use super::Deliverer;
use super::deliver::{Found, Search, fair_turn};
use super::strict::{Looked, Taking};
use crate::Ledger;

/// Keys are read ahead until each consumer has this many messages available, which is what
/// [`fair_turn`] needs for its longest runs.
const AHEAD: u64 = 128;

impl Deliverer<'_> {
    /// Takes the available messages of a queue that is ordered by key, for a consumer or a request.
    pub(super) fn search_keys(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        max: u32,
        mut room: u64,
        consumer: Option<usize>,
    ) -> Search {
        let Some(queue) = self.queues.get(id) else { return Search::Nothing };
        let (consumers, below) = (queue.competing_consumers(), queue.redelivered_below(ledger));
        if self.available_by_key(id) < AHEAD * consumers as u64 {
            self.look_further(ledger, id);
        }
        let share = consumer.map_or(u64::MAX, |_| fair_turn(self.available_by_key(id), consumers));
        let selective = consumer.filter(|key| {
            self.consumers[*key].filter.is_some() || self.consumers[*key].declined.is_some()
        });
        let (mut found, mut left) = (Vec::new(), share.min(max.into()));
        let is_later = loop {
            let groups = self.queues.get_mut(id).and_then(|queue| queue.ready.groups_mut());
            let Some(groups) = groups.filter(|_| left > 0 && room > 0) else { break false };
            let next = groups.next_available(selective);
            let next = next.filter(|(priority, ..)| !groups.may_hide_higher(*priority));
            let Some((priority, first, len)) = next else {
                match self.look_further(ledger, id) {
                    Looked::More => continue,
                    looked => break looked == Looked::Later,
                }
            };
            let (again, alike) = groups.delivered_from(first);
            let of_one_term = if first < below { below - first } else { u64::MAX };
            let len = len.min(left).min(alike).min(of_one_term);
            match self.take_of_group(ledger, id, first, len, room, consumer) {
                Taking::Taken(run, cost) => {
                    left -= u64::from(run.len);
                    room = room.saturating_sub(cost);
                    let has_failed = self.queues.get(id).is_some_and(|it| it.has_failed(&run));
                    found.push(Found { run, redelivered: again || first < below || has_failed });
                }
                Taking::Unwanted => {
                    let groups = self.queues.get_mut(id).and_then(|queue| queue.ready.groups_mut());
                    let Some((groups, key)) = groups.zip(selective) else { break false };
                    groups.skip(key, priority, first);
                }
                Taking::Expired => {}
                Taking::Later => {
                    self.queues.read_ahead_from(ledger, id, first);
                    break true;
                }
            }
            self.turn.budget.add_steps(1);
            if self.turn.is_budget_spent() {
                self.queues.postpone_queue(id);
                break true;
            }
        };
        self.end_search(found, is_later)
    }

    fn available_by_key(&self, id: QueueId) -> u64 {
        let groups = self.queues.get(id).and_then(|queue| queue.ready.groups());
        groups.map_or(0, |groups| groups.available_by_key())
    }
}
