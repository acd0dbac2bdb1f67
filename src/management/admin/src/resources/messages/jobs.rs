//! Work that goes on after its request was answered: its progress, and stopping it.
//!
//! A job runs on the leader, and its `record` is replicated. What it does takes effect step by
//! step, so one that ends early leaves everything in order. For the next leader, see `takeover`.

pub(crate) mod findings;
mod job;
mod record;
mod takeover;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use isthmus_api::jobs::{JobState, JobStatus, JobTask};
use isthmus_broker::{Broker, Settings};
use isthmus_model::{CommandError, now_ms};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

pub(crate) use self::job::Job;
use self::record::Record;
use crate::api::caller::{Caller, Tag};
use crate::api::{Api, ApiError, ApiState};

/// Jobs that may run at a time.
const RUNNING_MAX: usize = 8;

/// The jobs of the cluster.
#[derive(Default)]
pub(crate) struct Jobs {
    known: Mutex<Known>,
    /// Held while a record is changed by anything but its own job.
    editing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Known {
    broker: Option<(Broker, watch::Receiver<Settings>)>,
    /// Those that run on this node. They are ahead of their stored records.
    running: BTreeMap<u64, Arc<Job>>,
    stored: BTreeMap<u64, Record>,
    last_id: u64,
}

impl Known {
    /// Oldest first.
    fn records(&self) -> Vec<Record> {
        let mut all = self.stored.clone();
        all.extend(self.running.iter().map(|(id, job)| (*id, job.record())));
        all.into_values().collect()
    }

    fn launch<W: Future<Output = Result<(), CommandError>> + Send + 'static>(
        &mut self,
        record: Record,
        work: impl FnOnce(Arc<Job>) -> W,
    ) -> Result<Arc<Job>, ApiError> {
        let (broker, _) = self.broker.as_ref().ok_or(ApiError::Unavailable)?;
        let id = record.id;
        let job = Job::spawn(broker.clone(), record, work);
        self.running.insert(id, Arc::clone(&job));
        Ok(job)
    }

    fn new_record(&mut self, user: &Arc<str>, task: JobTask) -> Result<Record, ApiError> {
        if self.running.len() >= RUNNING_MAX {
            let why = format!(
                "{RUNNING_MAX} jobs are already running: wait for one, or stop it with DELETE \
                 /api/jobs/ID"
            );
            return Err(ApiError::Broker(CommandError::Limit(why)));
        }
        let newest =
            self.stored.keys().next_back().map_or(self.last_id, |id| self.last_id.max(*id));
        // By the time, so that no job has the ID of one after the backup that was restored.
        self.last_id = now_ms().max(newest + 1);
        Ok(Record::new(self.last_id, user, task))
    }
}

impl Jobs {
    pub(crate) fn connect(&self, broker: Broker) {
        let mut settings = broker.settings();
        settings.mark_changed();
        self.known.lock().broker = Some((broker, settings));
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        let mut guard = self.known.lock();
        let known = &mut *guard;
        // First, because a job has stored its result when it ends.
        known.running.retain(|_, job| !job.has_ended());
        if let Some((_, settings)) = &mut known.broker
            && settings.has_changed().unwrap_or(false)
        {
            let settings = settings.borrow_and_update().clone();
            known.stored = Record::all(&settings).map(|record| (record.id, record)).collect();
        }
        guard
    }

