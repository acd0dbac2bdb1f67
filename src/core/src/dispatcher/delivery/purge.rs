//! Purging queues, over several turns if there is much to drop.

use std::iter::successors;
use std::sync::Arc;

use isthmus_model::{DiscardReason, QueueId, Reply, Sequence, SessionId, Table, Token};

use super::Deliverer;
use crate::Ledger;
use crate::dispatcher::queues::{Exit, Removal};
use crate::dispatcher::sessions::{Request, ResumeOn};
use crate::dispatcher::topology::NewItem;
use crate::leases::Lease;
use crate::trash_record::IS_LOST;

const PURGED: Exit = Exit::Discarded(DiscardReason::Purged);

/// A purge in progress.
#[derive(Debug)]
pub(crate) struct PurgeProgress {
    token: Token,
    queue: QueueId,
    /// Messages from this sequence on stay: they came later.
    end: Sequence,
    /// Messages dropped so far.
    count: u64,
    /// Whether in-flight and invisible messages are purged too.
    takes_all: bool,
    /// Whether it has waited for messages that were on their way through the log.
    has_waited: bool,
    /// The record for the trash, until the first message creates its item.
    record: Option<Table>,
    trash: Option<NewItem>,
}

impl Deliverer<'_> {
    /// Drops every ready message of a queue, or every message if it `takes_all`.
    pub(crate) fn purge(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        queue: &str,
        takes_all: bool,
    ) {
        match self.catalog.usable_queue(self.sessions, session, queue) {
            Ok((queue, _)) => {
                let end = self.queues.get(queue).map_or(0, |queue| queue.next);
                let (count, has_waited) = (0, false);
                let (mut record, trash) = (self.catalog.take_trash_record(session), None);
                let mut declarations = self.declarations();
                // An earlier cut must not keep what is purged permanently.
                match record.take_if(|it| takes_all || it.get(IS_LOST).is_some()) {
                    Some(record) => declarations.topology_editor().begin_cut(queue, record),
                    None => declarations.topology_editor().end_cut(queue),
                }
                let purge = PurgeProgress {
                    token,
                    queue,
                    end,
                    count,
                    takes_all,
                    has_waited,
                    record,
                    trash,
                };
                let purge = Box::new(purge);
                match takes_all {
                    true => self.continue_purge_all(ledger, session, purge),
                    false => self.continue_purge(ledger, session, purge),
                }
            }
            Err(error) => self.sessions.answer_committed(self.turn, session, token, Err(error)),
        }
    }

    /// Drops as many messages as one turn may, and the rest later. Finding each run takes time, and
    /// there are many where messages came one by one or with changing priorities.
    pub(crate) fn continue_purge(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        mut purge: Box<PurgeProgress>,
    ) {
        if purge.takes_all {
            return self.continue_purge_all(ledger, session, purge);
        }
        let (id, mark) = (purge.queue, self.turn.proposals.mark());
        let facts = self.turn.proposals.facts_len();
        let all_at_once = self.sessions.get(session).is_none_or(|s| s.closing);
        let mut hidden_from = 0;
        while let Some(queue) = self.queues.get(id) {
            let range = queue.ready.peek_below(purge.end);
            // RabbitMQ 4.3 also purges the messages that wait for a retry.
            let leased = queue.leased().filter(|_| range.is_none() && queue.follows_4_3());
            let delayed = leased.and_then(|leased| {
                let hidden = &leased.hidden;
                successors(hidden.next_from(hidden_from), |run| hidden.next_from(run.end()))
                    .take_while(|run| run.first < purge.end)
                    .find(|run| run.lease.epoch == Lease::NOBODY)
            });
            if range.is_none() && delayed.is_none() && queue.held_dead_letters().0 == 0 {
                break;
            }
            if self.turn.is_budget_spent() && !all_at_once {
                self.sessions.follow_facts_since(self.turn, mark, session);
                self.stats.update_queue(self.turn, self.queues, id);
                return self.sessions.suspend(session, Request::Purge(purge), ResumeOn::NextTurn);
            }
            let Some(queue) = self.queues.get_mut(id) else { break };
            let (first, len) = if let Some(range) = range {
                let Some(part) = queue.find(ledger, range.first, range.len) else {
                    panic!("queue {id}: message {} is ready and nowhere", range.first);
                };
                queue.ready.take(range.priority, part.len());
                queue.ready_bytes -= part.body_bytes();
                (range.first, part.len())
            } else if let Some(run) = delayed {
                let len = run.len.min(purge.end - run.first);
                let Some(part) = queue.find(ledger, run.first, len) else {
                    panic!("queue {id}: message {} is delayed and nowhere", run.first);
                };
                queue.leased_mut().hidden.take_out(run.first, part.len());
                hidden_from = run.first + part.len();
                (run.first, part.len())
            } else {
                let Some(sequence) = queue.pop_held_dead_letter(Sequence::MAX) else { break };
                (sequence, 1)
            };
            self.turn.budget.add_steps(1);
            purge.count += len;
            let is_logged = self.move_to_trash(&mut purge, first, len);
            let removal = Removal { is_logged, ..PURGED.of(id, first, len) };
            self.queues.remove_messages(self.turn, self.stats, removal);
        }
        if let Some(effect) = purge.trash.take().and_then(|trash| trash.finish(self.turn)) {
            self.queues.apply(ledger, effect);
        }
        self.sessions.follow_facts_since(self.turn, mark, session);
        self.stats.update_queue(self.turn, self.queues, id);
        self.finish_purge(session, &purge, facts);
    }

    /// Keeps a run of messages if the purge uses the trash. Returns whether that has also logged its
    /// removal from the queue.
    fn move_to_trash(&mut self, purge: &mut PurgeProgress, first: Sequence, len: u64) -> bool {
        let uses_trash = purge.record.is_some() || purge.trash.is_some();
        let Some(queue) = self.queues.get(purge.queue).filter(|_| uses_trash) else { return false };
        let transient = queue.volatile().slice(first, len);
        if transient.is_some() && queue.is_memory_only() {
            return false;
        }
        if let Some(record) = purge.record.take() {
            let (vhost, name) = (Arc::clone(&queue.vhost), Arc::clone(&queue.def.name));
            purge.trash = self.declarations().topology_editor().open_trash(&vhost, &name, record);
        }
        let Some(trash) = &mut purge.trash else { return false };
        let is_stored = transient.is_none();
        match transient {
            Some(run) => trash.add_transient(self.turn, run),
            None => trash.add(self.turn, purge.queue, first, len),
        }
        is_stored
    }

    /// As [`Deliverer::continue_purge`], including in-flight messages. Uncommitted ones are dropped
    /// once they are committed.
    fn continue_purge_all(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        mut purge: Box<PurgeProgress>,
    ) {
        let (id, mark) = (purge.queue, self.turn.proposals.mark());
        let facts = self.turn.proposals.facts_len();
        let all_at_once = self.sessions.get(session).is_none_or(|s| s.closing);
        let (count, is_all) = self.drop_some_below(ledger, id, purge.end, PURGED, all_at_once);
        purge.count += count;
        self.sessions.follow_facts_since(self.turn, mark, session);
        self.stats.update_queue(self.turn, self.queues, id);
        let queue = self.queues.get(id);
        let are_under_way = queue.is_some_and(|queue| {
            queue.pending > 0 || queue.rare().is_some_and(|rare| rare.returning > 0)
        });
        if !all_at_once && (!is_all || (are_under_way && !purge.has_waited)) {
            if is_all {
                purge.has_waited = true;
                self.sessions.follow_newest_entry(self.turn, session);
            }
            return self.sessions.suspend(session, Request::Purge(purge), ResumeOn::NextTurn);
        }
        self.queues.forget_all_answers(self.turn, ledger, id);
        self.queues.mark_dirty(id);
        self.finish_purge(session, &purge, facts);
    }

    /// `facts` is how many the next entry had before the last step.
    fn finish_purge(&mut self, session: SessionId, purge: &PurgeProgress, facts: usize) {
        let PurgeProgress { token, queue, count, .. } = *purge;
        self.declarations().topology_editor().end_cut(queue);
        if let Some(queue) = self.queues.get(queue) {
            let is_logged = self.turn.proposals.facts_len() > facts;
            self.catalog.report_purge(self.turn, session, (queue, count), is_logged);
        }
        self.sessions.answer_committed(self.turn, session, token, Ok(Reply::Messages(count)));
    }
}
