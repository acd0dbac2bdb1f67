//! Creating, resharding and deleting super streams. Each change is one log entry.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::shards::{
    NewSuperStream, OPEN_SHARDS_MAX, Shard, ShardMap, ShardRoutes, even_ranges,
};
use isthmus_model::stream::{PARTITION_ORDER, Partition};
use isthmus_model::{
    BindingDef, CommandError, Destination, ExchangeDef, ExchangeKind, QueueDef, QueueId, SessionId,
    SettingKey, SettingKind, Table, Value,
};

use super::{Catalog, Declarations, Declarer, TopologyEditor};
use crate::dispatcher::queues::Queues;
use crate::dispatcher::turn::check_nesting;
use crate::stream::Control;
use crate::{Fact, Ledger};

/// About how many bytes a shard has in the log.
const SHARD_BYTES: u64 = 200;

/// Steps that creating a partition counts for.
const PARTITION_STEPS: u64 = 8;

/// The longest name of a partition and the longest binding key, as in AMQP 0-9-1.
const NAME_BYTES_MAX: usize = 255;

fn precondition<T>(text: impl Into<String>) -> Result<T, CommandError> {
    Err(CommandError::Precondition(text.into()))
}

impl Catalog {
    /// The streams that an exchange is bound to, with the partition order and the key of each binding.
    /// Those without an order come last.
    pub(crate) fn bound_streams(
        &self,
        vhost: &str,
        exchange: &str,
    ) -> Result<Vec<(Option<i64>, QueueId, Partition)>, CommandError> {
        self.topology.exchange(vhost, exchange)?;
        let bound = self.topology.bindings_from(vhost, exchange)?.filter_map(|binding| {
            let Destination::Queue(name) = &binding.destination else { return None };
            let entry = self.topology.queue(vhost, name).ok().filter(|e| e.def.is_stream())?;
            let order = binding.arguments.get(PARTITION_ORDER).and_then(Value::as_i64);
            let (stream, routing_key) = (Arc::clone(name), Arc::clone(&binding.routing_key));
            Some((order, entry.id, Partition { stream, routing_key }))
        });
        let mut bound: Vec<_> = bound.filter(|(_, id, _)| !self.is_dying(*id)).collect();
        bound.sort_unstable_by(|(a, _, one), (b, _, other)| {
            (a.is_none(), a, one).cmp(&(b.is_none(), b, other))
        });
        Ok(bound)
    }

    /// The stored shards of a super stream, or those that its partitions stand for.
    pub(crate) fn shard_routes(
        &self,
        vhost: &str,
        name: &str,
    ) -> Result<Arc<ShardRoutes>, CommandError> {
        if let Some(stored) = self.topology.shard_routes(vhost, name) {
            return Ok(Arc::clone(stored));
        }
        let missing =
            || CommandError::NotFound(format!("no super stream '{name}' in vhost '{vhost}'"));
        let exchange = self.topology.exchange(vhost, name).map_err(|_| missing())?;
        if exchange.kind != ExchangeKind::Direct || !exchange.durable || name.is_empty() {
            return Err(missing());
        }
        let (mut bound, mut seen) = (self.bound_streams(vhost, name)?, BTreeSet::new());
        bound.retain(|(order, id, _)| order.is_some() && seen.insert(*id));
        // Some clients declare the exchange without the argument.
        if bound.is_empty() && !exchange.is_super_stream() {
            return Err(missing());
        }
        let ranges = (0..).zip(even_ranges(bound.len()));
        let shards = ranges.zip(bound).map(|((number, range), (_, id, partition))| Shard {
            id,
            stream: partition.stream,
            ..Shard::new(name, number, range, 0)
        });
        Ok(Arc::new(ShardRoutes::new(ShardMap { shards: shards.collect(), ..ShardMap::default() })))
    }

    /// The same, without closed shards whose streams were deleted.
    pub(crate) fn shards(
        &self,
        queues: &Queues,
        vhost: &str,
        name: &str,
    ) -> Result<Arc<ShardRoutes>, CommandError> {
        let routes = self.shard_routes(vhost, name)?;
        let exists = |shard: &Shard| queues.contains(shard.id) && !self.is_dying(shard.id);
        if routes.map.shards.iter().all(exists) {
            return Ok(routes);
        }
        let mut map = routes.map.clone();
        map.shards.retain(exists);
        Ok(Arc::new(ShardRoutes::new(map)))
    }

    /// The queue that gets the messages addressed to `id`: itself, or the successor of a closed shard.
    #[inline]
    pub(crate) fn recipient(&self, queues: &Queues, id: QueueId) -> QueueId {
        let closed = queues.get(id).filter(|queue| queue.is_closed());
        closed.map_or(id, |queue| self.topology.recipient(&queue.vhost, id))
    }

