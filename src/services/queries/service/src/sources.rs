//! The inputs of a query: their partitions, the permissions that they need, and where they start.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_broker::topology::is_service_queue;
use isthmus_broker::{Access, Client, Leader, decide};
use isthmus_model::internal::firehose_buffer;
use isthmus_model::mqtt::Reserved;
use isthmus_model::shards::ShardRoutes;
use isthmus_model::stream::{self, Offset, StreamDescription};
use isthmus_model::{
    Action, BindingDef, CommandError, Destination, QueueId, Resource, SettingKey, SettingKind,
    Table, TopologyChange,
};
use isthmus_query_protocol::{Endpoint, Input, Plan, Start};

use crate::stored::{Hidden, Key, Progress, digest};
use crate::term::Term;
use crate::{Config, Error, buffers};

/// The most inputs of a query, and the most outputs.
pub(crate) const TABLES_MAX: usize = 64;

/// An input.
pub(crate) struct Source {
    /// Stays the same if the SQL changes elsewhere. Positions are stored under it.
    pub(crate) id: String,
    pub(crate) input: Input,
    /// The stream or super stream, or the buffer of a topic, exchange or delivery stream.
    pub(crate) stream: Arc<str>,
    /// What feeds the buffer.
    pub(crate) binding: Option<BindingDef>,
    is_preview: bool,
}

/// A stream that is all or part of a source, at one moment.
pub(crate) struct Partition {
    pub(crate) stream: Arc<str>,
    pub(crate) held: StreamDescription,
    /// The shards that are read before it.
    pub(crate) parents: Vec<QueueId>,
}

impl Partition {
    /// See [`isthmus_query_protocol::Partition::id`].
    pub(crate) fn id(&self) -> String {
        self.held.id.0.to_string()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.held.end == Some(self.held.next)
    }

    fn of(leader: &Leader<'_>, stream: &Arc<str>, id: QueueId) -> Option<Partition> {
        let held = leader.dispatcher().stream_status(leader.ledger(), id)?.description;
        Some(Partition { stream: Arc::clone(stream), held, parents: Vec::new() })
    }
}

/// Refuses the names of queues that belong to the broker's services.
pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    if is_service_queue(name) {
        let why = format!("'{name}' belongs to the broker; queries cannot use it");
        return Err(CommandError::Refused(why).into());
    }
    Ok(())
}

/// The streams of the stream or super stream `name`, parents first, and the shards of a super stream.
pub(crate) async fn find_streams(
    term: &Term,
    client: &Client,
    vhost: &Arc<str>,
    name: &Arc<str>,
) -> Result<(Vec<Partition>, Option<Arc<ShardRoutes>>), Error> {
    let broker = &term.shared.broker;
    let names = (Arc::clone(vhost), Arc::clone(name));
    let plain = broker.inspect(move |leader| {
        let id = leader.dispatcher().topology().queue(&names.0, &names.1).ok()?.id;
        Partition::of(leader, &names.1, id)
    });
    if let Some(partition) = plain.await.ok_or(CommandError::NotLeader)? {
        return Ok((vec![partition], None));
    }
    let routes = client.shards(name).await.map_err(|error| match error {
        CommandError::NotFound(_) => CommandError::NotFound(format!(
            "there is no stream or super stream '{name}' in vhost '{vhost}'; create it first"
        )),
        other => other,
    })?;
    let shards = Arc::clone(&routes);
    let partitions = broker.inspect(move |leader| {
        let all = shards.map.shards.iter().filter_map(|shard| {
            let parents = shard.parents.iter().filter_map(|number| shards.map.get(*number));
            let parents = parents.map(|parent| parent.id).collect();
            Some(Partition { parents, ..Partition::of(leader, &shard.stream, shard.id)? })
        });
        all.collect()
    });
    Ok((partitions.await.ok_or(CommandError::NotLeader)?, Some(routes)))
}

/// The stream that buffers the direct puts of the delivery stream `name`.
pub(crate) async fn find_delivery_stream(
    term: &Term,
    client: &Client,
    vhost: &Arc<str>,
    name: &str,
) -> Result<Vec<Partition>, Error> {
    if term
        .settings()
        .get(&SettingKey::of_vhost(SettingKind::DeliveryStream, vhost, name))
        .is_none()
    {
        return Err(Error::invalid(format!(
            "there is no delivery stream '{name}' in vhost '{vhost}'; create it first"
        )));
    }
    match find_streams(term, client, vhost, &firehose_buffer(name)).await {
        Err(Error::Broker(CommandError::NotFound(_))) => Err(Error::invalid(format!(
            "delivery stream '{name}' takes no direct puts; use its source stream"
        ))),
        found => Ok(found?.0),
    }
}

