//! Tells a job which of its partitions other queries write to, and how far behind those are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_model::stream::offset_of;
use isthmus_model::{CommandError, QueueId};
use isthmus_query_protocol::{Commit, Delay, PUNCTUAL_MS, Upstream};

use crate::routes::Routes;
use crate::store::Checkpoint;
use crate::term::Term;
use crate::wiring::{Graph, Member};

/// Every commit stores them.
const DELAYS_MAX: usize = 16;

impl Checkpoint {
    /// Its delays once `commit` is stored.
    pub(crate) fn delays_after(&self, commit: &Commit, now_ms: u64) -> Vec<Delay> {
        let mut delays = self.delays.clone();
        let waiting = self.committed_ms.filter(|_| self.unsent > 0);
        let from_ms = commit.oldest_ms.into_iter().chain(waiting).min().unwrap_or(now_ms);
        let last = delays.last_mut().filter(|last| last.until_ms >= Some(from_ms));
        let is_delayed = now_ms.saturating_sub(from_ms) > PUNCTUAL_MS;
        match last {
            Some(last) if is_delayed || waiting.is_some() => {
                *last = Delay { from_ms: from_ms.min(last.from_ms), until_ms: Some(now_ms) };
            }
            _ if is_delayed => delays.push(Delay { from_ms, until_ms: Some(now_ms) }),
            _ => {}
        }
        delays.split_off(delays.len().saturating_sub(DELAYS_MAX))
    }
}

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
    writers: BTreeMap<QueueId, BTreeSet<usize>>,
    /// The streams that each member reads, with its committed offsets.
    inputs: Vec<Vec<(QueueId, u64)>>,
    /// The reach of each member's own inputs, and then with those before it.
    own: Vec<Reach>,
    known: Vec<Option<Reach>>,
}

impl Pipeline {
    /// The writer that is furthest behind, with its reach.
    fn of_stream(&mut self, stream: QueueId) -> Option<(Reach, usize)> {
        let writers = self.writers.get(&stream)?.clone();
        let all = writers.into_iter().map(|member| (self.of_member(member), member));
        all.min_by_key(|(reach, _)| (*reach != Reach::Circular, *reach))
    }

    /// The members whose results reach `stream`, directly or through others.
    fn before(&self, stream: QueueId) -> BTreeSet<usize> {
        let (mut found, mut streams) = (BTreeSet::new(), vec![stream]);
        while let Some(stream) = streams.pop() {
            for member in self.writers.get(&stream).into_iter().flatten() {
                if found.insert(*member) {
                    streams.extend(self.inputs[*member].iter().map(|(input, _)| *input));
                }
            }
        }
        found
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
        let mut writers = BTreeMap::<_, BTreeSet<_>>::new();
        for (at, member) in graph.members.iter().enumerate() {
            let outputs = 0..member.wiring.outputs.len();
            for stream in outputs.flat_map(|output| graph.reached_by((at, output))) {
                writers.entry(stream).or_default().insert(at);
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
        let own = graph.members.iter().zip(lags).enumerate().map(|(at, (member, lags))| {
            let committed = member.checkpoint.as_ref().map_or_else(Arc::default, Arc::clone);
            let is_behind = !committed.is_finished && (lags || committed.unsent > 0);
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
            let delays = (pipeline.writers[stream].len() > 1).then(|| {
                let before = pipeline.before(*stream).into_iter();
                let past = before.filter_map(|member| graph.members[member].checkpoint.as_ref());
                let current = complete_ms.map(|from_ms| Delay { from_ms, until_ms: None });
                past.flat_map(|checkpoint| checkpoint.delays.clone()).chain(current).collect()
            });
            Some((*stream, Upstream { query, complete_ms, delays }))
        };
        Ok(streams.iter().filter_map(describe).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_is_one_delay_and_punctual_commits_add_none() {
        let mut checkpoint = Checkpoint::default();
        let commits = [(10, 11), (20, 100), (60, 101), (101, 102), (200, 210)];
        for (oldest_s, now_s) in commits {
            let commit = Commit { oldest_ms: Some(oldest_s * 1_000), ..Commit::default() };
            checkpoint.delays = checkpoint.delays_after(&commit, now_s * 1_000);
        }
        let delays = checkpoint.delays.iter().map(|it| (it.from_ms, it.until_ms));
        assert!(delays.eq([(20_000, Some(101_000)), (200_000, Some(210_000))]));
    }
}
