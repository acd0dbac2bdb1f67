//! Fair queues: a group with a backlog does not keep the other groups waiting.
//!
//! While a queue has a backlog, the leader notes the groups of the messages that are sent to it. Every
//! second request then takes from the groups in turn. The others take from the front, so no message
//! starves. The notes are hints only: they are bounded, they are not logged, and a message that they
//! name may be gone.

use std::collections::{HashMap, VecDeque};

use isthmus_model::{Batch, QueueId, Record, Sequence};

use super::Dispatcher;
use super::strict::Taking;
use super::takes::Found;
use crate::Ledger;
use crate::groups::{GROUP_PROPERTY, number_of};

/// With fewer waiting messages a queue has no backlog, and keeps their order.
const BACKLOG_MIN: u64 = 30;

/// Runs that are noted for one queue: about 2 MB if each is of another group.
const RUNS_MAX: usize = 20_000;

/// Runs that are noted for one group, so that a busy group leaves room for others.
const GROUP_RUNS_MAX: usize = 256;

/// Runs that are looked at for one request.
const LOOKS_MAX: usize = 100;

/// The waiting messages of a queue, by group. Those without a group count as group 0.
#[derive(Debug, Default)]
pub(super) struct Fair {
    /// For each group in `line`: the first sequence and the end of each of its runs, in order.
    runs: HashMap<u32, VecDeque<(Sequence, Sequence)>>,
    line: VecDeque<u32>,
    len: usize,
    /// Whether the last request took from the groups.
    had_turn: bool,
}

impl Fair {
    fn note(&mut self, group: u32, sequence: Sequence) {
        if self.len == RUNS_MAX {
            return;
        }
        let runs = self.runs.entry(group).or_insert_with(|| {
            self.line.push_back(group);
            VecDeque::new()
        });
        if let Some((_, end)) = runs.back_mut().filter(|(_, end)| *end == sequence) {
            *end += 1;
        } else if runs.len() < GROUP_RUNS_MAX {
            runs.push_back((sequence, sequence + 1));
            self.len += 1;
        }
    }

    /// The first run of the group whose turn it is.
    fn next(&self) -> Option<(Sequence, Sequence)> {
        self.runs.get(self.line.front()?)?.front().copied()
    }

    /// Forgets that run up to `sequence`, and ends its group's turn.
    fn advance(&mut self, sequence: Sequence) {
        let Some(group) = self.line.pop_front() else { return };
        let runs = self.runs.entry(group).or_default();
        match runs.front_mut() {
            Some((first, end)) if sequence < *end => *first = sequence,
            _ => self.len -= usize::from(runs.pop_front().is_some()),
        }
        if runs.is_empty() {
            self.runs.remove(&group);
        } else {
            self.line.push_back(group);
        }
    }
}

impl Dispatcher {
    /// Notes the group of a durable message that was sent without a delay.
    pub(super) fn note_group(&mut self, id: QueueId, batch: &Batch, record: &Record, at: Sequence) {
        let queue = self.queues.get_mut(&id).filter(|queue| queue.ready.groups().is_none());
        let Some(queue) = queue else { return };
        if queue.ready.len() < BACKLOG_MIN {
            if let Some(leased) = queue.leased_if_any() {
                leased.fair = None;
            }
            return;
        }
        let encoding = self.options.encodings.get(batch.encoding);
        let group = encoding.and_then(|known| known.property(batch.head(record), GROUP_PROPERTY));
        if let Some(group) = group {
            queue.leased_mut().fair.get_or_insert_default().note(number_of(&group), at);
        } else if let Some(fair) = queue.leased_if_any().and_then(|leased| leased.fair.as_mut()) {
            fair.note(0, at);
        }
    }

    /// Takes messages from the groups if it is their turn, and subtracts them from `left` and `room`.
    pub(super) fn search_fairly(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        left: &mut u64,
        room: &mut u64,
    ) -> Vec<Found> {
        let mut found = Vec::new();
        let leased = self.queues.get_mut(&id).and_then(|queue| queue.leased_if_any());
        let Some(mut fair) = leased.and_then(|leased| leased.fair.take()) else { return found };
        fair.had_turn = !fair.had_turn;
        let committed = ledger.queue(id).map_or(0, |queue| queue.next);
        let share = (*left / fair.line.len().max(1) as u64).max(1);
        for _ in 0..if fair.had_turn { LOOKS_MAX } else { 0 } {
            let Some((from, end)) = fair.next().filter(|_| *left > 0 && *room > 0) else { break };
            let ready = self.queues.get(&id).and_then(|queue| queue.ready.fresh_from(from));
            let Some((first, len)) = ready.filter(|(first, _)| *first < end) else {
                // Those that are committed were taken by others. The rest is still to come.
                fair.advance(committed.max(from));
                continue;
            };
            self.budget.add_steps(1);
            let len = len.min(end - first).min(share).min(*left);
            match self.take_of_group(ledger, id, first, len, *room, None) {
                Taking::Taken(run, cost) => {
                    fair.advance(run.end());
                    *left -= u64::from(run.len);
                    *room = room.saturating_sub(cost);
                    self.counters.delivered += u64::from(run.len);
                    self.counters.delivered_bytes += run.body_bytes();
                    // It was sent in this term and has never left its place.
                    found.push(Found { run, redelivered: false });
                }
                Taking::Expired => fair.advance(first + 1),
                // A request causes one page to be read at most.
                Taking::Later | Taking::Unwanted => {
                    fair.advance(first);
                    break;
                }
            }
        }
        if let Some(queue) = self.queues.get_mut(&id).filter(|_| !fair.line.is_empty()) {
            queue.leased_mut().fair = Some(fair);
        }
        found
    }
}
