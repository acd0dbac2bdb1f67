//! Scheduled backups in S3.
//!
//! A backup is the objects `NAME/FILE`. Their checksums are in `NAME.sha256`, which is written last and
//! deleted first, and so marks the backup as complete. S3 verifies the checksum of every request, and
//! a listing must show each file with its size before the mark is written.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use isthmus_backoff::backoff;
use isthmus_outbound::aws::s3::{Client, Error, Request, Upload};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep};

use super::names::{Names, Retention};
use crate::api::view::spawn_blocking;

const MANIFEST: &str = ".sha256";

/// Larger files are uploaded in parts of this size, of which S3 allows 10,000.
const PART_BYTES: u64 = 16 << 20;

/// How long a request is retried, because giving up can waste hours of uploading.
const RETRY_FOR: Duration = Duration::from_secs(300);

/// The same while nothing is at stake, so that a wrong endpoint is reported soon.
const RETRY_BRIEFLY_FOR: Duration = Duration::from_secs(3);

const FIRST_PAUSE: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// How scheduled backups reach S3.
pub struct BackupS3 {
    /// The client.
    pub client: Client,
    /// Where a backup is written and verified before it is uploaded.
    pub staging_dir: PathBuf,
}

/// The sizes of objects, by their keys without the folder.
type Objects = BTreeMap<String, u64>;

/// A file that is read part by part.
struct Source {
    file: File,
    hash: Sha256,
    /// How many bytes are left.
    remaining: u64,
}

impl Source {
    /// Makes a request of the next part, on a blocking thread, because that hashes it.
    async fn next<T: 'static>(
        mut self,
        request: impl FnOnce(Bytes) -> Request<T> + Send + 'static,
    ) -> Result<(Source, Request<T>), String> {
        let reading = spawn_blocking(move || {
            let mut part = vec![0; self.remaining.min(PART_BYTES) as usize];
            self.file.read_exact(&mut part)?;
            self.hash.update(&part);
            self.remaining -= part.len() as u64;
            Ok::<_, io::Error>((self, request(part.into())))
        });
        reading
            .await
            .map_err(|error| error.to_string())?
            .map_err(|error| format!("cannot read the staged backup: {error}"))
    }
}

/// A folder of a bucket.
#[derive(Clone)]
pub(super) struct Folder<'s> {
    client: &'s Client,
    bucket: &'s str,
    /// Empty, or with a slash at its end.
    prefix: String,
    retry_for: Duration,
}

