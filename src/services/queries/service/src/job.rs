//! One run of a query, check or preview, and the requests of its process.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use isthmus_broker::Client;
use isthmus_definitions::objects::query::Query as Definition;
use isthmus_query_protocol::frame::{decode, encode};
use isthmus_query_protocol::{
    self as protocol, Commit, JobKind, Opened, Plan, Position, Problem, Restore, Restored,
    Semantics,
};

use crate::board::Outcome;
use crate::edits::Allowed;
use crate::owner::Owner;
use crate::query::{Locked, Query};
use crate::results::Tail;
use crate::sources::Source;
use crate::store::Checkpoint;
use crate::stored::Progress;
use crate::term::Term;
use crate::trials::Trial;
use crate::{Error, Queries, detached, random_id};

/// The longest message of a worker that is kept.
const PROBLEM_BYTES_MAX: usize = 4_096;

/// What a job is for.
pub(crate) enum Subject {
    Query(Arc<Query>),
    Trial(Arc<Trial>),
}

/// A run of a query, check or preview.
pub(crate) struct Job {
    pub(crate) token: String,
    pub(crate) subject: Subject,
    pub(crate) vhost: Arc<str>,
    pub(crate) owner: Owner,
    /// A trial has only SQL.
    pub(crate) definition: Definition,
    pub(crate) memory_limit_bytes: u64,
    is_opening: AtomicBool,
    run: OnceLock<Run>,
}

/// A job that is open.
pub(crate) struct Run {
    pub(crate) plan: Plan,
    pub(crate) sources: Vec<Source>,
    /// For reading, which goes on during commits.
    pub(crate) client: Client,
    /// The log time at which it was opened.
    pub(crate) opened_ms: u64,
    /// The time in the last answer to a read, and the number of reads.
    pub(crate) now_ms: AtomicU64,
    pub(crate) reads: AtomicUsize,
    has_read_records: AtomicBool,
}

impl Queries {
    /// Whether `token` is that of a job, so that the body of its request is worth reading.
    pub fn has_job(&self, token: &str) -> bool {
        self.0.term.borrow().as_ref().is_some_and(|term| term.board.lock().jobs.contains_key(token))
    }

    /// Executes the request `operation` of a job, and returns the frame of the response.
    ///
    /// # Errors
    /// Any error but [`Error::Busy`] ends the job.
    #[inline(never)]
    pub fn job_request(
        &self,
        token: String,
        operation: String,
        frame: Bytes,
    ) -> BoxFuture<'_, Result<Vec<u8>, Error>> {
        Box::pin(async move {
            let term = self.term().await?;
            let job = term.board.lock().jobs.get(&token).map(|(job, _)| Arc::clone(job));
            let job = job.ok_or(Error::Void)?;
            detached(async move {
                let result = job.execute(&term, &operation, &frame).await;
                match &result {
                    Ok(_) | Err(Error::Busy(_)) => {}
                    Err(error) => job.fail(&term, error),
                }
                result
            })
            .await
        })
    }
}

impl Job {
    pub(crate) fn new(
        term: &Term,
        subject: Subject,
        vhost: &Arc<str>,
        owner: Owner,
        definition: &Definition,
    ) -> Job {
        let default_limit = term.shared.config.memory_limit_bytes;
        Job {
            token: random_id(&term.shared.env),
            subject,
            vhost: Arc::clone(vhost),
            owner,
            definition: definition.clone(),
            memory_limit_bytes: definition.memory_limit_bytes.unwrap_or(default_limit),
            is_opening: AtomicBool::new(false),
            run: OnceLock::new(),
        }
    }

    pub(crate) fn of_query(term: &Term, query: &Arc<Query>, definition: &Definition) -> Job {
        let (subject, owner) = (Subject::Query(Arc::clone(query)), Owner::of(term, definition));
        Job::new(term, subject, &query.key.vhost, owner, definition)
    }

