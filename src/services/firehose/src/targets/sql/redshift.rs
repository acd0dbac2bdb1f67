//! Redshift: an object and a manifest go to S3, and `COPY` loads them with the user's role. The
//! broker's own credentials are never sent.

use std::sync::Arc;

use serde_json::{Value, json};

use super::Database;
use super::command::copy_into;
use crate::compression::Compression;
use crate::delivery::Delivery;
use crate::prefix::Prefix;
use crate::processors::Item;
use crate::retries::Problem;
use crate::settings::text;
use crate::targets::bucket::{Bucket, KeyParts};
use crate::targets::s3;
use crate::{Invalid, blocking};

pub(super) struct Staging {
    role: String,
    manifests: Prefix,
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
            failed_manifests: directory("errors/manifests")?,
        })
    }
}

pub(super) async fn deliver(
    delivery: &mut Delivery<'_>,
    database: &Database,
    staging: &Staging,
    items: Vec<Item>,
) {
    let (plan, bucket) = (Arc::clone(&delivery.plan), Arc::clone(&delivery.settings.bucket));
    let delimiter = delivery.settings.processors.delimiter.clone();
    let (object, items) =
        blocking(move || (s3::joined(&plan, &bucket, "data", &[], &items, &delimiter), items))
            .await;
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

    let (command, role) = (&database.command, &staging.role);
    let head = copy_into(&command.table, &command.columns);
    let url = manifest.url.replace('\'', "''");
    let statement = format!("{head} FROM '{url}' CREDENTIALS 'aws_iam_role={role}' MANIFEST");
    let statement = command.options.iter().fold(statement, |sql, token| format!("{sql} {token}"));
    while let Err(problem) = execute(delivery, database, &statement).await {
        if let Err(reason) = delivery.retries.failed("redshift-failed", problem).await {
            s3::put(delivery, &failed_manifest).await;
            delivery.outcome.error_records += items.len() as u64;
            delivery.outcome.last_error = Some(reason.message.clone());
            return;
        }
    }
    delivery.retries.succeeded();
    delivery.count(&items);
}

async fn execute(
    delivery: &Delivery<'_>,
    database: &Database,
    statement: &str,
) -> Result<(), Problem> {
    let (client, driver) = database.connect(delivery.sinks).await?;
    database.run(driver, client.batch_execute(statement)).await
}