/// Fails unless the exchange exists.
pub(crate) async fn find_exchange(client: &Client, name: &Arc<str>) -> Result<(), Error> {
    if name.is_empty() {
        return Err(Error::invalid("the default exchange cannot be used; name a queue or stream"));
    }
    buffers::change(client, TopologyChange::LookUpExchange { name: Arc::clone(name) }).await
}

/// What identifies the source of an input.
pub(crate) fn origin(input: &Input) -> (&Endpoint, Option<Start>) {
    let has_history = matches!(input.source, Endpoint::Stream { .. } | Endpoint::Firehose { .. });
    (&input.source, has_history.then_some(input.start))
}

/// An id for the source of `input`. Two tables over one stream have a position each.
pub(crate) fn new_id(input: &Input, taken: &[String]) -> String {
    let what = serde_json::json!(origin(input));
    let mut ids = (0..=taken.len()).map(|count| digest(&format!("{what}{count}")));
    ids.find(|id| !taken.contains(id)).unwrap_or_default()
}

impl Progress {
    pub(crate) fn sources(&self, config: &Config, key: &Key) -> Result<Vec<Source>, Error> {
        Source::with_ids(config, &self.plan, self.ids.clone(), Hidden::Input, &key.name)
    }
}

impl Source {
    /// The sources of a check, or of the preview with this id.
    pub(crate) fn of_trial(config: &Config, plan: &Plan, id: &str) -> Result<Vec<Source>, Error> {
        Source::with_ids(config, plan, Vec::new(), Hidden::Preview, id)
    }

    /// The sources of `plan`. Their buffers are of the kind `hidden`, and belong to `query`.
    fn with_ids(
        config: &Config,
        plan: &Plan,
        mut ids: Vec<String>,
        hidden: Hidden,
        query: &str,
    ) -> Result<Vec<Source>, Error> {
        if plan.inputs.len().max(plan.outputs.len()) > TABLES_MAX {
            return Err(Error::invalid(format!(
                "a query has at most {TABLES_MAX} inputs and outputs"
            )));
        }
        for input in plan.inputs.iter().skip(ids.len()) {
            ids.push(new_id(input, &ids));
        }
        let source = |(input, id): (&Input, String)| {
            let buffer = hidden.stream(&id, query);
            let source = Source::new(config, input, id, buffer, hidden == Hidden::Preview);
            source.map_err(|error| error.of_table(&input.table))
        };
        plan.inputs.iter().zip(ids).map(source).collect()
    }

    fn new(
        config: &Config,
        input: &Input,
        id: String,
        mut stream: Arc<str>,
        is_preview: bool,
    ) -> Result<Source, Error> {
        let bound_to = match &input.source {
            Endpoint::Stream { name } => {
                check_name(name)?;
                stream = name.as_str().into();
                None
            }
            Endpoint::Topic { name }
                if Reserved::of_topic(name).is_some() || !(config.is_topic_filter)(name) =>
            {
                return Err(Error::invalid(format!(
                    "'{name}' must be an MQTT topic filter without a reserved prefix such as $SYS"
                )));
            }
            Endpoint::Topic { name } => {
                Some((Arc::clone(&config.topic_exchange), (config.swap_topic)(name).into()))
            }
            Endpoint::Exchange { name, routing_key } => {
                Some((name.as_str().into(), routing_key.as_str().into()))
            }
            Endpoint::Firehose { name } => {
                check_name(name)?;
                stream = firehose_buffer(name);
                None
            }
            Endpoint::Queue { .. } => return Err(Error::invalid("queues cannot be read")),
        };
        let binding = bound_to.map(|(source, routing_key)| BindingDef {
            source,
            destination: Destination::Queue(Arc::clone(&stream)),
            routing_key,
            arguments: Table::default(),
        });
        Ok(Source { id, input: input.clone(), stream, binding, is_preview })
    }

    pub(crate) fn delivery_stream(&self) -> Option<&str> {
        if let Endpoint::Firehose { name } = &self.input.source { Some(name) } else { None }
    }

