//! Backups, on request and on a schedule.

mod directory;
mod manual;
mod names;
mod s3;
mod scheduler;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use isthmus_api::backup::{
    BackupDestination, BackupSchedule, BackupScheduleStatus, CompletedBackup,
};
use isthmus_broker::{RestorePause, Settings};
use isthmus_model::now_ms;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use self::directory::Space;
pub use self::s3::BackupS3;
use crate::api::body::{Body, NoBody};
use crate::api::findings::finding::{About, Finding, Kind};
use crate::api::findings::words::{duration, quoted};
use crate::api::routes::{Route, table};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, stored};
use crate::metrics::Page;

pub(super) const ROUTES: &[Route] = table! {
    post   "/api/backup" administrator manual::post "Write a consistent copy of the data to a directory of the node";
    post   "/api/restore/resume" administrator manual::resume "Resume the bridges and outgoing deliveries that a restore has paused";
    get    "/api/backup-schedule" administrator get "The backup schedule and its last result";
    put    "/api/backup-schedule" administrator put "Schedule backups to a directory or S3; the first starts at once";
    delete "/api/backup-schedule" administrator delete "Stop scheduled backups; existing ones are kept";
};

const STATE: &str = "backups.progress";

#[derive(Default)]
pub(crate) struct Backups {
    data_dir: OnceLock<PathBuf>,
    s3: OnceLock<BackupS3>,
    is_running: AtomicBool,
    /// Tells the scheduler to try again at once.
    changed: Notify,
}

impl Backups {
    fn s3(&self) -> Result<&BackupS3, String> {
        self.s3
            .get()
            .ok_or_else(|| "set backup.s3_region in the configuration of every node".to_owned())
    }
}

/// What has happened at a destination. It is stored, so that the next leader continues the schedule.
#[derive(Serialize, Deserialize)]
struct Progress {
    destination: String,
    /// When the scheduler first saw the destination.
    since: u64,
    last: Option<CompletedBackup>,
    error: Option<String>,
}

struct Scheduled {
    schedule: BackupSchedule,
    progress: Progress,
    /// A restore drill must not replace the original's backups.
    is_paused: bool,
}

impl Scheduled {
    fn read(settings: &Settings) -> Option<Scheduled> {
        let schedule: BackupSchedule = stored::parameter(settings, BackupSchedule::PARAMETER)?;
        schedule.check().ok()?;
        let progress = stored::state::<Progress>(settings, STATE)
            .filter(|it| it.destination == schedule.destination);
        let new = || Progress {
            destination: schedule.destination.clone(),
            since: now_ms(),
            last: None,
            error: None,
        };
        Some(Scheduled {
            progress: progress.unwrap_or_else(new),
            schedule,
            is_paused: RestorePause::of(settings).is_some(),
        })
    }

    fn interval_ms(&self) -> u64 {
        self.schedule.interval_seconds * 1000
    }

    fn due_at(&self, now: u64) -> u64 {
        match &self.progress.last {
            // A backup with a time in the future must not stop the schedule.
            Some(last) if last.timestamp <= now => {
                (last.timestamp / self.interval_ms() + 1) * self.interval_ms()
            }
            Some(_) => now,
            None => self.progress.since.min(now),
        }
    }
}

pub(crate) fn findings(api: &Api, settings: &Settings) -> Vec<Finding> {
    let (Some(scheduled), now) = (Scheduled::read(settings).filter(|it| !it.is_paused), now_ms())
    else {
        return Vec::new();
    };
    let (progress, mut found) = (&scheduled.progress, Vec::new());
    if now > scheduled.due_at(now) + (scheduled.interval_ms() / 2).max(10_000) {
        let age = |at: u64| duration(Duration::from_millis(now.saturating_sub(at)));
        let last = match &progress.last {
            Some(last) => format!("The last verified backup is {} old.", age(last.timestamp)),
            None => format!("None has succeeded in {}.", age(progress.since)),
        };
        let running =
            if api.backups.is_running.load(Ordering::Relaxed) { " One is running." } else { "" };
        let advice = "See `isthmus backup-schedule show`.";
        found.push(Finding::new(
            Kind::BackupOverdue,
            About::Node(None),
            "A scheduled backup is overdue",
            last + running,
            advice,
        ));
    }
    found.extend(progress.error.as_ref().map(|error| {
        let reason = format!("It is retried. The last error: {}", quoted(error));
        let advice = "Check the destination's free space and permissions, on every node.";
        Finding::new(
            Kind::BackupFailing,
            About::Node(None),
            "A scheduled backup has failed",
            reason,
            advice,
        )
    }));
    found
}

