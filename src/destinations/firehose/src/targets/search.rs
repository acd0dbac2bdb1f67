//! OpenSearch and Elasticsearch, by their bulk API. A document's id follows from its position in the
//! stream, so a repeat, a redrive or a replay creates nothing new in the same index.

pub(crate) mod results;

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use hyper::Request;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use isthmus_outbound::HttpClient;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use self::results::{Fate, read_response};
use super::url::Url;
use crate::delivery::{Delivery, runs};
use crate::error_records::{ErrorRecord, Reason};
use crate::plan::{Id, timestamp};
use crate::processors::Item;
use crate::retries::Problem;
use crate::settings::{Kind, text};
use crate::time_pattern::us_week;
use crate::{Invalid, Plan, blocking, json};

const TIMEOUT: Duration = Duration::from_secs(180);
const DOCUMENTS_MAX: usize = 5_000;

/// With the action lines it stays below 10 MiB, the limit of AWS's smaller instances.
const REQUEST_BYTES_MAX: usize = 8 << 20;

/// Keeps the response small.
const BULK: &str = "/_bulk?filter_path=error,items.*._id,items.*.status,items.*.result,\
    items.*.error.type,items.*.error.reason,items.*.error.header.processor_type";

pub(crate) enum Cluster {
    Endpoint(Url),
    /// The name in a `DomainARN`.
    Domain(String),
}

pub(crate) struct Search {
    pub(crate) cluster: Cluster,
    index: String,
    rotation: String,
    /// Only Elasticsearch 6 and older have types.
    type_name: Option<String>,
    has_ids: bool,
    error_type: &'static str,
}

impl fmt::Display for Search {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cluster {
            Cluster::Endpoint(url) => write!(f, "{}/{}", url.origin(), self.index),
            Cluster::Domain(name) => write!(f, "{name}/{}", self.index),
        }
    }
}

impl Search {
    pub(crate) fn read(kind: Kind, config: &Value) -> Result<Search, Invalid> {
        let cluster = match (text(&config["DomainARN"]), text(&config["ClusterEndpoint"])) {
            ("", "") => return Err(Invalid("DomainARN or ClusterEndpoint is required".into())),
            ("", url) => Cluster::Endpoint(Url::with_login("ClusterEndpoint", url)?),
            (arn, "") => match arn.split_once(":domain/").filter(|_| arn.starts_with("arn:")) {
                Some((_, name)) => Cluster::Domain(name.to_owned()),
                None => return Err(Invalid::of("DomainARN", "expected arn:aws:es:…:domain/NAME")),
            },
            _ => {
                return Err(Invalid(
                    "give either DomainARN or ClusterEndpoint; an update can set the other to \"\""
                        .into(),
                ));
            }
        };
        let index = text(&config["IndexName"]);
        let is_refused =
            |c: char| c.is_uppercase() || c.is_control() || "\\/*?\"<>| ,#:".contains(c);
        if index.starts_with(['.', '_', '-', '+']) || index.contains(is_refused) {
            let rules = "it must be in lower case, must not begin with . _ - or +, and must not \
                         have a space or any of \\/*?\"<>|,#:";
            return Err(Invalid::of("IndexName", rules));
        }
        Ok(Search {
            cluster,
            index: index.to_owned(),
            rotation: text(&config["IndexRotationPeriod"]).to_owned(),
            type_name: Some(text(&config["TypeName"]).to_owned()).filter(|name| !name.is_empty()),
            has_ids: config["DocumentIdOptions"]["DefaultDocumentIdFormat"] != "NO_DOCUMENT_ID",
            error_type: match kind {
                Kind::Elasticsearch => "elasticsearch-failed",
                _ => "AmazonOpenSearchService-failed",
            },
        })
    }

    pub(crate) fn endpoint(&self) -> Option<&Url> {
        match &self.cluster {
            Cluster::Endpoint(url) => Some(url),
            Cluster::Domain(_) => None,
        }
    }

