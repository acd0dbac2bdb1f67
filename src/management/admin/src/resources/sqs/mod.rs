//! Queues as SQS has them: attributes, tags, sending, and receiving with a visibility timeout. The work is
//! done by whoever serves SQS, as the caller.

use std::sync::Arc;

use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use isthmus_api::aws::{AwsCaller, QueueOperations};
use isthmus_api::common::{Object, Unchecked};
use isthmus_api::sqs::{
    AcceptedMessage, DeleteSqsMessage, ReceiveSqsMessages, SendSqsMessage, SqsMessages, SqsSettings,
};
use isthmus_model::QueueDef;

use crate::api::aws::Target;
use crate::api::body::{Body, Unread, decode, decode_json};
use crate::api::routes::{Route, table};
use crate::api::{Api, ApiError};

pub(super) const ROUTES: &[Route] = table! {
    put    "/api/queues/{vhost}/{name}/settings" management update "Change the SQS attributes and tags of a queue";
    post   "/api/queues/{vhost}/{name}/send" management send "Send a message, as SQS's SendMessage does";
    post   "/api/queues/{vhost}/{name}/receive" management receive "Receive messages with a visibility timeout, as SQS's ReceiveMessage does";
    post   "/api/queues/{vhost}/{name}/delete-message" management delete_message "Delete a received message by its receipt handle";
};

async fn open(target: &Target) -> Result<Box<dyn QueueOperations>, ApiError> {
    let (api, caller, peer, Path((vhost, name))) = target;
    let caller = caller.for_aws(api, peer.0.clone(), vhost).await?;
    Ok(api.sqs()?.queue(caller, name.as_str().into()))
}

/// Applies the attributes and tags of a declaration. With `def`, it also creates the queue.
pub(crate) async fn declare(
    api: &Api,
    caller: AwsCaller,
    name: Arc<str>,
    def: Option<QueueDef>,
    attributes: Object,
    tags: Object,
) -> Result<(), ApiError> {
    let queue = api.sqs()?.queue(caller, name);
    let settings = SqsSettings { attributes, tags: decode_json(tags.into())? };
    match def {
        Some(def) => queue.create(def, settings).await?,
        None => queue.update(settings).await?,
    }
    Ok(())
}

async fn update(
    target: Target,
    body: Body<Unchecked<SqsSettings>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.update(decode(body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn send(
    target: Target,
    body: Unread<SendSqsMessage>,
) -> Result<Json<AcceptedMessage>, ApiError> {
    let queue = open(&target).await?;
    let (api, caller, _, Path((vhost, _))) = &target;
    let message: SendSqsMessage = decode(body.read().await)?;
    caller.admit_publish(api, vhost, message.body.len()).await?;
    Ok(Json(queue.send(message).await?))
}

async fn receive(
    target: Target,
    body: Body<Unchecked<ReceiveSqsMessages>>,
) -> Result<Json<SqsMessages>, ApiError> {
    Ok(Json(open(&target).await?.receive(decode(body)?).await?))
}

async fn delete_message(
    target: Target,
    body: Body<Unchecked<DeleteSqsMessage>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.delete_message(decode(body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}
