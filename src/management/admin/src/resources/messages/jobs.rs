//! Work that goes on after its request was answered: its progress, and stopping it.
//!
//! Jobs are in the memory of the node that leads. What they do takes effect step by step, so a job that
//! ends early, with its node or by request, leaves everything in order.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::jobs::{JobProgress, JobState, JobStatus, JobTask};
use isthmus_model::{CommandError, now_ms};
use tokio::sync::watch;

use crate::api::caller::{Caller, Tag};
use crate::api::{ApiError, ApiState};

/// Jobs that may run at a time.
const RUNNING_MAX: usize = 8;

/// Jobs that are remembered once they have ended.
const REMEMBERED_MAX: usize = 100;

/// How long a request waits for its job to end.
const WAIT: Duration = Duration::from_secs(2);

/// The jobs of this node.
#[derive(Debug, Default)]
pub(crate) struct Jobs(Mutex<VecDeque<Arc<Job>>>);

/// One job.
#[derive(Debug)]
pub(crate) struct Job {
    id: u64,
    user: Arc<str>,
    /// Its user was deleted.
    is_orphaned: AtomicBool,
    is_stopping: AtomicBool,
    task: JobTask,
    progress: Mutex<JobProgress>,
    started_at: u64,
    ended_at: OnceLock<u64>,
    ended: watch::Sender<Option<Result<(), Failure>>>,
}

