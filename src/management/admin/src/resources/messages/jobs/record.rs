//! What is stored of a job.
//!
//! Each record is a parameter without a virtual host, as the audit log's entries are. So it is
//! replicated and backed up, no client can reach it, and release 0.5 ignores it.

use std::net::SocketAddr;
use std::sync::Arc;

use isthmus_api::jobs::{JobProgress, JobState, JobStatus, JobTask};
use isthmus_broker::{Client, Settings};
use isthmus_definitions::objects::parameter::{table, value_of};
use isthmus_model::{CommandError, SettingKey, SettingKind, now_ms};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::api::request;

const PREFIX: &str = "job\n";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) id: u64,
    pub(super) status: JobStatus,
    /// Where its request came from, for the audit log.
    pub(super) address: Option<SocketAddr>,
    /// Whether it restores an item of the trash.
    pub(super) is_restore: bool,
    /// Whether its user was deleted.
    pub(super) is_orphaned: bool,
}

impl Record {
    /// That of a job which the current request starts.
    pub(super) fn new(id: u64, user: &Arc<str>, task: JobTask) -> Record {
        let status = JobStatus {
            id: id.to_string(),
            state: JobState::Running,
            reason: None,
            interrupted: false,
            user: Arc::clone(user),
            started_at: now_ms(),
            ended_at: None,
            task,
            progress: JobProgress::default(),
        };
        let address = request::author().map(|author| author.address);
        Record { id, status, address, is_restore: false, is_orphaned: false }
    }

    pub(super) fn all(settings: &Settings) -> impl Iterator<Item = Record> {
        let from_first = settings.starting_at(SettingKey::global(SettingKind::Parameter, PREFIX));
        let stored = from_first.take_while(|(key, _)| key.name.starts_with(PREFIX));
        stored.filter_map(|(_, table)| serde_json::from_value(value_of(table)).ok())
    }

    fn key(&self) -> SettingKey {
        SettingKey::global(SettingKind::Parameter, &format!("{PREFIX}{}", self.id))
    }

    pub(super) async fn store(&self, operator: &Client) -> Result<(), CommandError> {
        operator.set(self.key(), Some(table(json!(self)))).await
    }

    pub(super) async fn remove(&self, operator: &Client) -> Result<(), CommandError> {
        operator.set(self.key(), None).await
    }

    pub(super) fn is_of(&self, user: &str) -> bool {
        *self.status.user == *user && !self.is_orphaned
    }

    pub(super) fn is_on(&self, vhost: &str, queue: &str) -> bool {
        self.status.task.vhost == vhost && *self.status.task.queue == *queue
    }

    pub(super) fn has_ended(&self) -> bool {
        self.status.ended_at.is_some()
    }

    /// Ends the job, with the reason if it has failed.
    pub(super) fn end(&mut self, failure: Option<String>) {
        self.status.state = match (&failure, self.status.state) {
            (Some(_), _) => JobState::Failed,
            (None, JobState::Stopping) => JobState::Stopped,
            (None, _) => JobState::Done,
        };
        (self.status.reason, self.status.ended_at) = (failure, Some(now_ms()));
    }
}
