//! What the response to a bulk request says about each document.

use std::collections::HashMap;

use bytes::Bytes;
use hyper::Response;
use serde::Deserialize;
use serde_json::Value;

use crate::retries::{Problem, quote};
use crate::targets::{is_too_large, responded};

/// Types of errors with status 400 that concern the index or the cluster, such as its shard limit.
const CLUSTER_ERRORS: [&str; 4] = [
    "index_closed_exception",
    "index_creation_exception",
    "invalid_index_name_exception",
    "validation_exception",
];

/// The same for `illegal_argument_exception`, by the beginning of its reason.
const CLUSTER_REASONS: [&str; 3] =
    ["pipeline with id [", "no write index is defined", "Validation Failed"];

/// Types of errors with status 500 that ingest pipelines raise for a document.
const PIPELINE_ERRORS: [&str; 6] = [
    "class_cast_exception",
    "date_time_exception",
    "date_time_parse_exception",
    "fail_processor_exception",
    "ingest_processor_exception",
    "script_exception",
];

#[derive(Clone, Debug)]
pub(crate) enum Fate {
    Indexed,
    /// The index has a document with its id.
    Exists,
    /// By an ingest pipeline.
    Dropped,
    /// The problem is final if the document is at fault.
    Failed(Problem),
    /// It is not indexed, and a smaller request will show why.
    Unknown,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Bulk {
    error: Cause,
    items: Vec<Action>,
}

#[derive(Deserialize)]
struct Action {
    #[serde(alias = "index")]
    create: Status,
}

#[derive(Deserialize)]
struct Status {
    #[serde(rename = "_id")]
    id: Option<String>,
    status: u16,
    result: Option<String>,
    #[serde(default)]
    error: Cause,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Cause {
    r#type: String,
    reason: Option<String>,
    header: Value,
}

impl Cause {
    fn reason(&self) -> &str {
        self.reason.as_deref().unwrap_or_default()
    }

    fn text(&self) -> String {
        format!("{} {}", self.r#type, self.reason()).trim().to_owned()
    }
}

impl Status {
    fn fate(&self) -> Fate {
        let (status, error, kind) = (self.status, &self.error, self.error.r#type.as_str());
        let is_about_document = match status {
            200..300 if self.result.as_deref() == Some("noop") => return Fate::Dropped,
            200..300 => return Fate::Indexed,
            409 => return Fate::Exists,
            400 => {
                !CLUSTER_ERRORS.contains(&kind)
                    && !CLUSTER_REASONS.iter().any(|start| error.reason().starts_with(start))
            }
            500 => PIPELINE_ERRORS.contains(&kind) || !error.header["processor_type"].is_null(),
            _ => false,
        };
        let why = format!("a document was refused with {status}{}", quote(&error.text(), ""));
        Fate::Failed(Problem::new("OS.DocumentRejected", why).final_if(is_about_document))
    }
}

/// Returns the fates of the documents with these `ids`.
///
/// OpenSearch swaps the results of the documents that a pipeline drops and those that it refuses.
/// Positions count only where there is no id, or a pipeline has changed it.
pub(crate) fn read_response(
    response: &Response<Bytes>,
    ids: &[Option<String>],
) -> Result<Vec<Fate>, Problem> {
    let bulk: Bulk = serde_json::from_slice(response.body()).unwrap_or_default();
    if !response.status().is_success() {
        let why = responded("the cluster", response, &bulk.error.text(), "");
        let problem = Problem::new("OS.ServiceException", why);
        return match (is_too_large(response), ids.len()) {
            (false, _) => Err(problem),
            (true, 1) => Ok(vec![Fate::Failed(problem.final_if(true))]),
            (true, count) => Ok(vec![Fate::Unknown; count]),
        };
    }
    if bulk.items.len() != ids.len() {
        return Err(Problem::new("OS.InvalidResponse", "the response is not that of the bulk API"));
    }
    // If an ingest pipeline cannot parse one document, OpenSearch gives that error to all of them.
    let is_unparsed = |result: &Status| result.error.r#type == "parse_exception";
    let is_shared = bulk.items.iter().filter(|it| is_unparsed(&it.create)).count() > 1;
    let mut positions: HashMap<&str, usize> =
        ids.iter().enumerate().filter_map(|(at, id)| Some((id.as_deref()?, at))).collect();
    let (mut fates, mut unmatched) = (vec![None; ids.len()], Vec::new());
    for Action { create: result } in &bulk.items {
        let fate = if is_shared && is_unparsed(result) { Fate::Unknown } else { result.fate() };
        match result.id.as_deref().and_then(|id| positions.remove(id)) {
            Some(at) => fates[at] = Some(fate),
            None => unmatched.push(fate),
        }
    }
    let may_be_swapped = unmatched.iter().any(|fate| matches!(fate, Fate::Dropped))
        && unmatched.iter().any(|fate| matches!(fate, Fate::Failed(_)));
    let mut unmatched = unmatched.into_iter().map(|fate| match fate {
        Fate::Dropped | Fate::Failed(_) if may_be_swapped => Fate::Unknown,
        fate => fate,
    });
    Ok(fates.into_iter().filter_map(|fate| fate.or_else(|| unmatched.next())).collect())
}
