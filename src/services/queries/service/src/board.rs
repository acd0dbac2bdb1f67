//! Which worker has which job. A job stays with its worker until it ends, or the worker does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{SettingKey, Table};
use isthmus_query_protocol::Problem;
use tokio::time::Instant;

use crate::job::{Job, Subject};
use crate::query::Query;
use crate::stored::Key;
use crate::term::Term;
use crate::trials::Trial;

/// A worker that has not polled for this long loses its jobs.
const LOST_AFTER: Duration = Duration::from_secs(10);

/// A worker that has not polled for this long gets no new jobs. A poll lasts up to 2 s.
const SILENT_AFTER: Duration = Duration::from_secs(4);

/// A new leader waits this long for workers to reconnect, or the first would get all queries.
const GATHER_FOR: Duration = Duration::from_secs(1);

/// The user of a worker (`None` for the local one), and the id that it has chosen.
pub(crate) type WorkerId = (Option<Arc<str>>, String);

pub(crate) struct Worker {
    pub(crate) name: String,
    pub(crate) queries_max: u32,
    pub(crate) converts_state: bool,
    pub(crate) seen: Instant,
    pub(crate) seen_ms: u64,
    /// The tokens of its jobs.
    pub(crate) queries: Vec<String>,
    pub(crate) trials: Vec<String>,
}

impl Worker {
    pub(crate) fn runs(&self, has_legacy_state: bool) -> bool {
        self.converts_state || !has_legacy_state
    }

    fn room(&self) -> usize {
        (self.queries_max as usize).saturating_sub(self.queries.len())
    }
}

/// How a job has ended.
#[derive(Clone)]
pub(crate) enum Outcome {
    /// It is complete, or no longer wanted.
    Stopped,
    /// Its worker is gone.
    Lost,
    Failed(Problem),
}

#[derive(Default)]
pub(crate) struct Board {
    pub(crate) queries: BTreeMap<Key, Arc<Query>>,
    pub(crate) workers: BTreeMap<WorkerId, Worker>,
    /// The valid tokens. Only checks and previews wait here without a worker.
    pub(crate) jobs: BTreeMap<String, (Arc<Job>, Option<WorkerId>)>,
    /// Previews by their ids, also after their jobs have ended.
    pub(crate) previews: BTreeMap<String, Arc<Trial>>,
    /// The shard maps that the holds of queries were last reviewed for.
    pub(crate) shard_maps: BTreeMap<SettingKey, Arc<Table>>,
}

impl Board {
    pub(crate) fn entry(&mut self, key: &Key) -> &Arc<Query> {
        self.queries.entry(key.clone()).or_insert_with(|| Arc::new(Query::new(key.clone())))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queries.is_empty()
            && self.workers.is_empty()
            && self.jobs.is_empty()
            && self.previews.is_empty()
    }

    /// Forgets everything, and returns the queries.
    pub(crate) fn clear(&mut self) -> Vec<Arc<Query>> {
        let Board { queries, jobs, .. } = std::mem::take(self);
        for (job, _) in jobs.into_values() {
            if let Subject::Trial(trial) = &job.subject {
                trial.end(Outcome::Lost);
            }
        }
        queries.into_values().collect()
    }

    /// The responsive worker with the lowest `load`, which is `None` for one that is full.
    fn least_loaded(
        &mut self,
        has_legacy_state: bool,
        load: impl Fn(&Worker) -> Option<usize>,
    ) -> Option<(&WorkerId, &mut Worker)> {
        let able = self.workers.iter_mut().filter(|(_, it)| it.seen.elapsed() < SILENT_AFTER);
        let able = able.filter(|(_, it)| it.runs(has_legacy_state));
        // On a tie the broker's own machine is spared.
        let loads = able.filter_map(|(id, it)| Some(((load(it)?, id.0.is_none()), (id, it))));
        loads.min_by_key(|(load, _)| *load).map(|(_, worker)| worker)
    }
}

impl Term {
    /// Voids a token, unless it is void already.
    pub(crate) fn end_job(&self, token: &str, outcome: Outcome) {
        self.end_job_on(&mut self.board.lock(), token, outcome);
    }

    pub(crate) fn end_job_on(&self, board: &mut Board, token: &str, outcome: Outcome) {
        let Some((job, worker)) = board.jobs.remove(token) else { return };
        if let Some(worker) = worker.and_then(|id| board.workers.get_mut(&id)) {
            worker.queries.retain(|other| other != token);
            worker.trials.retain(|other| other != token);
        }
        self.assignments.send_replace(());
        self.wake();
        let query = match &job.subject {
            Subject::Trial(trial) => return trial.end(outcome),
            Subject::Query(query) => query,
        };
        let mut live = query.live.lock();
        (live.job, live.is_open, live.samples) = (None, false, Arc::default());
        match outcome {
            Outcome::Stopped => {}
            Outcome::Lost => live.restarts += 1,
            Outcome::Failed(problem) => {
                if live.error.as_ref() != Some(&problem) {
                    let (vhost, name) = (&*query.key.vhost, &*query.key.name);
                    tracing::warn!(vhost, name, reason = ?problem.to_string(), "query failed; retrying");
                }
                (live.error, live.restarts) = (Some(problem), live.restarts + 1);
                live.back_off();
            }
        }
    }

