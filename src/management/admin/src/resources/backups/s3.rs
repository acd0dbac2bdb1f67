//! Scheduled backups in S3.
//!
//! A backup is the objects `NAME/FILE`. Their checksums are in `NAME.sha256`, which is written last and
//! deleted first, and so marks the backup as complete. S3 verifies the checksum of every request.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::{Method, Request, Response};
use isthmus_backoff::backoff;
use isthmus_contract::url_encoded;
use isthmus_outbound::aws::{PAYLOAD_HASH, Service, payload_hash};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use super::names::{Names, kept};
use crate::api::view::spawn_blocking;

const MANIFEST: &str = ".sha256";

/// Larger files are uploaded in parts of this size, of which S3 allows 10,000.
const PART_BYTES: u64 = 16 << 20;

/// How long a request may make no progress.
const TIMEOUT: Duration = Duration::from_secs(60);

const ATTEMPTS: u32 = 4;
const FIRST_PAUSE: Duration = Duration::from_millis(500);

/// How scheduled backups reach S3.
pub struct BackupS3 {
    /// The client, which must accept responses of a few MiB.
    pub service: Service,
    /// Where a backup is written and verified before it is uploaded.
    pub staging_dir: PathBuf,
}

/// A request's body, with its checksums.
#[derive(Clone)]
struct Payload {
    bytes: Bytes,
    sha256: String,
    /// Buckets with Object Lock require it.
    md5: String,
}

