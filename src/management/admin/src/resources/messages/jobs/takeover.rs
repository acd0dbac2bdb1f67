//! The leader service that takes over the jobs of earlier terms, and forgets old ones.
//!
//! A restore continues, because it needs no login and nothing else changes its source. Other jobs act
//! with their user's login, and select by sequence numbers, which a crash can give to newer messages.
//! They therefore fail, and say what to do.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_api::jobs::{JobState, MessageAction};
use isthmus_broker::{Environment, LeaderService};
use isthmus_model::{CommandError, now_ms};

use super::findings::is_recent_interruption;
use super::record::Record;
use crate::api::{Api, ApiError, request};
use crate::resources::messages::actions;
use crate::traffic::HTTP;

/// Jobs that are remembered once they have ended.
pub(super) const REMEMBERED_MAX: usize = 100;

/// A job can notice the end of its term after the next one has begun, so the check is repeated.
const PERIOD: Duration = Duration::from_secs(1);

const INTERRUPTED: &str = "a restart or a change of leader interrupted it";

impl Api {
    /// The service that takes over interrupted jobs while this node leads.
    pub fn job_supervisor(self: Arc<Self>) -> impl LeaderService {
        Supervisor(self)
    }

    pub(super) async fn supervise_jobs(self: &Arc<Self>) -> Result<(), ApiError> {
        let _guard = self.jobs.editing.lock().await;
        let (interrupted, forgotten) = {
            let known = self.jobs.known();
            let stored = known.stored.values().filter(|it| !known.running.contains_key(&it.id));
            let (ended, interrupted): (Vec<_>, Vec<_>) = stored.partition(|it| it.has_ended());
            let oldest = ended.into_iter().rev().skip(REMEMBERED_MAX);
            let forgotten = oldest.filter(|it| !is_recent_interruption(it, now_ms()));
            (Vec::from_iter(interrupted.into_iter().cloned()), Vec::from_iter(forgotten.cloned()))
        };
        for record in interrupted {
            self.take_over(record).await?;
        }
        for record in forgotten {
            record.remove(&self.broker()?.operator().await?).await?;
        }
        Ok(())
    }

    async fn take_over(self: &Arc<Self>, mut record: Record) -> Result<(), ApiError> {
        record.status.interrupted = true;
        let (task, done) = (&record.status.task, record.status.progress.done);
        let failure = if record.status.state == JobState::Stopping {
            None
        } else if record.is_restore {
            match self.continue_restore(&record).await {
                Ok(()) => return Ok(()),
                // The item is deleted after its last message.
                Err(ApiError::Broker(CommandError::NotFound(_))) if done >= task.messages => None,
                Err(
                    error @ (ApiError::Unavailable | ApiError::Broker(CommandError::NotLeader)),
                ) => {
                    return Err(error);
                }
                Err(error) => Some(error.to_string()),
            }
        } else if task.action == MessageAction::Copy {
            Some(format!("{INTERRUPTED}; repeating it copies the first messages again"))
        } else {
            Some(format!("{INTERRUPTED}; repeat it for the messages that remain in the queue"))
        };
        if let Some(reason) = &failure {
            let (job, vhost, queue) = (record.id, &*task.vhost, &*task.queue);
            tracing::warn!(job, vhost, queue, reason, "a job was interrupted and has failed");
        }
        record.end(failure);
        Ok(record.store(&self.broker()?.operator().await?).await?)
    }

    async fn continue_restore(self: &Arc<Self>, record: &Record) -> Result<(), ApiError> {
        let (user, task) = (&record.status.user, &record.status.task);
        let address = record.address.unwrap_or_else(|| ([127, 0, 0, 1], 0).into());
        request::on_behalf_of(user, address, HTTP, async {
            let work = actions::rest_of_restore(self, task).await?;
            self.jobs.known().launch(record.clone(), work)?;
            let (job, vhost, queue) = (record.id, &*task.vhost, task.to.as_deref());
            tracing::info!(job, vhost, queue, "continuing an interrupted restore from the trash");
            Ok(())
        })
        .await
    }
}

struct Supervisor(Arc<Api>);

impl LeaderService for Supervisor {
    fn name(&self) -> &'static str {
        "jobs"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async {
            loop {
                // It fails only when the term ends.
                self.0.supervise_jobs().await.ok();
                tokio::time::sleep(PERIOD).await;
            }
        })
    }
}
