//! Executes [`StreamOp`]s, and refuses the commands that only ordinary queues support.

use std::sync::Arc;

use isthmus_model::stream::{
    PARTITION_ORDER, Partition, Publisher, StreamCommand, StreamOp, offset_of,
};
use isthmus_model::{
    Attach, AttachMode, Batch, Command, CommandError, ConsumerId, Credit, Destination, ManageOp,
    QueueId, Reply, SessionId, Table, Token, TopologyChange, Value,
};

use super::{StreamManager, check_name};
use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::QueueEffect;
use crate::dispatcher::routing::add_placement;
use crate::dispatcher::stats::Stop;
use crate::stream::{StreamRead, StreamReadResult};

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
        let result = self.try_stream_op(ledger, session, &stream, op);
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
        if let StreamOp::Partitions = op {
            return self.partitions(&vhost, name).map(Reply::Partitions);
        }
        let id = self.catalog.usable_queue(&self.sessions, session, name).map(|(id, _)| id);
        let id = id.map_err(|_| not_found(name, &vhost))?;
        self.catalog.ensure_policies(&self.turn, &mut self.queues, id);
        let stream = self.queues.stream_mut(id).ok_or_else(|| not_found(name, &vhost))?;
        match op {
            StreamOp::Append { batch, publisher } => {
                return self.stream_manager().append(session, id, &batch, publisher.as_ref());
            }
            StreamOp::OpenPublisher(consumer) => {
                self.stream_manager().open_publisher(session, id, name, consumer)?;
            }
            StreamOp::Describe => return Ok(Reply::Stream(Box::new(stream.describe(ledger, id)))),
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
            StreamOp::Partitions => {}
        }
        Ok(Reply::Ok)
    }

    /// The streams that an exchange is bound to, in the order of their partitions.
    ///
    /// # Errors
    /// If there is no such exchange.
    pub fn partitions(&self, vhost: &str, exchange: &str) -> Result<Vec<Partition>, CommandError> {
        let topology = self.catalog.topology();
        topology.exchange(vhost, exchange)?;
        let mut partitions = Vec::new();
        for binding in topology.bindings_from(vhost, exchange)? {
            if let Destination::Queue(stream) = &binding.destination
                && topology.queue(vhost, stream).is_ok_and(|entry| entry.def.is_stream())
            {
                let order = binding.arguments.get(PARTITION_ORDER).and_then(Value::as_i64);
                partitions.push((order.unwrap_or(i64::MAX), stream, &binding.routing_key));
            }
        }
        partitions.sort_unstable();
        let partition = |(_, stream, key): (_, &Arc<str>, &Arc<str>)| Partition {
            stream: Arc::clone(stream),
            routing_key: Arc::clone(key),
        };
        Ok(partitions.into_iter().map(partition).collect())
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
}

impl StreamManager<'_> {
    /// Appends the records that are no duplicates. The publisher's highest id is in the same entry.
    fn append(
        &mut self,
        session: SessionId,
        id: QueueId,
        batch: &Arc<Batch>,
        publisher: Option<&Publisher>,
    ) -> Result<Reply, CommandError> {
        let records = batch.records.len() as u32;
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
                    (0..*len).for_each(|_| self.stats.count_duplicate());
                }
                record += len;
            }
            stream.set_publisher(self.turn, id, name, highest);
        }
        let Some(queue) = self.queues.get_mut(id) else { return Ok(Reply::Number(None)) };
        let (first, mut placements) = (queue.next, Vec::new());
        for (record, len) in fresh.into_iter().filter(|(_, len)| *len > 0) {
            queue.accept(batch, record, len).into_iter().for_each(|placement| {
                add_placement(&mut placements, placement);
            });
        }
        let len = queue.next - first;
        self.stats.counters.published += u64::from(records);
        self.stats.counters.published_bytes += batch.body_bytes(0, records);
        let protocol = self.sessions.get(session).map_or(0, |session| session.protocol);
        self.stats.traffic.protocol(protocol).published += u64::from(records);
        self.stats.traffic.count_sent(self.sessions, session, Stop::Queue(id), len);
        if len > 0 {
            self.turn.log_routed(batch, placements, None, Vec::new());
            self.turn.proposals.after_next(QueueEffect::Ready { queue: id, first, len });
        }
        Ok(Reply::Number((len > 0).then(|| offset_of(first))))
    }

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
