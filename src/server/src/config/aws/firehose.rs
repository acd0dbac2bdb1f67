//! `[aws.firehose]`

use std::collections::BTreeMap;

use isthmus_aws::notify::outbound::aws::CredentialSource;

use super::Url;
use super::sns::{self, Emulators, Ports};
use crate::config::ByteSize;
use crate::config::declare::settings;
use crate::config::structured::Structured;
use crate::config::volume::AutoSize;

settings! {
    /// Amazon Data Firehose: see docs/reference/firehose.md.
    struct Firehose in "aws.firehose" {
        /// The S3-compatible storage, like "https://s3.eu-west-1.amazonaws.com" or
        /// "http://minio:9000". If empty, only destinations without a bucket can be used.
        s3_endpoint: Url = "";
        /// The region of that endpoint, and of the one for Lambda.
        region: String = "us-east-1";
        /// The credential source for both: "default", "environment", "profile:NAME",
        /// "web-identity", "container" or "instance". Empty sends unsigned requests.
        credentials: String = "default", check(|source| credentials(source).map(drop));
        /// The buckets that users may deliver to with these credentials, like ["events", "logs-*"].
        buckets: Vec<String> = [], check(|all| names(all));
        /// The Lambda functions that users may invoke with them, by name or ARN. Names may end in
        /// "*".
        functions: Vec<String> = [], check(|all| names(all));
        /// Networks in which destinations are allowed on any port and without TLS, like
        /// ["10.2.0.0/16"]. Other loopback, link-local and private addresses are rejected, and the
        /// broker's own always are.
        targets: Vec<String> = [], check(|all| sns::networks(all));
        /// The allowed ports of destinations at public addresses.
        ports: Ports = ["443", "5432", "5439", "8088", "9200"];
        /// The addresses of OpenSearch domains that a DomainARN may name, like
        /// { logs = "https://USER:PASSWORD@search:9200" }.
        domains: Structured<BTreeMap<String, String>> = {};
        /// The memory for running deliveries, across all delivery streams. One delivery takes three
        /// times its size and at most half of this, so a smaller value can mean smaller objects.
        memory_bytes: ByteSize = "512 MiB", range("16 MiB"..="64 GiB");
        /// The size limit of each delivery stream's direct puts. When the undelivered ones reach
        /// it, new puts are throttled. Delivered ones are kept for 24 hours, as far as they fit.
        /// "auto" selects the default.
        backlog_bytes: AutoSize = "1 GiB", auto_or("1 MiB"..="1024 TiB");
        /// The size limit of each delivery stream's error queue. While that is full, new records
        /// wait in their source.
        error_queue_bytes: ByteSize = "256 MiB", range("1 MiB"..="64 GiB");
        /// Where functions are invoked, like "https://lambda.eu-west-1.amazonaws.com". If empty,
        /// only the functions in `emulators` can be used.
        lambda_endpoint as "lambda.endpoint": Url = "";
        /// Functions that run behind AWS's Runtime Interface Emulator, by name, like
        /// { resize = "http://resize:8080" }. See docs/guides/local-functions.md.
        lambda_emulators as "lambda.emulators": Emulators = {};
    }
}

impl Firehose {
    /// `backlog_bytes`, with "auto" resolved.
    pub(crate) fn backlog_limit(&self) -> u64 {
        self.backlog_bytes.0.unwrap_or(ByteSize::gib(1)).0
    }
}

/// Reads `aws.firehose.credentials`.
pub(crate) fn credentials(text: &str) -> Result<Option<CredentialSource>, String> {
    (!text.is_empty()).then(|| text.parse()).transpose()
}

/// Checks a list of names, each of which may end in `*`.
fn names(all: &[String]) -> Result<(), String> {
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
