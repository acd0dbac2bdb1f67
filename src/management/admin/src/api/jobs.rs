//! Work that goes on after its request was answered: its progress, and stopping it.
//!
//! Jobs are in the memory of the node that leads. What they do takes effect step by step, so a job that
//! ends early, with its node or by request, leaves everything in order.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use isthmus_model::CommandError;
use serde_json::{Map, Value};
use tokio::sync::watch;

use super::caller::{Caller, Tag};
use super::{ApiError, ApiState};
use crate::mirror::now_ms;

/// Jobs that may run at a time.
const RUNNING_MAX: usize = 8;

/// Jobs that are remembered once they have ended.
const REMEMBERED_MAX: usize = 100;

/// How long a request waits for its job to end.
const WAIT: Duration = Duration::from_secs(2);

/// The jobs of this node.
#[derive(Debug, Default)]
pub(super) struct Jobs(Mutex<VecDeque<Arc<Job>>>);

/// One job.
#[derive(Debug)]
pub(super) struct Job {
    id: u64,
    user: Arc<str>,
    /// Its user was deleted.
    is_orphaned: AtomicBool,
    is_stopping: AtomicBool,
    /// What is told of it.
    stats: Mutex<Map<String, Value>>,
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
    /// Begins `work` for a user. `about` says what it does, in the fields that the job is shown with.
    ///
    /// # Errors
    /// If too many jobs run already.
    pub(super) fn start<W: Future<Output = Result<(), CommandError>> + Send + 'static>(
        &self,
        user: &Arc<str>,
        about: Map<String, Value>,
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
        let mut stats = about;
        stats.insert("started_at".to_owned(), now_ms().into());
        let job = Arc::new(Job {
            id,
            user: Arc::clone(user),
            is_orphaned: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            stats: Mutex::new(stats),
            ended: watch::Sender::new(None),
        });
        let (working, work) = (Arc::clone(&job), work(Arc::clone(&job)));
        jobs.push_back(Arc::clone(&job));
        // A task of its own, so that a job which panics has ended, too.
        let work = tokio::spawn(work);
        tokio::spawn(async move {
            let result = match work.await {
                Ok(result) => result.map_err(Failure::from),
                Err(_) => Err(Failure::Panicked),
            };
            working.tell("ended_at", now_ms());
            working.ended.send_replace(Some(result));
        });
        Ok(job)
    }

    /// Hides the jobs of a deleted user from a new user with the same name.
    pub(super) fn disown(&self, user: &str) {
        for job in lock(&self.0).iter().filter(|job| *job.user == *user) {
            job.is_orphaned.store(true, Ordering::Relaxed);
        }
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
    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Tells how far it is.
    pub(super) fn tell(&self, name: &str, value: impl Into<Value>) {
        lock(&self.stats).insert(name.to_owned(), value.into());
    }

    fn is_running(&self) -> bool {
        self.ended.borrow().is_none()
    }

    fn shown(&self) -> Value {
        let mut shown = lock(&self.stats).clone();
        let state = match &*self.ended.borrow() {
            None if self.is_stopping() => "stopping",
            None => "running",
            Some(Ok(())) if self.is_stopping() => "stopped",
            Some(Ok(())) => "done",
            Some(Err(error)) => {
                shown.insert("reason".to_owned(), error.to_string().into());
                "failed"
            }
        };
        shown.insert("id".to_owned(), self.id.to_string().into());
        shown.insert("state".to_owned(), state.into());
        shown.insert("user".to_owned(), (*self.user).into());
        Value::Object(shown)
    }

    /// The answer to the request that began it: 200 with what has come of it or, if that takes longer,
    /// 202 with its progress so far.
    ///
    /// # Errors
    /// Why it did nothing at all.
    pub(super) async fn answer(&self) -> Result<Response, ApiError> {
        let mut ended = self.ended.subscribe();
        let is_over = tokio::time::timeout(WAIT, ended.wait_for(Option::is_some)).await.is_ok();
        if !is_over {
            return Ok((StatusCode::ACCEPTED, Json(self.shown())).into_response());
        }
        let has_done = lock(&self.stats).get("done").and_then(Value::as_u64).unwrap_or(0) > 0;
        let failure = self.ended.borrow().clone().and_then(Result::err);
        match failure {
            Some(error) if !has_done => Err(error.into()),
            _ => Ok(Json(self.shown()).into_response()),
        }
    }
}

pub(super) async fn list(State(api): ApiState, caller: Caller) -> Json<Value> {
    Json(api.jobs.seen_by(&caller).iter().map(|job| job.shown()).collect())
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<Value>, ApiError> {
    Ok(Json(api.jobs.find(&caller, &id)?.shown()))
}

pub(super) async fn stop(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<Value>, ApiError> {
    let job = api.jobs.find(&caller, &id)?;
    if job.is_running() {
        job.is_stopping.store(true, Ordering::Relaxed);
    }
    Ok(Json(job.shown()))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn fail(job: Arc<Job>, done: u64) -> Result<(), CommandError> {
        job.tell("done", done);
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
        let start = || jobs.start(&anna, Map::new(), until_stopped);
        let running: Vec<_> = (0..RUNNING_MAX).map(|_| start().expect("there is room")).collect();
        assert!(matches!(start(), Err(ApiError::Broker(CommandError::Limit(_)))));
        assert_eq!(running[0].shown()["state"], "running");
        for job in &running {
            job.is_stopping.store(true, Ordering::Relaxed);
            let answer = job.answer().await.expect("it did not fail");
            assert_eq!(answer.status(), StatusCode::OK);
        }
        assert_eq!(running[0].shown()["state"], "stopped");
        for _ in 0..REMEMBERED_MAX {
            let job = jobs.start(&anna, Map::new(), |_| async { Ok(()) }).expect("there is room");
            job.answer().await.expect("it did not fail");
        }
        let left = lock(&jobs.0);
        assert_eq!(left.len(), REMEMBERED_MAX);
        assert!(left.iter().is_sorted_by(|a, b| a.id < b.id));
    }

    #[tokio::test]
    async fn job_that_panics_leaves_its_place_to_others() {
        let (jobs, anna) = (Jobs::default(), "anna".into());
        for _ in 0..=RUNNING_MAX {
            let job = jobs.start(&anna, Map::new(), break_down).expect("there is room");
            assert!(matches!(job.answer().await, Err(ApiError::Failed(_))));
            assert_eq!(job.shown()["state"], "failed");
        }
    }

    #[tokio::test]
    async fn job_that_did_nothing_answers_with_its_failure() {
        let (jobs, anna) = (Jobs::default(), "anna".into());
        let job = jobs.start(&anna, Map::new(), |job| fail(job, 0)).expect("there is room");
        assert!(job.answer().await.is_err());
        let job = jobs.start(&anna, Map::new(), |job| fail(job, 3)).expect("there is room");
        assert!(job.answer().await.is_ok(), "half is done: the answer tells how much");
        assert_eq!(job.shown()["state"], "failed");
        assert_eq!(job.shown()["reason"], CommandError::NotLeader.to_string());
    }
}
