//! HTTP endpoints, by version 1.0 of Firehose's delivery protocol.

use std::ops::Range;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper::{Request, StatusCode};
use serde_json::{Map, Value, json};

use super::url::Url;
use super::{header, responded};
use crate::compression::Compression;
use crate::delivery::{Delivery, runs};
use crate::error_records::ErrorRecord;
use crate::isolation::{Blame, Refusal, SAMPLES_MAX, Sender, send_all};
use crate::plan::now_ms;
use crate::processors::Item;
use crate::retries::{Problem, Retries};
use crate::settings::{list, text};
use crate::{Invalid, blocking};

/// The protocol's limits.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(120);
const TIMEOUT: Duration = Duration::from_secs(180);
const RECORDS_MAX: usize = 10_000;
const BODY_BYTES_MAX: usize = 64 << 20;
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Most records of a redrive may be bad, so it looks harder for a good one.
const REDRIVE_SAMPLES_MAX: usize = 1_024;

pub(crate) struct HttpEndpoint {
    pub(crate) url: Url,
    access_key: String,
    /// Those that follow from the settings.
    headers: Vec<(&'static str, HeaderValue)>,
    is_compressed: bool,
}

impl HttpEndpoint {
    pub(crate) fn read(config: &Value) -> Result<HttpEndpoint, Invalid> {
        let (endpoint, request) =
            (&config["EndpointConfiguration"], &config["RequestConfiguration"]);
        let (access_key, mut headers) = (text(&endpoint["AccessKey"]).to_owned(), Vec::new());
        if !access_key.is_empty() {
            headers.push(("x-amz-firehose-access-key", header("AccessKey", &access_key)?));
        }
        let attribute =
            |it: &Value| (text(&it["AttributeName"]).to_owned(), it["AttributeValue"].clone());
        let attributes = Map::from_iter(list(&request["CommonAttributes"]).iter().map(attribute));
        if !attributes.is_empty() {
            let value = ascii_json(&json!({ "commonAttributes": attributes }));
            headers.push(("x-amz-firehose-common-attributes", header("CommonAttributes", &value)?));
        }
        let url = Url::http("Url", text(&endpoint["Url"]))?;
        Ok(HttpEndpoint {
            url,
            access_key,
            headers,
            is_compressed: request["ContentEncoding"] == "GZIP",
        })
    }
}

/// Servers disagree on the encoding of headers.
fn ascii_json(value: &Value) -> String {
    let escaped = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ ..0x7f) => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    value.to_string().encode_utf16().map(escaped).collect()
}

pub(crate) async fn deliver(
    delivery: &mut Delivery<'_>,
    endpoint: &HttpEndpoint,
    items: &[Item],
) -> Vec<ErrorRecord> {
    let delimiter = delivery.settings.processors.delimiter.clone();
    // Leaves room for base64 and the JSON around the records.
    let bytes_max = delivery.settings.buffering.bytes.min(BODY_BYTES_MAX / 10 * 7);
    let mut errors = Vec::new();
    for items in runs(items, RECORDS_MAX, bytes_max, |item| item.data.len() + delimiter.len()) {
        let mut batch = Batch { delivery, endpoint, items, time_ms: now_ms() };
        errors.extend(send_all(&mut batch, "http-endpoint-failed", items).await.into_errors());
    }
    errors
}

struct Batch<'b, 'd> {
    delivery: &'b mut Delivery<'d>,
    endpoint: &'b HttpEndpoint,
    items: &'b [Item],
    /// Fixed, so that a retry has the same body.
    time_ms: u64,
}

impl<'d> Sender<'d> for Batch<'_, 'd> {
    fn send(&mut self, range: Range<usize>) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(async move {
            let items = &self.items[range];
            let id = self.delivery.id("request", items.iter().map(|item| item.origin));
            let delimiter = self.delivery.settings.processors.delimiter.clone();
            let (given, time_ms, is_compressed) =
                (items.to_vec(), self.time_ms, self.endpoint.is_compressed);
            let body =
                blocking(move || body(&id.uuid(), time_ms, &given, &delimiter, is_compressed))
                    .await;
            post(self.delivery, self.endpoint, &id.uuid(), body).await?;
            self.delivery.count(items);
            Ok(())
        })
    }

    fn retries(&mut self) -> &mut Retries<'d> {
        &mut self.delivery.retries
    }

    fn samples_max(&self) -> usize {
        if self.delivery.plan.queued.is_empty() { SAMPLES_MAX } else { REDRIVE_SAMPLES_MAX }
    }
}

fn body(id: &str, time_ms: u64, items: &[Item], delimiter: &[u8], is_compressed: bool) -> Bytes {
    let mut json = format!(r#"{{"requestId":"{id}","timestamp":{time_ms},"records":["#);
    for (index, item) in items.iter().enumerate() {
        json.push_str(if index == 0 { r#"{"data":""# } else { r#",{"data":""# });
        BASE64_STANDARD.encode_string([&item.data[..], delimiter].concat(), &mut json);
        json.push_str(r#""}"#);
    }
    json.push_str("]}");
    match is_compressed {
        true => Compression::Gzip.compress("", [json.as_bytes()].into_iter()).into(),
        false => json.into(),
    }
}

async fn post(
    delivery: &Delivery<'_>,
    endpoint: &HttpEndpoint,
    id: &str,
    body: Bytes,
) -> Result<(), Refusal> {
    let mut head = Request::post(endpoint.url.uri.clone())
        .header(CONTENT_TYPE, "application/json")
        .header(USER_AGENT, "Amazon Kinesis Data Firehose Agent/1.0")
        .header("x-amz-firehose-protocol-version", "1.0")
        .header("x-amz-firehose-request-id", id)
        .header("x-amz-firehose-source-arn", &delivery.plan.arn);
    for (name, value) in &endpoint.headers {
        head = head.header(*name, value);
    }
    if endpoint.is_compressed {
        head = head.header(CONTENT_ENCODING, "gzip");
    }
    const FAILED: &str = "HttpEndpoint.ConnectionFailed";
    let request =
        head.body(body).map_err(|error| (Blame::Destination, Problem::new(FAILED, error)))?;
    let response = delivery.sinks.http(&endpoint.url).transfer(request, TIMEOUT).await;
    let response = response.map_err(|error| (Blame::Destination, Problem::new(FAILED, error)))?;
    let body = Some(response.body()).filter(|body| body.len() <= RESPONSE_BYTES_MAX);
    let answer: Value = body.and_then(|body| serde_json::from_slice(body).ok()).unwrap_or_default();
    if response.status() != StatusCode::OK {
        let why = responded(
            "the endpoint",
            &response,
            text(&answer["errorMessage"]),
            &endpoint.access_key,
        );
        let blame = match response.status().as_u16() {
            413 => Blame::Records,
            400 | 406 | 422 => Blame::Unknown,
            401 | 429 | 503 => Blame::Destination,
            // These usually mean an outage, but a firewall or a receiver can use any for a record.
            _ => Blame::Crash,
        };
        return Err((blame, Problem::new("HttpEndpoint.DestinationException", why)));
    }
    if answer["requestId"] != id || answer["timestamp"].is_null() {
        let why =
            "the endpoint's response must be JSON with the request's requestId and a timestamp";
        let problem = Problem::new("HttpEndpoint.InvalidResponseFromDestination", why);
        return Err((Blame::Destination, problem));
    }
    Ok(())
}