/// Why a job has failed.
#[derive(Clone, Debug, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    Refused(#[from] CommandError),
    #[error("the job failed with an internal error; see the broker's log")]
    Panicked,
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> ApiError {
        match failure {
            Failure::Refused(error) => error.into(),
            Failure::Panicked => ApiError::Failed(failure.to_string()),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing is left half done under these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Jobs {
    /// Starts `work` for a user. `task` describes it.
    ///
    /// # Errors
    /// If too many jobs run already.
    pub(crate) fn start<W: Future<Output = Result<(), CommandError>> + Send + 'static>(
        &self,
        user: &Arc<str>,
        task: JobTask,
        work: impl FnOnce(Arc<Job>) -> W,
    ) -> Result<Arc<Job>, ApiError> {
        let mut jobs = lock(&self.0);
        if jobs.iter().filter(|job| job.is_running()).count() >= RUNNING_MAX {
            let why = format!(
                "{RUNNING_MAX} jobs are already running: wait for one, or stop it with DELETE \
                 /api/jobs/ID"
            );
            return Err(ApiError::Broker(CommandError::Limit(why)));
        }
        while jobs.len() >= REMEMBERED_MAX
            && let Some(at) = jobs.iter().position(|job| !job.is_running())
        {
            jobs.remove(at);
        }
        // By the time, so that no job has the id of one before a restart.
        let id = now_ms().max(jobs.back().map_or(0, |job| job.id + 1));
        let job = Arc::new(Job {
            id,
            user: Arc::clone(user),
            is_orphaned: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            task,
            progress: Mutex::default(),
            started_at: now_ms(),
            ended_at: OnceLock::new(),
            ended: watch::Sender::new(None),
        });
        let (working, work) = (Arc::clone(&job), work(Arc::clone(&job)));
        jobs.push_back(Arc::clone(&job));
        // A task of its own, so that a job which panics has ended, too.
        let work = isthmus_tasks::reported("api-request", work).spawn();
        isthmus_tasks::reported("api-request", async move {
            let result = match work.await {
                Ok(result) => result.map_err(Failure::from),
                Err(_) => Err(Failure::Panicked),
            };
            working.ended_at.get_or_init(now_ms);
            working.ended.send_replace(Some(result));
        })
        .spawn();
        Ok(job)
    }

    /// Hides the jobs of a deleted user from a new user with the same name.
    pub(crate) fn disown(&self, user: &str) {
        for job in lock(&self.0).iter().filter(|job| *job.user == *user) {
            job.is_orphaned.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_running_on(&self, vhost: &str, queue: &str) -> bool {
        let is_on = |job: &Arc<Job>| job.task.vhost == vhost && *job.task.queue == *queue;
        lock(&self.0).iter().any(|job| is_on(job) && job.is_running())
    }

    fn seen_by(&self, caller: &Caller) -> Vec<Arc<Job>> {
        let is_own =
            |job: &Job| job.user == *caller.user.name() && !job.is_orphaned.load(Ordering::Relaxed);
        let is_seen = |job: &&Arc<Job>| is_own(job) || caller.is(Tag::Administrator);
        lock(&self.0).iter().filter(is_seen).cloned().collect()
    }

    fn find(&self, caller: &Caller, id: &str) -> Result<Arc<Job>, ApiError> {
        let mut jobs = self.seen_by(caller).into_iter();
        jobs.find(|job| job.id.to_string() == id).ok_or(ApiError::NotFound)
    }
}

impl Job {
    /// Whether it is to end early.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    pub(crate) fn set_progress(&self, progress: JobProgress) {
        *lock(&self.progress) = progress;
    }

    fn is_running(&self) -> bool {
        self.ended.borrow().is_none()
    }

    fn status(&self) -> JobStatus {
        let (state, reason) = match &*self.ended.borrow() {
            None if self.is_stopping() => (JobState::Stopping, None),
            None => (JobState::Running, None),
            Some(Ok(())) if self.is_stopping() => (JobState::Stopped, None),
            Some(Ok(())) => (JobState::Done, None),
            Some(Err(error)) => (JobState::Failed, Some(error.to_string())),
        };
        JobStatus {
            id: self.id.to_string(),
            state,
            reason,
            user: Arc::clone(&self.user),
            started_at: self.started_at,
            ended_at: self.ended_at.get().copied(),
            task: self.task.clone(),
            progress: lock(&self.progress).clone(),
        }
    }

    /// The response to the request that started it: 200 with its result or, if that takes longer,
    /// 202 with its progress so far.
    ///
    /// # Errors
    /// Why it did nothing at all.
    pub(crate) async fn response(&self) -> Result<(StatusCode, Json<JobStatus>), ApiError> {
        let mut ended = self.ended.subscribe();
        let is_over = tokio::time::timeout(WAIT, ended.wait_for(Option::is_some)).await.is_ok();
        if !is_over {
            return Ok((StatusCode::ACCEPTED, Json(self.status())));
        }
        let has_done = lock(&self.progress).done > 0;
        let failure = self.ended.borrow().clone().and_then(Result::err);
        match failure {
            Some(error) if !has_done => Err(error.into()),
            _ => Ok((StatusCode::OK, Json(self.status()))),
        }
    }
}

pub(super) async fn list(State(api): ApiState, caller: Caller) -> Json<Vec<JobStatus>> {
    Json(api.jobs.seen_by(&caller).iter().map(|job| job.status()).collect())
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<JobStatus>, ApiError> {
    Ok(Json(api.jobs.find(&caller, &id)?.status()))
}

pub(super) async fn stop(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<JobStatus>, ApiError> {
    let job = api.jobs.find(&caller, &id)?;
    if job.is_running() {
        job.is_stopping.store(true, Ordering::Relaxed);
    }
    Ok(Json(job.status()))
}

#[cfg(test)]
mod tests {
    use isthmus_api::jobs::MessageAction;

    use super::*;

    fn task() -> JobTask {
        let action = MessageAction::Delete;
        JobTask { action, vhost: "/".into(), queue: "q".into(), to: None, messages: 3 }
    }

    async fn fail(job: Arc<Job>, done: u64) -> Result<(), CommandError> {
        job.set_progress(JobProgress { done, ..JobProgress::default() });
        Err(CommandError::NotLeader)
    }

    async fn break_down(_: Arc<Job>) -> Result<(), CommandError> {
        panic!("as the test wants it")
    }

    #[tokio::test]
    async fn only_so_many_jobs_run_and_those_that_ended_are_forgotten() {
        let jobs = Jobs::default();
        let anna: Arc<str> = "anna".into();
        let until_stopped = |job: Arc<Job>| async move {
            while !job.is_stopping() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Ok(())
        };
        let start = || jobs.start(&anna, task(), until_stopped);
        let running: Vec<_> = (0..RUNNING_MAX).map(|_| start().expect("there is room")).collect();
        assert!(matches!(start(), Err(ApiError::Broker(CommandError::Limit(_)))));
        assert_eq!(running[0].status().state, JobState::Running);
        for job in &running {
            job.is_stopping.store(true, Ordering::Relaxed);
            let (status, _) = job.response().await.expect("it did not fail");
            assert_eq!(status, StatusCode::OK);
        }
        assert_eq!(running[0].status().state, JobState::Stopped);
        for _ in 0..REMEMBERED_MAX {
            let job = jobs.start(&anna, task(), |_| async { Ok(()) }).expect("there is room");
            assert!(job.response().await.is_ok());
        }
        let left = lock(&jobs.0);
        assert_eq!(left.len(), REMEMBERED_MAX);
        assert!(left.iter().is_sorted_by(|a, b| a.id < b.id));
    }

    #[tokio::test]
    async fn job_that_panics_leaves_its_place_to_others() {
        let (jobs, anna) = (Jobs::default(), "anna".into());
        for _ in 0..=RUNNING_MAX {
            let job = jobs.start(&anna, task(), break_down).expect("there is room");
            assert!(matches!(job.response().await, Err(ApiError::Failed(_))));
            assert_eq!(job.status().state, JobState::Failed);
        }
    }

    #[tokio::test]
    async fn job_that_did_nothing_answers_with_its_failure() {
        let (jobs, anna) = (Jobs::default(), "anna".into());
        let job = jobs.start(&anna, task(), |job| fail(job, 0)).expect("there is room");
        assert!(job.response().await.is_err());
        let job = jobs.start(&anna, task(), |job| fail(job, 3)).expect("there is room");
        assert!(job.response().await.is_ok(), "half is done: the response tells how much");
        assert_eq!(job.status().state, JobState::Failed);
        assert_eq!(job.status().reason, Some(CommandError::NotLeader.to_string()));
    }
}
