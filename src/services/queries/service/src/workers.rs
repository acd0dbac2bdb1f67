//! Workers and their long polls.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_api::queries::QueryWorker;
use isthmus_model::CommandError;
use isthmus_query_protocol::{self as protocol, Assignment, Poll, Problem, VERSION};
use tokio::time::{Instant, timeout_at};

use crate::board::{Outcome, Worker, WorkerId};
use crate::term::Term;
use crate::{Error, Queries};

/// How long a poll waits for a change.
const POLL_WAIT: Duration = Duration::from_secs(2);

const WORKERS_MAX: usize = 1_000;

/// The longest name and id of a worker.
const NAME_BYTES_MAX: usize = 255;

impl Queries {
    /// Answers the poll of a worker that has logged in as `user`; `None` is the local worker.
    #[inline(never)]
    pub fn poll(
        &self,
        user: Option<Arc<str>>,
        poll: Poll,
    ) -> BoxFuture<'_, Result<Assignment, Error>> {
        Box::pin(async move {
            let (term, id) = (self.term().await?, (user, poll.id.clone()));
            let mut changes = term.assignments.subscribe();
            term.hear(&id, &poll)?;
            term.schedule();
            let deadline = Instant::now() + POLL_WAIT;
            loop {
                changes.mark_unchanged();
                let jobs = term.jobs_of(&id, &poll.running);
                // A worker must not stop its jobs because this node has forgotten them.
                term.check_leads()?;
                let is_same = jobs.len() == poll.running.len()
                    && jobs.iter().all(|job| poll.running.contains(&job.token));
                if !is_same
                    || poll.is_leaving
                    || timeout_at(deadline, changes.changed()).await.is_err()
                {
                    return Ok(Assignment { jobs });
                }
            }
        })
    }

    /// The local worker's process has ended: its jobs need not wait for the timeout.
    pub fn local_worker_ended(&self) {
        let Some(term) = self.0.term.borrow().clone() else { return };
        let board = &mut *term.board.lock();
        let local: Vec<_> = board.workers.keys().filter(|id| id.0.is_none()).cloned().collect();
        local.iter().for_each(|id| term.remove_worker(board, id));
    }

    /// The connected workers, by name.
    #[inline(never)]
    pub fn workers(&self) -> BoxFuture<'_, Result<Vec<QueryWorker>, Error>> {
        Box::pin(async {
            let show = |((user, _), worker): (&WorkerId, &Worker)| QueryWorker {
                name: worker.name.clone(),
                user: user.as_deref().map(str::to_owned),
                is_local: user.is_none(),
                queries: worker.queries.len(),
                queries_max: worker.queries_max,
                last_seen_ms: worker.seen_ms,
            };
            let term = self.term().await?;
            let mut all: Vec<_> = term.board.lock().workers.iter().map(show).collect();
            all.sort_by(|one, other| one.name.cmp(&other.name));
            Ok(all)
        })
    }
}

impl Term {
    /// Records a heartbeat, and what it says has ended.
    fn hear(&self, id: &WorkerId, poll: &Poll) -> Result<(), Error> {
        if poll.version != VERSION {
            return Err(Error::invalid(format!(
                "the worker speaks version {} of the protocol and the broker version {VERSION}; \
                 install the isthmus-sql of the broker's release",
                poll.version
            )));
        }
        let is_valid = |text: &str| {
            (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
        };
        if !is_valid(&poll.id) || !is_valid(&poll.name) {
            let why = "a worker's name and id must have 1 to 255 bytes and no control characters";
            return Err(Error::invalid(why));
        }
        let board = &mut *self.board.lock();
        for ended in &poll.ended {
            if board.jobs.get(&ended.token).is_none_or(|(_, worker)| worker.as_ref() != Some(id)) {
                continue;
            }
            let outcome = match &ended.error {
                None if poll.is_leaving => Outcome::Lost,
                error => {
                    let message = error.as_deref().unwrap_or("its process ended unexpectedly");
                    Outcome::Failed(Problem { message: message.to_owned(), ..Problem::default() })
                }
            };
            self.end_job_on(board, &ended.token, outcome);
        }
        if poll.is_leaving {
            tracing::info!(worker = poll.name, "SQL worker shut down; reassigning its queries");
            self.remove_worker(board, id);
            return Ok(());
        }
        let (seen, seen_ms) = (Instant::now(), self.shared.env.now_ms());
        if let Some(worker) = board.workers.get_mut(id) {
            (worker.seen, worker.seen_ms, worker.queries_max) = (seen, seen_ms, poll.queries_max);
            return Ok(());
        }
        if board.workers.len() >= WORKERS_MAX {
            let why = format!("a broker has at most {WORKERS_MAX} SQL workers");
            return Err(CommandError::Limit(why).into());
        }
        tracing::info!(worker = poll.name, user = id.0.as_deref(), "SQL worker connected");
        let (name, queries_max) = (poll.name.clone(), poll.queries_max);
        let (queries, trials) = Default::default();
        let converts_state = poll.converts_state;
        let worker = Worker { name, queries_max, converts_state, seen, seen_ms, queries, trials };
        board.workers.insert(id.clone(), worker);
        self.wake();
        Ok(())
    }

    fn jobs_of(&self, id: &WorkerId, running: &[String]) -> Vec<protocol::Job> {
        let board = self.board.lock();
        let worker = board.workers.get(id).into_iter();
        let tokens = worker.flat_map(|worker| worker.queries.iter().chain(&worker.trials));
        let jobs = tokens.filter_map(|token| board.jobs.get(token));
        jobs.map(|(job, _)| job.for_worker(running.contains(&job.token))).collect()
    }

    /// Why no suitable worker can come, if there is none.
    pub(crate) fn why_no_worker(&self, has_legacy_state: bool) -> Option<String> {
        let problem = self.shared.local_problem.lock().clone();
        let workers = &self.board.lock().workers;
        if workers.is_empty() {
            return problem;
        }
        let may_come = problem.is_none() && workers.keys().all(|id| id.0.is_some());
        let why = "the SQL workers are too old to convert the query's state; install the \
                   isthmus-sql of the broker's release";
        (!may_come && !workers.values().any(|it| it.runs(has_legacy_state))).then(|| why.to_owned())
    }

    /// Says so if the workers have no room for all queries.
    pub(crate) fn why_no_room(&self) -> Option<String> {
        let has_local = self.shared.local_problem.lock().is_none();
        let board = self.board.lock();
        let remote = board.workers.iter().filter(|(id, _)| id.0.is_some());
        let local = has_local.then_some(self.shared.config.local_queries_max);
        let room: usize =
            remote.map(|(_, it)| it.queries_max).chain(local).map(|n| n as usize).sum();
        let wanted = board.queries.values().filter(|query| query.live.lock().is_wanted()).count();
        (wanted > room).then(|| {
            format!(
                "the query is waiting, because the SQL workers have room for {room} of {wanted} \
             queries; raise sql.max_queries, start another worker, or pause a query"
            )
        })
    }
}
