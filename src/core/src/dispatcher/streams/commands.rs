//! Executes [`StreamOp`]s, and refuses the commands that only ordinary queues support.

use std::sync::Arc;

use isthmus_model::shards::Placed;
use isthmus_model::stream::{Publisher, StreamCommand, StreamOp, offset_of, sequence_of};
use isthmus_model::{
    Attach, AttachMode, Batch, Command, CommandError, ConsumerId, Credit, DiscardReason, ManageOp,
    QueueId, Reply, Sequence, SessionId, Table, Token, TopologyChange,
};

use super::{StreamManager, check_name};
use crate::dispatcher::Dispatcher;
use crate::dispatcher::ingress::Ingress;
use crate::dispatcher::queues::QueueEffect;
use crate::dispatcher::routing::{Admission, Arrival, add_placement};
use crate::dispatcher::stats::Stop;
use crate::stream::{Control, StreamRead, StreamReadResult};
use crate::{Ledger, Placement};

fn not_found(name: &str, vhost: &str) -> CommandError {
    CommandError::NotFound(format!("no stream '{name}' in vhost '{vhost}'"))
}

impl Dispatcher {
    /// Work for the threads that read streams. Each result goes to [`Dispatcher::stream_read`].
    pub fn take_stream_reads(&mut self) -> Vec<StreamRead> {
        std::mem::take(&mut self.consumers.reads.wanted)
    }

    /// A read of a stream has finished.
    pub fn stream_read(&mut self, ledger: &Ledger, result: StreamReadResult) {
        self.stream_manager().take_result(ledger, result);
    }

    pub(in crate::dispatcher) fn execute_stream_op(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        StreamCommand { token, stream, op }: StreamCommand,
    ) {
        let is_release = matches!(op, StreamOp::Release(_));
        let result = self.try_stream_op(ledger, session, &stream, op);
        if is_release {
            return self.sessions.answer(&mut self.turn, session, token, result);
        }
        // The answer may depend on what others did, such as the original of a duplicate.
        self.sessions.answer_committed(&mut self.turn, session, token, result);
    }

    fn try_stream_op(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        name: &Arc<str>,
        op: StreamOp,
    ) -> Result<Reply, CommandError> {
        let vhost = self.sessions.vhost_of(session)?;
        let id = self.catalog.usable_queue(&self.sessions, session, name).map(|(id, _)| id);
        let id = id.map_err(|_| not_found(name, &vhost))?;
        self.catalog.ensure_policies(&self.turn, &mut self.queues, id);
        let assigned = self.queues.get(id).map_or(1, |queue| queue.next);
        let recipient = self.catalog.recipient(&self.queues, id);
        let stream = self.queues.stream_mut(id).ok_or_else(|| not_found(name, &vhost))?;
        match op {
            StreamOp::Append { .. } | StreamOp::OpenPublisher(_)
                if stream.control.is_closed && recipient == id =>
            {
                return Err(CommandError::Precondition(format!(
                    "stream '{name}' is a closed shard whose super stream was deleted"
                )));
            }
            StreamOp::Append { batch, publisher } => {
                return self.ingress().append(session, id, recipient, &batch, publisher.as_ref());
            }
            StreamOp::OpenPublisher(consumer) => {
                self.stream_manager().open_publisher(session, id, name, consumer)?;
            }
            StreamOp::Describe => {
                return Ok(Reply::Stream(Box::new(stream.describe(ledger, id, assigned))));
            }
            StreamOp::History => {
                return Ok(Reply::History(Box::new(stream.history(ledger, id, assigned))));
            }
            StreamOp::QueryOffset(name) => {
                let next = stream.offsets.get(&name);
                return Ok(Reply::Number(next.and_then(|next| next.checked_sub(1))));
            }
            StreamOp::StoreOffset(name, offset) => {
                check_name(&stream.offsets, &name, "consumer")?;
                stream.set_offset(&mut self.turn, id, &name, Some(offset.saturating_add(1)));
            }
            StreamOp::ResetOffset(name, None) if stream.named.contains_key(&name) => {
                let text = format!("the offset '{name}' is in use: stop its consumers first");
                return Err(CommandError::Precondition(text));
            }
            StreamOp::ResetOffset(name, next) => {
                next.map_or(Ok(()), |_| check_name(&stream.offsets, &name, "consumer"))?;
                stream.set_offset(&mut self.turn, id, &name, next);
                self.stream_manager().follow_ledger(ledger, id);
                self.stream_manager().move_named(id, &name);
                self.queues.mark_dirty(id);
            }
            StreamOp::QueryPublisher(name) => {
                return Ok(Reply::Number(stream.publishers.get(&name).copied()));
            }
            StreamOp::ForgetPublisher(name) => {
                stream.set_publisher(&mut self.turn, id, &name, None)
            }
            StreamOp::SetMaxAge(age_ms_max) => {
                let control =
                    Control { age_ms_max: age_ms_max.map(|ms| ms.max(1)), ..stream.control };
                self.queues.set_stream_control(&mut self.turn, id, control);
            }
            StreamOp::Release(offset) => {
                stream.released = sequence_of(offset).min(assigned);
                self.queues.mark_dirty(id);
            }
            other => unreachable!("{other:?} is about a super stream"),
        }
        Ok(Reply::Ok)
    }

