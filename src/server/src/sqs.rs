//! SQS's part of the management API.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_admin::{Api, Sqs, SqsCaller};
use isthmus_aws::{Endpoint, QueueRequest};
use isthmus_model::{CommandError, Delivery, QueueDef, QueueDescription};
use serde_json::Value;

/// Lets `api` use queues as SQS clients do.
pub(crate) fn prepare(endpoint: &Endpoint, api: &Api) {
    api.set_sqs(Arc::new(Managed(endpoint.clone())));
}

struct Managed(Endpoint);

impl Sqs for Managed {
    fn manage(
        &self,
        caller: SqsCaller,
        name: Arc<str>,
        def: Option<QueueDef>,
        operation: Value,
    ) -> BoxFuture<'_, Result<Value, CommandError>> {
        let SqsCaller { user, peer, vhost, client } = caller;
        self.0.manage_queue(QueueRequest { user, peer, client, vhost, name, def, operation })
    }

    fn describe_queue(
        &self,
        vhost: &str,
        name: &str,
        description: QueueDescription,
        host: Option<&str>,
    ) -> Value {
        self.0.describe_queue(vhost, name, description, host)
    }

    fn describe_message(&self, vhost: &str, queue: &str, run: &Delivery) -> Value {
        self.0.describe_message(vhost, queue, run)
    }
}
