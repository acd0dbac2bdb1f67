//! A destination's settings in the form that deliveries use. They are read from a configuration that
//! [`shapes`] has checked and completed.

pub(crate) mod shapes;

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::Invalid;
use crate::compression::Compression;
use crate::parquet::Conversion;
use crate::prefix::KeySource;
use crate::processors::Processors;
use crate::targets::bucket::Bucket;
use crate::targets::http_endpoint::HttpEndpoint;
use crate::targets::search::Search;
use crate::targets::splunk::Splunk;
use crate::targets::sql::Database;

/// When a delivery is due: whichever limit is reached first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Buffering {
    /// The size of the waiting records.
    pub bytes: usize,
    /// The age of the oldest.
    pub interval: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    S3,
    Redshift,
    Elasticsearch,
    OpenSearch,
    Splunk,
    HttpEndpoint,
}

pub(crate) enum Target {
    S3(Option<Arc<Conversion>>),
    HttpEndpoint(HttpEndpoint),
    Search(Arc<Search>),
    Splunk(Splunk),
    Database(Arc<Database>),
}

pub(crate) struct Settings {
    pub(crate) target: Target,
    /// For error records, and for the data of S3 and Redshift.
    pub(crate) bucket: Arc<Bucket>,
    /// For a copy of the records before processing.
    pub(crate) backup: Option<Arc<Bucket>>,
    pub(crate) processors: Arc<Processors>,
    pub(crate) buffering: Buffering,
    /// `None` for no limit.
    pub(crate) retry_duration: Option<Duration>,
}

/// A string setting; empty if it is not given.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn seconds(value: &Value) -> Duration {
    Duration::from_secs(value.as_u64().unwrap_or_default())
}

/// `section`, if its member `Enabled` is true.
pub(crate) fn enabled(section: &Value) -> Option<&Value> {
    Some(section).filter(|section| section["Enabled"] == true)
}

impl Settings {
    pub(crate) fn read(kind: Kind, config: &Value) -> Result<Settings, Invalid> {
        if enabled(&config["SecretsManagerConfiguration"]).is_some() {
            let fix = "Secrets Manager is not supported; give the secret in the destination itself";
            return Err(Invalid::of("SecretsManagerConfiguration", fix));
        }
        let s3 = if kind == Kind::S3 { config } else { &config["S3Configuration"] };
        let bucket = Arc::new(Bucket::read(s3)?);
        let backup = match (text(&config["S3BackupMode"]), config.get("S3BackupConfiguration")) {
            ("Enabled", Some(backup)) => match Bucket::read(backup)? {
                Bucket { queues_errors: true, .. } => {
                    let fix = "select the error queue in the destination's ErrorOutputPrefix";
                    return Err(Invalid::of("S3BackupConfiguration", fix));
                }
                backup => Some(Arc::new(backup)),
            },
            ("Enabled", None) => {
                return Err(Invalid::of("S3BackupMode", "Enabled requires S3BackupConfiguration"));
            }
            ("AllData" | "AllDocuments" | "AllEvents", _) => Some(Arc::clone(&bucket)),
            _ => None,
        };
        let target = match kind {
            Kind::S3 => {
                let conversion = enabled(&config["DataFormatConversionConfiguration"]);
                Target::S3(conversion.map(Conversion::read).transpose()?.map(Arc::new))
            }
            Kind::HttpEndpoint => Target::HttpEndpoint(HttpEndpoint::read(config)?),
            Kind::Splunk => Target::Splunk(Splunk::read(config)?),
            Kind::Redshift => Target::Database(Arc::new(Database::read(config, &bucket)?)),
            Kind::Elasticsearch | Kind::OpenSearch => {
                Target::Search(Arc::new(Search::read(kind, config)?))
            }
        };
        let hints = config.get("BufferingHints").unwrap_or(&s3["BufferingHints"]);
        let partitioning = enabled(&config["DynamicPartitioningConfiguration"]);
        let retry_options = partitioning.unwrap_or(config).get("RetryOptions");
        let settings = Settings {
            target,
            bucket,
            backup,
            processors: Arc::new(Processors::read(kind, &config["ProcessingConfiguration"])?),
            buffering: Buffering {
                bytes: (hints["SizeInMBs"].as_u64().unwrap_or(1) as usize) << 20,
                interval: seconds(&hints["IntervalInSeconds"]),
            },
            retry_duration: retry_options.map(|options| seconds(&options["DurationInSeconds"])),
        };
        if settings.buckets().any(|bucket| bucket.name.is_empty()) {
            let why = "it is required for Redshift, and for a backup of all records";
            return Err(Invalid::of("S3Configuration.BucketARN", why));
        }
        settings.check_partitioning(partitioning.is_some())?;
        if matches!(settings.target, Target::S3(Some(_)))
            && settings.bucket.compression != Compression::None
        {
            let fix =
                "it must be UNCOMPRESSED with format conversion; set ParquetSerDe.Compression";
            return Err(Invalid::of("CompressionFormat", fix));
        }
        Ok(settings)
    }

    /// The buckets that it writes to.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = &Arc<Bucket>> {
        let has_data = match &self.target {
            Target::S3(_) => true,
            Target::Database(database) => database.is_redshift(),
            _ => false,
        };
        let own = (has_data || !self.bucket.queues_errors).then_some(&self.bucket);
        own.into_iter().chain(&self.backup)
    }

    fn check_partitioning(&self, is_enabled: bool) -> Result<(), Invalid> {
        let Processors { query, lambda, .. } = &*self.processors;
        let has_keys = |bucket: &Bucket| bucket.prefix.keys().next().is_some();
        let problem = match is_enabled {
            true if !has_keys(&self.bucket) => "with dynamic partitioning it needs a partition key",
            false if has_keys(&self.bucket) => "partition keys require dynamic partitioning",
            _ if self.backup.as_deref().is_some_and(has_keys) => "a backup has no partition keys",
            false if query.is_some() => {
                return Err(Invalid::of("MetadataExtraction", "it requires dynamic partitioning"));
            }
            _ => "",
        };
        if !problem.is_empty() {
            return Err(Invalid::of("Prefix", problem));
        }
        for (source, key) in self.bucket.prefix.keys() {
            let missing = match source {
                KeySource::Query if !query.as_ref().is_some_and(|query| query.has(key)) => {
                    "a MetadataExtractionQuery with that key"
                }
                KeySource::Lambda if lambda.is_none() => "a Lambda processor",
                _ => continue,
            };
            return Err(Invalid::of(
                "Prefix",
                format!("the partition key '{key}' needs {missing}"),
            ));
        }
        Ok(())
    }
}