    /// Starts `work` for a user. `task` describes it. The next leader reports it as interrupted.
    ///
    /// # Errors
    /// If too many jobs run already.
    pub(crate) fn start<W: Future<Output = Result<(), CommandError>> + Send + 'static>(
        &self,
        user: &Arc<str>,
        task: JobTask,
        work: impl FnOnce(Arc<Job>) -> W,
    ) -> Result<Arc<Job>, ApiError> {
        let mut known = self.known();
        let record = known.new_record(user, task)?;
        known.launch(record, work)
    }

    /// As [`Jobs::start`], for a restore from the trash, which the next leader continues.
    pub(super) fn start_restore<W: Future<Output = Result<(), CommandError>> + Send + 'static>(
        &self,
        user: &Arc<str>,
        task: JobTask,
        work: impl FnOnce(Arc<Job>) -> W,
    ) -> Result<Arc<Job>, ApiError> {
        let mut known = self.known();
        let record = Record { is_restore: true, ..known.new_record(user, task)? };
        known.launch(record, work)
    }

    /// Whether a job runs on a queue, or waits for this leader to take it over.
    pub(crate) fn is_running_on(&self, vhost: &str, queue: &str) -> bool {
        self.ends_on(vhost, queue).contains(&None)
    }

    /// When a job last worked on a queue, in Unix milliseconds.
    pub(crate) fn last_active_on(&self, vhost: &str, queue: &str) -> Option<u64> {
        self.ends_on(vhost, queue).into_iter().map(|end| end.unwrap_or_else(now_ms)).max()
    }

    fn ends_on(&self, vhost: &str, queue: &str) -> Vec<Option<u64>> {
        let known = self.known();
        let running = known.running.values().filter(|job| job.is_on(vhost, queue));
        let stored = known.stored.values().filter(|record| record.is_on(vhost, queue));
        running.map(|_| None).chain(stored.map(|record| record.status.ended_at)).collect()
    }

    fn seen_by(&self, caller: &Caller) -> Vec<Record> {
        let mut all = self.known().records();
        all.retain(|record| record.is_of(caller.user.name()) || caller.is(Tag::Administrator));
        all
    }

    fn find(&self, caller: &Caller, id: &str) -> Result<Record, ApiError> {
        let mut jobs = self.seen_by(caller).into_iter();
        jobs.find(|record| record.status.id == id).ok_or(ApiError::NotFound)
    }
}

impl Api {
    /// Changes and stores the record of a job, whether or not that runs.
    async fn edit_job(&self, id: u64, edit: impl FnOnce(&mut Record)) -> Result<(), ApiError> {
        let _guard = self.jobs.editing.lock().await;
        let (job, stored) = {
            let known = self.jobs.known();
            (known.running.get(&id).cloned(), known.stored.get(&id).cloned())
        };
        match (job, stored) {
            (Some(job), _) => job.save_with(edit).await?,
            (None, Some(mut record)) => {
                edit(&mut record);
                record.store(&self.broker()?.operator().await?).await?;
            }
            (None, None) => {}
        }
        Ok(())
    }

    /// Hides the jobs of a user who is being deleted from a new user with the same name.
    pub(crate) async fn disown_jobs(&self, user: &str) -> Result<(), ApiError> {
        let mut records = self.jobs.known().records();
        records.retain(|record| record.is_of(user));
        for record in records {
            self.edit_job(record.id, |record| record.is_orphaned = true).await?;
        }
        Ok(())
    }
}

