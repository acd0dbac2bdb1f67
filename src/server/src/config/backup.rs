//! `[backup]` and `[trash]`

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use isthmus_admin::BackupS3;
use isthmus_outbound::aws::{Environment, s3};

use super::aws::Url;
use super::aws::cloudwatch::credentials;
use super::declare::settings;
use super::value::{Setting, Value, span_or};
use super::{ByteSize, Config, TimeSpan};

settings! {
    /// S3 access for scheduled backups. `isthmus backup-schedule` sets the schedule: see
    /// docs/guides/backup.md.
    struct Backup in "backup" {
        /// The bucket's region, like "eu-west-1". Empty disables backups to S3.
        s3_region: String = "";
        /// Replaces the region's endpoint, for example with that of MinIO.
        s3_endpoint: Url = "";
        /// "default", "environment", "profile:NAME", "web-identity", "container" or "instance".
        s3_credentials: String = "default", check(|source| credentials(source));
        /// The directory in which a backup is written and verified before it is uploaded.
        s3_staging_dir: PathBuf = "/var/backups/isthmus";
    }
}

settings! {
    struct Trash in "trash" {
        /// How long the messages that the management API has purged, deleted or cut off can be
        /// restored; "0s" disables the trash. A time also ends what the broker itself has put there.
        /// "auto" is an hour, and keeps those items until they are deleted.
        retention: TrashRetention = "auto", accepts(r#"0s to 30d, or "auto""#);
        /// The size of those messages. The oldest are deleted first, and earlier if disk space is low.
        bytes_max: ByteSize = "4 GiB", range("1 KiB"..="1024 GiB");
    }
}

/// `None` for "auto".
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct TrashRetention(pub(crate) Option<TimeSpan>);

impl TrashRetention {
    /// For the items that a user has asked for.
    pub(crate) fn span(self) -> TimeSpan {
        self.0.unwrap_or(TimeSpan::secs(3600))
    }
}

/// Nodes compare a digest of this text, also with release 0.5, whose default is an hour.
impl fmt::Debug for TrashRetention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.span(), f)
    }
}

impl Setting for TrashRetention {
    fn read(value: &Value) -> Result<Self, String> {
        match span_or(value, "auto")? {
            Some(span) if span > TimeSpan::secs(30 * 86_400) => {
                Err(format!("must be at most 30d, or \"auto\", not {span}"))
            }
            span => Ok(Self(span)),
        }
    }
}

/// How long a request to S3 may make no progress.
const S3_TIMEOUT: Duration = Duration::from_secs(60);

/// A setting in `[backup]` that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("backup: {0}")]
pub(crate) struct BackupError(String);

/// `None` if backups to S3 are disabled. Nothing is connected yet.
pub(crate) fn s3(config: &Config) -> Result<Option<BackupS3>, BackupError> {
    let Backup { s3_region, s3_endpoint, s3_credentials, s3_staging_dir } = &config.backup;
    if s3_region.is_empty() {
        return match s3_endpoint.0.is_empty() {
            true => Ok(None),
            false => Err(BackupError(
                "s3_endpoint needs s3_region; MinIO's default is \"us-east-1\"".to_owned(),
            )),
        };
    }
    let failed = |why: &dyn std::fmt::Display| BackupError(why.to_string());
    let network = config.outgoing.network().map_err(|why| failed(&why))?;
    let credentials = Some(s3_credentials.parse().map_err(BackupError)?);
    let connector = Environment::of(&network, credentials.as_ref()).connector(None);
    let connector = connector.map_err(|why| failed(&why))?;
    let settings = s3::Settings {
        region: s3_region,
        endpoint: Some(&*s3_endpoint.0).filter(|url| !url.is_empty()),
        credentials,
        timeout: S3_TIMEOUT,
    };
    Ok(Some(BackupS3 {
        client: s3::Client::new(&network, settings, connector).map_err(|why| failed(&why))?,
        staging_dir: std::path::absolute(s3_staging_dir)
            .map_err(|why| failed(&format!("s3_staging_dir: {why}")))?,
    }))
}
