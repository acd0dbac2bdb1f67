//! One backup in a local directory, and resuming after a restore.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use isthmus_api::backup::{BackupSummary, CreateBackup, RestoreResumed};
use isthmus_broker::storage::RealStorage;
use isthmus_broker::storage::fs::StagedDirectory;
use isthmus_broker::{Backup, BackupError, BackupOptions, RestorePause};

use crate::api::body::Body;
use crate::api::caller::{Caller, Tag};
use crate::api::{Api, ApiError, ApiState, request};
use crate::resources::audit_log::Action;

impl Api {
    /// Adds a file to every backup, or replaces it.
    pub fn add_to_backups(&self, name: &'static str, content: Vec<u8>) {
        self.backup_extras.lock().insert(name, content);
    }
}

/// Makes a backup and describes it.
pub(super) async fn post(
    State(api): ApiState,
    caller: Caller,
    body: Body<CreateBackup>,
) -> Result<Json<BackupSummary>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let CreateBackup { directory, allow_stale, skip_key_check } = body.0.map_err(|error| {
        let form = r#"{"directory": "/absolute/path"}"#;
        ApiError::Invalid(format!("the body must be {form}: {error}"))
    })?;
    let staged = StagedDirectory::create(&directory).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidInput => ApiError::Invalid(error.to_string()),
        _ => ApiError::Failed(error.to_string()),
    })?;
    if let Some(parent) = directory.parent() {
        api.check_backup_location(parent).await?;
        api.check_backup_space(parent).await?;
    }
    let shown = directory.display().to_string();
    tracing::info!(directory = %shown, user = %caller.user.name(), allow_stale, skip_key_check, "backup started");
    // A task of its own, so that it continues if the client disconnects. The log tells how it
    // ended.
    let backup = request::spawn(async move {
        let written = write(&api, &staged, BackupOptions { allow_stale, skip_key_check }).await;
        let result = written.and_then(|backup| complete(staged).map(|()| backup));
        match &result {
            Ok(Backup { index, bytes, .. }) => {
                tracing::info!(directory = %shown, index, bytes, "backup finished");
                api.audit(Action::Created, "backup", "", &shown);
            }
            Err(error) => tracing::error!(directory = %shown, %error, "backup failed"),
        }
        result
    });
    let Backup { index, page_files, bytes, master_key, recovery_key } =
        backup.await.map_err(|_| ApiError::Unavailable)??;
    Ok(Json(BackupSummary { directory, index, page_files, bytes, master_key, recovery_key }))
}

/// Ends the pause after a restore.
pub(super) async fn resume(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<RestoreResumed>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let pause = api.inspect(|leader| RestorePause::of(leader.ledger().settings())).await?;
    if let Some(pause) = pause {
        pause.end(&api.operator().await?).await?;
        api.findings.reset().await;
    }
    Ok(Json(RestoreResumed { resumed: pause.is_some() }))
}

pub(super) fn complete(staged: StagedDirectory) -> Result<(), ApiError> {
    let shown = staged.path().display().to_string();
    staged.complete().map_err(|error| ApiError::Failed(format!("directory {shown}: {error}")))
}

pub(super) async fn write(
    api: &Api,
    staged: &StagedDirectory,
    options: BackupOptions,
) -> Result<Backup, ApiError> {
    let shown = staged.path().display().to_string();
    let failed = |error: io::Error| ApiError::Failed(format!("directory {shown}: {error}"));
    let target = Arc::new(RealStorage::open(staged.path()).map_err(failed)?);
    let backup = api.broker()?.back_up(target, options).await.map_err(|error| match error {
        BackupError::Unavailable => ApiError::Unavailable,
        BackupError::Busy => ApiError::Invalid(error.to_string()),
        BackupError::Stale(_) | BackupError::MasterKey(_) => {
            ApiError::Precondition(error.to_string())
        }
        BackupError::Damaged(_) | BackupError::Unverified(_) | BackupError::Storage(_) => {
            ApiError::Failed(error.to_string())
        }
    })?;
    for (name, content) in api.backup_extras.lock().iter() {
        let path = staged.path().join(name);
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        let written = file.and_then(|mut file| file.write_all(content).and(file.sync_all()));
        written.map_err(failed)?;
    }
    Ok(backup)
}
