//! Purging queues, over several turns if there is much to drop.

use isthmus_model::{DiscardReason, QueueId, Reply, Sequence, SessionId, Token};

use super::Dispatcher;
use super::commands::{GoesOn, Request};
use crate::Ledger;

/// A purge in progress.
#[derive(Debug)]
pub(super) struct PurgeProgress {
    token: Token,
    queue: QueueId,
    /// Messages from this sequence on stay: they came later.
    end: Sequence,
    /// Messages dropped so far.
    count: u64,
    /// Whether messages go that somebody has taken or that are not visible yet.
    takes_all: bool,
    /// Whether it has waited for messages that were on their way through the log.
    has_waited: bool,
}

impl Dispatcher {
    /// Drops every ready message of a queue, or every message if it `takes_all`.
    pub(super) fn purge(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        queue: &str,
        takes_all: bool,
    ) {
        match self.usable_queue(session, queue) {
            Ok((queue, _)) => {
                let end = self.queues.get(&queue).map_or(0, |queue| queue.next);
                let (count, has_waited) = (0, false);
                let purge = PurgeProgress { token, queue, end, count, takes_all, has_waited };
                let purge = Box::new(purge);
                match takes_all {
                    true => self.go_on_purging_all(ledger, session, purge),
                    false => self.go_on_purging(ledger, session, purge),
                }
            }
            Err(error) => self.answer_committed(ledger, session, token, Err(error)),
        }
    }

    /// Drops as many messages as one turn may, and the rest later. Finding each run takes time, and
    /// there are many where messages came one by one or with changing priorities.
    pub(super) fn go_on_purging(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        mut purge: Box<PurgeProgress>,
    ) {
        if purge.takes_all {
            return self.go_on_purging_all(ledger, session, purge);
        }
        let (id, mark) = (purge.queue, self.proposals.mark());
        let all_at_once = self.sessions.get(&session).is_none_or(|s| s.closing);
        while let Some(queue) = self.queues.get(&id) {
            let range = queue.ready.peek_below(purge.end);
            if range.is_none() && queue.held_dead_letters().0 == 0 {
                break;
            }
            if self.has_gathered_enough() && !all_at_once {
                self.follow_facts_since(mark, session);
                self.note_figures(id);
                return self.go_on_later(session, Request::Purge(purge), GoesOn::NextTurn);
            }
            let Some(queue) = self.queues.get_mut(&id) else { break };
            let (first, len) = if let Some(range) = range {
                let Some(part) = queue.find(ledger, range.first, range.len) else {
                    panic!("queue {id}: message {} is ready and nowhere", range.first);
                };
                queue.ready.take(range.priority, part.len());
                queue.ready_bytes -= part.body_bytes();
                (range.first, part.len())
            } else {
                let Some(sequence) = queue.pop_held_dead_letter(Sequence::MAX) else { break };
                (sequence, 1)
            };
            self.budget.add_steps(1);
            purge.count += len;
            self.count_discards(DiscardReason::Purged, len);
            self.remove_messages(id, first, len);
        }
        self.follow_facts_since(mark, session);
        self.note_figures(id);
        let PurgeProgress { token, count, .. } = *purge;
        self.answer_committed(ledger, session, token, Ok(Reply::Messages(count)));
    }

    /// As [`Dispatcher::go_on_purging`], whoever has the messages. What is on its way through the log is
    /// dropped once it has arrived.
    fn go_on_purging_all(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        mut purge: Box<PurgeProgress>,
    ) {
        let (id, mark) = (purge.queue, self.proposals.mark());
        let all_at_once = self.sessions.get(&session).is_none_or(|s| s.closing);
        let (count, is_all) = self.drop_some_below(ledger, id, purge.end, all_at_once);
        purge.count += count;
        self.count_discards(DiscardReason::Purged, count);
        self.follow_facts_since(mark, session);
        self.note_figures(id);
        let queue = self.queues.get(&id);
        let are_under_way = queue.is_some_and(|queue| {
            queue.pending > 0 || queue.rare().is_some_and(|rare| rare.returning > 0)
        });
        if !all_at_once && (!is_all || (are_under_way && !purge.has_waited)) {
            if is_all {
                purge.has_waited = true;
                self.follow_newest_entry(session);
            }
            return self.go_on_later(session, Request::Purge(purge), GoesOn::NextTurn);
        }
        self.forget_all_answers(ledger, id);
        self.mark_dirty(id);
        let PurgeProgress { token, count, .. } = *purge;
        self.answer_committed(ledger, session, token, Ok(Reply::Messages(count)));
    }
}
