//! Redshift: an object and a manifest go to S3, and `COPY` loads them with the user's role. The
//! broker's own credentials are never sent.

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde_json::{Value, json};

use super::Database;
use super::command::copy_into;
use crate::compression::Compression;
use crate::delivery::Delivery;
use crate::error_records::ErrorRecord;
use crate::isolation::{Blame, Refusal, SAMPLES_MAX, Sender, send_all};
use crate::prefix::Prefix;
use crate::processors::{Item, delimited};
use crate::retries::Retries;
use crate::settings::text;
use crate::targets::bucket::{Bucket, KeyParts, Object};
use crate::targets::s3;
use crate::{Invalid, blocking, error_output};

/// The error for a bad row refers to one of these system tables.
const LOAD_ERRORS: [&str; 2] = ["stl_load_errors", "sys_load_error_detail"];

pub(super) struct Staging {
    role: String,
    manifests: Prefix,
    /// For the parts of an object that has bad rows.
    parts: Prefix,
    /// For the manifests of objects that could not be loaded.
    failed_manifests: Prefix,
}

impl Staging {
    pub(super) fn read(config: &Value, bucket: &Bucket) -> Result<Staging, Invalid> {
        if !matches!(bucket.compression, Compression::None | Compression::Gzip) {
            return Err(Invalid::of("CompressionFormat", "Redshift reads UNCOMPRESSED or GZIP"));
        }
        let role = text(&config["RoleARN"]);
        if !role.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_+=,.@-/:".contains(&byte)) {
            return Err(Invalid::of("RoleARN", "expected the ARN of a role"));
        }
        let directory = |name| {
            Prefix::of_directory(text(&config["S3Configuration"]["Prefix"]), name)
                .map_err(|why| Invalid::of("Prefix", why))
        };
        Ok(Staging {
            role: role.to_owned(),
            manifests: directory("manifests")?,
            parts: directory("manifests/parts")?,
            failed_manifests: directory("errors/manifests")?,
        })
    }
}

pub(super) async fn deliver(
    delivery: &mut Delivery<'_>,
    database: &Database,
    staging: &Staging,
    items: Vec<Item>,
) -> Vec<ErrorRecord> {
    let (plan, bucket) = (Arc::clone(&delivery.plan), Arc::clone(&delivery.settings.bucket));
    let delimiter = delivery.settings.processors.delimiter.clone();
    let (object, items) =
        blocking(move || (s3::joined(&plan, &bucket, "data", &[], &items, &delimiter), items))
            .await;
    let whole = Arc::new(stage(delivery, staging, object).await);
    let mut load = Load { delivery, database, staging, items: &items, whole };
    let undelivered = send_all(&mut load, "redshift-failed", &items).await;
    if let Some((items, _)) = &undelivered.abandoned
        && !load.delivery.queues_errors
    {
        let staged = load.staged(items).await;
        error_output::upload(load.delivery, &staged.failed_manifest).await;
    }
    undelivered.into_errors()
}

/// An object that is in S3 with its manifest.
struct Staged {
    manifest_url: String,
    /// Not yet uploaded.
    failed_manifest: Object,
}

async fn stage(delivery: &Delivery<'_>, staging: &Staging, object: Object) -> Staged {
    s3::put(delivery, &object).await;
    let entry =
        json!({"url": object.url, "mandatory": true, "meta": {"content_length": object.size()}});
    let body = json!({ "entries": [entry] }).to_string();
    let (bucket, id) = (&delivery.settings.bucket, delivery.id(&object.url, []));
    let [manifest, failed_manifest] =
        [&staging.manifests, &staging.failed_manifests].map(|prefix| {
            let parts = KeyParts { prefix, id, error_type: "", partition_keys: &[], extension: "" };
            bucket.object(
                &bucket.key(&delivery.plan, parts),
                body.clone().into(),
                Compression::None,
            )
        });
    drop(object);
    s3::put(delivery, &manifest).await;
    Staged { manifest_url: manifest.url, failed_manifest }
}

struct Load<'l, 'd> {
    delivery: &'l mut Delivery<'d>,
    database: &'l Database,
    staging: &'l Staging,
    items: &'l [Item],
    whole: Arc<Staged>,
}

impl Load<'_, '_> {
    async fn staged(&self, part: &[Item]) -> Arc<Staged> {
        if part.len() == self.items.len() {
            return Arc::clone(&self.whole);
        }
        let (settings, prefix) = (self.delivery.settings, &self.staging.parts);
        let (bucket, delimiter) =
            (Arc::clone(&settings.bucket), settings.processors.delimiter.clone());
        let id = self.delivery.id("part", part.iter().map(|item| item.origin));
        let extension = bucket.compression.extension();
        let parts = KeyParts { prefix, id, error_type: "", partition_keys: &[], extension };
        let (key, part) = (bucket.key(&self.delivery.plan, parts), part.to_vec());
        let object = blocking(move || {
            let body = bucket.compression.compress("", delimited(&part, &delimiter));
            bucket.object(&key, body, bucket.compression)
        });
        Arc::new(stage(self.delivery, self.staging, object.await).await)
    }

    fn statement(&self, staged: &Staged) -> String {
        let (command, role) = (&self.database.command, &self.staging.role);
        let head = copy_into(&command.table, &command.columns);
        let url = staged.manifest_url.replace('\'', "''");
        let statement = format!("{head} FROM '{url}' CREDENTIALS 'aws_iam_role={role}' MANIFEST");
        command.options.iter().fold(statement, |sql, token| format!("{sql} {token}"))
    }
}

impl<'d> Sender<'d> for Load<'_, 'd> {
    fn send(&mut self, range: Range<usize>) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(async move {
            let (database, part) = (self.database, &self.items[range]);
            let statement = self.statement(&*self.staged(part).await);
            let connected = database.connect(self.delivery.sinks).await;
            let (client, driver) = connected.map_err(|problem| (Blame::Destination, problem))?;
            let copy = client.batch_execute(&statement);
            let Err(problem) = database.run(driver, self.delivery.on_failure, copy).await else {
                self.delivery.count(part);
                return Ok(());
            };
            let blame = match LOAD_ERRORS.iter().any(|table| problem.message.contains(table)) {
                false => Blame::Destination,
                // Wrong options fail every row, and a `COPY` for each would take days.
                true if self.items.len() > SAMPLES_MAX => Blame::Unknown,
                true => Blame::Records,
            };
            Err((blame, problem))
        })
    }

    fn retries(&mut self) -> &mut Retries<'d> {
        &mut self.delivery.retries
    }
}
