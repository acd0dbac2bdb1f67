//! Makes the scheduled backups while this node leads.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_api::backup::{BackupDestination, BackupSchedule, CompletedBackup};
use isthmus_backoff::backoff;
use isthmus_broker::storage::fs::StagedDirectory;
use isthmus_broker::{BackupOptions, Environment, LeaderService, RestorePause};
use isthmus_model::now_ms;
use tokio::time::timeout;

use super::names::{Names, Retention};
use super::s3::Folder;
use super::{BackupS3, STATE, Scheduled, directory, manual};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, stored};

/// Outlasts the schedule, so that retention continues if it is enabled again.
const TERMS: &str = RestorePause::OWN_BACKUPS;

const PERIOD: Duration = Duration::from_secs(1);

/// The pause after a failure doubles up to the maximum, or the schedule's interval.
const RETRY_AFTER: Duration = Duration::from_secs(10);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

impl Api {
    /// The service that makes scheduled backups.
    pub fn backup_scheduler(self: Arc<Self>, s3: Option<BackupS3>) -> impl LeaderService {
        if let Some(s3) = s3 {
            self.backups.s3.set(s3).ok();
        }
        Scheduler { api: self }
    }
}

struct Scheduler {
    api: Arc<Api>,
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    spawn_blocking(work).await.map_err(|error| error.to_string())?
}

impl Scheduler {
    /// Makes a backup if one is due. Returns whether it has failed.
    async fn run_if_due(&self, term_tag: u32) -> Result<bool, ApiError> {
        let is_due = |it: &Scheduled| !it.is_paused && it.due_at(now_ms()) <= now_ms();
        if Scheduled::read(&self.api.recent_settings()?).filter(is_due).is_none() {
            return Ok(false);
        }
        // The committed settings decide, because the recent ones can lag at the start of a term.
        let settings = self.api.settings().await?;
        let Some(Scheduled { schedule, mut progress, .. }) =
            Scheduled::read(&settings).filter(is_due)
        else {
            return Ok(false);
        };
        if progress.last.is_none() {
            // A first backup that hangs must become overdue too.
            self.api.set_state(STATE, &progress).await?;
        }
        let cluster_id = self.api.cluster_id().ok_or(ApiError::Unavailable)?;
        let mut names = Names::of(&cluster_id, stored::state(&settings, TERMS).unwrap_or_default());
        let timestamp = now_ms();
        let name = names.add(timestamp, term_tag);
        self.api.set_state(TERMS, &names.terms).await?;
        let location = format!("{}/{name}", schedule.destination.trim_end_matches('/'));
        let last = progress.last.as_ref().map(|last| last.location.as_str());
        let retention = Retention::new(last, term_tag, schedule.keep);
        progress.error = match self.back_up(&schedule, &names, &name, &retention).await {
            Ok(bytes) => {
                tracing::info!(location, bytes, "scheduled backup finished");
                progress.last = Some(CompletedBackup {
                    location,
                    node: self.api.node_name(),
                    timestamp,
                    bytes,
                });
                let retained = self.apply_retention(&schedule, names, retention.after(name)).await;
                retained.err().map(|why| {
                    format!("the backup is complete, but old ones cannot be deleted: {why}")
                })
            }
            Err(why) => Some(why),
        };
        if let Some(error) = &progress.error {
            tracing::error!(destination = schedule.destination, error, "scheduled backup failed");
        }
        self.api.set_state(STATE, &progress).await?;
        Ok(progress.error.is_some())
    }

    /// Returns the backup's size.
    async fn back_up(
        &self,
        schedule: &BackupSchedule,
        names: &Names,
        name: &str,
        retention: &Retention,
    ) -> Result<u64, String> {
        self.api.backups.is_running.store(true, Ordering::Relaxed);
        match schedule.check()? {
            BackupDestination::Directory(path) => {
                self.api.check_backup_location(path).await.map_err(|error| error.to_string())?;
                // It only makes room. The retention after the backup reports its errors.
                self.apply_retention(schedule, names.clone(), retention.clone()).await.ok();
                let (staged, bytes) = self.stage(path, names, name).await?;
                blocking(move || manual::complete(staged).map_err(|error| error.to_string()))
                    .await?;
                Ok(bytes)
            }
            BackupDestination::S3 { bucket, prefix } => {
                let s3 = self.api.backups.s3()?;
                let folder = Folder::new(s3, bucket, prefix);
                folder.prepare(names, retention).await?;
                let (staged, bytes) = self.stage(&s3.staging_dir, names, name).await?;
                let uploaded = folder.upload(staged.path(), name).await;
                spawn_blocking(move || drop(staged)).await.ok();
                uploaded.map(|()| bytes)
            }
        }
    }

    /// Writes and verifies a backup below `parent`.
    async fn stage(
        &self,
        parent: &Path,
        names: &Names,
        name: &str,
    ) -> Result<(StagedDirectory, u64), String> {
        let (owned, names, target) = (parent.to_owned(), names.clone(), parent.join(name));
        blocking(move || {
            directory::check(&owned)?;
            directory::remove_partial(&owned, &names)
        })
        .await?;
        self.api.check_backup_space(parent).await.map_err(|error| error.to_string())?;
        let staged =
            blocking(move || StagedDirectory::create(&target).map_err(|error| error.to_string()))
                .await?;
        let backup = manual::write(&self.api, &staged, BackupOptions::default()).await;
        let bytes = backup.map_err(|error| error.to_string())?.bytes;
        Ok((staged, bytes))
    }

    async fn apply_retention(
        &self,
        schedule: &BackupSchedule,
        names: Names,
        retention: Retention,
    ) -> Result<(), String> {
        match schedule.check()? {
            BackupDestination::Directory(path) => {
                let path = path.to_owned();
                blocking(move || directory::apply_retention(&path, &names, &retention)).await
            }
            BackupDestination::S3 { bucket, prefix } => {
                Folder::new(self.api.backups.s3()?, bucket, prefix)
                    .apply_retention(&names, &retention)
                    .await
            }
        }
    }

    fn interval(&self) -> Option<Duration> {
        Some(Duration::from_millis(
            Scheduled::read(&self.api.recent_settings().ok()?)?.interval_ms(),
        ))
    }
}

impl LeaderService for Scheduler {
    fn name(&self) -> &'static str {
        "backups"
    }

    fn lead<'a>(&'a mut self, environment: &'a Environment) -> BoxFuture<'a, ()> {
        let term_tag = u32::from_le_bytes(environment.random());
        Box::pin(async move {
            let mut failures = 0;
            loop {
                let has_failed = self.run_if_due(term_tag).await.unwrap_or(false);
                self.api.backups.is_running.store(false, Ordering::Relaxed);
                let pause = match has_failed {
                    true => backoff(RETRY_AFTER, failures, RETRY_AFTER_MAX)
                        .min(self.interval().unwrap_or(PERIOD)),
                    false => PERIOD,
                };
                failures = if has_failed { failures + 1 } else { 0 };
                timeout(pause, self.api.backups.changed.notified()).await.ok();
            }
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async { self.api.backups.is_running.store(false, Ordering::Relaxed) })
    }
}
