//! Tells a job which of its partitions other queries write to, and how far behind those are.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::stream::offset_of;
use isthmus_model::{Behaviour, CommandError, QueueId};
use isthmus_query_protocol::Upstream;

use crate::routes::Routes;
use crate::term::Term;
use crate::wiring::{Graph, Member};

/// How far a query and those before it have processed their inputs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    /// The time, and the member that is furthest behind.
    Behind(u64, usize),
    CaughtUp,
    /// Its input depends on its own results, so nothing may wait for it.
    Circular,
}

/// The queries of a virtual host at one moment.
struct Pipeline {
    writers: BTreeMap<QueueId, Vec<usize>>,
    /// The streams that each member reads, with its committed offsets.
    inputs: Vec<Vec<(QueueId, u64)>>,
    /// The reach of each member's own inputs, and then with those before it.
    own: Vec<Reach>,
    known: Vec<Option<Reach>>,
}

impl Pipeline {
    /// The writer that is furthest ahead counts: another one may be a paused older version.
    fn of_stream(&mut self, stream: QueueId) -> Option<(Reach, usize)> {
        let writers = self.writers.get(&stream)?.clone();
        writers.into_iter().map(|member| (self.of_member(member), member)).max()
    }

    fn of_member(&mut self, member: usize) -> Reach {
        if let Some(known) = self.known[member] {
            return known;
        }
        self.known[member] = Some(Reach::Circular);
        let mut reach = self.own[member];
        for (stream, _) in self.inputs[member].clone() {
            match self.of_stream(stream) {
                Some((Reach::Circular, _)) => return Reach::Circular,
                Some((before, _)) => reach = reach.min(before),
                None => {}
            }
        }
        self.known[member] = Some(reach);
        reach
    }
}

/// The streams that a member reads, with its committed offsets.
fn inputs(graph: &Graph<'_>, Member { wiring, checkpoint, .. }: &Member) -> Vec<(QueueId, u64)> {
    let mut inputs = Vec::new();
    for source in &wiring.sources {
        let positions = checkpoint.as_ref().and_then(|it| it.positions.get(&source.id));
        let offset = |id: QueueId| positions.and_then(|it| it.get(&id.0.to_string()).copied());
        let streams = graph.streams(&source.stream).into_iter();
        inputs.extend(streams.map(|id| (id, offset(id).unwrap_or(0))));
    }
    inputs
}

impl Term {
    /// The upstream query of each of these `streams` that has one. Look at their ends afterwards, or
    /// a query could seem to have caught up without its last results.
    pub(crate) async fn upstream(
        &self,
        vhost: &str,
        streams: &[QueueId],
    ) -> Result<BTreeMap<QueueId, Upstream>, CommandError> {
        let members = self.members(vhost, None);
        // A statement cannot read its own results, and the last output is for rejected records.
        if members.iter().map(|member| member.wiring.outputs.len() - 1).sum::<usize>() < 2 {
            return Ok(BTreeMap::new());
        }
        let graph = Graph::new(&self.shared.config, Routes::of(self, vhost).await?, members);
        let mut writers = BTreeMap::<_, Vec<_>>::new();
        for (at, member) in graph.members.iter().enumerate() {
            let outputs = 0..member.wiring.outputs.len();
            for stream in outputs.flat_map(|output| graph.reached_by((at, output))) {
                writers.entry(stream).or_default().push(at);
            }
        }
        if !streams.iter().any(|stream| writers.contains_key(stream)) {
            return Ok(BTreeMap::new());
        }
        let inputs = Vec::from_iter(graph.members.iter().map(|member| inputs(&graph, member)));
        let lags = self.shared.broker.inspect(move |leader| {
            let lags = |(id, offset): &(QueueId, u64)| {
                leader.ledger().queue(*id).is_some_and(|queue| offset_of(queue.next) > *offset)
            };
            (Vec::from_iter(inputs.iter().map(|own| own.iter().any(lags))), inputs)
        });
        let (lags, inputs) = lags.await.ok_or(CommandError::NotLeader)?;
        let waits = self.settings().is_enabled(Behaviour::PipelineDefaults);
        let own = graph.members.iter().zip(lags).enumerate().map(|(at, (member, lags))| {
            let committed = member.checkpoint.as_ref().map_or_else(Arc::default, Arc::clone);
            let is_behind = waits && !committed.is_finished && (lags || committed.unsent > 0);
            if is_behind { Reach::Behind(committed.complete_ms, at) } else { Reach::CaughtUp }
        });
        let known = vec![None; inputs.len()];
        let mut pipeline = Pipeline { writers, inputs, own: own.collect(), known };
        let describe = |stream: &QueueId| {
            let (complete_ms, member) = match pipeline.of_stream(*stream)? {
                (Reach::Behind(ms, member), _) => (Some(ms), member),
                (_, writer) => (None, writer),
            };
            let query = graph.members[member].wiring.name.to_string();
            Some((*stream, Upstream { query, complete_ms }))
        };
        Ok(streams.iter().filter_map(describe).collect())
    }
}
