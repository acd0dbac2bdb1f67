//! Finds results that would return to the statement that wrote them, also through other queries.
//!
//! Bindings and policies can change at any time, so every commit is checked against them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_model::{QueueDef, QueueId};
use isthmus_query_protocol::Plan;

use crate::Error;
use crate::query::Query;
use crate::results::{Tail, Unwritable};
use crate::routes::Routes;
use crate::sources::Source;
use crate::stored::Key;
use crate::term::Term;
use crate::wiring::{Graph, Member, Samples, Wiring, is_computed};

/// The first member is the query that is checked.
impl Graph<'_> {
    /// Describes a loop from the `reached` streams back to an output of the first query.
    fn find_loop(&self, output: usize, reached: Vec<QueueId>) -> Option<String> {
        let (mut open, mut seen) = (vec![(reached, BTreeSet::from([0]))], BTreeSet::new());
        while let Some((streams, passed)) = open.pop() {
            for &statement in streams.iter().filter_map(|it| self.readers.get(it)).flatten() {
                if statement == (0, output) {
                    return Some(self.describe(output, &passed));
                }
                if seen.insert(statement) {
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
    /// Fails if the query `key` would be in a loop with this plan.
    pub(crate) async fn check_loops(&self, key: &Key, plan: &Plan) -> Result<(), Error> {
        let others = self.members(&key.vhost, Some(&key.name));
        self.check_plan(key, plan, others).await
    }

    /// The same without other queries, for SQL that may replace any of them.
    pub(crate) async fn check_own_loops(&self, vhost: &str, plan: &Plan) -> Result<(), Error> {
        self.check_plan(&Key::new(vhost, ""), plan, Vec::new()).await
    }

    async fn check_plan(
        &self,
        key: &Key,
        plan: &Plan,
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
        members.insert(0, Member { wiring, samples: Arc::default(), checkpoint: None });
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
        let others = self.members(&query.key.vhost, Some(&query.key.name));
        let members = std::iter::once(own).chain(others).collect();
        let graph = Graph::new(config, Routes::of(self, &query.key.vhost).await?, members);
        let Member { wiring, samples, .. } = &graph.members[0];
        let mut samples = Samples::clone(samples);
        samples.retain(|(_, stream), _| graph.readers.contains_key(stream));
        for (index, records) in &tail.results {
            let at = index.unwrap_or(wiring.outputs.len() - 1);
            let Some(output) = wiring.outputs.get(at) else { continue };
            if !is_computed(output) {
                graph.check(at)?;
                continue;
            }
            let mut verdicts = BTreeMap::new();
            for (number, record) in records {
                let entry = verdicts.entry(graph.reached(output, record.key));
                let verdict = entry.or_insert_with_key(|reached| {
                    let found = graph.find_loop(at, reached.clone());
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