    fn index_at(&self, arrived_ms: u64) -> String {
        let (index, time) = (&self.index, TimeZone::UTC.to_datetime(timestamp(arrived_ms)));
        let suffix = match self.rotation.as_str() {
            "OneHour" => "-%Y-%m-%d-%H",
            "OneDay" => "-%Y-%m-%d",
            "OneMonth" => "-%Y-%m",
            "OneWeek" => {
                let (year, week) = us_week(time.date());
                return format!("{index}-{year}-w{week:02}");
            }
            _ => "",
        };
        format!("{index}{}", time.strftime(suffix))
    }

    /// The two lines for `item`.
    fn lines(&self, id: Option<&str>, item: &Item) -> Result<Vec<u8>, String> {
        let mut objects = json::objects(&item.data);
        let (Some(document), None) = (objects.next().transpose()?, objects.next()) else {
            return Err("the record must be exactly one JSON object".into());
        };
        let mut target = json!({ "_index": self.index_at(item.origin.arrived_ms) });
        if let Some(id) = id {
            target["_id"] = id.into();
        }
        if let Some(name) = &self.type_name {
            target["_type"] = name.as_str().into();
        }
        // Data streams accept only `create`, and Elasticsearch 6 accepts that only with an id.
        let action = if self.type_name.is_some() && !self.has_ids { "index" } else { "create" };
        // In valid JSON a line break is only white space. Here it would begin another action.
        let document = document.get().replace(['\n', '\r'], " ");
        Ok(format!("{{\"{action}\":{target}}}\n{document}\n").into_bytes())
    }
}

struct Document {
    item: Item,
    id: Option<String>,
    /// Its part of a request.
    lines: Vec<u8>,
    /// Whether an earlier request may have created it without confirming that.
    was_sent: bool,
}

pub(crate) async fn deliver(
    delivery: &mut Delivery<'_>,
    search: &Arc<Search>,
    items: &[Item],
) -> Result<Vec<ErrorRecord>, Invalid> {
    let (url, http) = delivery.sinks.cluster(&search.cluster)?;
    let bytes_max = delivery.settings.buffering.bytes.min(REQUEST_BYTES_MAX);
    let mut errors = Vec::new();
    for items in runs(items, DOCUMENTS_MAX, bytes_max, |item| item.data.len()) {
        let (shared, items) = (Arc::clone(search), items.to_vec());
        let plan = Arc::clone(&delivery.plan);
        let (valid, invalid) = blocking(move || documents(&shared, &plan, items)).await;
        errors.extend(invalid);
        let mut requests = vec![valid];
        while let Some(mut sent) = requests.pop() {
            if sent.is_empty() {
                continue;
            }
            let problem = match post(url, http, &sent).await {
                Ok(fates) => settle(
                    delivery,
                    search,
                    sent.into_iter().zip(fates),
                    &mut requests,
                    &mut errors,
                ),
                Err(problem) => {
                    sent.iter_mut().for_each(|document| document.was_sent = true);
                    requests.push(sent);
                    Some(problem)
                }
            };
            if let Some(problem) = problem
                && let Err(reason) = delivery.retries.failed(search.error_type, problem).await
            {
                let failed = requests.pop().unwrap_or_default();
                errors.extend(ErrorRecord::all(failed.iter().map(|it| &it.item), &reason));
            }
        }
    }
    Ok(errors)
}

fn documents(search: &Search, plan: &Plan, items: Vec<Item>) -> (Vec<Document>, Vec<ErrorRecord>) {
    let (mut documents, mut errors) = (Vec::new(), Vec::new());
    let (stream, was_sent) = (Id::default().derive(&plan.stream_id, []), plan.is_repeat);
    let mut redriven = HashSet::new();
    for item in items {
        // 0.4.0 has queued the parts of a redriven record with the same origin.
        let origin = match plan.identity(item.origin) {
            origin if origin != item.origin && redriven.insert(origin) => origin,
            _ => item.origin,
        };
        let id = search.has_ids.then(|| format!("{:032x}", stream.derive("document", [origin]).0));
        match search.lines(id.as_deref(), &item) {
            Ok(lines) => documents.push(Document { item, id, lines, was_sent }),
            Err(why) => {
                let reason = Reason::of_record(search.error_type, "OS.MalformedData", why);
                errors.push(ErrorRecord::of(&item, reason));
            }
        }
    }
    (documents, errors)
}