impl Payload {
    fn new(bytes: Vec<u8>) -> Payload {
        let md5 = STANDARD.encode(<md5::Md5 as md5::Digest>::digest(&bytes));
        Payload { sha256: payload_hash(&bytes), md5, bytes: bytes.into() }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listing {
    #[serde(default)]
    contents: Vec<Listed>,
    next_continuation_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    key: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Upload {
    upload_id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Failure {
    code: String,
}

fn parse<T: DeserializeOwned>(response: &Response<Bytes>) -> Result<T, String> {
    quick_xml::de::from_reader(&response.body()[..])
        .map_err(|error| format!("unexpected response from S3: {error}"))
}

/// A file that is read part by part.
struct Source {
    file: File,
    hash: Sha256,
}

impl Source {
    async fn next(mut self) -> Result<(Source, Payload), String> {
        let reading = spawn_blocking(move || {
            let mut bytes = Vec::new();
            (&mut self.file).take(PART_BYTES).read_to_end(&mut bytes)?;
            self.hash.update(&bytes);
            Ok::<_, io::Error>((self, Payload::new(bytes)))
        });
        reading
            .await
            .map_err(|error| error.to_string())?
            .map_err(|error| format!("cannot read the staged backup: {error}"))
    }
}

/// A folder of a bucket.
pub(super) struct Folder<'s> {
    service: &'s Service,
    bucket: &'s str,
    /// Empty, or with a slash at its end.
    prefix: String,
}

impl<'s> Folder<'s> {
    pub(super) fn new(s3: &'s BackupS3, bucket: &'s str, prefix: &str) -> Folder<'s> {
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Folder { service: &s3.service, bucket, prefix }
    }

    fn path(&self, key: &str) -> String {
        let parts = Vec::from_iter(key.split('/').map(url_encoded));
        format!("/{}/{}{}", self.bucket, self.prefix, parts.join("/"))
    }

    /// Retries after network and server errors.
    async fn send(
        &self,
        method: Method,
        target: &str,
        payload: Option<Payload>,
    ) -> Result<Response<Bytes>, String> {
        let Payload { bytes, sha256, md5 } = payload.unwrap_or_else(|| Payload::new(Vec::new()));
        let request =
            Request::builder().method(&method).uri(target).header("content-length", bytes.len());
        let request = request.header(PAYLOAD_HASH, sha256).header("content-md5", md5);
        let request = request.body(bytes).map_err(|error| error.to_string())?;
        let mut attempt = 1;
        loop {
            let (why, is_temporary) = match self.service.transfer(request.clone(), TIMEOUT).await {
                // Completing an upload can fail with the status 200.
                Ok(response) => match (response.status(), parse::<Failure>(&response)) {
                    (status, Err(_)) if status.is_success() => return Ok(response),
                    (status, failure) => {
                        // The rest of an error may quote the request with its session token.
                        let code = failure.map(|it| it.code).unwrap_or_default();
                        (
                            format!("S3 responded with {} {code}", status.as_u16()),
                            status.is_server_error(),
                        )
                    }
                },
                Err(error) => (error.to_string(), true),
            };
            if !is_temporary || attempt == ATTEMPTS {
                let path = target.split('?').next().unwrap_or_default();
                return Err(format!("{method} s3:/{path}: {}", why.trim_end()));
            }
            tokio::time::sleep(backoff(FIRST_PAUSE, attempt - 1, Duration::MAX)).await;
            attempt += 1;
        }
    }

    /// Uploads the files of `directory` as the backup `name`.
    pub(super) async fn upload(&self, directory: &Path, name: &str) -> Result<(), String> {
        let failed = |error: io::Error| format!("directory {}: {error}", directory.display());
        let entries = std::fs::read_dir(directory).map_err(failed)?;
        let files = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let mut manifest = String::new();
        for file in files.collect::<io::Result<BTreeSet<String>>>().map_err(failed)? {
            let source = Source {
                file: File::open(directory.join(&file)).map_err(failed)?,
                hash: Sha256::new(),
            };
            let key = format!("{name}/{file}");
            let hash = self.upload_file(source, &self.path(&key)).await?.finalize();
            manifest.extend(hash.iter().map(|byte| format!("{byte:02x}")));
            manifest += &format!("  {key}\n");
        }
        let path = self.path(&format!("{name}{MANIFEST}"));
        self.send(Method::PUT, &path, Some(Payload::new(manifest.into_bytes()))).await.map(drop)
    }

    async fn upload_file(&self, source: Source, path: &str) -> Result<Sha256, String> {
        let (source, first) = source.next().await?;
        if (first.bytes.len() as u64) < PART_BYTES {
            self.send(Method::PUT, path, Some(first)).await?;
            return Ok(source.hash);
        }
        let Upload { upload_id } =
            parse(&self.send(Method::POST, &format!("{path}?uploads="), None).await?)?;
        let target = format!("{path}?uploadId={}", url_encoded(&upload_id));
        let result = self.upload_parts(source, first, &target).await;
        if result.is_err() {
            // The first error is the one to report.
            self.send(Method::DELETE, &target, None).await.ok();
        }
        result
    }

    async fn upload_parts(
        &self,
        mut source: Source,
        mut part: Payload,
        target: &str,
    ) -> Result<Sha256, String> {
        let (mut parts, mut number) = (String::new(), 0);
        while !part.bytes.is_empty() {
            number += 1;
            let response = self
                .send(Method::PUT, &format!("{target}&partNumber={number}"), Some(part))
                .await?;
            let tag = response.headers().get("etag").and_then(|tag| tag.to_str().ok());
            let tag =
                quick_xml::escape::escape(tag.ok_or("S3 responded to a part without an ETag")?);
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>");
            (source, part) = source.next().await?;
        }
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        self.send(Method::POST, target, Some(Payload::new(body.into_bytes()))).await?;
        Ok(source.hash)
    }

    /// The keys of a cluster's backups, without the folder.
    async fn list(&self, names: &Names) -> Result<Vec<String>, String> {
        let prefix = url_encoded(&format!("{}{}", self.prefix, names.prefix));
        let (mut keys, mut from) = (Vec::new(), String::new());
        loop {
            let target = format!("/{}?{from}list-type=2&prefix={prefix}", self.bucket);
            let page: Listing = parse(&self.send(Method::GET, &target, None).await?)?;
            keys.extend(
                page.contents
                    .iter()
                    .filter_map(|it| Some(it.key.strip_prefix(&self.prefix)?.to_owned())),
            );
            match page.next_continuation_token.filter(|token| !token.is_empty()) {
                Some(token) => from = format!("continuation-token={}&", url_encoded(&token)),
                None => return Ok(keys),
            }
        }
    }

    /// Deletes incomplete backups, and the complete ones beyond `keep`.
    pub(super) async fn apply_retention(
        &self,
        names: &Names,
        latest: &str,
        keep: u32,
    ) -> Result<(), String> {
        let keys = self.list(names).await?;
        let own = keys.iter().filter_map(|key| names.split(key));
        let (manifests, files): (Vec<_>, Vec<_>) = own.partition(|(_, rest)| *rest == MANIFEST);
        let complete = manifests.iter().map(|(name, _)| (*name).to_owned()).collect();
        let kept = kept(&complete, latest, keep);
        let files = files.into_iter().filter(|(_, rest)| rest.starts_with('/'));
        let old = manifests.into_iter().chain(files).filter(|(name, _)| !kept.contains(name));
        for key in Vec::from_iter(old.map(|(name, rest)| format!("{name}{rest}"))) {
            self.send(Method::DELETE, &self.path(&key), None).await?;
        }
        Ok(())
    }
}
