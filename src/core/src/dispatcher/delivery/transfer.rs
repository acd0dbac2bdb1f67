//! Transfers messages between queues at an operator's request.
//!
//! Each request is one log entry, and each message is moved by one fact, so no failure can lose or
//! duplicate a message.

use std::sync::Arc;

use isthmus_model::internal::ERROR_HEADER;
use isthmus_model::{
    Annotations, Command, CommandError, IdMap, ManageOp, QueueId, Reply, Sequence, SessionId, Time,
    Token, Transfer,
};

use super::Deliverer;
use crate::dispatcher::queues::{Exit, Need, Queue};
use crate::dispatcher::routing::{Arrival, Move, Origin, Targets};
use crate::dispatcher::sessions::{Request, ResumeOn};
use crate::topology::{HOLDING_PREFIX, is_service_queue};
use crate::{Ledger, MessageRun, Part};

/// Bytes of messages that one request may write to the log anew. What is moved within the log is
/// only referred to.
const WRITTEN_BYTES_MAX: u64 = 64 << 20;

impl Deliverer<'_> {
    /// Moves or copies messages into another queue.
    pub(crate) fn transfer(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        transfer: Transfer,
    ) {
        let mark = self.turn.proposals.mark();
        let result = self.try_transfer(ledger, session, &transfer);
        let result = match result.transpose() {
            Some(result) => result.map(Reply::Messages),
            // The session is closing and cannot wait: its messages go back.
            None if self.sessions.get(session).is_none_or(|s| s.closing) => return,
            None => {
                let rest = Command::Manage { token, op: ManageOp::Transfer(transfer) };
                return self.sessions.suspend(
                    session,
                    Request::Command(rest),
                    ResumeOn::PagesLoaded,
                );
            }
        };
        self.sessions.follow_facts_since(self.turn, mark, session);
        self.sessions.answer_since(self.turn, mark, session, token, result);
    }

    /// Returns how many messages it has put into the other queue; `None` if pages must be read first.
    fn try_transfer(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        transfer: &Transfer,
    ) -> Result<Option<u64>, CommandError> {
        let (from, _) = self.catalog.usable_queue(self.sessions, session, &transfer.from)?;
        if transfer.copies && self.turn.quotas.is_reached(&self.sessions.vhost_of(session)?) {
            return Err(CommandError::Limit(isthmus_model::QUOTA_REACHED.to_owned()));
        }
        // Delayed messages return from the trash to their holding queue, and keep their due times.
        let stays_delayed = transfer.to.starts_with(HOLDING_PREFIX)
            && self.queues.get(from).and_then(Queue::trashed_from) == Some(&*transfer.to);
        let (to, to_name) = if stays_delayed {
            let id = self.catalog.searchable_queue(self.sessions, session, &transfer.to)?;
            (id, Arc::clone(&transfer.to))
        } else {
            self.catalog.usable_queue(self.sessions, session, &transfer.to)?
        };
        let to = self.catalog.recipient(self.queues, to);
        if from == to {
            let text = format!("the messages are in queue '{to_name}' already");
            return Err(CommandError::Invalid(text));
        }
        let parts = self.parts_of(ledger, from, transfer);
        let pages: IdMap<_, _> = parts.iter().filter_map(page_of).collect();
        match self.queues.pages.hold(&pages) {
            Need::Here => {}
            Need::Awaited => return Ok(None),
            Need::TooMuch => return Err(too_much()),
        }
        let mut runs = Vec::new();
        for part in parts {
            let mut at = part.first();
            while at < part.end() {
                let Some(rest) = self.find(ledger, from, at, part.end() - at) else { break };
                let Some(run) = self.queues.fetch(from, rest) else { return Ok(None) };
                at = run.end();
                runs.push(run);
            }
        }
        self.check_room(to, &runs)?;
        let origin_of = |run: &MessageRun| match self.queues.get(from) {
            _ if transfer.copies => Origin::Publisher,
            Some(queue) if queue.volatile().run(run.first).is_some() => Origin::Memory,
            _ => Origin::Log,
        };
        let runs: Vec<_> = runs.into_iter().map(|run| (origin_of(&run), run)).collect();
        let written = runs.iter().filter(|(origin, _)| *origin != Origin::Log);
        if written.map(|(_, run)| run.payload_bytes()).sum::<u64>() > WRITTEN_BYTES_MAX
            && runs.iter().map(|(_, run)| run.len).sum::<u32>() > 1
        {
            return Err(too_much());
        }
        let (exit, arrival, router) = (Exit::Transferred, Arrival::Transfer, self.router());
        let bytes = runs.iter().map(|(origin, run)| router.move_bytes(run, *origin, &[to])).sum();
        if !router.has_space(arrival, bytes) {
            return Err(CommandError::Limit(format!(
                "there is no disk space to store these messages in queue '{to_name}'; consume or \
                 purge messages, or add disk space"
            )));
        }
        if !transfer.copies {
            self.check_in(from, transfer);
        }
        // The reason no longer holds. Services remove it themselves.
        let is_unparked = transfer.redrives
            && self.queues.get(from).is_some_and(|queue| queue.is_parking())
            && !is_service_queue(&to_name);
        let mut count = 0;
        for (origin, run) in runs {
            let mut annotations = annotations_in(&to_name, &run);
            if is_unparked {
                annotations.headers.0.retain(|(name, _)| name != ERROR_HEADER);
            }
            if transfer.redrives {
                // The message ID is derived from it, so it must change with each redrive.
                let earliest = Time(annotations.redriven_at.map_or(0, |last| last.0 + 1));
                annotations.redriven_at = Some(self.turn.unix_time().max(earliest));
            }
            self.routing.keep_marked_for(self.queues, &mut annotations, from);
            let annotations = &Arc::new(annotations);
            for at in 0..run.len {
                let (first, record) = (run.first + u64::from(at), run.record + at);
                let run = &MessageRun { first, record, len: 1, ..run.clone() };
                let moved = Move {
                    queue: from,
                    run,
                    from: origin,
                    exit,
                    arrival,
                    annotations,
                    keeps: stays_delayed.then_some((run.enqueued_at, 0)),
                };
                let full = self.router().move_message(moved, Targets::of(to));
                assert!(full.is_empty(), "the room for all messages was checked");
                count += 1;
            }
        }
        Ok(Some(count))
    }

    fn find(&self, ledger: &Ledger, id: QueueId, first: Sequence, len: u64) -> Option<Part> {
        self.queues.get(id)?.find(ledger, first, len)
    }

    /// Where the messages are that are still there: for a move, still checked out.
    fn parts_of(&self, ledger: &Ledger, id: QueueId, transfer: &Transfer) -> Vec<Part> {
        let Some(queue) = self.queues.get(id) else { return Vec::new() };
        let mut parts = Vec::new();
        for named in transfer.messages.iter().filter(|named| named.queue == id) {
            let held = match &queue.checkouts {
                _ if transfer.copies => vec![(named.first, u64::from(named.len))],
                Some(checkouts) => checkouts.held(named.first, named.len, named.epoch),
                None => Vec::new(),
            };
            for (first, len) in held {
                let (mut at, end) = (first, first + len);
                while at < end {
                    let part = queue.find(ledger, at, end - at);
                    at = part.as_ref().map_or(at + 1, Part::end);
                    parts.extend(part);
                }
            }
        }
        parts
    }

    /// Ends the checkouts of messages that leave their queue.
    fn check_in(&mut self, id: QueueId, transfer: &Transfer) {
        for named in transfer.messages.iter().filter(|named| named.queue == id) {
            let Some(queue) = self.queues.get_mut(id) else { return };
            for checkout in queue.checkouts_mut().take(named.first, named.len, named.epoch) {
                self.consumer_manager().refund_credit(id, &checkout);
            }
        }
    }

    /// Refuses messages that would displace others, whatever the queue does when it is full.
    fn check_room(&mut self, id: QueueId, runs: &[MessageRun]) -> Result<(), CommandError> {
        let replaces = self.would_replace(id, runs);
        let Some(queue) = self.queues.get(id) else { return Ok(()) };
        let (room, messages) =
            (queue.room(), runs.iter().map(|run| u64::from(run.len)).sum::<u64>());
        let why = if messages > room.messages
            || runs.iter().map(MessageRun::body_bytes).sum::<u64>() > room.bytes
        {
            "is full"
        } else if replaces {
            "has a message with the same last-value key, which would be replaced"
        } else {
            return Ok(());
        };
        let text = format!("queue '{}' in vhost '{}' {why}", queue.def.name, queue.vhost);
        Err(CommandError::Precondition(text))
    }
}

fn too_much() -> CommandError {
    CommandError::Limit("these messages are too large to be moved together".to_owned())
}

fn page_of(part: &Part) -> Option<(crate::paging::PageKey, u64)> {
    match part {
        Part::Here(_) => None,
        Part::Paged(paged) => Some((paged.page.key, paged.page.bytes())),
    }
}

/// What is written beside the messages of a run in the queue `to`.
fn annotations_in(to: &str, run: &MessageRun) -> Annotations {
    let mut annotations = run.annotations_to_move();
    if let Some(death) = annotations.deaths.iter().find(|death| &*death.queue == to) {
        annotations.exchange = Some(Arc::clone(&death.exchange));
        annotations.routing_key = death.routing_keys.first().cloned();
    }
    annotations.recalled = false;
    annotations
}
