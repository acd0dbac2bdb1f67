//! What operators see of queries.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_api::queries::{QueryInputStatus, QueryState, QueryStatus};
use isthmus_query_protocol::Problem;

use crate::query::Query;
use crate::sources::Source;
use crate::store::Checkpoint;
use crate::stored::{Key, Progress};
use crate::term::Term;
use crate::{Error, Queries, convert, detached};

impl Queries {
    /// All queries, or those with this virtual host and name, in order.
    #[inline(never)]
    pub fn list<'a>(
        &'a self,
        vhost: Option<&'a str>,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<QueryStatus>, Error>> {
        Box::pin(async move {
            let term = self.term().await?;
            // An import has been answered before the service has seen it.
            term.follow_settings();
            let is_wanted = |query: &&Arc<Query>| {
                let Key { vhost: own_vhost, name: own_name } = &query.key;
                vhost.is_none_or(|it| *it == **own_vhost) && name.is_none_or(|it| *it == **own_name)
            };
            let wanted =
                Vec::from_iter(term.board.lock().queries.values().filter(is_wanted).cloned());
            let mut all = Vec::new();
            for query in wanted {
                let is_unknown = {
                    let live = query.live.lock();
                    live.stored.is_some() && !live.is_settled && live.retry_at.is_none()
                };
                if is_unknown {
                    let (term, query) = (Arc::clone(&term), Arc::clone(&query));
                    // The scheduler reports a failure.
                    detached(async move { query.settle(&term).await }).await.ok();
                }
                all.extend(term.status(&query).await);
            }
            term.check_leads().map(|()| all)
        })
    }
}

impl Term {
    async fn status(&self, query: &Query) -> Option<QueryStatus> {
        let key = &query.key;
        let (has_legacy_state, is_waiting) = {
            let live = query.live.lock();
            (self.has_legacy_state(key, &live), live.job.is_none() && live.is_wanted())
        };
        let why = || self.why_no_worker(has_legacy_state).or_else(|| self.why_no_room());
        let no_worker = is_waiting.then(why).flatten();
        let problem = |message| Problem { message, ..Problem::default() };
        let (mut status, checkpoint) = {
            let (board, live) = (self.board.lock(), query.live.lock());
            let (stored, at) = (live.stored.as_ref()?, live.checkpoint.clone().unwrap_or_default());
            let worker = live.job.as_ref().and_then(|token| board.jobs.get(token)?.1.as_ref());
            let (definition, paused) = (&stored.definition, stored.is_paused(live.restore));
            let (state, error) = match &live.error {
                _ if live.is_finished() => (QueryState::Finished, None),
                _ if paused => (QueryState::Paused, self.why_kept(key, stored).map(problem)),
                Some(error) => (QueryState::Failed, Some(error.clone())),
                None if live.is_open => (QueryState::Running, None),
                None => (QueryState::Waiting, no_worker.map(problem)),
            };
            let default_limit = self.shared.config.memory_limit_bytes;
            let status = QueryStatus {
                vhost: key.vhost.to_string(),
                name: key.name.to_string(),
                sql: definition.sql.clone(),
                semantics: definition.semantics,
                owner: definition.owner.clone(),
                paused,
                memory_limit_bytes: definition.memory_limit_bytes.unwrap_or(default_limit),
                state,
                error: error.map(convert::problem),
                worker: worker.and_then(|id| board.workers.get(id)).map(|it| it.name.clone()),
                restarts: live.restarts,
                lag: at.unsent,
                overtaken: 0,
                watermark_ms: at.watermark_ms,
                watermark_held_by: at.stall.clone().filter(|_| live.is_open).map(convert::stall),
                last_commit_ms: at.committed_ms,
                state_bytes: at.state_bytes,
                memory_bytes: if live.is_open { at.memory_bytes } else { 0 },
                counts: convert::counts(at.counts),
                counts_of_term: convert::counts(live.counts),
                inputs: Vec::new(),
                outputs: Vec::new(),
                rejected_stream: key.rejected_stream().to_string(),
            };
            (status, at)
        };
        let progress = Progress::of_sql(&self.settings(), key, &status.sql).unwrap_or_default();
        let sources = progress.sources(&self.shared.config, key);
        for source in sources.unwrap_or_default() {
            let (lag, overtaken) = self.unread(key, &source, &checkpoint).await.unzip();
            // A running query may have read them since its last commit.
            if !matches!(status.state, QueryState::Running | QueryState::Finished) {
                status.overtaken = status.overtaken.saturating_add(overtaken.unwrap_or(0));
            }
            status.lag = status.lag.saturating_add(lag.unwrap_or(0));
            status.inputs.push(QueryInputStatus { input: convert::input(source.input), lag });
        }
        status.outputs = progress.plan.outputs.into_iter().map(convert::output).collect();
        Some(status)
    }

    /// The records after the checkpoint that the source has, and those that retention has removed.
    pub(crate) async fn unread(
        &self,
        key: &Key,
        source: &Source,
        checkpoint: &Checkpoint,
    ) -> Option<(u64, u64)> {
        let positions = checkpoint.positions.get(&source.id)?;
        let client = self.client(&key.vhost).await.ok()?;
        let partitions = source.partitions(self, &client, &key.vhost).await.ok()?;
        let (mut lag, mut overtaken) = (0, 0);
        for partition in &partitions {
            let first = partition.held.first;
            let next = positions.get(&partition.id()).copied().unwrap_or(first);
            lag += partition.held.next.saturating_sub(next.max(first));
            overtaken += first.saturating_sub(next);
        }
        Some((lag, overtaken))
    }
}
