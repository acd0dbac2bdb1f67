//! The S3 client of backups, Firehose and bridges (ADR 23).
//!
//! An [`Endpoint`] addresses buckets, a [`Request`] knows which response proves its success, and an
//! [`Error`] says whether a retry can help. None of them does I/O. [`Client`] sends them, and bridges
//! use their own connections instead. For how long to retry is the caller's decision.

mod error;
mod request;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use self::error::Error;
pub use self::request::{Listed, Listing, Request, Upload};
use super::{CredentialSource, Environment, Service, ServiceSettings};
use crate::{Connector, HttpClient, Network};

/// Enough for a listing of 1,000 keys of the greatest length.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The URL of S3, by where it comes from.
#[derive(Clone, Debug)]
pub enum Endpoint {
    /// It follows from the region. Buckets are addressed by host name.
    Regional(String),
    /// Somebody has configured it. Buckets are addressed by path, which all compatible servers accept.
    Custom(String),
}

impl Endpoint {
    /// What the URLs of a bucket's objects begin with, without a slash at its end.
    pub fn bucket_url(&self, bucket: &str) -> String {
        let (url, prefers_host) = match self {
            Endpoint::Regional(url) => (url, true),
            // FIPS endpoints serve only host names.
            Endpoint::Custom(url) => (url, url.starts_with("https://s3-fips.")),
        };
        // S3's certificates do not cover names with dots.
        let is_label = bucket.len() <= 63
            && bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        let url = url.trim_end_matches('/');
        match prefers_host && is_label {
            true => url.replacen("://", &format!("://{bucket}."), 1),
            false => format!("{url}/{bucket}"),
        }
    }
}

/// Where a [`Client`] sends its requests, and as whom.
#[derive(Clone, Debug)]
pub struct Settings<'s> {
    /// The region in signatures.
    pub region: &'s str,
    /// Replaces the endpoint that follows from the region and the environment.
    pub endpoint: Option<&'s str>,
    /// `None` for unsigned requests.
    pub credentials: Option<CredentialSource>,
    /// How long a request may make no progress.
    pub timeout: Duration,
}

/// Sends requests to the buckets of one endpoint.
pub struct Client {
    service: Service,
    endpoint: Endpoint,
    timeout: Duration,
}

impl Client {
    /// Nothing is connected yet. `connector` derives from [`Environment::connector`].
    ///
    /// # Errors
    /// If the region or the endpoint cannot be used.
    pub fn new(
        network: &Network,
        settings: Settings<'_>,
        connector: Connector,
    ) -> Result<Client, crate::Error> {
        let Settings { region, endpoint, credentials, timeout } = settings;
        let is_custom = endpoint.is_some()
            || Environment::of(network, credentials.as_ref()).custom_endpoint("s3").is_some();
        let response_bytes_max = RESPONSE_BYTES_MAX;
        let settings =
            ServiceSettings { name: "s3", region, endpoint, credentials, response_bytes_max };
        let service = Service::with_connector(network, settings, connector)?;
        let url = service.endpoint().to_owned();
        let endpoint = if is_custom { Endpoint::Custom(url) } else { Endpoint::Regional(url) };
        Ok(Client { service, endpoint, timeout })
    }

    /// Makes one attempt.
    ///
    /// # Errors
    /// Unless the response proves that S3 has carried out the request.
    pub async fn send<T>(&self, bucket: &str, request: &Request<T>) -> Result<T, Error> {
        let http = request.to_http(&self.endpoint.bucket_url(bucket))?;
        request.read(&self.service.signed(http, self.timeout, HttpClient::transfer).await?)
    }
}
