//! Splunk's HTTP Event Collector, with indexer acknowledgement.

mod batch;

use std::time::Duration;

use bytes::Bytes;
use hyper::header::{AUTHORIZATION, COOKIE, HeaderValue, SET_COOKIE};
use hyper::{Request, Response};
use isthmus_backoff::backoff;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::url::Url;
use super::{header, is_too_large, responded};
use crate::Invalid;
use crate::delivery::{Delivery, runs};
use crate::error_records::ErrorRecord;
use crate::plan::Id;
use crate::processors::Item;
use crate::retries::Problem;
use crate::settings::{seconds, text};

const COLLECTOR: &str = "/services/collector";
const TIMEOUT: Duration = Duration::from_secs(180);
const FIRST_POLL_PAUSE: Duration = Duration::from_millis(100);
const POLL_PAUSE_MAX: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The collector's codes for faults of the events: no data, an invalid format, a missing or blank
/// event field, and invalid indexed fields.
const INVALID_EVENTS: [u64; 5] = [5, 6, 12, 13, 15];

/// The code for an index that the token may not use. An event or the URL can name it.
const INCORRECT_INDEX: u64 = 7;

pub(crate) struct Splunk {
    pub(crate) url: Url,
    /// `raw` or `event`.
    endpoint: String,
    token: String,
    authorization: HeaderValue,
    acknowledgement_timeout: Duration,
}

impl Splunk {
    pub(crate) fn read(config: &Value) -> Result<Splunk, Invalid> {
        let token = text(&config["HECToken"]).to_owned();
        if token.is_empty() {
            return Err(Invalid("HECToken is required".into()));
        }
        Ok(Splunk {
            url: Url::http("HECEndpoint", text(&config["HECEndpoint"]))?,
            endpoint: text(&config["HECEndpointType"]).to_ascii_lowercase(),
            authorization: header("HECToken", &format!("Splunk {token}"))?,
            acknowledgement_timeout: seconds(&config["HECAcknowledgmentTimeoutInSeconds"]),
            token,
        })
    }
}

pub(crate) async fn deliver(
    delivery: &mut Delivery<'_>,
    splunk: &Splunk,
    items: &[Item],
) -> Vec<ErrorRecord> {
    let (settings, mut errors) = (delivery.settings, Vec::new());
    let delimiter = &settings.processors.delimiter;
    for items in
        runs(items, usize::MAX, settings.buffering.bytes, |item| item.data.len() + delimiter.len())
    {
        errors.extend(batch::deliver(delivery, splunk, items).await);
    }
    errors
}

/// A response that a retry would not change.
enum Answer {
    Indexed,
    /// Nothing is indexed.
    TooLarge(Problem),
    BadEvent(BadEvent),
}

struct BadEvent {
    problem: Problem,
    code: u64,
    /// Its number in the request, if the events before it are indexed.
    number: Option<usize>,
}

/// Sends the `events` of so many `records`, and waits until they are indexed.
async fn index(
    delivery: &Delivery<'_>,
    splunk: &Splunk,
    events: &Bytes,
    records: usize,
) -> Result<Answer, Problem> {
    let response = post(delivery, splunk, &splunk.endpoint, "", events.clone()).await?;
    let body = response.body();
    if response.status().is_success() {
        if body["code"] != 0 && !body["ackId"].is_u64() {
            let why = "the response is not that of an HTTP Event Collector";
            return Err(Problem::new("Splunk.InvalidResponse", why));
        }
        return acknowledged(delivery, splunk, &response).await.map(|()| Answer::Indexed);
    }
    let (problem, code) = (refusal(splunk, &response), body["code"].as_u64().unwrap_or_default());
    if is_too_large(&response) {
        return Ok(Answer::TooLarge(problem));
    }
    let is_json = splunk.endpoint == "event";
    let is_about_event = INVALID_EVENTS.contains(&code)
        || code == INCORRECT_INDEX && is_json && events.windows(7).any(|it| it == b"\"index\"");
    if response.status() != 400 || !is_about_event {
        return Err(problem);
    }
    let mut number =
        body["invalid-event-number"].as_u64().filter(|_| is_json).map(|it| it as usize);
    if records > 1 && number > Some(0) && acknowledged(delivery, splunk, &response).await.is_err() {
        number = None;
    }
    let problem = Problem::new("Splunk.InvalidDataFormat", problem.message);
    Ok(Answer::BadEvent(BadEvent { problem, code, number }))
}

async fn acknowledged(
    delivery: &Delivery<'_>,
    splunk: &Splunk,
    response: &Response<Value>,
) -> Result<(), Problem> {
    // A token without indexer acknowledgement gives no id, and nothing to wait for.
    let Some(id) = response.body()["ackId"].as_u64() else { return Ok(()) };
    // A load balancer must send the polls to the indexer that has the events.
    let cookies = response.headers().get_all(SET_COOKIE).iter();
    let cookies =
        Vec::from_iter(cookies.filter_map(|it| it.to_str().ok()?.split(';').next())).join("; ");
    let query = Bytes::from(json!({ "acks": [id] }).to_string());
    let (deadline, mut polls) = (Instant::now() + splunk.acknowledgement_timeout, 0);
    while Instant::now() < deadline {
        sleep(backoff(FIRST_POLL_PAUSE, polls, POLL_PAUSE_MAX)).await;
        polls += 1;
        match post(delivery, splunk, "ack", &cookies, query.clone()).await {
            Ok(response) if response.body()["acks"][id.to_string()] == true => return Ok(()),
            Ok(response) if response.status().is_success() => {}
            Ok(response) => (delivery.on_failure)(&refusal(splunk, &response).message),
            Err(problem) => (delivery.on_failure)(&problem.message),
        }
    }
    let why = format!(
        "Splunk did not acknowledge the events within {:?}",
        splunk.acknowledgement_timeout
    );
    Err(Problem::new("Splunk.AckTimeout", why))
}

async fn post(
    delivery: &Delivery<'_>,
    splunk: &Splunk,
    endpoint: &str,
    cookies: &str,
    body: Bytes,
) -> Result<Response<Value>, Problem> {
    const FAILED: &str = "Splunk.ConnectionFailed";
    let base = splunk.url.base();
    let base = base.split(COLLECTOR).next().unwrap_or_default();
    let query = splunk.url.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let channel = Id::default().derive(&delivery.plan.stream_id, []).uuid();
    let mut head = Request::post(format!("{base}{COLLECTOR}/{endpoint}{query}"))
        .header(AUTHORIZATION, &splunk.authorization)
        .header("x-splunk-request-channel", channel);
    if !cookies.is_empty() {
        head = head.header(COOKIE, cookies);
    }
    let request = head.body(body).map_err(|error| Problem::new(FAILED, error))?;
    let response = delivery.sinks.http(&splunk.url).transfer(request, TIMEOUT).await;
    Ok(response.map_err(|error| Problem::new(FAILED, error))?.map(|body| {
        serde_json::from_slice::<Value>(&body[..body.len().min(RESPONSE_BYTES_MAX)])
            .unwrap_or_default()
    }))
}

fn refusal(splunk: &Splunk, response: &Response<Value>) -> Problem {
    let why = responded("Splunk", response, text(&response.body()["text"]), &splunk.token);
    match response.status().as_u16() {
        401 | 403 => Problem::new("Splunk.InvalidToken", why),
        _ => Problem::new("Splunk.ServerError", why),
    }
}
