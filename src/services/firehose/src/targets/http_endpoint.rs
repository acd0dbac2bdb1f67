//! HTTP endpoints, by version 1.0 of Firehose's delivery protocol.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper::{Request, StatusCode};
use serde_json::{Map, Value, json};

use super::url::Url;
use super::{header, is_too_large, responded};
use crate::compression::Compression;
use crate::delivery::{Delivery, runs};
use crate::error_records::ErrorRecord;
use crate::plan::now_ms;
use crate::processors::Item;
use crate::retries::Problem;
use crate::settings::{list, text};
use crate::{Invalid, blocking};

/// The protocol's limits.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(120);
const TIMEOUT: Duration = Duration::from_secs(180);
const RECORDS_MAX: usize = 10_000;
const BODY_BYTES_MAX: usize = 64 << 20;
const RESPONSE_BYTES_MAX: usize = 1 << 20;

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
        let id = delivery.id("request", items.iter().map(|item| item.origin)).uuid();
        let given = (id.clone(), items.to_vec(), delimiter.clone(), endpoint.is_compressed);
        let body = blocking(move || body(&given.0, &given.1, &given.2, given.3)).await;
        loop {
            let Err(problem) = post(delivery, endpoint, &id, body.clone()).await else {
                delivery.retries.succeeded();
                delivery.count(items);
                break;
            };
            if let Err(reason) = delivery.retries.failed("http-endpoint-failed", problem).await {
                errors.extend(ErrorRecord::all(items, &reason));
                break;
            }
        }
    }
    errors
}

fn body(id: &str, items: &[Item], delimiter: &[u8], is_compressed: bool) -> Bytes {
    let mut json = format!(r#"{{"requestId":"{id}","timestamp":{},"records":["#, now_ms());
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
) -> Result<(), Problem> {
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
    let request = head.body(body).map_err(|error| Problem::new(FAILED, error))?;
    let response = delivery.sinks.http(&endpoint.url).send(request, TIMEOUT).await;
    let response = response.map_err(|error| Problem::new(FAILED, error))?;
    let body = Some(response.body()).filter(|body| body.len() <= RESPONSE_BYTES_MAX);
    let answer: Value = body.and_then(|body| serde_json::from_slice(body).ok()).unwrap_or_default();
    if response.status() != StatusCode::OK {
        let why = responded(
            "the endpoint",
            &response,
            text(&answer["errorMessage"]),
            &endpoint.access_key,
        );
        return Err(Problem::new("HttpEndpoint.DestinationException", why)
            .final_if(is_too_large(&response)));
    }
    if answer["requestId"] != id || answer["timestamp"].is_null() {
        let why =
            "the endpoint's response must be JSON with the request's requestId and a timestamp";
        return Err(Problem::new("HttpEndpoint.InvalidResponseFromDestination", why));
    }
    Ok(())
}