    /// The refusal of a command that would remove or hide messages of a stream.
    #[inline]
    pub(in crate::dispatcher) fn refuse_on_stream(
        &self,
        session: SessionId,
        command: &Command,
    ) -> Option<(Token, CommandError)> {
        let (token, name, what) = match command {
            Command::Take(take) => (take.token, &take.queue, "ReceiveMessage"),
            Command::ChangeLeases(change) => (change.token, &change.queue, "deleting messages"),
            Command::Enqueue(enqueue) if enqueue.each.iter().any(|each| each.delay_ms > 0) => {
                (enqueue.token, &enqueue.queue, "a delivery delay")
            }
            Command::Manage { token, op } => match op {
                ManageOp::Purge { queue } | ManageOp::PurgeAll { queue } => {
                    (*token, queue, "queue.purge")
                }
                ManageOp::Transfer(transfer) => (*token, &transfer.from, "moving messages"),
                _ => return None,
            },
            Command::Topology { token, change } => match change {
                TopologyChange::SetQueueAttributes { name, .. } => {
                    (*token, name, "setting attributes")
                }
                TopologyChange::HoldQueue { name } => (*token, name, "use as a subscription"),
                TopologyChange::DeleteExchange { name, .. } => {
                    return Some((*token, self.refuse_to_orphan_shards(session, name)?));
                }
                TopologyChange::DeleteQueue { name, .. } => {
                    return Some((*token, self.refuse_to_delete_shard(session, name)?));
                }
                _ => return None,
            },
            _ => return None,
        };
        let vhost = &self.sessions.get(session)?.vhost;
        self.queues.is_stream(self.catalog.topology().queue(vhost, name).ok()?.id).then(|| {
            let text = format!("{what} not supported by stream queue '{name}' in vhost '{vhost}'");
            (token, CommandError::NotImplemented(text))
        })
    }

    /// Shards without their exchange would be lost to Kinesis, and block the name of its stream.
    fn refuse_to_orphan_shards(&self, session: SessionId, name: &str) -> Option<CommandError> {
        self.catalog.topology().shard_routes(&self.sessions.get(session)?.vhost, name)?;
        Some(CommandError::Precondition(format!(
            "exchange '{name}' is a Kinesis stream: delete it as a super stream, with its shards"
        )))
    }

    /// Without an open shard, the records of its hash keys would have nowhere to go.
    fn refuse_to_delete_shard(&self, session: SessionId, name: &str) -> Option<CommandError> {
        let id = self.catalog.topology().queue(&self.sessions.get(session)?.vhost, name).ok()?.id;
        let of = self.catalog.open_shard_of(&self.queues, id)?;
        Some(CommandError::Precondition(format!(
            "stream '{name}' is an open shard of '{of}': delete that super stream, or merge the shard"
        )))
    }
}