    /// The super stream that routes hash keys to this stream, if any.
    pub(crate) fn open_shard_of<'q>(&self, queues: &'q Queues, id: QueueId) -> Option<&'q str> {
        let queue = queues.get(id)?;
        let stream = queue.stream().filter(|stream| !stream.control.is_closed)?;
        let name = stream.shard_of.as_deref()?;
        self.topology.shard_routes(&queue.vhost, name)?.contains(id).then_some(name)
    }
}

impl TopologyEditor<'_> {
    /// Takes over the stored shards, at the beginning of a term.
    pub(super) fn recover_shards(&mut self, ledger: &Ledger) {
        for (key, value) in ledger.settings().of_kind(SettingKind::ShardMap) {
            if let Some(map) = ShardMap::from_table(value) {
                self.route_to_shards(&key.vhost, &key.name, map);
            }
        }
    }

    fn route_to_shards(&mut self, vhost: &str, name: &Arc<str>, map: ShardMap) {
        for shard in &map.shards {
            if let Some(stream) = self.queues.get_mut(shard.id).and_then(|q| q.stream_mut()) {
                stream.shard_of = Some(Arc::clone(name));
            }
        }
        self.catalog.topology.set_shard_routes(vhost, name, ShardRoutes::new(map));
    }

    /// Stores a checked map whose streams exist, and applies it to them.
    fn store_shards(
        &mut self,
        vhost: &Arc<str>,
        name: &Arc<str>,
        mut map: ShardMap,
    ) -> Result<(), CommandError> {
        map.version += 1;
        for shard in &mut map.shards {
            shard.id = self.catalog.topology.queue(vhost, &shard.stream)?.id;
            let control = Control { age_ms_max: map.retention_ms, is_closed: !shard.is_open() };
            self.catalog.ensure_policies(self.turn, self.queues, shard.id);
            self.queues.set_stream_control(self.turn, shard.id, control);
        }
        let key = SettingKey::of_vhost(SettingKind::ShardMap, vhost, name);
        let fact = Fact::Setting { key, value: Some(Arc::new(map.to_table())) };
        self.turn.proposals.add(fact, SHARD_BYTES * map.shards.len() as u64);
        self.turn.budget.add_steps(map.shards.len() as u64);
        self.route_to_shards(vhost, name, map);
        Ok(())
    }
}