    /// Takes all jobs from a worker, and forgets it.
    pub(crate) fn remove_worker(&self, board: &mut Board, id: &WorkerId) {
        let Some(worker) = board.workers.remove(id) else { return };
        for token in worker.queries.iter().chain(&worker.trials) {
            self.end_job_on(board, token, Outcome::Lost);
        }
    }

    /// Applies timeouts, and assigns the jobs that wait.
    pub(crate) fn schedule(self: &Arc<Self>) {
        let board = &mut *self.board.lock();
        let lost = board.workers.iter().filter(|(_, worker)| worker.seen.elapsed() > LOST_AFTER);
        let lost: Vec<_> = lost.map(|(id, worker)| (id.clone(), worker.name.clone())).collect();
        for (id, name) in lost {
            tracing::warn!(worker = name, "SQL worker stopped polling; reassigning its queries");
            self.remove_worker(board, &id);
        }
        self.expire_previews(board);
        let mut is_waiting = self.assign_trials(board);
        board.queries.retain(|_, query| {
            let live = query.live.lock();
            live.stored.is_some() || !live.is_settled || Arc::strong_count(query) > 1
        });
        let mut queries: Vec<_> = board.queries.values().cloned().collect();
        queries.sort_by_cached_key(|query| query.live.lock().rank());
        let mut reserved = 0;
        for query in queries {
            is_waiting |= self.assign_query(board, &query, &mut reserved);
        }
        let is_busy = board.jobs.values().any(|(_, worker)| matches!(worker, Some((None, _))));
        let is_needed = is_waiting || is_busy;
        self.shared
            .needs_local_worker
            .send_if_modified(|was_needed| std::mem::replace(was_needed, is_needed) != is_needed);
    }

    /// Returns whether any is left without a worker.
    fn assign_trials(&self, board: &mut Board) -> bool {
        let waiting = board.jobs.values().filter(|(_, worker)| worker.is_none());
        for job in waiting.map(|(job, _)| Arc::clone(job)).collect::<Vec<_>>() {
            let token = job.token.clone();
            let load = |worker: &Worker| Some(worker.trials.len());
            let Some((id, worker)) = board.least_loaded(false, load) else { continue };
            worker.trials.push(token.clone());
            let id = id.clone();
            board.jobs.entry(token).and_modify(|(_, worker)| *worker = Some(id));
            self.assignments.send_replace(());
        }
        board.jobs.values().any(|(_, worker)| worker.is_none())
    }

    /// Returns whether it is left without a worker. `reserved` counts the earlier queries that keep
    /// their place while they are loaded or wait for a retry.
    fn assign_query(
        self: &Arc<Self>,
        board: &mut Board,
        query: &Arc<Query>,
        reserved: &mut usize,
    ) -> bool {
        let mut live = query.live.lock();
        if live.job.is_some() {
            return false;
        }
        let is_backing_off = live.retry_at.is_some_and(|at| at > Instant::now());
        *reserved += usize::from(live.is_wanted() && (is_backing_off || !live.is_settled));
        if is_backing_off {
            return false;
        }
        if !live.is_settled {
            if !std::mem::replace(&mut live.is_settling, true) {
                let (term, query) = (Arc::clone(self), Arc::clone(query));
                isthmus_tasks::restarting("query-loading", move || {
                    Arc::clone(&term).settle(Arc::clone(&query))
                })
                .spawn();
            }
            return false;
        }
        let Some(stored) = live.stored.as_ref().filter(|_| live.is_wanted()) else { return false };
        if self.shared.broker.membership().is_some() && self.began.elapsed() < GATHER_FOR {
            return false;
        }
        if board.workers.values().map(Worker::room).sum::<usize>() <= *reserved {
            return true;
        }
        let load = |it: &Worker| (it.room() > 0).then_some(it.queries.len());
        let has_legacy_state = self.has_legacy_state(&query.key, &live);
        let Some((id, worker)) = board.least_loaded(has_legacy_state, load) else {
            return true;
        };
        let job = Arc::new(Job::of_query(self, query, &stored.definition));
        worker.queries.push(job.token.clone());
        live.job = Some(job.token.clone());
        let id = id.clone();
        board.jobs.insert(job.token.clone(), (job, Some(id)));
        self.assignments.send_replace(());
        false
    }

    async fn settle(self: Arc<Self>, query: Arc<Query>) {
        let result = query.settle(&self).await;
        let mut live = query.live.lock();
        live.is_settling = false;
        if let (Err(error), Ok(())) = (result, self.check_leads()) {
            let (vhost, name) = (&*query.key.vhost, &*query.key.name);
            tracing::warn!(vhost, name, %error, "loading or cleaning up a query failed; retrying");
            live.error = Some(error.problem());
            live.back_off();
        }
    }
}