impl Ingress<'_> {
    /// Appends the runs of a batch to their shards, and fills in their offsets.
    pub(crate) fn append_to_shards(
        &mut self,
        session: SessionId,
        batch: &Arc<Batch>,
        runs: &mut [Placed],
    ) {
        let (mut record, mut placements) = (0, Vec::with_capacity(runs.len()));
        for run in &mut *runs {
            if let Some(placement) =
                self.append_run(Arrival::Append, run.id, batch, record, run.len)
            {
                run.first = offset_of(placement.first);
                placements.push(placement);
            }
            record += run.len;
        }
        self.count_published(session, batch);
        self.turn.budget.add_steps(runs.len() as u64);
        if !placements.is_empty() {
            self.turn.log_routed(batch, placements, None, Vec::new());
        }
        for run in runs {
            self.show_to_readers(session, run.id, sequence_of(run.first), run.len.into());
        }
    }

    fn append_run(
        &mut self,
        arrival: Arrival,
        id: QueueId,
        batch: &Arc<Batch>,
        record: u32,
        len: u32,
    ) -> Option<Placement> {
        match self.router().admit(arrival, id, batch, record, len) {
            Admission::Admitted(all) if all.len == len => self.router().accept(batch, all),
            Admission::NoQueue => None,
            _ => unreachable!("no rule refuses a part of an append"),
        }
    }

    fn count_published(&mut self, session: SessionId, batch: &Batch) {
        let records = batch.records.len() as u32;
        self.stats.counters.published += u64::from(records);
        self.stats.counters.published_bytes += batch.body_bytes(0, records);
        let protocol = self.sessions.get(session).map_or(0, |session| session.protocol);
        self.stats.traffic.protocol(protocol).published += u64::from(records);
    }

    /// Lets the readers of a stream have messages once they are committed.
    fn show_to_readers(&mut self, session: SessionId, id: QueueId, first: Sequence, len: u64) {
        self.stats.traffic.count_sent(self.sessions, session, Stop::Queue(id), len);
        self.turn.proposals.after_next(QueueEffect::Ready { queue: id, first, len });
    }

    /// Appends the records that are no duplicates to `recipient`. The publisher's highest id is in the
    /// same entry. It stays with the stream `id`, since clients count per partition under one name.
    fn append(
        &mut self,
        session: SessionId,
        id: QueueId,
        recipient: QueueId,
        batch: &Arc<Batch>,
        publisher: Option<&Publisher>,
    ) -> Result<Reply, CommandError> {
        let records = batch.records.len() as u32;
        let arrival = publisher.map_or(Arrival::Append, |_| Arrival::NamedAppend);
        self.router().check_space(arrival, batch)?;
        let Some(stream) = self.queues.stream_mut(id) else { return Ok(Reply::Number(None)) };
        let mut fresh = vec![(0, records)];
        if let Some(Publisher { name, ids }) = publisher {
            check_name(&stream.publishers, name, "publisher")?;
            if ids.iter().map(|(_, len)| u64::from(*len)).sum::<u64>() != u64::from(records) {
                let text = format!("the publishing ids do not cover {records} messages");
                return Err(CommandError::Invalid(text));
            }
            let (mut highest, mut record) = (stream.publishers.get(name).copied(), 0);
            fresh.clear();
            for (publishing_id, len) in ids {
                if highest < Some(*publishing_id) {
                    highest = Some(*publishing_id);
                    fresh.push((record, *len));
                } else {
                    self.stats.count_discards(DiscardReason::Duplicate, (*len).into());
                }
                record += len;
            }
            stream.set_publisher(self.turn, id, name, highest);
        }
        let Some(queue) = self.queues.get(recipient) else { return Ok(Reply::Number(None)) };
        let (first, mut placements) = (queue.next, Vec::new());
        for (record, len) in fresh.into_iter().filter(|(_, len)| *len > 0) {
            if let Some(placement) = self.append_run(arrival, recipient, batch, record, len) {
                add_placement(&mut placements, placement);
            }
        }
        let len: u64 = placements.iter().map(|placement| u64::from(placement.len)).sum();
        self.count_published(session, batch);
        if len > 0 {
            self.turn.log_routed(batch, placements, None, Vec::new());
            self.show_to_readers(session, recipient, first, len);
        }
        Ok(Reply::Number((len > 0).then(|| offset_of(first))))
    }
}

impl StreamManager<'_> {
    /// Registers a publisher as a consumer without credit, so that it is told of a deletion.
    fn open_publisher(
        &mut self,
        session: SessionId,
        id: QueueId,
        name: &Arc<str>,
        consumer: ConsumerId,
    ) -> Result<(), CommandError> {
        let attach = Attach {
            token: Token::SILENT,
            consumer,
            queue: Arc::clone(name),
            mode: AttachMode::Browse,
            credit: Credit::UpTo { total: 0, drain: false },
            lease_ms: None,
            exclusive: false,
            look: true,
            no_local: false,
            filter: None,
            arguments: Table::default(),
            tag: Arc::default(),
        };
        self.consumer_manager().add_consumer(session, id, &attach, false)?;
        self.queues.stream_mut(id).into_iter().for_each(|stream| stream.open_publishers += 1);
        Ok(())
    }
}
