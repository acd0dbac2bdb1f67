//! Taking messages from the groups of a fair queue in turn.

use isthmus_model::QueueId;

use super::Deliverer;
use super::deliver::Found;
use super::strict::Taking;
use crate::Ledger;

/// Runs that are looked at for one request.
const LOOKS_MAX: usize = 100;

impl Deliverer<'_> {
    /// Takes messages from the groups if it is their turn, and subtracts them from `left` and `room`.
    pub(crate) fn search_fairly(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        left: &mut u64,
        room: &mut u64,
    ) -> Vec<Found> {
        let mut found = Vec::new();
        let leased = self.queues.get_mut(id).and_then(|queue| queue.leased_if_any());
        let Some(mut fair) = leased.and_then(|leased| leased.fair.take()) else { return found };
        let has_turn = fair.begin_request();
        let committed = ledger.queue(id).map_or(0, |queue| queue.next);
        let share = (*left / fair.groups().max(1) as u64).max(1);
        for _ in 0..if has_turn { LOOKS_MAX } else { 0 } {
            let Some((from, end)) = fair.next().filter(|_| *left > 0 && *room > 0) else { break };
            let ready = self.queues.get(id).and_then(|queue| queue.ready.fresh_from(from));
            let Some((first, len)) = ready.filter(|(first, _)| *first < end) else {
                // Those that are committed were taken by others. The rest is still to come.
                fair.advance(committed.max(from));
                continue;
            };
            self.turn.budget.add_steps(1);
            let len = len.min(end - first).min(share).min(*left);
            match self.take_of_group(ledger, id, first, len, *room, None) {
                Taking::Taken(run, cost) => {
                    fair.advance(run.end());
                    *left -= u64::from(run.len);
                    *room = room.saturating_sub(cost);
                    self.stats.counters.delivered += u64::from(run.len);
                    self.stats.counters.delivered_bytes += run.body_bytes();
                    // It was sent in this term, and is among the new messages.
                    let redelivered = self.queues.get(id).is_some_and(|it| it.has_failed(&run));
                    found.push(Found { run, redelivered });
                }
                Taking::Expired => fair.advance(first + 1),
                // A request causes one page to be read at most.
                Taking::Later | Taking::Unwanted => {
                    fair.advance(first);
                    break;
                }
            }
        }
        if let Some(queue) = self.queues.get_mut(id).filter(|_| fair.groups() > 0) {
            queue.leased_mut().fair = Some(fair);
        }
        found
    }
}
