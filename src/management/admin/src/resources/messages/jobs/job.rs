//! A job that runs on this node, and keeps its record up to date.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use isthmus_api::jobs::{JobProgress, JobState, JobStatus};
use isthmus_broker::{Broker, Client};
use isthmus_model::CommandError;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use super::record::Record;
use crate::api::ApiError;

/// How long a request waits for its job to end.
const WAIT: Duration = Duration::from_secs(2);

/// How often the progress is stored.
const SAVE_PERIOD: Duration = Duration::from_secs(1);

/// One job.
pub(crate) struct Job {
    broker: Broker,
    record: Mutex<Record>,
    /// Held while the record is stored. The session ends with its term, so a job never overwrites
    /// what a later leader has stored.
    operator: tokio::sync::Mutex<Option<Client>>,
    phase: watch::Sender<Phase>,
}

#[derive(Clone)]
enum Phase {
    /// Its record is not stored yet.
    Starting,
    Running,
    /// This node no longer leads. The record says that the job runs, until it is taken over.
    Interrupted,
    Ended(Result<(), Failure>),
}

impl Phase {
    fn is_over(&self) -> bool {
        matches!(self, Phase::Interrupted | Phase::Ended(_))
    }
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

impl Job {
    pub(super) fn spawn<W: Future<Output = Result<(), CommandError>> + Send + 'static>(
        broker: Broker,
        record: Record,
        work: impl FnOnce(Arc<Job>) -> W,
    ) -> Arc<Job> {
        let (record, phase) = (Mutex::new(record), watch::Sender::new(Phase::Starting));
        let job = Arc::new(Job { broker, record, operator: tokio::sync::Mutex::default(), phase });
        let (running, work) = (Arc::clone(&job), Box::pin(work(Arc::clone(&job))));
        isthmus_tasks::reported("api-request", async move {
            let phase = running.run(work).await;
            running.phase.send_replace(phase);
        })
        .spawn();
        job
    }

    /// Returns the last phase.
    async fn run(&self, work: BoxFuture<'static, Result<(), CommandError>>) -> Phase {
        // Nothing is done that the next leader would not know of.
        if let Err(error) = self.save().await {
            return Phase::Ended(Err(error.into()));
        }
        self.phase.send_replace(Phase::Running);
        // A task of its own, so that a job which panics has ended, too.
        let mut work = isthmus_tasks::reported("api-request", work).spawn();
        let result = loop {
            match timeout(SAVE_PERIOD, &mut work).await {
                Ok(Ok(result)) => break result.map_err(Failure::from),
                Ok(Err(_)) => break Err(Failure::Panicked),
                // If the term has ended, the work fails too.
                Err(_) => drop(self.save().await),
            }
        };
        if matches!(result, Err(Failure::Refused(CommandError::NotLeader))) {
            self.save().await.ok();
            return Phase::Interrupted;
        }
        let failure = result.as_ref().err().map(Failure::to_string);
        match self.save_with(|record| record.end(failure)).await {
            Ok(()) => Phase::Ended(result),
            Err(_) => Phase::Interrupted,
        }
    }

    /// Stores the progress so far.
    pub(crate) async fn save(&self) -> Result<(), CommandError> {
        self.save_with(|_| ()).await
    }

    /// Stores a change of the record. It takes effect, and is shown, only once it is committed.
    pub(super) async fn save_with(
        &self,
        edit: impl FnOnce(&mut Record),
    ) -> Result<(), CommandError> {
        let mut guard = self.operator.lock().await;
        let operator = match &mut *guard {
            Some(operator) => operator,
            none => none.insert(self.broker.operator().await?),
        };
        let mut changed = self.record();
        edit(&mut changed);
        changed.store(operator).await?;
        let mut record = self.record.lock();
        // The work has gone on meanwhile.
        changed.status.progress = std::mem::take(&mut record.status.progress);
        *record = changed;
        Ok(())
    }

    /// Whether it is to end early.
    pub(crate) fn is_stopping(&self) -> bool {
        self.record.lock().status.state == JobState::Stopping
    }

    pub(crate) fn set_progress(&self, progress: JobProgress) {
        self.record.lock().status.progress = progress;
    }

    pub(super) fn record(&self) -> Record {
        self.record.lock().clone()
    }

    pub(super) fn is_on(&self, vhost: &str, queue: &str) -> bool {
        self.record.lock().is_on(vhost, queue)
    }

    /// Whether it has ended on this node.
    pub(super) fn has_ended(&self) -> bool {
        self.phase.borrow().is_over()
    }

    /// The response to the request that started it: 200 with its result or, if that takes longer,
    /// 202 with its progress so far.
    ///
    /// # Errors
    /// Why it did nothing at all.
    pub(crate) async fn response(&self) -> Result<(StatusCode, Json<JobStatus>), ApiError> {
        let mut phases = self.phase.subscribe();
        // An ID is given out only if the next leader would know it.
        phases.wait_for(|phase| !matches!(phase, Phase::Starting)).await.ok();
        timeout(WAIT, phases.wait_for(Phase::is_over)).await.ok();
        let phase = self.phase.borrow().clone();
        let status = self.record().status;
        match phase {
            Phase::Ended(Err(failure)) if status.progress.done == 0 => Err(failure.into()),
            Phase::Ended(_) => Ok((StatusCode::OK, Json(status))),
            _ => Ok((StatusCode::ACCEPTED, Json(status))),
        }
    }
}
