//! Signed requests to SQS, SNS, Kinesis, S3 and Lambda. Retries are left to the callers.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::CONTENT_TYPE;
use hyper::http::request::Builder;
use hyper::{Method, Request, Response};
use isthmus_outbound::HttpClient;
use isthmus_outbound::aws::{CredentialSource, Signer, s3};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::Instant;

use super::errors::{Api, Error};
use super::exchange::exchange;
use super::shapes::{BatchRequest, BatchResult, Form, QueueResponse, topic_attributes};
use crate::context::Context;
use crate::definition::{Bucket, Credentials, Service};
use crate::end::Failure;
use crate::meter::State;

/// Ten messages of 1 MiB, of which JSON may write each byte as six.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// X-Ray's HTTP header. It is not signed, because load balancers add to it.
const TRACE_ID: &str = "x-amzn-trace-id";

pub(super) struct Client {
    pub(super) cx: Arc<Context>,
    pub(super) service: Service,
    /// Shows whether S3 works while one object keeps failing.
    pub(super) objects_read: AtomicU64,
    url: String,
    http: HttpClient,
    signer: Signer,
}

impl Client {
    pub(super) fn new(cx: &Arc<Context>, service: &Service) -> Result<Arc<Client>, Failure> {
        let source = match &service.credentials {
            Credentials::Machine(source) => source.clone(),
            Credentials::Key { id, secret, token } => CredentialSource::Static {
                key_id: id.clone(),
                secret: cx.reveal(Some(secret), &service.endpoint)?.unwrap_or_default(),
                token: cx.reveal(token.as_ref(), &service.endpoint)?,
            },
        };
        // One byte more than a message may have shows that an object is too large.
        let bytes_max = RESPONSE_BYTES_MAX.max(cx.shared.message_bytes_max as usize + 1);
        Ok(Arc::new(Client {
            cx: Arc::clone(cx),
            url: format!("{}/{}", service.endpoint.origin(), service.endpoint.path),
            http: HttpClient::new(cx.aws_connector(service, &source)?, bytes_max),
            signer: Signer::new(&cx.shared.network, source, &service.region),
            service: service.clone(),
            objects_read: AtomicU64::new(0),
        }))
    }

    /// Calls SQS, which may `wait` before it answers.
    pub(super) async fn sqs<T: DeserializeOwned>(
        &self,
        action: &str,
        request: &(impl Serialize + Sync),
        wait: Duration,
    ) -> Result<T, Error> {
        let body = serde_json::to_vec(request).expect("requests have only strings as keys");
        self.sqs_json(action, body, wait).await
    }

    /// The same with a request that is JSON already.
    pub(super) async fn sqs_json<T: DeserializeOwned>(
        &self,
        action: &str,
        body: Vec<u8>,
        wait: Duration,
    ) -> Result<T, Error> {
        let head = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/x-amz-json-1.0")
            .header("x-amz-target", format!("AmazonSQS.{action}"));
        serde_json::from_slice(&self.call(Api::Sqs, head, body.into(), wait).await?)
            .map_err(|_| Error::unreadable())
    }

    pub(super) async fn sqs_batch(
        &self,
        action: &str,
        entries: &[impl Serialize + Sync],
    ) -> Result<BatchResult, Error> {
        self.sqs(
            action,
            &BatchRequest { queue_url: &self.service.resource, entries },
            Duration::ZERO,
        )
        .await
    }

    pub(super) async fn sns(&self, form: Form) -> Result<Bytes, Error> {
        let mut head = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded; charset=utf-8");
        if let Some(trace) = form.trace_header {
            head = head.header(TRACE_ID, trace);
        }
        self.call(Api::Sns, head, form.body.into(), Duration::ZERO).await
    }

    pub(super) async fn kinesis<T: DeserializeOwned>(
        &self,
        action: &str,
        request: String,
    ) -> Result<T, Error> {
        let head = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/x-amz-json-1.1")
            .header("x-amz-target", format!("Kinesis_20131202.{action}"));
        serde_json::from_slice(
            &self.call(Api::Kinesis, head, request.into(), Duration::ZERO).await?,
        )
        .map_err(|_| Error::unreadable())
    }