    pub(crate) fn for_worker(&self, is_running: bool) -> protocol::Job {
        let (kind, name) = match &self.subject {
            Subject::Query(query) => (JobKind::Query, &*query.key.name),
            Subject::Trial(trial) => (trial.kind, ""),
        };
        protocol::Job {
            semantics: Semantics::Flink,
            token: self.token.clone(),
            kind,
            vhost: self.vhost.to_string(),
            name: name.to_owned(),
            sql: if is_running { String::new() } else { self.definition.sql.clone() },
            memory_limit_bytes: self.memory_limit_bytes,
        }
    }

    fn fail(&self, term: &Term, error: &Error) {
        if let Subject::Trial(trial) = &self.subject {
            trial.refuse(error);
        }
        term.end_job(&self.token, Outcome::Failed(error.problem()));
    }

    fn check_valid(&self, term: &Term) -> Result<(), Error> {
        term.board.lock().jobs.contains_key(&self.token).then_some(()).ok_or(Error::Void)
    }

    /// Locks the query, unless this job has been replaced by then.
    pub(crate) async fn lock<'a>(
        &self,
        term: &'a Term,
        query: &'a Query,
    ) -> Result<Locked<'a>, Error> {
        let locked = query.lock(term).await?;
        self.check_valid(term).map(|()| locked)
    }

    async fn execute(&self, term: &Term, operation: &str, frame: &[u8]) -> Result<Vec<u8>, Error> {
        let run = || self.run.get().ok_or_else(|| Error::invalid("the job is not open"));
        match (operation, &self.subject) {
            ("open", _) => return Ok(encode(&self.open(term, decode(frame)?.0).await?)),
            ("read", _) => return self.read(term, run()?, frame).await,
            ("fail", _) => {
                let (mut problem, _) = decode::<Problem>(frame)?;
                problem.message.truncate(problem.message.floor_char_boundary(PROBLEM_BYTES_MAX));
                self.fail(term, &Error::Sql(problem));
            }
            ("restore", Subject::Query(query)) => {
                let ((Restore { cursor }, _), _) = (decode(frame)?, run()?);
                let (mut locked, mut part) = (self.lock(term, query).await?, Vec::new());
                let next = locked.store()?.restore(cursor, &mut part).await?;
                return Ok([encode(&Restored { next }), part].concat());
            }
            ("restore", Subject::Trial(_)) => return Ok(encode(&Restored::default())),
            ("stage", Subject::Query(query)) => {
                self.stage(term, query, run()?, decode::<()>(frame)?.1).await?;
            }
            ("stage", Subject::Trial(_)) => {}
            ("commit", subject) => {
                let (run, (commit, tail)) = (run()?, decode::<Commit>(frame)?);
                let tail = Tail::read(&commit, tail, run.plan.outputs.len())?;
                match subject {
                    Subject::Query(query) => {
                        if let Some(shrink) = self.commit(term, query, run, &commit, &tail).await? {
                            return Ok(encode(&shrink));
                        }
                    }
                    Subject::Trial(trial) => trial.show(&commit, &tail)?,
                }
                if commit.is_finished {
                    term.end_job(&self.token, Outcome::Stopped);
                }
            }
            _ => return Err(Error::invalid(format!("there is no request '{operation}'"))),
        }
        Ok(encode(&()))
    }

    async fn open(&self, term: &Term, plan: Plan) -> Result<Opened, Error> {
        if self.is_opening.swap(true, Ordering::Relaxed) {
            return Err(Error::invalid("the job was opened twice"));
        }
        let (config, client) = (&term.shared.config, term.client(&self.vhost).await?);
        let (sources, checkpoint) = match &self.subject {
            Subject::Trial(trial) if trial.kind == JobKind::Check => {
                trial.open(plan);
                return Ok(Opened::default());
            }
            Subject::Trial(trial) => {
                let sources = Source::of_trial(config, &plan, &trial.id)?;
                let positions = trial.prepare(term, self, &client, &sources).await?;
                (sources, Arc::new(Checkpoint { positions, ..Checkpoint::default() }))
            }
            Subject::Query(query) => self.prepare(term, query, &plan).await?,
        };
        let mut positions = Vec::new();
        for (input, source) in sources.iter().enumerate() {
            let known = checkpoint.positions.get(&source.id);
            for partition in source.partitions(term, &client, &self.vhost).await? {
                // One that is newer than the checkpoint is read from its beginning.
                let partition = partition.id();
                let offset = known.and_then(|known| known.get(&partition)).copied().unwrap_or(0);
                positions.push(Position { input, partition, offset });
            }
        }
        let run = self.run.get_or_init(|| Run {
            plan,
            sources,
            client,
            opened_ms: term.log_time_ms(0),
            now_ms: AtomicU64::new(0),
            reads: AtomicUsize::new(0),
            has_read_records: AtomicBool::new(false),
        });
        if let Subject::Trial(trial) = &self.subject {
            trial.open(run.plan.clone());
        }
        let watermarks = run.sources.iter().map(|it| checkpoint.watermarks.get(&it.id).copied());
        Ok(Opened {
            positions,
            state_bytes: checkpoint.state_bytes,
            has_legacy_state: checkpoint.has_legacy_state(&run.plan),
            watermarks: watermarks.collect(),
            memory_limit_bytes: Some(self.memory_limit_bytes),
        })
    }

    /// Checks the plan of a query, and returns where it continues.
    async fn prepare(
        &self,
        term: &Term,
        query: &Query,
        plan: &Plan,
    ) -> Result<(Vec<Source>, Arc<Checkpoint>), Error> {
        term.shared.config.check_memory_limit(self.memory_limit_bytes)?;
        let mut locked = self.lock(term, query).await?;
        // Otherwise any worker could read and write all that the owner may.
        let targets = |plan: &Plan| Vec::from_iter(plan.outputs.iter().map(|it| it.target.clone()));
        let approved =
            Progress::of_sql(&term.settings(), &query.key, &self.definition.sql).map(|it| it.plan);
        if approved.is_some_and(|it| it.inputs != plan.inputs || targets(&it) != targets(plan)) {
            return Err(Error::invalid(
                "the worker names other tables than when the query was created; save it again",
            ));
        }
        self.owner.check(term, &query.key, plan).await?;
        term.check_loops(&query.key, plan).await?;
        // An import of definitions changes a query without a confirmation.
        locked.check_losses(&self.definition, plan, Allowed::default()).await?;
        let sources = locked.prepare(&self.definition, plan, Allowed::default()).await?;
        let checkpoint = locked.store()?.checkpoint.clone().unwrap_or_default();
        let mut live = query.live.lock();
        live.is_open = live.job.as_ref() == Some(&self.token);
        drop(live);
        // The last commit of its predecessor may have been in flight when this job was assigned. A
        // paused query has a job only to prepare its sources.
        if checkpoint.is_finished || self.definition.paused {
            term.end_job(&self.token, Outcome::Stopped);
        }
        self.check_valid(term).map(|()| (sources, checkpoint))
    }

    async fn read(&self, term: &Term, run: &Run, frame: &[u8]) -> Result<Vec<u8>, Error> {
        let (answer, has_records) = run.read(term, self, &decode(frame)?.0).await?;
        let is_busy = run.has_read_records.fetch_or(has_records, Ordering::Relaxed) || has_records;
        if let Subject::Query(query) = &self.subject {
            let mut live = query.live.lock();
            // With nothing to read it has no commit to show that it works again.
            if !is_busy
                && live.job.as_ref() == Some(&self.token)
                && run.reads.load(Ordering::Relaxed) > 1
            {
                live.forget_failures();
            }
        }
        self.check_valid(term).map(|()| answer)
    }
}
