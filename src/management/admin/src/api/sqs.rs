//! Queues as SQS has them: attributes, tags, sending, and receiving with a visibility timeout. The work is
//! done by whoever serves SQS, as the caller.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures_util::future::BoxFuture;
use isthmus_broker::{Client, Peer, User};
use isthmus_model::{CommandError, Delivery, QueueDef, QueueDescription};
use serde_json::{Value, json};

use super::body::Body;
use super::caller::Caller;
use super::{Api, ApiError, ApiState, publish};

/// Serves SQS.
pub trait Sqs: Send + Sync + 'static {
    /// Executes `{OPERATION: BODY}` on the queue `name`; with `def`, `update` creates the queue. The
    /// answer is null if there is nothing to return.
    fn manage(
        &self,
        caller: SqsCaller,
        name: Arc<str>,
        def: Option<QueueDef>,
        operation: Value,
    ) -> BoxFuture<'_, Result<Value, CommandError>>;

    /// A queue's URL, ARN, attributes in effect, and tags. `host` is the one that the request named.
    fn describe_queue(
        &self,
        vhost: &str,
        name: &str,
        description: QueueDescription,
        host: Option<&str>,
    ) -> Value;

    /// The fields that SQS adds to the first message of `run`.
    fn describe_message(&self, vhost: &str, queue: &str, run: &Delivery) -> Value;
}

/// A user of the management API in a virtual host.
pub struct SqsCaller {
    /// Whose permissions and IAM policies apply.
    pub user: Arc<dyn User>,
    /// Where the request comes from.
    pub peer: Peer,
    /// The virtual host.
    pub vhost: Arc<str>,
    /// The user's session there, whose changes are in the audit log.
    pub client: Client,
}

impl SqsCaller {
    pub(super) async fn new(
        api: &Api,
        caller: Caller,
        peer: Peer,
        vhost: &str,
    ) -> Result<SqsCaller, ApiError> {
        let client = caller.client(api, vhost).await?;
        Ok(SqsCaller { user: caller.user, peer, vhost: vhost.into(), client })
    }
}

impl Api {
    /// Says who serves SQS. Only the first call has an effect.
    pub fn set_sqs(&self, sqs: Arc<dyn Sqs>) {
        self.sqs.set(sqs).ok();
    }

    pub(super) fn sqs(&self) -> Result<&dyn Sqs, ApiError> {
        self.sqs.get().map(|sqs| &**sqs).ok_or(ApiError::Unavailable)
    }
}

async fn execute(
    api: &Api,
    caller: Caller,
    peer: Peer,
    (vhost, name): (String, String),
    operation: &str,
    body: Body<Value>,
) -> Result<Response, ApiError> {
    let request = json!({ operation: body.0? });
    let caller = SqsCaller::new(api, caller, peer, &vhost).await?;
    if operation == "send" {
        publish::must_have_room(api)?;
    }
    Ok(match api.sqs()?.manage(caller, name.into(), None, request).await? {
        Value::Null => StatusCode::NO_CONTENT.into_response(),
        answer => Json(answer).into_response(),
    })
}

/// Handlers that pass on the operation of their name.
macro_rules! handlers {
    ($($operation:ident),*) => {$(
        pub(super) async fn $operation(
            State(api): ApiState,
            caller: Caller,
            Extension(peer): Extension<Peer>,
            Path(names): Path<(String, String)>,
            body: Body<Value>,
        ) -> Result<Response, ApiError> {
            execute(&api, caller, peer, names, stringify!($operation), body).await
        }
    )*};
}

handlers!(update, send, receive, delete_message);