/// Adds to `requests` what must be sent again. If it returns a problem, the last of them has it.
fn settle(
    delivery: &mut Delivery<'_>,
    search: &Search,
    results: impl Iterator<Item = (Document, Fate)>,
    requests: &mut Vec<Vec<Document>>,
    errors: &mut Vec<ErrorRecord>,
) -> Option<Problem> {
    let (mut created, mut unknown, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    let (mut temporary, mut existing) = (None, 0);
    for (document, fate) in results {
        match fate {
            Fate::Indexed => created.push(document.item),
            Fate::Exists if document.was_sent => created.push(document.item),
            Fate::Exists => existing += 1,
            Fate::Dropped => delivery.outcome.records_dropped += 1,
            Fate::Unknown => unknown.push(document),
            Fate::Failed(problem) if problem.is_final => {
                let reason =
                    problem.into_reason(search.error_type, delivery.retries.attempts() + 1);
                errors.push(ErrorRecord::of(&document.item, reason));
            }
            Fate::Failed(problem) => {
                failed.push(Document { was_sent: true, ..document });
                temporary = Some(problem);
            }
        }
    }
    delivery.outcome.records_skipped += existing;
    if !created.is_empty() || existing > 0 {
        delivery.count(&created);
        if failed.is_empty() {
            delivery.retries.succeeded();
        }
    }
    requests.extend([unknown.split_off(unknown.len() / 2), unknown, failed]);
    temporary
}

async fn post(url: &Url, http: &HttpClient, documents: &[Document]) -> Result<Vec<Fate>, Problem> {
    const FAILED: &str = "OS.ConnectionFailed";
    let mut head = Request::post(url.base() + BULK).header(CONTENT_TYPE, "application/x-ndjson");
    if let Some(login) = url.authorization() {
        head = head.header(AUTHORIZATION, login);
    }
    let body = Vec::from_iter(documents.iter().map(|document| &document.lines[..])).concat();
    let request = head.body(body.into()).map_err(|error| Problem::new(FAILED, error))?;
    let response =
        http.transfer(request, TIMEOUT).await.map_err(|error| Problem::new(FAILED, error))?;
    let ids = Vec::from_iter(documents.iter().map(|document| document.id.clone()));
    blocking(move || read_response(&response, &ids)).await
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::plan::Origin;

    fn search(rotation: &str) -> Search {
        let config = json!({"ClusterEndpoint": "https://host", "IndexName": "i", "IndexRotationPeriod": rotation});
        Search::read(Kind::OpenSearch, &config).expect("valid")
    }

    #[test]
    fn indexes_rotate_by_arrival_time() {
        let names = ["NoRotation", "OneHour", "OneDay", "OneWeek", "OneMonth"];
        assert_eq!(
            names.map(|rotation| search(rotation).index_at(1_597_064_400_000)),
            ["i", "i-2020-08-10-13", "i-2020-08-10", "i-2020-w33", "i-2020-08"]
        );
    }

    #[test]
    fn a_record_cannot_add_an_action() {
        let lines = |data: &'static str| {
            let (origin, partition_key) = (Origin::default(), Bytes::new());
            search("NoRotation").lines(
                Some("1"),
                &Item { origin, partition_key, data: data.into(), keys: Vec::new() },
            )
        };
        assert!(lines("{}\n{\"delete\":{}}").is_err() && lines("").is_err());
        assert!(
            lines("{\"a\":\n{}}\n").expect("valid").ends_with(b"\"_index\":\"i\"}}\n{\"a\": {}}\n")
        );
    }
}
