//! Checks and previews: jobs that store nothing.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_api::queries::{
    QueryCheck, QueryPreview, QueryPreviewPage, QueryPreviewRow, QuerySql, QueryState,
};
use isthmus_broker::{Client, User};
use isthmus_definitions::objects::query::{Query as Definition, check_sql};
use isthmus_model::CommandError;
use isthmus_model::stream::Offset;
use isthmus_query_protocol::{Commit, Counts, JobKind, Plan, Problem};
use parking_lot::Mutex;
use serde_json::value::RawValue;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::board::{Board, Outcome};
use crate::job::{Job, Subject};
use crate::owner::Owner;
use crate::results::Tail;
use crate::sources::Source;
use crate::stored::Key;
use crate::targets::Writer;
use crate::term::Term;
use crate::{Error, Queries, convert, detached, random_id};

/// How long a worker may take to start and to plan the SQL.
const PLAN_TIMEOUT: Duration = Duration::from_secs(30);

/// Workers have this long to reconnect to a new leader before it reports that there are none.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

/// Checks, and previews, that may run at once: of one user, and in all.
const USER_TRIALS_MAX: usize = 8;
const TRIALS_MAX: usize = 32;

/// A preview ends if nobody has looked at it for this long, and after its lifetime.
const PREVIEW_IDLE: Duration = Duration::from_secs(30);
const PREVIEW_LIFETIME: Duration = Duration::from_secs(600);

/// What a preview keeps of its results.
const ROWS_MAX: usize = 200;
const ROWS_BYTES_MAX: usize = 4 << 20;

/// A check or a preview.
pub(crate) struct Trial {
    pub(crate) id: String,
    pub(crate) kind: JobKind,
    vhost: Arc<str>,
    user: Arc<dyn User>,
    began: Instant,
    shown: Mutex<Shown>,
    planned: Notify,
    /// Held while its buffers are created or deleted. `None` once they are deleted.
    buffers: tokio::sync::Mutex<Option<Vec<Arc<str>>>>,
}

#[derive(Default)]
struct Shown {
    token: String,
    plan: Option<Result<Plan, Error>>,
    outcome: Option<Outcome>,
    counts: Counts,
    /// The last rows as JSON, and the number of all rows.
    rows: VecDeque<QueryPreviewRow<Box<RawValue>>>,
    rows_bytes: usize,
    next: u64,
    seen: Option<Instant>,
}

impl Trial {
    fn is_of(&self, user: &dyn User) -> bool {
        (self.user.name(), self.user.is_internal()) == (user.name(), user.is_internal())
    }

    pub(crate) fn open(&self, plan: Plan) {
        self.shown.lock().plan.get_or_insert(Ok(plan));
        self.planned.notify_one();
    }

    /// Tells the user who waits for the plan why there is none.
    pub(crate) fn refuse(&self, error: &Error) {
        self.shown.lock().plan.get_or_insert_with(|| Err(error.clone()));
        self.planned.notify_one();
    }

    pub(crate) fn end(&self, outcome: Outcome) {
        let why = match &outcome {
            Outcome::Failed(problem) => format!("the SQL worker failed: {problem}"),
            Outcome::Lost | Outcome::Stopped => "the SQL worker has stopped; try again".to_owned(),
        };
        self.refuse(&CommandError::Unavailable(why).into());
        self.shown.lock().outcome = Some(outcome);
    }

    /// Checks the sources of a preview, creates their buffers, and returns where they start.
    pub(crate) async fn prepare(
        &self,
        term: &Term,
        job: &Job,
        client: &Client,
        sources: &[Source],
    ) -> Result<BTreeMap<String, BTreeMap<String, Offset>>, Error> {
        let mut buffers = self.buffers.lock().await;
        let buffers = buffers.as_mut().ok_or(Error::Void)?;
        let (mut access, mut positions) =
            (job.owner.access(term, &job.vhost).await?, BTreeMap::new());
        for source in sources {
            source.check(term, client, &job.vhost, &mut *access).await?;
            buffers.extend(source.binding.as_ref().map(|_| Arc::clone(&source.stream)));
            source.provide(client).await?;
            positions.insert(source.id.clone(), source.start(term, client, &job.vhost).await?);
        }
        Ok(positions)
    }

    /// Keeps the last results of a preview's commit.
    pub(crate) fn show(&self, commit: &Commit, tail: &Tail<'_>) -> Result<(), Error> {
        let shown = &mut *self.shown.lock();
        shown.counts.add(&commit.counts);
        // Rejected records come first, so that they do not displace the results.
        for (output, records) in &tail.results {
            let skipped = records.len().saturating_sub(ROWS_MAX);
            shown.next += records.len() as u64;
            for (_, record) in &records[skipped..] {
                // The text is kept, because parsing would reorder columns and round decimals.
                let row: Box<RawValue> = serde_json::from_slice(record.body)
                    .map_err(|_| Error::invalid("a preview's result is not JSON"))?;
                shown.rows_bytes += row.get().len();
                shown.rows.push_back(QueryPreviewRow { output: *output, row });
                while shown.rows.len() > ROWS_MAX || shown.rows_bytes > ROWS_BYTES_MAX {
                    shown.rows_bytes -= shown.rows.pop_front().map_or(0, |old| old.row.get().len());
                }
            }
        }
        Ok(())
    }

