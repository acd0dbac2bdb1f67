//! Counts the messages of an SQS queue.

use std::sync::Arc;

use super::client::Client;
use crate::context::Context;
use crate::definition::Service;
use crate::end::Failure;

/// Delayed, in flight and visible together; `None` without the permission to read them.
pub(crate) async fn of(cx: &Arc<Context>, service: &Service) -> Result<Option<u64>, Failure> {
    let (client, mut sum) = (Client::new(cx, service)?, 0);
    // In this order, a message that becomes visible meanwhile is not missed.
    for state in ["Delayed", "NotVisible", ""] {
        let name = format!("ApproximateNumberOfMessages{state}");
        let Some(count) = client.attribute(&name).await? else { return Ok(None) };
        sum += count;
    }
    Ok(Some(sum))
}
