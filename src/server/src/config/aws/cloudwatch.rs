//! `[aws.cloudwatch]`

use std::collections::BTreeMap;

use isthmus_outbound::aws::CredentialSource;
use isthmus_pattern::Pattern;

use super::Url;
use crate::cloudwatch::{METRICS, QUEUE_DIMENSION};
use crate::config::TimeSpan;
use crate::config::structured::Structured;

/// CloudWatch allows 30, and one is the queue's name.
const DIMENSIONS_MAX: usize = 29;

/// `[aws.cloudwatch]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CloudWatch {
    /// Patterns for the names of the exported queues; empty turns the exporter off.
    pub(crate) queues: Vec<String>,
    /// Their virtual host; empty for the default one.
    pub(crate) vhost: String,
    /// Limits the bill if a pattern matches more than was meant.
    pub(crate) queues_max: u32,
    /// The names of the exported metrics; empty for all.
    pub(crate) metrics: Vec<String>,
    pub(crate) namespace: String,
    /// Dimensions beside the queue's name.
    pub(crate) dimensions: Structured<BTreeMap<String, String>>,
    pub(crate) interval: TimeSpan,
    pub(crate) high_resolution: bool,
    pub(crate) region: String,
    /// Empty for the region's.
    pub(crate) endpoint: Url,
    pub(crate) credentials: String,
}

impl Default for CloudWatch {
    fn default() -> Self {
        Self {
            queues: Vec::new(),
            vhost: String::new(),
            queues_max: 100,
            metrics: Vec::new(),
            namespace: "Isthmus".to_owned(),
            dimensions: Structured(BTreeMap::new()),
            interval: TimeSpan::secs(60),
            high_resolution: false,
            region: String::new(),
            endpoint: Url::default(),
            credentials: "default".to_owned(),
        }
    }
}

pub(crate) fn patterns(all: &[String]) -> Result<Vec<Pattern>, String> {
    all.iter()
        .map(|text| Pattern::new(text).map_err(|error| format!("`{text}`: {error}")))
        .collect()
}

pub(crate) fn credentials(source: &str) -> Result<(), String> {
    source.parse::<CredentialSource>().map(drop)
}

pub(crate) fn metrics(names: &[String]) -> Result<(), String> {
    let known = METRICS.map(|metric| metric.name);
    match names.iter().find(|name| !known.contains(&name.as_str())) {
        Some(name) => {
            Err(format!("unknown metric `{name}`; expected one of: {}", known.join(", ")))
        }
        None => Ok(()),
    }
}

/// Checks CloudWatch's rule for namespaces and dimensions.
fn printable(text: &str, bytes_max: usize) -> Result<(), String> {
    let is_printable = text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    if is_printable && !text.trim().is_empty() && text.len() <= bytes_max {
        return Ok(());
    }
    Err(format!("`{text}` must have 1 to {bytes_max} printable ASCII characters"))
}

fn name(text: &str) -> Result<(), String> {
    if text.starts_with(':') {
        return Err(format!("`{text}` must not start with a colon"));
    }
    printable(text, 255)
}

pub(crate) fn namespace(text: &str) -> Result<(), String> {
    if text.starts_with("AWS/") {
        return Err(format!(
            "`{text}`: namespaces that start with AWS/ are reserved for AWS's own services; use \
             another, such as \"Isthmus\", here and in your alarms and scaling policies"
        ));
    }
    name(text)
}

pub(crate) fn dimensions(all: &BTreeMap<String, String>) -> Result<(), String> {
    if all.len() > DIMENSIONS_MAX {
        return Err(format!("must have at most {DIMENSIONS_MAX} entries"));
    }
    if all.contains_key(QUEUE_DIMENSION) {
        return Err(format!("must not have {QUEUE_DIMENSION}, which is set for each queue"));
    }
    all.iter().try_for_each(|(key, value)| name(key).and_then(|()| printable(value, 1024)))
}
