//! The settings of a bucket, and the objects that follow from them.

use hyper::header::{CONTENT_ENCODING, HeaderName, HeaderValue};
use isthmus_outbound::aws::s3;
use jiff::tz::TimeZone;
use serde_json::Value;

use super::header;
use crate::compression::Compression;
use crate::plan::{Id, timestamp};
use crate::prefix::{Prefix, Values};
use crate::retries::Problem;
use crate::settings::text;
use crate::{Invalid, Plan};

const ENCRYPTION: HeaderName = HeaderName::from_static("x-amz-server-side-encryption");
const KMS_KEY: HeaderName = HeaderName::from_static("x-amz-server-side-encryption-aws-kms-key-id");

/// The `ErrorOutputPrefix` that keeps error records in the broker. SDKs cannot omit the bucket.
const ERROR_QUEUE: &str = "!{isthmus:error-queue}";

pub(crate) struct Bucket {
    /// Empty without a `BucketARN`.
    pub(crate) name: String,
    pub(crate) prefix: Prefix,
    pub(crate) error_prefix: Prefix,
    /// Whether error records go to the error queue instead.
    pub(crate) queues_errors: bool,
    pub(crate) compression: Compression,
    /// `FileExtension`, which replaces that of the format.
    pub(crate) extension: Option<String>,
    pub(crate) zone: TimeZone,
    kms_key: Option<HeaderValue>,
}

/// What an object's key is made of.
#[derive(Clone, Copy)]
pub(crate) struct KeyParts<'k> {
    pub(crate) prefix: &'k Prefix,
    pub(crate) id: Id,
    pub(crate) error_type: &'k str,
    pub(crate) partition_keys: &'k [String],
    pub(crate) extension: &'k str,
}

impl Bucket {
    pub(crate) fn read(config: &Value) -> Result<Bucket, Invalid> {
        let is_name = |name: &&str| {
            (1..=255).contains(&name.len())
                && name.starts_with(|char: char| char.is_ascii_alphanumeric())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        };
        let arn = text(&config["BucketARN"]).strip_prefix("arn:");
        let name = arn.and_then(|arn| Some(arn.split_once(":s3:::")?.1)).filter(is_name);
        let name = name.or(config["BucketARN"].is_null().then_some(""));
        let name = name.ok_or_else(|| Invalid::of("BucketARN", "expected arn:aws:s3:::BUCKET"))?;

        let extension = Some(text(&config["FileExtension"])).filter(|it| !it.is_empty());
        let is_allowed = |char| matches!(char, '0'..='9' | 'a'..='z') || "!-_.*'()".contains(char);
        if extension.is_some_and(|it| !it.starts_with('.') || !it.chars().all(is_allowed)) {
            let expected = "expected a period, followed by 0-9, a-z or !-_.*'()";
            return Err(Invalid::of("FileExtension", expected));
        }
        let zone = match text(&config["CustomTimeZone"]) {
            "" | "UTC" => TimeZone::UTC,
            name => TimeZone::get(name).map_err(|_| {
                Invalid::of("CustomTimeZone", format!("{name} is not in the time zone database"))
            })?,
        };
        let kms_key = config["EncryptionConfiguration"]["KMSEncryptionConfig"].get("AWSKMSKeyARN");
        let prefix = text(&config["Prefix"]);
        let errors = text(&config["ErrorOutputPrefix"]);
        let has_object_settings = !prefix.is_empty()
            || !matches!(errors, "" | ERROR_QUEUE)
            || kms_key.is_some()
            || config["CompressionFormat"] != "UNCOMPRESSED";
        if name.is_empty() && has_object_settings {
            let why = "it is required with a prefix, compression or encryption";
            return Err(Invalid::of("BucketARN", why));
        }
        let queues_errors = name.is_empty() || errors == ERROR_QUEUE;
        let error_prefix =
            if queues_errors { Ok(Prefix::default()) } else { Prefix::of_errors(errors, prefix) };
        Ok(Bucket {
            name: name.to_owned(),
            prefix: Prefix::of_data(prefix).map_err(|why| Invalid::of("Prefix", why))?,
            queues_errors,
            error_prefix: error_prefix.map_err(|why| Invalid::of("ErrorOutputPrefix", why))?,
            compression: Compression::named(text(&config["CompressionFormat"])),
            extension: extension.map(str::to_owned),
            zone,
            kms_key: kms_key.map(|arn| header("AWSKMSKeyARN", text(arn))).transpose()?,
        })
    }

    pub(crate) fn key(&self, plan: &Plan, parts: KeyParts<'_>) -> String {
        self.key_at(plan, plan.time_ms, parts)
    }

    /// The key of an object in a later time partition of the plan.
    pub(crate) fn key_at(&self, plan: &Plan, time_ms: u64, parts: KeyParts<'_>) -> String {
        let KeyParts { prefix, id, error_type, partition_keys: keys, extension } = parts;
        let (time, zone) = (timestamp(time_ms), &self.zone);
        let prefix = prefix.evaluate(Values { time, zone, id, error_type, keys });
        let time = zone.to_datetime(time).strftime("%Y-%m-%d-%H-%M-%S");
        format!("{prefix}{}-{}-{time}-{}{extension}", plan.name, plan.version, id.uuid())
    }

    /// Hashes `body`, so it belongs on a blocking thread.
    pub(crate) fn object(&self, key: &str, body: Vec<u8>, compression: Compression) -> Object {
        let mut request = s3::Request::put_object(key, body.into());
        if let Some(encoding) = compression.content_encoding() {
            request.add_header(CONTENT_ENCODING, HeaderValue::from_static(encoding));
        }
        if let Some(key) = &self.kms_key {
            request.add_header(ENCRYPTION, HeaderValue::from_static("aws:kms"));
            request.add_header(KMS_KEY, key.clone());
        }
        Object { url: format!("s3://{}/{key}", self.name), bucket: self.name.clone(), request }
    }
}

/// An object that is ready for uploading.
pub(crate) struct Object {
    pub(crate) url: String,
    bucket: String,
    request: s3::Request<()>,
}

/// A failed upload.
pub(crate) struct PutFailure {
    pub(crate) problem: Problem,
    /// Whether S3 itself has refused it. After any other failure the object may exist.
    pub(crate) is_refusal: bool,
}

impl Object {
    pub(crate) fn size(&self) -> usize {
        self.request.body_bytes()
    }

    /// Makes one attempt.
    pub(crate) async fn put(&self, s3: &s3::Client) -> Result<(), PutFailure> {
        s3.send(&self.bucket, &self.request).await.map_err(|error| {
            let problem =
                Problem::new("S3.PutFailed", format!("cannot write {}: {error}", self.url));
            PutFailure {
                problem: problem.final_if(error.is_invalid_object()),
                is_refusal: error.is_refusal(),
            }
        })
    }
}