    pub(super) async fn s3<T>(&self, bucket: &Bucket, request: s3::Request<T>) -> Result<T, Error> {
        let http = request.to_http(&bucket.url.to_string())?;
        Ok(request.read(&self.send(Api::S3, http, Duration::ZERO).await?)?)
    }

    /// Sends a request to Lambda, whose URI is a path. No status is an error.
    pub(super) async fn lambda(
        self: Arc<Self>,
        head: Builder,
        body: Bytes,
        wait: Duration,
    ) -> Result<Response<Bytes>, Error> {
        let path = head.uri_ref().map(ToString::to_string).unwrap_or_default();
        let head = head.uri(format!("{}{path}", self.url.trim_end_matches('/')));
        // A probe of an emulator expects an error, which must not count as a failed request.
        if head.method_ref() == Some(&Method::GET) {
            let probe = head.body(body).map_err(|_| Error::unreadable())?;
            return Ok(self.http.send(probe, wait).await?);
        }
        self.request(Api::Lambda, head, body, wait).await
    }

    /// A numeric attribute of the queue or topic. Many policies allow only to send or to receive, so
    /// a denial is no error.
    pub(super) async fn attribute(&self, name: &str) -> Result<Option<u64>, Failure> {
        let resource = &self.service.resource;
        let all = if self.service.is_sns {
            self.sns(Form::new("GetTopicAttributes", resource))
                .await
                .and_then(|xml| topic_attributes(&xml))
        } else {
            let request = json!({ "QueueUrl": resource, "AttributeNames": [name] });
            self.sqs("GetQueueAttributes", &request, Duration::ZERO)
                .await
                .map(|all: QueueResponse| all.attributes)
        };
        match all {
            Ok(all) => Ok(all.get(name).and_then(|value| value.parse().ok())),
            Err(error) if error.is_denial() && !self.cx.is_test => Ok(None),
            Err(error) => Err(error.failure),
        }
    }

    async fn call(
        &self,
        api: Api,
        head: Builder,
        body: Bytes,
        wait: Duration,
    ) -> Result<Bytes, Error> {
        self.request(api, head, body, wait).await.map(Response::into_body)
    }

    async fn request(
        &self,
        api: Api,
        head: Builder,
        body: Bytes,
        wait: Duration,
    ) -> Result<Response<Bytes>, Error> {
        let request = head
            .body(body)
            .map_err(|error| Error::new("invalid request", &error.to_string(), true))?;
        self.send(api, request, wait).await
    }

    async fn send(
        &self,
        api: Api,
        mut request: Request<Bytes>,
        wait: Duration,
    ) -> Result<Response<Bytes>, Error> {
        let (trace, mut is_first) = (request.headers_mut().remove(TRACE_ID), true);
        loop {
            let (mut signed, began) =
                (self.signer.sign(api.signing_name(), request.clone()).await?, Instant::now());
            if let Some(trace) = &trace {
                signed.headers_mut().insert(TRACE_ID, trace.clone());
            }
            let response = exchange(&self.cx, &self.service, &self.http, signed, wait).await;
            self.cx.meter.count_request(
                began,
                response.as_ref().is_ok_and(|each| each.status().is_success()),
            );
            let response = response.map_err(|error| Error::of_exchange(api, error))?;
            crate::migration::itself::refuse_response(&self.cx, response.headers())
                .map_err(Error::in_doubt)?;
            if response.status().is_success() {
                return Ok(response);
            }
            let error = Error::of_response(api, &response);
            if !(std::mem::take(&mut is_first)
                && error.failure.state == State::Refused
                && self.signer.handle_refusal(&response).await)
            {
                return if matches!(api, Api::Lambda) { Ok(response) } else { Err(error) };
            }
        }
    }
}
