//! Finds results that would return to the statement that wrote them, also through other queries.
//!
//! Bindings and policies can change at any time, so every commit is checked against them. Computed
//! keys are known only then: a query remembers one for each input that it has reached.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_api::queries::QuerySemantics;
use isthmus_broker::Settings;
use isthmus_model::{Destination, QueueDef, QueueId};
use isthmus_query_protocol::{Endpoint, Format, Output, Plan};

use crate::query::Query;
use crate::results::{Tail, Unwritable};
use crate::routes::Routes;
use crate::sources::Source;
use crate::stored::{Key, Progress};
use crate::term::Term;
use crate::{Config, Error};

/// A computed key for each output, and each stream of any query's input that the output has reached.
pub(crate) type Samples = BTreeMap<(usize, QueueId), String>;

/// What a query reads and writes. The last output is its stream of rejected records.
pub(crate) struct Wiring {
    name: Arc<str>,
    sources: Vec<Source>,
    outputs: Vec<Output>,
}

impl Wiring {
    fn new(key: &Key, sources: Vec<Source>, mut outputs: Vec<Output>) -> Arc<Wiring> {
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
fn is_computed(output: &Output) -> bool {
    let is_routed =
        matches!(output.target, Some(Endpoint::Topic { .. } | Endpoint::Exchange { .. }));
    is_routed && output.has_key == Some(true)
}

/// A query in a [`Graph`].
struct Member {
    wiring: Arc<Wiring>,
    samples: Arc<Samples>,
    /// Legacy queries may have loops that their conditions end.
    is_guarded: bool,
}

impl Member {
    fn of(query: &Query, config: &Config, settings: &Settings) -> Option<Member> {
        let (key, mut live) = (&query.key, query.live.lock());
        let is_guarded = !live.stored.as_ref()?.definition.semantics.is_legacy();
        let table = settings.get(&key.progress())?;
        if live.wiring.as_ref().is_none_or(|(parsed, _)| !Arc::ptr_eq(parsed, table)) {
            let progress = Progress::of(settings, key)?;
            let wiring =
                Wiring::new(key, progress.sources(config, key).ok()?, progress.plan.outputs);
            live.wiring = Some((Arc::clone(table), wiring));
        }
        let wiring = Arc::clone(&live.wiring.as_ref()?.1);
        Some(Member { wiring, samples: Arc::clone(&live.samples), is_guarded })
    }
}

/// The indexes of a member and of one of its outputs.
type Statement = (usize, usize);

/// The queries of a virtual host. The first is the one that is checked.
struct Graph<'a> {
    config: &'a Config,
    routes: Routes<'a>,
    members: Vec<Member>,
    readers: BTreeMap<QueueId, Vec<Statement>>,
}

impl<'a> Graph<'a> {
    fn new(config: &'a Config, routes: Routes<'a>, members: Vec<Member>) -> Self {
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
    fn streams(&self, name: &str) -> Vec<QueueId> {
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
    fn reached(&self, output: &Output, key: &str) -> Vec<QueueId> {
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
            Some(Endpoint::Firehose { .. }) | None => Vec::new(),
        };
        queues.retain(|queue| self.readers.contains_key(queue));
        queues
    }

    /// The same for all results of a statement, as far as they are known.
    fn reached_by(&self, (member, at): Statement) -> Vec<QueueId> {
        let Member { wiring, samples, .. } = &self.members[member];
        let output = &wiring.outputs[at];
        if !is_computed(output) {
            return self.reached(output, "");
        }
        let keys = samples.iter().filter(|((of, _), _)| *of == at);
        keys.flat_map(|(_, key)| self.reached(output, key)).collect()
    }

    /// Describes a loop from the `reached` streams back to an output of the first query, if it
    /// includes a guarded query.
    fn find_loop(&self, output: usize, reached: Vec<QueueId>) -> Option<String> {
        let (mut open, mut seen) = (vec![(reached, BTreeSet::from([0]))], BTreeSet::new());
        while let Some((streams, passed)) = open.pop() {
            let is_guarded = passed.iter().any(|member: &usize| self.members[*member].is_guarded);
            for &statement in streams.iter().filter_map(|it| self.readers.get(it)).flatten() {
                if statement == (0, output) && is_guarded {
                    return Some(self.describe(output, &passed));
                }
                if seen.insert((statement, is_guarded)) {
                    let passed = passed.iter().copied().chain([statement.0]).collect();
                    open.push((self.reached_by(statement), passed));
                }
            }
        }
        None
    }

    fn describe(&self, output: usize, passed: &BTreeSet<usize>) -> String {
        let name =
            |member: &usize| format!(" through query '{}'", self.members[*member].wiring.name);
        format!(
            "feedback loop: what is written to `{}` returns{} to the statement that writes it; \
             change the target, the source's filter, or the binding, forward-to policy or \
             dead-letter target between them",
            self.members[0].wiring.outputs[output].table,
            passed.iter().skip(1).map(name).collect::<Vec<_>>().join(" and"),
        )
    }

    fn check(&self, output: usize) -> Result<(), Error> {
        self.find_loop(output, self.reached_by((0, output)))
            .map_or(Ok(()), |why| Err(Error::invalid(why)))
    }
}

impl Term {
    /// The other queries of a query's virtual host.
    fn neighbours(&self, key: &Key) -> Vec<Member> {
        let (settings, board) = (self.settings(), self.board.lock());
        let others =
            board.queries.values().filter(|it| it.key.vhost == key.vhost && it.key != *key);
        others.filter_map(|query| Member::of(query, &self.shared.config, &settings)).collect()
    }