    /// Checks that it exists and that `access` may read it. Its buffer need not exist.
    pub(crate) async fn check(
        &self,
        term: &Term,
        client: &Client,
        vhost: &Arc<str>,
        access: &mut dyn Access,
    ) -> Result<(), Error> {
        if self.delivery_stream().is_some() {
            self.permit(access, &[]).await?;
        }
        let checked = match &self.binding {
            None => match self.partitions(term, client, vhost).await {
                Ok(partitions) => return self.permit(access, &partitions).await,
                Err(error) => return Err(error),
            },
            Some(binding) => {
                self.permit(access, &[]).await?;
                find_exchange(client, &binding.source).await
            }
        };
        checked.map_err(|error| error.of_table(&self.input.table))
    }

    /// Checks that `access` may read these partitions.
    pub(crate) async fn permit(
        &self,
        access: &mut dyn Access,
        partitions: &[Partition],
    ) -> Result<(), Error> {
        let permitted = decide(access, |access| match (&self.binding, self.delivery_stream()) {
            (Some(BindingDef { source, routing_key, .. }), _) => {
                access.check(Action::Read, Resource::Exchange(source))?;
                access.check_topic(Action::Read, source, routing_key)
            }
            (_, Some(name)) => access.check(Action::Read, Resource::Queue(name)),
            _ => partitions
                .iter()
                .try_for_each(|it| access.check(Action::Read, Resource::Queue(&it.stream))),
        });
        permitted.await.map_err(|error| Error::from(error).of_table(&self.input.table))
    }

    /// Creates and binds its buffer, if it needs one.
    pub(crate) async fn provide(&self, client: &Client) -> Result<(), Error> {
        let Some(binding) = &self.binding else { return Ok(()) };
        buffers::declare(client, &self.stream, self.is_preview).await?;
        let bound = buffers::change(client, TopologyChange::Bind(binding.clone())).await;
        bound.map_err(|error| error.of_table(&self.input.table))
    }

    /// Removes the binding of a filter that was widened.
    pub(crate) async fn unbind_others(
        &self,
        term: &Term,
        client: &Client,
        vhost: &str,
    ) -> Result<(), Error> {
        let Some(own) = &self.binding else { return Ok(()) };
        let others: Vec<BindingDef> = {
            let topology = term.topology().await?;
            let all = topology.bindings_to(vhost, &own.destination).into_iter().flatten();
            all.filter(|other| other.routing_key != own.routing_key).cloned().collect()
        };
        for other in others {
            buffers::change(client, TopologyChange::Unbind(other)).await?;
        }
        Ok(())
    }

    /// Its partitions now, parents first.
    pub(crate) async fn partitions(
        &self,
        term: &Term,
        client: &Client,
        vhost: &Arc<str>,
    ) -> Result<Vec<Partition>, Error> {
        let found = match self.delivery_stream() {
            Some(name) => find_delivery_stream(term, client, vhost, name).await,
            None => find_streams(term, client, vhost, &self.stream).await.map(|found| found.0),
        };
        found.map_err(|error| error.of_table(&self.input.table))
    }

    /// Fails if its buffer has lost its binding, which goes with the exchange.
    pub(crate) async fn check_bound(&self, term: &Term, vhost: &Arc<str>) -> Result<(), Error> {
        let Some(binding) = &self.binding else { return Ok(()) };
        let (vhost, buffer) = (Arc::clone(vhost), binding.destination.clone());
        let is_bound = term.shared.broker.inspect(move |leader| {
            let bindings = leader.dispatcher().topology().bindings_to(&vhost, &buffer);
            bindings.is_ok_and(|mut all| all.next().is_some())
        });
        if is_bound.await.ok_or(CommandError::NotLeader)? {
            return Ok(());
        }
        let why = format!("exchange '{}' was deleted", binding.source);
        Err(Error::invalid(why).of_table(&self.input.table))
    }

    /// The offsets at which a new query starts, by partition.
    pub(crate) async fn start(
        &self,
        term: &Term,
        client: &Client,
        vhost: &Arc<str>,
    ) -> Result<BTreeMap<String, Offset>, Error> {
        let start = if self.binding.is_some() { Start::Earliest } else { self.input.start };
        let mut positions = BTreeMap::new();
        for partition in self.partitions(term, client, vhost).await? {
            let StreamDescription { first, next, .. } = partition.held;
            let offset = match start {
                Start::Earliest => first,
                Start::Latest => next,
                Start::Timestamp(ms) => {
                    let at = stream::Start::Time(ms.try_into().unwrap_or(i64::MAX));
                    let mut found = client.browse_stream(&partition.stream, at, 1, None).await?;
                    let found = found.next_if_any().await.map_err(CommandError::from)?;
                    found.map_or(next, |it| stream::offset_of(it.delivery().first))
                }
            };
            positions.insert(partition.id(), offset);
        }
        Ok(positions)
    }
}
