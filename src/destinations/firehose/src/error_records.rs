//! Records that could not be processed or delivered.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::plan::Origin;
use crate::processors::{Item, Stage};
use crate::{Plan, QueuedRecord};

/// The `error-output-type` of records that a processor has refused.
pub(crate) const PROCESSING_FAILED: &str = "processing-failed";

#[derive(Debug)]
pub(crate) struct Reason {
    /// The value of `!{firehose:error-output-type}`.
    pub(crate) error_type: &'static str,
    pub(crate) code: &'static str,
    pub(crate) message: String,
    pub(crate) attempts: u32,
    /// `None` if the record itself is at fault. Its arrival time is used then, so that a repeat
    /// writes the same bytes.
    pub(crate) ended_ms: Option<u64>,
}

impl Reason {
    /// A fault of the record itself.
    pub(crate) fn of_record(
        error_type: &'static str,
        code: &'static str,
        message: String,
    ) -> Arc<Reason> {
        Arc::new(Reason { error_type, code, message, attempts: 1, ended_ms: None })
    }
}

/// Why a record in the error queue was not delivered.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Failure {
    /// The step that failed, such as `processing-failed`.
    pub error_type: String,
    /// The `errorCode`.
    pub code: String,
    /// It has no secrets.
    pub message: String,
    /// How many attempts were made.
    pub attempts: u32,
    ended_ms: Option<u64>,
}

#[derive(Clone, Debug)]
pub(crate) struct ErrorRecord {
    pub(crate) origin: Origin,
    pub(crate) data: Bytes,
    pub(crate) reason: Arc<Reason>,
    /// The last processor that has changed `data` in this delivery.
    pub(crate) stage: Stage,
    pub(crate) partition_key: Bytes,
    pub(crate) keys: Vec<(String, String)>,
}

impl ErrorRecord {
    pub(crate) fn of(item: &Item, reason: Arc<Reason>) -> ErrorRecord {
        let Item { origin, partition_key, data, keys } = item.clone();
        ErrorRecord { origin, data, reason, stage: Stage::Raw, partition_key, keys }
    }

    pub(crate) fn all<'i>(
        items: impl IntoIterator<Item = &'i Item>,
        reason: &Arc<Reason>,
    ) -> Vec<ErrorRecord> {
        items.into_iter().map(|item| ErrorRecord::of(item, Arc::clone(reason))).collect()
    }

    /// About the size of its line.
    pub(crate) fn weight(&self) -> usize {
        self.data.len() / 3 * 4 + self.reason.message.len() + 256
    }

    pub(crate) fn to_queued(&self, plan: &Plan, id: u128) -> QueuedRecord {
        let Reason { error_type, code, ref message, attempts, ended_ms } = *self.reason;
        let (error_type, code, message) = (error_type.into(), code.into(), message.clone());
        let (origin, sequence_number) = (plan.identity(self.origin), plan.in_source(self.origin).1);
        QueuedRecord {
            id,
            failure: Failure { error_type, code, message, attempts, ended_ms },
            stage: self.stage.max(plan.stage_at(self.origin)),
            origin,
            sequence_number,
            partition_key: String::from_utf8_lossy(&self.partition_key).into_owned(),
            keys: self.keys.clone(),
            data: self.data.clone(),
        }
    }
}

impl QueuedRecord {
    /// Its JSON line for S3. `function` is the ARN of the Lambda processor.
    pub(crate) fn write_line(&self, function: Option<&str>, out: &mut Vec<u8>) {
        let Failure { code, message, attempts, ended_ms, .. } = &self.failure;
        let mut line = json!({
            "attemptsMade": attempts,
            "arrivalTimestamp": self.origin.arrived_ms,
            "errorCode": code,
            "errorMessage": message,
            "attemptEndingTimestamp": ended_ms.unwrap_or(self.origin.arrived_ms),
            "rawData": BASE64_STANDARD.encode(&self.data),
        });
        if let Some(arn) = function.filter(|_| code.starts_with("Lambda.")) {
            line["lambdaArn"] = arn.into();
        }
        serde_json::to_writer(&mut *out, &line).expect("writing to memory does not fail");
        out.push(b'\n');
    }
}
