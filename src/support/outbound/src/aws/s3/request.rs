//! S3's operations, each with the response that proves its success.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Response};
use md5::{Digest, Md5};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quick_xml::events::Event;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::Error;
use crate::aws::errors::{Api, ServiceError};
use crate::aws::{PAYLOAD_HASH, payload_hash};

const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

/// A request to a bucket, whose result is a `T`. Sending it twice does no harm.
///
/// Those with a body hash it when they are created, so that S3 refuses a damaged one.
pub struct Request<T> {
    method: Method,
    /// The escaped key, and the query.
    target: String,
    headers: HeaderMap,
    body: Bytes,
    /// The result in a response with a status of 2xx.
    result: fn(&Response<Bytes>) -> Option<T>,
}

/// A multipart upload that has begun.
#[derive(Clone, Debug)]
pub struct Upload {
    key: String,
    id: String,
}

/// One page of a bucket's objects.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Listing {
    /// The objects, ordered by key.
    #[serde(default)]
    pub contents: Vec<Listed>,
    /// Present unless this is the last page.
    pub next_continuation_token: Option<String>,
    #[serde(default)]
    is_truncated: bool,
}

/// An object in a [`Listing`].
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Listed {
    /// Its whole key.
    pub key: String,
    /// Its size in bytes.
    pub size: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Initiated {
    upload_id: String,
}

/// The body, if it is a complete XML document with this root element.
fn document<T: DeserializeOwned>(response: &Response<Bytes>, root: &str) -> Option<T> {
    let text = std::str::from_utf8(response.body()).ok()?;
    let mut reader = quick_xml::Reader::from_str(text);
    let element = loop {
        match reader.read_event().ok()? {
            Event::Start(element) => break element,
            Event::Eof => return None,
            _ => {}
        }
    };
    reader.read_to_end(element.name()).ok()?;
    let is_expected = element.local_name().into_inner() == root;
    is_expected.then(|| quick_xml::de::from_str(text).ok())?
}

fn etag(response: &Response<Bytes>) -> Option<String> {
    Some(response.headers().get(ETAG)?.to_str().ok()?.to_owned())
}

/// For operations without a result. A body is then an error, or the page of some other server.
fn empty(response: &Response<Bytes>) -> Option<()> {
    response.body().trim_ascii().is_empty().then_some(())
}

fn target(key: &str, query: &[(&str, &str)]) -> String {
    let mut target = utf8_percent_encode(key, IN_PATH).to_string();
    for (at, (name, value)) in query.iter().enumerate() {
        target.extend([if at == 0 { "?" } else { "&" }, name, "="]);
        target.extend(utf8_percent_encode(value, IN_QUERY));
    }
    target
}

impl<T> Request<T> {
    fn new(method: Method, target: String, result: fn(&Response<Bytes>) -> Option<T>) -> Self {
        Request { method, target, headers: HeaderMap::new(), body: Bytes::new(), result }
    }

    fn with_body(mut self, body: Bytes) -> Self {
        // Buckets with Object Lock require the MD5.
        let md5 = BASE64_STANDARD.encode(Md5::digest(&body));
        for (name, hash) in [(PAYLOAD_HASH, payload_hash(&body)), ("content-md5", md5)] {
            self.headers.insert(name, hash.try_into().expect("it is hexadecimal or base64"));
        }
        self.headers.insert(CONTENT_LENGTH, body.len().into());
        Request { body, ..self }
    }

    /// Adds a header, such as one for encryption.
    pub fn add_header(&mut self, name: HeaderName, value: HeaderValue) {
        self.headers.insert(name, value);
    }

    /// The size of its body.
    pub fn body_bytes(&self) -> usize {
        self.body.len()
    }

    /// The unsigned request to the bucket at [`bucket_url`](super::Endpoint::bucket_url).
    ///
    /// # Errors
    /// If that is not a URL, or the key is too long for one.
    pub fn to_http(&self, bucket_url: &str) -> Result<hyper::Request<Bytes>, Error> {
        let url = format!("{}/{}", bucket_url.trim_end_matches('/'), self.target);
        let built = hyper::Request::builder().method(&self.method).uri(url).body(self.body.clone());
        let mut request = built.map_err(|error| crate::Error::Invalid(error.to_string()))?;
        request.headers_mut().clone_from(&self.headers);
        Ok(request)
    }

    /// The result in the response to this request.
    ///
    /// # Errors
    /// If there is none. S3 sends the status 200 before it knows the outcome of some operations.
    pub fn read(&self, response: &Response<Bytes>) -> Result<T, Error> {
        let status = response.status();
        let result = status.is_success().then(|| (self.result)(response)).flatten();
        result.ok_or_else(|| Error::Response(status, ServiceError::of_response(Api::S3, response)))
    }
}

impl Request<()> {
    /// `PutObject`
    pub fn put_object(key: &str, body: Bytes) -> Self {
        let stored = |response: &Response<Bytes>| etag(response).map(drop).or(empty(response));
        let mut request = Request::new(Method::PUT, target(key, &[]), stored).with_body(body);
        request.add_header(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        request
    }

    /// `DeleteObject`
    pub fn delete_object(key: &str) -> Self {
        Request::new(Method::DELETE, target(key, &[]), empty)
    }
}

impl Request<Bytes> {
    /// `GetObject`
    pub fn get_object(key: &str) -> Self {
        Request::new(Method::GET, target(key, &[]), |response| Some(response.body().clone()))
    }
}

impl Request<Listing> {
    /// `ListObjectsV2`, from its beginning or from a page's token.
    pub fn list_objects(prefix: &str, token: Option<&str>) -> Self {
        let token = token.map(|token| ("continuation-token", token));
        let query =
            Vec::from_iter(token.into_iter().chain([("list-type", "2"), ("prefix", prefix)]));
        Request::new(Method::GET, target("", &query), |response| {
            let mut page: Listing = document(response, "ListBucketResult")?;
            page.next_continuation_token.take_if(|token| token.is_empty());
            (!page.is_truncated || page.next_continuation_token.is_some()).then_some(page)
        })
    }
}

impl Request<String> {
    /// `CreateMultipartUpload`. The result is the ID for [`Upload::new`].
    pub fn create_upload(key: &str) -> Self {
        let id = |response: &Response<Bytes>| {
            document(response, "InitiateMultipartUploadResult").map(|it: Initiated| it.upload_id)
        };
        Request::new(Method::POST, target(key, &[("uploads", "")]), id).with_body(Bytes::new())
    }
}

impl Upload {
    /// The upload that [`Request::create_upload`] has begun.
    pub fn new(key: &str, id: String) -> Upload {
        Upload { key: key.to_owned(), id }
    }

    fn target(&self) -> String {
        target(&self.key, &[("uploadId", &self.id)])
    }

    /// `UploadPart`. Numbers begin with 1, and the result is the part's ETag.
    pub fn part(&self, number: usize, body: Bytes) -> Request<String> {
        let target = format!("{}&partNumber={number}", self.target());
        Request::new(Method::PUT, target, etag).with_body(body)
    }

    /// `CompleteMultipartUpload`. If its response is lost, a retry can fail with `NoSuchUpload`.
    pub fn complete(&self, etags: &[String]) -> Request<()> {
        let mut body = String::from("<CompleteMultipartUpload>");
        for (number, etag) in (1..).zip(etags) {
            let etag = quick_xml::escape::escape(etag.as_str());
            body += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        body += "</CompleteMultipartUpload>";
        let completed = |response: &Response<Bytes>| {
            document(response, "CompleteMultipartUploadResult").map(|_: IgnoredAny| ())
        };
        Request::new(Method::POST, self.target(), completed).with_body(body.into())
    }

    /// `AbortMultipartUpload`
    pub fn abort(&self) -> Request<()> {
        Request::new(Method::DELETE, self.target(), empty)
    }
}