    /// Fails if the query `key` would be in a loop with this plan. New legacy SQL is refused only if
    /// its loop would stop another query.
    pub(crate) async fn check_loops(
        &self,
        key: &Key,
        semantics: QuerySemantics,
        plan: &Plan,
        is_new_sql: bool,
    ) -> Result<(), Error> {
        if semantics.is_legacy() && !is_new_sql {
            return Ok(());
        }
        self.check_plan(key, plan, !semantics.is_legacy(), self.neighbours(key)).await
    }

    /// The same without other queries, for SQL that may replace any of them.
    pub(crate) async fn check_own_loops(&self, vhost: &str, plan: &Plan) -> Result<(), Error> {
        self.check_plan(&Key::new(vhost, ""), plan, true, Vec::new()).await
    }

    async fn check_plan(
        &self,
        key: &Key,
        plan: &Plan,
        is_guarded: bool,
        mut members: Vec<Member>,
    ) -> Result<(), Error> {
        let (config, mut routes) = (&self.shared.config, Routes::of(self, &key.vhost).await?);
        let sources = Source::of_trial(config, plan, "check")?;
        // Its buffers need not exist, so this copy of the topology gets some.
        for (source, id) in sources.iter().zip((0..u64::MAX).rev()) {
            let Some(binding) = &source.binding else { continue };
            let buffer = QueueDef::stream(Arc::clone(&source.stream));
            let declared = routes.topology.declare_system_queue(&key.vhost, buffer, QueueId(id));
            let bound = declared.and_then(|_| routes.topology.bind(&key.vhost, binding));
            bound
                .map_err(|error| Error::invalid(error.to_string()).of_table(&source.input.table))?;
        }
        let wiring = Wiring::new(key, sources, plan.outputs.clone());
        members.insert(0, Member { wiring, samples: Arc::default(), is_guarded });
        let graph = Graph::new(config, routes, members);
        (0..=plan.outputs.len()).try_for_each(|output| graph.check(output))
    }

    /// The results of a commit whose computed keys close a loop. Any other loop fails the query, which
    /// loses nothing.
    pub(crate) async fn looping_results(
        &self,
        query: &Query,
        tail: &Tail<'_>,
    ) -> Result<Unwritable, Error> {
        let (config, mut looping) = (&self.shared.config, Unwritable::new());
        let own = Member::of(query, config, &self.settings()).filter(|_| !tail.results.is_empty());
        let Some(own) = own else { return Ok(looping) };
        let members = std::iter::once(own).chain(self.neighbours(&query.key)).collect();
        let graph = Graph::new(config, Routes::of(self, &query.key.vhost).await?, members);
        let Member { wiring, samples, is_guarded } = &graph.members[0];
        let mut samples = Samples::clone(samples);
        samples.retain(|(_, stream), _| graph.readers.contains_key(stream));
        for (index, records) in &tail.results {
            let at = index.unwrap_or(wiring.outputs.len() - 1);
            let Some(output) = wiring.outputs.get(at) else { continue };
            if !is_computed(output) {
                is_guarded.then(|| graph.check(at)).transpose()?;
                continue;
            }
            let mut verdicts = BTreeMap::new();
            for (number, record) in records {
                let entry = verdicts.entry(graph.reached(output, record.key));
                let verdict = entry.or_insert_with_key(|reached| {
                    let found = graph.find_loop(at, reached.clone()).filter(|_| *is_guarded);
                    if found.is_none() {
                        samples.extend(reached.iter().map(|it| ((at, *it), record.key.to_owned())));
                    }
                    found
                });
                looping.extend(verdict.clone().map(|why| (*number, why)));
            }
        }
        query.live.lock().samples = Arc::new(samples);
        Ok(looping)
    }
}