    /// The rows from the number `after` on.
    fn page(&self, after: u64) -> QueryPreviewPage<Box<RawValue>> {
        let shown = &mut *self.shown.lock();
        shown.seen = Some(Instant::now());
        let lost = || Problem { message: "its worker has stopped".into(), ..Problem::default() };
        let (state, error) = match &shown.outcome {
            None => (QueryState::Running, None),
            Some(Outcome::Stopped) => (QueryState::Finished, None),
            Some(Outcome::Lost) => (QueryState::Failed, Some(lost())),
            Some(Outcome::Failed(problem)) => (QueryState::Failed, Some(problem.clone())),
        };
        let new = shown.next.saturating_sub(after).min(shown.rows.len() as u64) as usize;
        QueryPreviewPage {
            state,
            error: error.map(convert::problem),
            counts: convert::counts(shown.counts),
            rows: shown.rows.range(shown.rows.len() - new..).cloned().collect(),
            next: shown.next,
        }
    }
}

impl Term {
    /// Starts a check or a preview, and waits for its plan. It must not be cancelled.
    async fn try_sql(
        self: &Arc<Self>,
        kind: JobKind,
        (user, vhost): (&Arc<dyn User>, &Arc<str>),
        query: &Definition,
    ) -> Result<(Arc<Trial>, Plan), Error> {
        check_sql(&query.sql).map_err(Error::invalid)?;
        let query = &Definition { memory_limit_bytes: None, ..query.clone() };
        let trial = Arc::new(Trial {
            id: random_id(&self.shared.env),
            kind,
            vhost: Arc::clone(vhost),
            user: Arc::clone(user),
            began: Instant::now(),
            shown: Mutex::default(),
            planned: Notify::new(),
            buffers: tokio::sync::Mutex::new(Some(Vec::new())),
        });
        let subject = Subject::Trial(Arc::clone(&trial));
        let job = Job::new(self, subject, vhost, Owner::User(Arc::clone(user)), query);
        trial.shown.lock().token = job.token.clone();
        self.admit(&trial, job)?;
        let plan = timeout(PLAN_TIMEOUT, self.wait_for_plan(&trial)).await.unwrap_or_else(|_| {
            let why = "no SQL worker has answered within 30 s; see `isthmus queries workers` and \
                       the broker's log";
            Err(CommandError::Unavailable(why.to_owned()).into())
        });
        let board = &mut *self.board.lock();
        if kind == JobKind::Preview && plan.is_ok() {
            trial.shown.lock().seen = Some(Instant::now());
            board.previews.insert(trial.id.clone(), Arc::clone(&trial));
        } else {
            self.end_trial(board, &trial);
        }
        Ok((trial, plan?))
    }

    fn admit(&self, trial: &Trial, job: Job) -> Result<(), Error> {
        let mut board = self.board.lock();
        let running = board.jobs.values().filter_map(|(job, _)| match &job.subject {
            Subject::Trial(other) if other.kind == trial.kind => Some(other),
            _ => None,
        });
        let own = running.clone().filter(|other| other.is_of(&*trial.user)).count();
        if own >= USER_TRIALS_MAX || running.count() >= TRIALS_MAX {
            let what = if trial.kind == JobKind::Check { "checks" } else { "previews" };
            return Err(Error::Busy(format!(
                "at most {USER_TRIALS_MAX} {what} of a user, and {TRIALS_MAX} in all, can run at \
                 once; try again later"
            )));
        }
        // Those that have ended only keep their rows, and make way.
        let ended = board.previews.values().filter(|it| it.shown.lock().outcome.is_some());
        if ended.clone().count() >= TRIALS_MAX
            && let Some(oldest) = ended.min_by_key(|it| it.began)
        {
            oldest.shown.lock().seen = None;
        }
        board.jobs.insert(job.token.clone(), (Arc::new(job), None));
        self.wake();
        Ok(())
    }

    async fn wait_for_plan(&self, trial: &Trial) -> Result<Plan, Error> {
        loop {
            // The pause also lets the broker look for the program again.
            timeout(Duration::from_millis(250), trial.planned.notified()).await.ok();
            if let Some(plan) = trial.shown.lock().plan.clone() {
                return plan;
            }
            self.check_leads()?;
            let why = self.why_no_worker(false).filter(|_| self.began.elapsed() > RECONNECT_TIME);
            if let Some(why) = why {
                return Err(CommandError::Unavailable(why).into());
            }
        }
    }

    /// The plan of `query`, from a worker. It must not be cancelled.
    pub(crate) async fn plan(
        self: &Arc<Self>,
        user: &Arc<dyn User>,
        vhost: &Arc<str>,
        query: &Definition,
    ) -> Result<Plan, Error> {
        Ok(self.try_sql(JobKind::Check, (user, vhost), query).await?.1)
    }

