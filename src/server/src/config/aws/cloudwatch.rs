//! `[aws.cloudwatch]`

use std::collections::BTreeMap;

use isthmus_outbound::aws::CredentialSource;
use isthmus_pattern::Pattern;

use super::Url;
use crate::cloudwatch::{METRICS, QUEUE_DIMENSION};
use crate::config::TimeSpan;
use crate::config::checks::{empty_or, vhost_name};
use crate::config::declare::settings;
use crate::config::structured::Structured;

/// CloudWatch allows 30, and one is the queue's name.
const DIMENSIONS_MAX: usize = 29;

settings! {
    /// Queue metrics for CloudWatch, under SQS's names: see docs/guides/autoscaling.md.
    struct CloudWatch in "aws.cloudwatch" {
        /// Regular expressions for the names of the exported queues, like ["^orders$", "^jobs-"].
        /// Empty turns the export off.
        queues: Vec<String> = [], check(|all| patterns(all).map(drop));
        /// Their virtual host; amqp.default_vhost if empty.
        vhost: String = "", check(|name| empty_or(name, vhost_name));
        /// CloudWatch bills per metric and queue. Further matching queues are left out, with a
        /// warning.
        queues_max: u32 = 100, range(1..=10_000);
        /// The exported metrics, like ["ApproximateNumberOfMessagesVisible"]. Empty for all nine.
        metrics: Vec<String> = [], check(|all| metrics(all));
        /// Namespaces that start with "AWS/" are reserved.
        namespace: String = "Isthmus", check(|name| namespace(name));
        /// Dimensions in addition to QueueName, like { Cluster = "production" }.
        dimensions: Structured<BTreeMap<String, String>> = {}, check(|all| dimensions(&all.0));
        /// The time between exports.
        interval: TimeSpan = "1m", range("1s"..="1h");
        /// Whether CloudWatch stores the data points per second instead of per minute.
        high_resolution: bool = false;
        /// Required, like "eu-west-1".
        region: String = "";
        /// Replaces the region's endpoint, for example with a VPC endpoint.
        endpoint: Url = "";
        /// "default", "environment", "profile:NAME", "web-identity", "container" or "instance".
        credentials: String = "default", check(|source| credentials(source));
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

fn metrics(names: &[String]) -> Result<(), String> {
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

fn namespace(text: &str) -> Result<(), String> {
    if text.starts_with("AWS/") {
        return Err(format!(
            "`{text}`: namespaces that start with AWS/ are reserved for AWS's own services; use \
             another, such as \"Isthmus\", here and in your alarms and scaling policies"
        ));
    }
    name(text)
}

fn dimensions(all: &BTreeMap<String, String>) -> Result<(), String> {
    if all.len() > DIMENSIONS_MAX {
        return Err(format!("must have at most {DIMENSIONS_MAX} entries"));
    }
    if all.contains_key(QUEUE_DIMENSION) {
        return Err(format!("must not have {QUEUE_DIMENSION}, which is set for each queue"));
    }
    all.iter().try_for_each(|(key, value)| name(key).and_then(|()| printable(value, 1024)))
}