impl Api {
    /// Names the directory whose data is backed up.
    pub fn set_data_dir(&self, data_dir: PathBuf) {
        self.backups.data_dir.set(data_dir).ok();
    }

    /// See [`directory::check_outside`].
    async fn check_backup_location(&self, parent: &Path) -> Result<(), ApiError> {
        let Some(data_dir) = self.backups.data_dir.get().cloned() else { return Ok(()) };
        let parent = parent.to_owned();
        let checked = spawn_blocking(move || directory::check_outside(&parent, &data_dir));
        checked.await?.map_err(ApiError::Precondition)
    }

    /// See [`directory::check_space`].
    async fn check_backup_space(&self, parent: &Path) -> Result<(), ApiError> {
        let Some(data_dir) = self.backups.data_dir.get().cloned() else { return Ok(()) };
        // Without data to copy, the backup fails and says why.
        let Some(needed) = self.broker()?.backup_bytes().await else { return Ok(()) };
        let (parent, metrics) = (parent.to_owned(), self.metrics.get().cloned());
        let for_trash = self.headroom_for_trash();
        let checked = spawn_blocking(move || {
            let alarm_limit = metrics.map_or(0, |metrics| metrics.alarms().disk_free_limit_bytes);
            directory::check_space(&parent, &data_dir, &Space { needed, alarm_limit, for_trash })
        });
        checked.await?.map_err(ApiError::Precondition)
    }

    pub(crate) fn write_backups(&self, page: &mut Page) {
        let scheduled = self.recent_settings().ok().and_then(|settings| Scheduled::read(&settings));
        let last = scheduled.and_then(|it| it.progress.last);
        let (time, bytes) = last.map_or((0, 0), |last| (last.timestamp / 1000, last.bytes));
        let help = "When the last verified scheduled backup started; 0 if there is none";
        page.gauge("isthmus_backup_last_success_timestamp_seconds", help, time);
        page.gauge("isthmus_backup_last_bytes", "Size of the last scheduled backup", bytes);
    }
}

async fn get(State(api): ApiState) -> Result<Json<BackupScheduleStatus>, ApiError> {
    let scheduled = Scheduled::read(&api.settings().await?);
    let next_at = scheduled.as_ref().filter(|it| !it.is_paused).map(|it| it.due_at(now_ms()));
    let (schedule, progress) = scheduled.map(|it| (it.schedule, it.progress)).unzip();
    let (last, error) = progress.map(|it| (it.last, it.error)).unwrap_or_default();
    let running = api.backups.is_running.load(Ordering::Relaxed);
    Ok(Json(BackupScheduleStatus { schedule, last, next_at, running, error }))
}

async fn put(State(api): ApiState, body: Body<BackupSchedule>) -> Result<StatusCode, ApiError> {
    let schedule = body.0?;
    let local = match schedule.check().map_err(ApiError::Invalid)? {
        BackupDestination::Directory(path) => {
            api.check_backup_location(path).await?;
            path.to_owned()
        }
        BackupDestination::S3 { .. } => {
            api.backups.s3().map_err(ApiError::Precondition)?.staging_dir.clone()
        }
    };
    spawn_blocking(move || directory::check(&local)).await?.map_err(ApiError::Precondition)?;
    api.set_parameter(BackupSchedule::PARAMETER, Some(schedule)).await?;
    api.backups.changed.notify_one();
    Ok(StatusCode::NO_CONTENT)
}

async fn delete(State(api): ApiState, _: NoBody) -> Result<StatusCode, ApiError> {
    api.set_parameter(BackupSchedule::PARAMETER, None::<BackupSchedule>).await?;
    api.set_state(STATE, None::<Progress>).await?;
    api.findings.reset().await;
    Ok(StatusCode::NO_CONTENT)
}
