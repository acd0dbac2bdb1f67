//! One run of a query, check or preview, and the requests of its process.
//!
//! A commit holds its query's lock from the check of the token until it is answered, in a task of its
//! own. The successor's `open` takes the same lock, so it sees the outcome.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use isthmus_broker::{Access, Client, Unrestricted, User};
use isthmus_definitions::objects::query::Query as Definition;
use isthmus_model::CommandError;
use isthmus_model::stream::Offset;
use isthmus_query_protocol::frame::{decode, encode};
use isthmus_query_protocol::{
    self as protocol, Commit, JobKind, Opened, Plan, Position, Problem, Restore, Restored,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::board::Outcome;
use crate::query::{Locked, Query};
use crate::sources::Source;
use crate::store::{Checkpoint, Store};
use crate::stored::{Hidden, Key, Progress};
use crate::targets::{Tail, Writer, check_part};
use crate::term::Term;
use crate::trials::Trial;
use crate::{Error, Queries, buffers, detached, random_id};

/// The stored state may be this many times the memory limit: it has a full copy and changes.
const STATE_PER_MEMORY: u64 = 4;

/// How often a job's buffers are trimmed at most.
const TRIM_EVERY: Duration = Duration::from_secs(10);

/// The longest message of a worker that is kept.
const PROBLEM_BYTES_MAX: usize = 4_096;

/// Whose permissions a job has.
#[derive(Clone)]
pub(crate) enum Owner {
    User(Arc<dyn User>),
    /// An administrator from LDAP or OAuth 2.
    External,
}

impl Owner {
    pub(crate) fn of(term: &Term, definition: &Definition) -> Owner {
        match &definition.owner {
            Some(_) if definition.owner_is_external => Owner::External,
            name => Owner::User((term.shared.users)(name.as_deref().unwrap_or_default())),
        }
    }

    /// The owner's permissions now.
    pub(crate) async fn access(
        &self,
        term: &Term,
        vhost: &Arc<str>,
    ) -> Result<Box<dyn Access>, Error> {
        let Owner::User(user) = self else { return Ok(Box::new(Unrestricted)) };
        match user.enter(vhost).await {
            Ok(access) => Ok(term.shared.broker.restrict(access)),
            Err(CommandError::Refused(_)) => Err(Error::Broker(CommandError::Refused(format!(
                "access refused: the owner '{}' does not exist or has no permissions in vhost \
                 '{vhost}'; grant them, or choose another owner",
                user.name()
            )))),
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that all tables of the query `key` exist, and that the owner may use them.
    pub(crate) async fn check(&self, term: &Term, key: &Key, plan: &Plan) -> Result<(), Error> {
        let (client, mut access) =
            (term.client(&key.vhost).await?, self.access(term, &key.vhost).await?);
        for source in Source::of_plan(&term.shared.config, plan, Hidden::Input, &key.name)? {
            source.check(term, &client, &key.vhost, &mut *access).await?;
        }
        Writer { term, client: &client, key, access: &mut *access }.check(&plan.outputs).await
    }
}

/// What a job is for.
pub(crate) enum Subject {
    Query(Arc<Query>),
    Trial(Arc<Trial>),
}

/// See the module's documentation.
pub(crate) struct Job {
    pub(crate) token: String,
    pub(crate) subject: Subject,
    pub(crate) vhost: Arc<str>,
    pub(crate) owner: Owner,
    sql: String,
    memory_limit_bytes: u64,
    is_opening: AtomicBool,
    run: OnceLock<Run>,
}

/// A job that is open.
pub(crate) struct Run {
    pub(crate) plan: Plan,
    pub(crate) sources: Vec<Source>,
    /// For reading, which goes on during commits.
    pub(crate) client: Client,
    /// The time in the last answer to a read, and the number of reads.
    pub(crate) now_ms: AtomicU64,
    pub(crate) reads: AtomicUsize,
    has_read_records: AtomicBool,
    trimmed_at: Mutex<Instant>,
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
        sql: &str,
    ) -> Job {
        Job {
            token: random_id(&term.shared.env),
            subject,
            vhost: Arc::clone(vhost),
            owner,
            sql: sql.to_owned(),
            memory_limit_bytes: term.shared.config.memory_limit_bytes,
            is_opening: AtomicBool::new(false),
            run: OnceLock::new(),
        }
    }

    pub(crate) fn of_query(term: &Term, query: &Arc<Query>, definition: &Definition) -> Job {
        let (subject, owner) = (Subject::Query(Arc::clone(query)), Owner::of(term, definition));
        let mut job = Job::new(term, subject, &query.key.vhost, owner, &definition.sql);
        job.memory_limit_bytes = definition.memory_limit_bytes.unwrap_or(job.memory_limit_bytes);
        job
    }

    pub(crate) fn for_worker(&self, is_running: bool) -> protocol::Job {
        let (kind, name) = match &self.subject {
            Subject::Query(query) => (JobKind::Query, &*query.key.name),
            Subject::Trial(trial) => (trial.kind, ""),
        };
        protocol::Job {
            token: self.token.clone(),
            kind,
            vhost: self.vhost.to_string(),
            name: name.to_owned(),
            sql: if is_running { String::new() } else { self.sql.clone() },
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
    async fn lock<'a>(&self, term: &'a Term, query: &'a Query) -> Result<Locked<'a>, Error> {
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
                let next = store(&mut locked)?.restore(cursor, &mut part).await?;
                return Ok([encode(&Restored { next }), part].concat());
            }
            ("restore", Subject::Trial(_)) => return Ok(encode(&Restored::default())),
            ("stage", Subject::Query(query)) => {
                let ((), part) = run().and(Ok(decode(frame)?))?;
                check_part(part)?;
                wait_for_room(&run()?.client).await?;
                let mut locked = self.lock(term, query).await?;
                let store = store(&mut locked)?;
                self.check_state(store.staged_bytes() + part.len() as u64, 0)?;
                store.stage(part).await?;
            }
            ("stage", Subject::Trial(_)) => {}
            ("commit", subject) => {
                let (run, (commit, tail)) = (run()?, decode::<Commit>(frame)?);
                let tail = Tail::read(&commit, tail, run.plan.outputs.len())?;
                match subject {
                    Subject::Query(query) => self.commit(term, query, run, &commit, &tail).await?,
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
                let sources = Source::of_plan(config, &plan, Hidden::Preview, &trial.id)?;
                let positions = trial.prepare(term, self, &client, &sources).await?;
                (sources, Arc::new(Checkpoint { positions, ..Checkpoint::default() }))
            }
            Subject::Query(query) => {
                let checkpoint = self.prepare(term, query, &plan).await?;
                (Source::of_plan(config, &plan, Hidden::Input, &query.key.name)?, checkpoint)
            }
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
            now_ms: AtomicU64::new(0),
            reads: AtomicUsize::new(0),
            has_read_records: AtomicBool::new(false),
            trimmed_at: Mutex::new(Instant::now()),
        });
        if let Subject::Trial(trial) = &self.subject {
            trial.open(run.plan.clone());
        }
        Ok(Opened { positions, state_bytes: checkpoint.state_bytes })
    }

    /// Checks the plan of a query, and returns where it continues.
    async fn prepare(
        &self,
        term: &Term,
        query: &Query,
        plan: &Plan,
    ) -> Result<Arc<Checkpoint>, Error> {
        term.shared.config.check_memory_limit(self.memory_limit_bytes)?;
        // Otherwise any worker could read and write all that the owner may.
        let targets = |plan: &Plan| Vec::from_iter(plan.outputs.iter().map(|it| it.target.clone()));
        let approved = Progress::plan_of(&term.settings(), &query.key, &self.sql);
        if approved.is_some_and(|it| it.inputs != plan.inputs || targets(&it) != targets(plan)) {
            return Err(Error::invalid(
                "the worker names other tables than when the query was created; save it again",
            ));
        }
        self.owner.check(term, &query.key, plan).await?;
        let mut locked = self.lock(term, query).await?;
        locked.prepare(&self.sql, plan).await?;
        let checkpoint = store(&mut locked)?.checkpoint.clone().unwrap_or_default();
        let mut live = query.live.lock();
        live.is_open = live.job.as_ref() == Some(&self.token);
        drop(live);
        if checkpoint.is_finished {
            // The last commit of its predecessor was still in flight when this job was assigned.
            term.end_job(&self.token, Outcome::Stopped);
        }
        self.check_valid(term).map(|()| checkpoint)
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

    fn check_state(&self, new_bytes: u64, kept_bytes: u64) -> Result<(), Error> {
        let limit = self.memory_limit_bytes;
        if new_bytes > limit || kept_bytes + new_bytes > limit * STATE_PER_MEMORY {
            return Err(Error::invalid(format!(
                "the state exceeds the memory limit of {} MiB; raise the limit, or shorten the windows",
                limit >> 20
            )));
        }
        Ok(())
    }

    async fn commit(
        &self,
        term: &Term,
        query: &Query,
        run: &Run,
        commit: &Commit,
        tail: &Tail<'_>,
    ) -> Result<(), Error> {
        wait_for_room(&run.client).await?;
        let mut locked = self.lock(term, query).await?;
        let store = store(&mut locked)?;
        let old = store.checkpoint.clone().unwrap_or_default();
        let kept_bytes = if commit.replaces_state { 0 } else { old.state_bytes };
        self.check_state(store.staged_bytes() + tail.part.len() as u64, kept_bytes)?;
        let (mut access, mut counts) = (self.owner.access(term, &self.vhost).await?, commit.counts);
        let mut writer =
            Writer { term, client: &run.client, key: &query.key, access: &mut *access };
        let results = writer.batches(&run.plan.outputs, tail, &mut counts).await?;
        counts.add(&old.counts);
        let checkpoint = Checkpoint {
            sql: old.sql.clone(),
            positions: run.positions(&commit.positions)?,
            counts,
            watermark_ms: commit.watermark_ms,
            memory_bytes: commit.memory_bytes,
            committed_ms: Some(term.shared.env.now_ms()),
            is_finished: commit.is_finished,
            ..Checkpoint::default()
        };
        let committed = store.commit(checkpoint, results, tail.part, commit.replaces_state).await;
        {
            let mut live = query.live.lock();
            live.checkpoint = store.checkpoint.clone();
            match &committed {
                _ if live.job.as_ref() != Some(&self.token) => {}
                Ok(()) => live.forget_failures(),
                Err(error) => live.error = matches!(error, Error::Busy(_)).then(|| error.problem()),
            }
        }
        committed?;
        run.trim_buffers(term, &commit.positions).await
    }
}

impl Run {
    /// Positions as a checkpoint has them.
    fn positions(
        &self,
        positions: &[Position],
    ) -> Result<BTreeMap<String, BTreeMap<String, Offset>>, Error> {
        let mut by_input = vec![BTreeMap::new(); self.sources.len()];
        for Position { input, partition, offset } in positions {
            let known = by_input.get_mut(*input).filter(|_| partition.parse::<u64>().is_ok());
            let unknown = || Error::invalid("a position names an unknown input or partition");
            known.ok_or_else(unknown)?.insert(partition.clone(), *offset);
        }
        Ok(self.sources.iter().map(|source| source.id.clone()).zip(by_input).collect())
    }

    async fn trim_buffers(&self, term: &Term, positions: &[Position]) -> Result<(), Error> {
        if self.trimmed_at.lock().elapsed() < TRIM_EVERY {
            return Ok(());
        }
        *self.trimmed_at.lock() = Instant::now();
        for position in positions {
            if let Some(source) = self.sources.get(position.input).filter(|it| it.binding.is_some())
            {
                buffers::trim(term, &self.client, &source.stream, position).await?;
            }
        }
        Ok(())
    }
}

fn store<'a>(locked: &'a mut Locked<'_>) -> Result<&'a mut Store, Error> {
    locked.store.as_mut().ok_or(Error::Void)
}

/// Holds a job back while publishers are.
async fn wait_for_room(client: &Client) -> Result<(), Error> {
    for _ in 0..50 {
        if !client.shortage().is_any() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Err(Error::Busy("publishers are blocked because the broker is low on memory or disk".into()))
}