pub(super) async fn list(State(api): ApiState, caller: Caller) -> Json<Vec<JobStatus>> {
    Json(api.jobs.seen_by(&caller).into_iter().map(|record| record.status).collect())
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<JobStatus>, ApiError> {
    Ok(Json(api.jobs.find(&caller, &id)?.status))
}

pub(super) async fn stop(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<JobStatus>, ApiError> {
    let stop = |record: &mut Record| match record.status.state {
        JobState::Running => record.status.state = JobState::Stopping,
        // Its user gives up the rest, which ends its finding.
        JobState::Failed if record.status.interrupted => record.status.state = JobState::Stopped,
        _ => {}
    };
    api.edit_job(api.jobs.find(&caller, &id)?.id, stop).await?;
    Ok(Json(api.jobs.find(&caller, &id)?.status))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::http::{Method, StatusCode};
    use isthmus_api::jobs::{JobProgress, MessageAction};
    use serde_json::Value;

    use super::takeover::REMEMBERED_MAX;
    use super::*;
    use crate::api::tests::World;

    fn task() -> JobTask {
        let action = MessageAction::Delete;
        JobTask { action, vhost: "/".into(), queue: "q".into(), to: None, messages: 3 }
    }

    async fn fail(job: Arc<Job>, done: u64, error: CommandError) -> Result<(), CommandError> {
        job.set_progress(JobProgress { done, ..JobProgress::default() });
        Err(error)
    }

    async fn break_down(_: Arc<Job>) -> Result<(), CommandError> {
        panic!("as the test wants it")
    }

    #[tokio::test]
    async fn only_so_many_jobs_run_and_those_that_ended_are_forgotten() {
        let (world, anna) = (World::start(), "anna".into());
        let jobs = &world.api.jobs;
        let until_stopped = |job: Arc<Job>| async move {
            while !job.is_stopping() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Ok(())
        };
        let start = || jobs.start(&anna, task(), until_stopped);
        let running: Vec<_> = (0..RUNNING_MAX).map(|_| start().expect("there is room")).collect();
        assert!(matches!(start(), Err(ApiError::Broker(CommandError::Limit(_)))));
        assert_eq!(running[0].record().status.state, JobState::Running);
        for job in &running {
            world.ask(Method::DELETE, &format!("jobs/{}", job.record().id), &Value::Null).await;
            let (status, _) = job.response().await.expect("it did not fail");
            assert_eq!(status, StatusCode::OK);
        }
        assert_eq!(running[0].record().status.state, JobState::Stopped);
        for _ in 0..REMEMBERED_MAX {
            let job = jobs.start(&anna, task(), |_| async { Ok(()) }).expect("there is room");
            assert!(job.response().await.is_ok());
        }
        world.api.supervise_jobs().await.expect("it leads");
        let left = jobs.known().records();
        assert_eq!(left.len(), REMEMBERED_MAX);
        assert!(left.iter().all(|record| record.status.state == JobState::Done));
    }

    #[tokio::test]
    async fn job_that_panics_leaves_its_place_to_others() {
        let (world, anna) = (World::start(), "anna".into());
        for _ in 0..=RUNNING_MAX {
            let job = world.api.jobs.start(&anna, task(), break_down).expect("there is room");
            assert!(matches!(job.response().await, Err(ApiError::Failed(_))));
            assert_eq!(job.record().status.state, JobState::Failed);
        }
    }

    #[tokio::test]
    async fn job_that_did_nothing_answers_with_its_failure() {
        let (world, anna) = (World::start(), "anna".into());
        let full = || CommandError::Limit("full".to_owned());
        let start = |done| world.api.jobs.start(&anna, task(), |job| fail(job, done, full()));
        assert!(start(0).expect("there is room").response().await.is_err());
        let job = start(3).expect("there is room");
        assert!(job.response().await.is_ok(), "half is done: the response tells how much");
        let JobStatus { state, reason, interrupted, .. } = job.record().status;
        assert_eq!(
            (state, reason, interrupted),
            (JobState::Failed, Some(full().to_string()), false)
        );
    }

    #[tokio::test]
    async fn job_that_loses_its_leader_is_left_to_the_next() {
        let (world, anna) = (World::start(), "anna".into());
        let job = world.api.jobs.start(&anna, task(), |job| fail(job, 2, CommandError::NotLeader));
        let (status, _) = job.expect("there is room").response().await.expect("it is stored");
        assert_eq!(status, StatusCode::ACCEPTED);
        assert!(world.api.jobs.is_running_on("/", "q"));
        world.api.supervise_jobs().await.expect("it leads");
        let JobStatus { state, interrupted, progress, .. } =
            world.api.jobs.known().records().remove(0).status;
        assert_eq!((state, interrupted, progress.done), (JobState::Failed, true, 2));
        assert!(!world.api.jobs.is_running_on("/", "q"));
    }
}