impl<'s> Folder<'s> {
    pub(super) fn new(s3: &'s BackupS3, bucket: &'s str, prefix: &str) -> Folder<'s> {
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Folder { client: &s3.client, bucket, prefix, retry_for: RETRY_FOR }
    }

    fn retrying_briefly(&self) -> Folder<'s> {
        Folder { retry_for: RETRY_BRIEFLY_FOR, ..self.clone() }
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn failed(&self, action: &str, key: &str, error: &Error) -> String {
        format!("cannot {action} s3://{}/{key}: {error}", self.bucket)
    }

    /// Retries after temporary errors.
    async fn send<T>(&self, request: &Request<T>) -> Result<T, Error> {
        let (mut failures, mut failing_since) = (0, None);
        loop {
            let error = match self.client.send(self.bucket, request).await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            let failing_for = failing_since.get_or_insert_with(Instant::now).elapsed();
            if !error.is_temporary() || failing_for >= self.retry_for {
                return Err(error);
            }
            if failures == 0 {
                tracing::warn!(bucket = self.bucket, %error, "a backup request to S3 failed; retrying");
            }
            sleep(backoff(FIRST_PAUSE, failures, PAUSE_MAX)).await;
            failures += 1;
        }
    }

    async fn write<T>(&self, key: &str, request: &Request<T>) -> Result<T, String> {
        self.send(request).await.map_err(|error| self.failed("write", key, &error))
    }

    async fn delete(&self, name: &str) -> Result<(), String> {
        let key = self.key(name);
        let deleted = self.send(&Request::delete_object(&key)).await;
        deleted.map_err(|error| self.failed("delete", &key, &error))
    }

    /// Uploads the files of `directory` as the backup `name`.
    pub(super) async fn upload(&self, directory: &Path, name: &str) -> Result<(), String> {
        let failed = |error: io::Error| format!("directory {}: {error}", directory.display());
        let entries = std::fs::read_dir(directory).map_err(failed)?;
        let files = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let (mut manifest, mut expected) = (String::new(), Objects::new());
        for file_name in files.collect::<io::Result<BTreeSet<String>>>().map_err(failed)? {
            let file = File::open(directory.join(&file_name)).map_err(failed)?;
            let size = file.metadata().map_err(failed)?.len();
            let source = Source { file, hash: Sha256::new(), remaining: size };
            let object = format!("{name}/{file_name}");
            let hash = self.upload_file(source, &self.key(&object)).await?.finalize();
            manifest += &format!("{}  {object}\n", hex::encode(hash));
            expected.insert(object, size);
        }
        self.compare(&self.list(name).await?, &expected)?;

        let mark = format!("{name}{MANIFEST}");
        expected.insert(mark.clone(), manifest.len() as u64);
        let key = self.key(&mark);
        self.write(&key, &Request::put_object(&key, manifest.into())).await?;
        let compared = self.compare(&self.list(name).await?, &expected);
        if compared.is_err() {
            // The first error is the one to report.
            self.delete(&mark).await.ok();
        }
        compared
    }

    fn compare(&self, stored: &Objects, expected: &Objects) -> Result<(), String> {
        let mut wrong = expected.iter().filter(|(name, size)| stored.get(*name) != Some(*size));
        let Some((name, size)) = wrong.next() else { return Ok(()) };
        let problem = match stored.get(name) {
            Some(found) => format!("has {found} bytes instead of {size}"),
            None => "is missing".to_owned(),
        };
        Err(format!("after its upload, s3://{}/{} {problem}", self.bucket, self.key(name)))
    }

    async fn upload_file(&self, source: Source, key: &str) -> Result<Sha256, String> {
        if source.remaining <= PART_BYTES {
            let owned = key.to_owned();
            let (source, put) = source.next(move |body| Request::put_object(&owned, body)).await?;
            return self.write(key, &put).await.map(|()| source.hash);
        }
        let upload = Upload::new(key, self.write(key, &Request::create_upload(key)).await?);
        let result = self.upload_parts(source, key, &upload).await;
        if result.is_err() {
            // The first error is the one to report.
            self.retrying_briefly().send(&upload.abort()).await.ok();
        }
        result
    }

    async fn upload_parts(
        &self,
        mut source: Source,
        key: &str,
        upload: &Upload,
    ) -> Result<Sha256, String> {
        let mut etags = Vec::new();
        while source.remaining > 0 {
            let (upload, number) = (upload.clone(), etags.len() + 1);
            let (rest, part) = source.next(move |body| upload.part(number, body)).await?;
            etags.push(self.write(key, &part).await?);
            source = rest;
        }
        match self.send(&upload.complete(&etags)).await {
            // The upload is gone if an attempt whose response was lost has completed it. The
            // listing decides.
            Ok(()) | Err(Error::Response(StatusCode::NOT_FOUND, _)) => Ok(source.hash),
            Err(error) => Err(self.failed("write", key, &error)),
        }
    }

    /// The objects whose names begin with `start`.
    async fn list(&self, start: &str) -> Result<Objects, String> {
        let (prefix, mut objects, mut token) = (self.key(start), Objects::new(), None::<String>);
        loop {
            let page = self.send(&Request::list_objects(&prefix, token.as_deref())).await;
            let page = page.map_err(|error| self.failed("list", &prefix, &error))?;
            objects.extend(
                (page.contents.iter()).filter_map(|it| {
                    Some((it.key.strip_prefix(&self.prefix)?.to_owned(), it.size))
                }),
            );
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(objects);
            }
        }
    }

    /// Applies retention before a backup, so that the files of failed ones do not pile up. It fails
    /// only if the folder cannot be listed, because the backup could then not be checked.
    pub(super) async fn prepare(&self, names: &Names, retention: &Retention) -> Result<(), String> {
        let folder = self.retrying_briefly();
        let objects = folder.list(&names.prefix).await?;
        folder.delete_old(&objects, names, retention).await.ok();
        Ok(())
    }

    /// Deletes incomplete backups, and the complete ones that `retention` does not keep.
    pub(super) async fn apply_retention(
        &self,
        names: &Names,
        retention: &Retention,
    ) -> Result<(), String> {
        self.delete_old(&self.list(&names.prefix).await?, names, retention).await
    }

    async fn delete_old(
        &self,
        objects: &Objects,
        names: &Names,
        retention: &Retention,
    ) -> Result<(), String> {
        let own = names.own(objects.keys()).into_iter();
        let (manifests, files): (Vec<_>, Vec<_>) = own.partition(|(_, rest)| *rest == MANIFEST);
        let complete = manifests.iter().map(|(name, _)| (*name).to_owned()).collect();
        let kept = retention.kept(&complete);
        let files = files.into_iter().filter(|(_, rest)| rest.starts_with('/'));
        let old = manifests.into_iter().chain(files).filter(|(name, _)| !kept.contains(name));
        for object in Vec::from_iter(old.map(|(name, rest)| format!("{name}{rest}"))) {
            self.delete(&object).await?;
        }
        Ok(())
    }
}