    fn end_trial(self: &Arc<Self>, board: &mut Board, trial: &Arc<Trial>) {
        let token = trial.shown.lock().token.clone();
        self.end_job_on(board, &token, Outcome::Stopped);
        board.previews.remove(&trial.id);
        let (term, trial) = (Arc::clone(self), Arc::clone(trial));
        isthmus_tasks::reported("query-cleanup", async move {
            let buffers = trial.buffers.lock().await.take();
            if let Some(buffers) = buffers.filter(|buffers| !buffers.is_empty()) {
                term.delete_streams(&trial.vhost, buffers).await;
            }
        })
        .spawn();
    }

    pub(crate) fn expire_previews(self: &Arc<Self>, board: &mut Board) {
        let has_expired = |trial: &&Arc<Trial>| {
            let is_idle = trial.shown.lock().seen.is_none_or(|at| at.elapsed() > PREVIEW_IDLE);
            is_idle || trial.began.elapsed() > PREVIEW_LIFETIME
        };
        let expired: Vec<_> = board.previews.values().filter(has_expired).cloned().collect();
        expired.iter().for_each(|trial| self.end_trial(board, trial));
    }

    fn preview(&self, user: &dyn User, vhost: &str, id: &str) -> Result<Arc<Trial>, Error> {
        let found = self.board.lock().previews.get(id).cloned();
        let missing =
            || CommandError::NotFound("there is no such preview; it may have ended".into());
        Ok(found.filter(|it| it.is_of(user) && *it.vhost == *vhost).ok_or_else(missing)?)
    }

    /// Checks that the tables of `plan` exist, and that `user` may use them.
    async fn check_tables(
        &self,
        user: Arc<dyn User>,
        vhost: &Arc<str>,
        plan: &Plan,
    ) -> Result<(), Error> {
        let (client, key) = (self.client(vhost).await?, Key::new(vhost, ""));
        let mut access = Owner::User(user).access(self, vhost).await?;
        for source in Source::of_trial(&self.shared.config, plan, "")? {
            source.check(self, &client, vhost, &mut *access).await?;
        }
        let mut writer = Writer { term: self, client: &client, key: &key, access: &mut *access };
        let outputs = plan.outputs.iter().filter(|output| output.target.is_some()).collect();
        writer.check_targets(outputs).await
    }
}

impl Queries {
    /// Has a worker plan `sql`.
    #[inline(never)]
    pub fn check(
        &self,
        user: Arc<dyn User>,
        vhost: Arc<str>,
        sql: QuerySql,
    ) -> BoxFuture<'_, Result<QueryCheck, Error>> {
        Box::pin(async {
            let term = self.term().await?;
            detached(async move {
                let query = Definition { sql: sql.sql, ..Definition::default() };
                let plan = term.plan(&user, &vhost, &query).await?;
                let warning = match term.check_tables(user, &vhost, &plan).await {
                    Ok(()) => term.check_own_loops(&vhost, &plan).await.err(),
                    Err(error) => Some(error),
                };
                Ok(QueryCheck {
                    inputs: plan.inputs.into_iter().map(convert::input).collect(),
                    outputs: plan.outputs.into_iter().map(convert::output).collect(),
                    is_stateful: plan.is_stateful,
                    warning: warning.map(|error| error.to_string()),
                })
            })
            .await
        })
    }

    /// Starts a preview with the permissions of `user`.
    #[inline(never)]
    pub fn start_preview(
        &self,
        user: Arc<dyn User>,
        vhost: Arc<str>,
        sql: QuerySql,
    ) -> BoxFuture<'_, Result<QueryPreview, Error>> {
        Box::pin(async {
            let term = self.term().await?;
            detached(async move {
                let (trial, plan) = term
                    .try_sql(
                        JobKind::Preview,
                        (&user, &vhost),
                        &Definition { sql: sql.sql, ..Definition::default() },
                    )
                    .await?;
                let outputs = plan.outputs.into_iter().map(convert::output).collect();
                Ok(QueryPreview { id: trial.id.clone(), outputs })
            })
            .await
        })
    }

    /// The rows of a preview of `user`, from the number `after` on.
    ///
    /// # Errors
    /// If the user has no such preview.
    pub async fn preview(
        &self,
        user: &dyn User,
        vhost: &str,
        id: &str,
        after: u64,
    ) -> Result<QueryPreviewPage<Box<RawValue>>, Error> {
        Ok(self.term().await?.preview(user, vhost, id)?.page(after))
    }

    /// Ends a preview of `user`.
    ///
    /// # Errors
    /// If the user has no such preview.
    pub async fn end_preview(&self, user: &dyn User, vhost: &str, id: &str) -> Result<(), Error> {
        let term = self.term().await?;
        let trial = term.preview(user, vhost, id)?;
        term.end_trial(&mut term.board.lock(), &trial);
        Ok(())
    }
}
