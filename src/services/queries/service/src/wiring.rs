//! Which statements write to the streams that queries read.
//!
//! Computed keys are known only at a commit, so a query remembers one for each input that it has reached.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_broker::Settings;
use isthmus_model::internal::firehose_buffer;
use isthmus_model::{Destination, QueueId};
use isthmus_query_protocol::{Endpoint, Format, Output};

use crate::Config;
use crate::query::Query;
use crate::routes::Routes;
use crate::sources::Source;
use crate::store::Checkpoint;
use crate::stored::{Key, Progress};
use crate::term::Term;

/// A computed key for each output, and each stream of any query's input that the output has reached.
pub(crate) type Samples = BTreeMap<(usize, QueueId), String>;

/// What a query reads and writes. The last output is its stream of rejected records.
pub(crate) struct Wiring {
    pub(crate) name: Arc<str>,
    pub(crate) sources: Vec<Source>,
    pub(crate) outputs: Vec<Output>,
}

impl Wiring {
    pub(crate) fn new(key: &Key, sources: Vec<Source>, mut outputs: Vec<Output>) -> Arc<Wiring> {
        let name = key.rejected_stream().to_string();
        let inputs: Option<Vec<_>> = outputs.iter().map(|output| output.inputs.clone()).collect();
        outputs.push(Output {
            table: name.clone(),
            target: Some(Endpoint::Stream { name }),
            format: Format::Json,
            columns: Vec::new(),
            has_key: Some(false),
            inputs: inputs.map(|inputs| inputs.concat()),
        });
        Arc::new(Wiring { name: Arc::clone(&key.name), sources, outputs })
    }
}

/// Whether the destination of a result depends on its computed key.
pub(crate) fn is_computed(output: &Output) -> bool {
    let is_routed =
        matches!(output.target, Some(Endpoint::Topic { .. } | Endpoint::Exchange { .. }));
    is_routed && output.has_key == Some(true)
}

/// A query in a [`Graph`].
pub(crate) struct Member {
    pub(crate) wiring: Arc<Wiring>,
    pub(crate) samples: Arc<Samples>,
    pub(crate) checkpoint: Option<Arc<Checkpoint>>,
}

impl Member {
    pub(crate) fn of(query: &Query, config: &Config, settings: &Settings) -> Option<Member> {
        let (key, mut live) = (&query.key, query.live.lock());
        live.stored.as_ref()?;
        let table = settings.get(&key.progress())?;
        if live.wiring.as_ref().is_none_or(|(parsed, _)| !Arc::ptr_eq(parsed, table)) {
            let progress = Progress::of(settings, key)?;
            let wiring =
                Wiring::new(key, progress.sources(config, key).ok()?, progress.plan.outputs);
            live.wiring = Some((Arc::clone(table), wiring));
        }
        let wiring = Arc::clone(&live.wiring.as_ref()?.1);
        let (samples, checkpoint) = (Arc::clone(&live.samples), live.checkpoint.clone());
        Some(Member { wiring, samples, checkpoint })
    }
}

/// The indexes of a member and of one of its outputs.
pub(crate) type Statement = (usize, usize);

/// The queries of a virtual host.
pub(crate) struct Graph<'a> {
    config: &'a Config,
    routes: Routes<'a>,
    pub(crate) members: Vec<Member>,
    pub(crate) readers: BTreeMap<QueueId, Vec<Statement>>,
}

impl<'a> Graph<'a> {
    pub(crate) fn new(config: &'a Config, routes: Routes<'a>, members: Vec<Member>) -> Self {
        let mut graph = Graph { config, routes, members, readers: BTreeMap::new() };
        for (member, Member { wiring, .. }) in graph.members.iter().enumerate() {
            for (input, source) in wiring.sources.iter().enumerate() {
                let reads = |at: &usize| {
                    wiring.outputs[*at].inputs.as_ref().is_none_or(|it| it.contains(&input))
                };
                for stream in graph.streams(&source.stream) {
                    let outputs = (0..wiring.outputs.len()).filter(reads);
                    graph.readers.entry(stream).or_default().extend(outputs.map(|at| (member, at)));
                }
            }
        }
        graph
    }

    /// The stream with this name, or else the partitions of the super stream.
    pub(crate) fn streams(&self, name: &str) -> Vec<QueueId> {
        let Routes { topology, vhost, .. } = &self.routes;
        let queue = |name: &str| topology.queue(vhost, name).ok();
        if let Some(stream) = queue(name).filter(|queue| queue.def.is_stream()) {
            return vec![stream.id];
        }
        if let Some(routes) = topology.shard_routes(vhost, name) {
            return routes.map.shards.iter().map(|shard| shard.id).collect();
        }
        let bindings = topology.bindings_from(vhost, name).into_iter().flatten();
        let bound = bindings.filter_map(|binding| match &binding.destination {
            Destination::Queue(name) => Some(queue(name)?.id),
            Destination::Exchange(_) => None,
        });
        bound.collect()
    }

    /// The streams that queries read, among those that a result with this key reaches.
    pub(crate) fn reached(&self, output: &Output, key: &str) -> Vec<QueueId> {
        let route = |exchange: &str, key: &str| self.routes.reached(exchange, key);
        let own = Some(key).filter(|key| !key.is_empty());
        let mut queues = match &output.target {
            Some(Endpoint::Stream { name }) => self.streams(name),
            Some(Endpoint::Queue { name }) => route("", name),
            Some(Endpoint::Exchange { name, routing_key }) => {
                route(name, own.unwrap_or(routing_key))
            }
            Some(Endpoint::Topic { name }) => {
                route(&self.config.topic_exchange, &(self.config.swap_topic)(own.unwrap_or(name)))
            }
            Some(Endpoint::Firehose { name }) => self.streams(&firehose_buffer(name)),
            None => Vec::new(),
        };
        queues.retain(|queue| self.readers.contains_key(queue));
        queues
    }

    /// The same for all results of a statement, as far as they are known.
    pub(crate) fn reached_by(&self, (member, at): Statement) -> Vec<QueueId> {
        let Member { wiring, samples, .. } = &self.members[member];
        let output = &wiring.outputs[at];
        if !is_computed(output) {
            return self.reached(output, "");
        }
        let keys = samples.iter().filter(|((of, _), _)| *of == at);
        keys.flat_map(|(_, key)| self.reached(output, key)).collect()
    }
}

impl Term {
    /// The queries of a virtual host, except the one with this name.
    pub(crate) fn members(&self, vhost: &str, except: Option<&str>) -> Vec<Member> {
        let (settings, board) = (self.settings(), self.board.lock());
        let is_wanted = |key: &Key| *key.vhost == *vhost && Some(&*key.name) != except;
        let queries = board.queries.values().filter(|query| is_wanted(&query.key));
        queries.filter_map(|query| Member::of(query, &self.shared.config, &settings)).collect()
    }
}