impl Declarations<'_> {
    /// Creates an exchange, its partitions and their bindings; or nothing.
    pub(crate) fn create_super_stream(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        vhost: &Arc<str>,
        name: &Arc<str>,
        NewSuperStream { def, partitions, shards }: NewSuperStream,
    ) -> Result<(), CommandError> {
        if self.catalog.topology.exchange(vhost, name).is_ok() {
            return Err(CommandError::Locked(format!(
                "a super stream or exchange '{name}' exists"
            )));
        }
        let open = shards.as_ref().map_or(partitions.len(), |map| map.open().len());
        if !(1..=OPEN_SHARDS_MAX).contains(&open) {
            return precondition(format!("a super stream needs 1 to {OPEN_SHARDS_MAX} partitions"));
        }
        if let Some(map) = &shards {
            map.check().or_else(precondition)?;
            if !map.shards.iter().map(|s| &s.stream).eq(partitions.iter().map(|p| &p.stream)) {
                return precondition("the shards and the partitions must be the same streams");
            }
        }
        self.check_new_partitions(ledger, vhost, &def, &partitions)?;
        self.declare_exchange(vhost, ExchangeDef::super_stream(Arc::clone(name)))?;
        for (at, partition) in partitions.into_iter().enumerate() {
            let order = shards.as_ref().map_or(at as i64, |map| map.shards[at].number.into());
            self.add_partition(ledger, session, (vhost, name), &def, order, partition)?;
        }
        self.topology_editor().record_super_stream_creator(session, vhost, name);
        let Some(map) = shards else { return Ok(()) };
        self.topology_editor().store_shards(vhost, name, ShardMap { version: 0, ..map })
    }

    /// Replaces the shards of a super stream, and creates the streams of new ones.
    pub(crate) fn set_shards(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        vhost: &Arc<str>,
        name: &Arc<str>,
        map: ShardMap,
    ) -> Result<(), CommandError> {
        let before = self.catalog.shards(self.queues, vhost, name)?;
        let before = &before.map;
        let streams: BTreeSet<_> = map.shards.iter().map(|shard| &shard.stream).collect();
        let is_stale = map.version != before.version
            || before.shards.iter().any(|shard| !streams.contains(&shard.stream))
            || map.shards.iter().any(|s| s.id != QueueId(0) && !self.queues.contains(s.id));
        if is_stale {
            let text = format!("the shards of '{name}' have changed meanwhile: try again");
            return Err(CommandError::Locked(text));
        }
        map.check().or_else(precondition)?;
        let keeps = |old: &Shard| {
            map.get(old.number).is_some_and(|new| {
                (&new.stream, &new.range) == (&old.stream, &old.range)
                    && (old.is_open() || !new.is_open())
            })
        };
        // Definitions that are imported bring the ranges of partitions that exist already.
        if before.version > 0 && !before.shards.iter().all(keeps) {
            return precondition("a shard cannot be reopened, or get other hash keys");
        }
        let is_foreign = |shard: &&Shard| {
            self.catalog.open_shard_of(self.queues, shard.id).is_some_and(|of| *of != **name)
        };
        if let Some(shard) = before.shards.iter().find(is_foreign) {
            return precondition(format!("'{}' is a shard of another stream", shard.stream));
        }
        let known: BTreeSet<_> = before.shards.iter().map(|shard| &shard.stream).collect();
        let new: Vec<_> = map.shards.iter().filter(|s| !known.contains(&s.stream)).collect();
        // New shards get the arguments of the others, such as a size limit.
        let last = before.shards.last().and_then(|shard| self.queues.get(shard.id));
        let def = last.map_or_else(|| QueueDef::stream(Arc::default()), |q| (*q.def).clone());
        let partitions: Vec<_> = new.iter().map(|shard| shard.partition()).collect();
        self.check_new_partitions(ledger, vhost, &def, &partitions)?;
        for (shard, partition) in new.into_iter().zip(partitions) {
            let order = shard.number.into();
            self.add_partition(ledger, session, (vhost, name), &def, order, partition)?;
        }
        self.topology_editor().store_shards(vhost, name, map)
    }

    /// Deletes a super stream with its partitions, if all of them are among `permitted`.
    pub(crate) fn delete_super_stream(
        &mut self,
        vhost: &Arc<str>,
        name: &str,
        permitted: &[Arc<str>],
    ) -> Result<(), CommandError> {
        let routes = self.catalog.shards(self.queues, vhost, name)?;
        let permitted: BTreeSet<_> = permitted.iter().collect();
        for shard in &routes.map.shards {
            if !permitted.contains(&shard.stream) {
                let text = format!("the partitions of '{name}' have changed meanwhile: try again");
                return Err(CommandError::Locked(text));
            }
            if self.catalog.open_shard_of(self.queues, shard.id).is_some_and(|of| of != name) {
                return precondition(format!("'{}' is a shard of another stream", shard.stream));
            }
        }
        self.topology_editor().delete_exchange(vhost, name, false)?;
        routes.map.shards.iter().for_each(|shard| self.topology_editor().remove_queue(shard.id));
        Ok(())
    }

    /// Checks everything that could make [`Declarations::add_partition`] fail.
    fn check_new_partitions(
        &self,
        ledger: &Ledger,
        vhost: &Arc<str>,
        def: &QueueDef,
        partitions: &[Partition],
    ) -> Result<(), CommandError> {
        check_nesting(&def.arguments)?;
        if !def.is_stream() {
            return precondition("the partitions of a super stream must be streams");
        }
        super::declarations::check_stream(def, Declarer::Client)?;
        crate::dedup::DedupOptions::of(&def.arguments).or_else(precondition)?;
        let mut names = BTreeSet::new();
        for Partition { stream, routing_key } in partitions {
            if self.catalog.topology.queue(vhost, stream).is_ok() {
                let text = format!("there is already a queue named '{stream}'");
                return Err(CommandError::Locked(text));
            }
            if stream.len().max(routing_key.len()) > NAME_BYTES_MAX {
                return precondition(format!(
                    "the name or the key of partition '{stream}' exceeds {NAME_BYTES_MAX} bytes"
                ));
            }
            if !names.insert(stream) {
                return precondition(format!("two partitions are named '{stream}'"));
            }
            crate::topology::check_client_queue_name(stream)?;
        }
        match partitions.last() {
            Some(last) => self.check_queue_limit(ledger, vhost, &last.stream, partitions.len()),
            None => Ok(()),
        }
    }

    fn add_partition(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        (vhost, exchange): (&Arc<str>, &Arc<str>),
        def: &QueueDef,
        order: i64,
        Partition { stream, routing_key }: Partition,
    ) -> Result<(), CommandError> {
        self.turn.budget.add_steps(PARTITION_STEPS);
        let def = QueueDef { name: Arc::clone(&stream), ..def.clone() };
        self.declare_queue(ledger, vhost, def, Declarer::Client)?;
        let binding = BindingDef {
            source: Arc::clone(exchange),
            destination: Destination::Queue(stream),
            routing_key,
            arguments: Table(vec![(PARTITION_ORDER.to_owned(), Value::Int(order))]),
        };
        self.add_binding(session, vhost, binding).map(drop)
    }
}
