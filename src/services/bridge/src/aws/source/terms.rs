//! The settings of an SQS queue that decide when a function gets a failed message again.

use std::time::Duration;

use serde_json::{Value, json};

use crate::aws::client::Client;
use crate::aws::shapes::QueueResponse;
use crate::end::{Failure, LeaseTerms};

/// Whether the messages that a function fails go back to the queue.
pub(super) fn apply_to(client: &Client) -> bool {
    let Client { cx, service, .. } = client;
    // While a payload is being downloaded, the source holds back a part of its group.
    let splits_groups = service.is_fifo() && service.bucket.is_some();
    cx.definition.destination.function.is_some() && !splits_groups
}

/// Without permission to read them, the queue applies them all the same.
pub(super) async fn read(client: &Client) -> Result<LeaseTerms, Failure> {
    let names = ["VisibilityTimeout", "RedrivePolicy"];
    let request = json!({ "QueueUrl": client.service.resource, "AttributeNames": names });
    let attributes = match client.sqs("GetQueueAttributes", &request, Duration::ZERO).await {
        Ok(QueueResponse { attributes, .. }) => attributes,
        Err(error) if error.is_denial() => Default::default(),
        Err(error) => return Err(error.failure),
    };
    let [visibility, policy] = names.map(|name| attributes.get(name));
    let policy: Value = policy.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let count = &policy["maxReceiveCount"];
    let count = count.as_u64().or_else(|| count.as_str()?.parse().ok());
    let receives_max = count.and_then(|count| u32::try_from(count).ok());
    Ok(LeaseTerms {
        is_fifo: client.service.is_fifo(),
        visibility: visibility.and_then(|text| text.parse().ok()).map(Duration::from_secs),
        receives_max,
        dead_letters: receives_max.is_some(),
    })
}
