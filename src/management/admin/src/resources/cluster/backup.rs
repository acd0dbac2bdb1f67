//! Backups: a consistent copy of the running broker in a local directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use axum::Json;
use axum::extract::State;
use isthmus_api::backup::{BackupSummary, CreateBackup, RestoreResumed};
use isthmus_broker::storage::RealStorage;
use isthmus_broker::{Backup, BackupError, Broker, RestorePause};

use crate::api::body::Body;
use crate::api::caller::{Caller, Tag};
use crate::api::{ApiError, ApiState};

/// The suffix of a backup's directory until it is complete and synced.
const PARTIAL: &str = ".partial";

/// Makes a backup and describes it.
pub(super) async fn post(
    State(api): ApiState,
    caller: Caller,
    body: Body<CreateBackup>,
) -> Result<Json<BackupSummary>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let CreateBackup { directory } = body.0.map_err(|error| {
        let form = r#"{"directory": "/absolute/path"}"#;
        ApiError::Invalid(format!("the body must be {form}: {error}"))
    })?;
    let target = BackupDirectory::new(&directory)?;
    let broker = api.broker()?.clone();
    tracing::info!(directory = %directory.display(), user = %caller.user.name(), "backup started");
    // A task of its own, so that it continues if the client disconnects. The log tells how it
    // ended.
    let backup = tokio::spawn(async move { target.fill(&broker).await }).await;
    let Backup { index, page_files, bytes, master_key } =
        backup.map_err(|_| ApiError::Unavailable)??;
    Ok(Json(BackupSummary { directory, index, page_files, bytes, master_key }))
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

/// Where a backup is written: under a temporary name until it is complete.
struct BackupDirectory {
    directory: PathBuf,
    partial: PathBuf,
    parent: PathBuf,
}

impl BackupDirectory {
    /// Checks that a backup can be written there.
    fn new(directory: &Path) -> Result<BackupDirectory, ApiError> {
        let shown = directory.display();
        let invalid = |what: String| Err(ApiError::Invalid(what));
        let (Some(name), Some(parent), true) =
            (directory.file_name(), directory.parent(), directory.is_absolute())
        else {
            return invalid(format!("directory must be an absolute path, not {shown}"));
        };
        if !parent.is_dir() {
            let parent = parent.display();
            return invalid(format!(
                "directory {shown}: {parent} is not a directory; create it first"
            ));
        }
        match fs::read_dir(directory) {
            Ok(mut entries) => {
                if entries.next().is_some() {
                    return invalid(format!("directory {shown} is not empty; choose another"));
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return invalid(format!("directory {shown}: {error}")),
        }
        let mut partial = name.to_owned();
        partial.push(PARTIAL);
        let partial = parent.join(partial);
        if partial.exists() {
            let partial = partial.display();
            return invalid(format!(
                "{partial} exists: another backup is running or was interrupted; if none is \
                 running, remove it"
            ));
        }
        Ok(BackupDirectory { directory: directory.to_owned(), partial, parent: parent.to_owned() })
    }

    async fn fill(self, broker: &Broker) -> Result<Backup, ApiError> {
        let result = self.write(broker).await;
        let directory = self.directory.display();
        match &result {
            Ok(backup) => {
                tracing::info!(%directory, index = backup.index, bytes = backup.bytes, "backup finished");
            }
            Err(error) => tracing::error!(%directory, %error, "backup failed"),
        }
        result
    }

    async fn write(&self, broker: &Broker) -> Result<Backup, ApiError> {
        let failed = |error: io::Error| {
            ApiError::Failed(format!("directory {}: {error}", self.directory.display()))
        };
        let target = Arc::new(RealStorage::open(&self.partial).map_err(failed)?);
        let written = broker.back_up(target).await.map_err(|error| match error {
            BackupError::Storage(error) => ApiError::Failed(error.to_string()),
            BackupError::Unavailable => ApiError::Unavailable,
            BackupError::Busy => ApiError::Invalid(error.to_string()),
        });
        let named = written.and_then(|backup| {
            fs::rename(&self.partial, &self.directory)
                .and_then(|()| fs::File::open(&self.parent)?.sync_all())
                .map(|()| backup)
                .map_err(failed)
        });
        if named.is_err() {
            // Incomplete. If it cannot be removed, the next backup to this directory reports it.
            fs::remove_dir_all(&self.partial).ok();
        }
        named
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(directory: &Path) -> String {
        BackupDirectory::new(directory).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn only_a_new_or_empty_directory_takes_a_backup() {
        let dir = std::env::temp_dir().join(format!("isthmus-backup-{}", std::process::id()));
        fs::create_dir_all(dir.join("empty")).expect("made");
        fs::create_dir_all(dir.join("full/file")).expect("made");
        fs::create_dir_all(dir.join("begun.partial")).expect("made");
        fs::write(dir.join("file"), "").expect("written");
        assert_eq!(refused(&dir.join("empty")), "");
        assert_eq!(refused(&dir.join("new")), "");
        assert!(refused(Path::new("relative/path")).contains("absolute path"));
        assert!(refused(Path::new("/")).contains("absolute path"));
        assert!(refused(&dir.join("full")).contains("is not empty"));
        assert!(refused(&dir.join("none/new")).contains("create it first"));
        assert!(refused(&dir.join("begun")).contains("was interrupted"));
        assert!(refused(&dir.join("file")).contains("file: "));
        fs::remove_dir_all(&dir).expect("removed");
    }
}
