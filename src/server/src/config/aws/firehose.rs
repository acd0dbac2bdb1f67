//! `[aws.firehose]`

use std::collections::BTreeMap;

use isthmus_aws::notify::outbound::aws::CredentialSource;

use super::Url;
use super::sns::Ports;
use crate::config::ByteSize;
use crate::config::structured::Structured;

/// `[aws.firehose]`, with `[aws.firehose.lambda]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Firehose {
    /// Empty turns Firehose off.
    pub(crate) s3_endpoint: Url,
    pub(crate) region: String,
    /// Where the credentials for S3 and Lambda come from; empty for unsigned requests.
    pub(crate) credentials: String,
    /// The buckets that users may name.
    pub(crate) buckets: Vec<String>,
    /// The functions that users may name.
    pub(crate) functions: Vec<String>,
    pub(crate) lambda_endpoint: Url,
    /// Networks in which destinations are allowed, on any port.
    pub(crate) targets: Vec<String>,
    /// The ports of destinations at public addresses.
    pub(crate) ports: Ports,
    /// The URLs of OpenSearch domains, by name.
    pub(crate) domains: Structured<BTreeMap<String, String>>,
    pub(crate) memory_bytes: ByteSize,
}

impl Default for Firehose {
    fn default() -> Self {
        Self {
            s3_endpoint: Url::default(),
            region: "us-east-1".to_owned(),
            credentials: "default".to_owned(),
            buckets: Vec::new(),
            functions: Vec::new(),
            lambda_endpoint: Url::default(),
            targets: Vec::new(),
            ports: Ports(vec![443, 5432, 5439, 8088, 9200]),
            domains: Structured::default(),
            memory_bytes: ByteSize::mib(512),
        }
    }
}

/// Reads `aws.firehose.credentials`.
pub(crate) fn credentials(text: &str) -> Result<Option<CredentialSource>, String> {
    (!text.is_empty()).then(|| text.parse()).transpose()
}

/// Checks a list of names, each of which may end in `*`.
pub(crate) fn names(all: &[String]) -> Result<(), String> {
    let is_wrong = |name: &&String| {
        name.is_empty() || name.strip_suffix('*').unwrap_or(name).contains(['*', '/', ' '])
    };
    match all.iter().find(is_wrong) {
        Some(name) => {
            Err(format!("`{name}` matches nothing; write a name like \"logs\" or \"logs-*\""))
        }
        None => Ok(()),
    }
}
