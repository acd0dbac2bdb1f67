//! What operators see of queries.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_query_protocol::{Counts, Input, Output, Problem};
use serde::Serialize;

use crate::query::Query;
use crate::sources::Source;
use crate::store::Checkpoint;
use crate::stored::{Hidden, Key, Progress};
use crate::term::Term;
use crate::{Error, Queries, detached};

/// What a query is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It has no worker yet, or is starting.
    Waiting,
    /// A worker runs it.
    Running,
    /// It is paused, has no owner, or was restored from a backup.
    Paused,
    /// It has failed and made no progress since. It is being retried.
    Failed,
    /// It has read its bounded inputs.
    Finished,
}

impl State {
    /// As the API writes it.
    pub fn name(self) -> &'static str {
        match self {
            State::Waiting => "waiting",
            State::Running => "running",
            State::Paused => "paused",
            State::Failed => "failed",
            State::Finished => "finished",
        }
    }
}

/// An input, and how much of it is not committed.
#[derive(Clone, Debug, Serialize)]
pub struct InputStatus {
    /// The table.
    #[serde(flatten)]
    pub input: Input,
    /// `None` if its source is missing.
    pub lag: Option<u64>,
}

/// A query at one moment.
#[derive(Clone, Debug, Serialize)]
pub struct Status {
    /// Its virtual host.
    pub vhost: String,
    /// Its name.
    pub name: String,
    /// Its statements.
    pub sql: String,
    /// Whose permissions it has.
    pub owner: Option<String>,
    /// Whether it is paused, for whatever reason.
    pub paused: bool,
    /// The limit in effect.
    pub memory_limit_bytes: u64,
    /// What it is doing.
    pub state: State,
    /// Why it has failed, or why there is no worker.
    pub error: Option<Problem>,
    /// The name of its worker.
    pub worker: Option<String>,
    /// Jobs that have failed or lost their worker under this leader.
    pub restarts: u64,
    /// Records of all inputs that are not committed.
    pub lag: u64,
    /// The watermark of the last commit.
    pub watermark_ms: Option<i64>,
    /// When that was.
    pub last_commit_ms: Option<u64>,
    /// The size of the stored state.
    pub state_bytes: u64,
    /// The memory of its process at the last commit.
    pub memory_bytes: u64,
    /// Since it was created.
    pub counts: Counts,
    /// Since this node has led.
    #[serde(skip)]
    pub counts_of_term: Counts,
    /// Empty until an imported query has started.
    pub inputs: Vec<InputStatus>,
    /// The same.
    pub outputs: Vec<Output>,
    /// Where its rejected records go.
    pub rejected_stream: String,
}

impl Queries {
    /// All queries, or those with this virtual host and name, in order.
    #[inline(never)]
    pub fn list<'a>(
        &'a self,
        vhost: Option<&'a str>,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<Status>, Error>> {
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
    async fn status(&self, query: &Query) -> Option<Status> {
        let (key, no_worker) = (&query.key, self.why_no_worker());
        let (mut status, checkpoint) = {
            let (board, live) = (self.board.lock(), query.live.lock());
            let (stored, at) = (live.stored.as_ref()?, live.checkpoint.clone().unwrap_or_default());
            let worker = live.job.as_ref().and_then(|token| board.jobs.get(token)?.1.as_ref());
            let (definition, paused) = (&stored.definition, stored.is_paused(live.restore));
            let (state, error) = match &live.error {
                _ if live.is_finished() => (State::Finished, None),
                _ if paused => (State::Paused, None),
                Some(error) => (State::Failed, Some(error.clone())),
                None if live.is_open => (State::Running, None),
                None => {
                    let problem = |message| Problem { message, ..Problem::default() };
                    (State::Waiting, no_worker.map(problem))
                }
            };
            let default_limit = self.shared.config.memory_limit_bytes;
            let status = Status {
                vhost: key.vhost.to_string(),
                name: key.name.to_string(),
                sql: definition.sql.clone(),
                owner: definition.owner.clone(),
                paused,
                memory_limit_bytes: definition.memory_limit_bytes.unwrap_or(default_limit),
                state,
                error,
                worker: worker.and_then(|id| board.workers.get(id)).map(|it| it.name.clone()),
                restarts: live.restarts,
                lag: 0,
                watermark_ms: at.watermark_ms,
                last_commit_ms: at.committed_ms,
                state_bytes: at.state_bytes,
                memory_bytes: if live.is_open { at.memory_bytes } else { 0 },
                counts: at.counts,
                counts_of_term: live.counts,
                inputs: Vec::new(),
                outputs: Vec::new(),
                rejected_stream: key.rejected_stream().to_string(),
            };
            (status, at)
        };
        let plan = Progress::plan_of(&self.settings(), key, &status.sql).unwrap_or_default();
        let sources = Source::of_plan(&self.shared.config, &plan, Hidden::Input, &key.name);
        for source in sources.unwrap_or_default() {
            let lag = self.lag(key, &source, &checkpoint).await;
            status.lag += lag.unwrap_or(0);
            status.inputs.push(InputStatus { input: source.input, lag });
        }
        status.outputs = plan.outputs;
        Some(status)
    }

    async fn lag(&self, key: &Key, source: &Source, checkpoint: &Checkpoint) -> Option<u64> {
        let positions = checkpoint.positions.get(&source.id)?;
        let client = self.client(&key.vhost).await.ok()?;
        let partitions = source.partitions(self, &client, &key.vhost).await.ok()?;
        let lags = partitions.iter().map(|partition| {
            let next = positions.get(&partition.id()).copied().unwrap_or(0);
            partition.held.next.saturating_sub(next.max(partition.held.first))
        });
        Some(lags.sum())
    }
}
