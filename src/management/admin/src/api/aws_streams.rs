//! The interface to Kinesis and Firehose, whose own code makes changes, as the caller.

use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use isthmus_broker::{Author, Peer};
use isthmus_model::CommandError;
use serde_json::{Map, Value, json};

use super::caller::Caller;
use super::sqs::SqsCaller;
use super::view::spawn_blocking;
use super::{Api, ApiError, publish};
use crate::mirror::{DeliveryReading, ShardUsage, StreamSource};

/// A service whose objects are managed.
#[derive(Clone, Copy, Debug)]
pub enum StreamService {
    /// Data streams.
    Kinesis,
    /// Delivery streams.
    Firehose,
}

/// Serves Kinesis and Firehose.
pub trait AwsStreams: StreamSource + 'static {
    /// Executes `{OPERATION: BODY}` on the stream `name`. The answer is null if there is nothing to
    /// return.
    fn manage(
        &self,
        service: StreamService,
        caller: SqsCaller,
        name: Arc<str>,
        operation: Value,
    ) -> BoxFuture<'_, Result<Value, CommandError>>;

    /// The ARN, attributes and registered consumers of a data stream.
    fn describe_data_stream(&self, vhost: &str, name: &str) -> Map<String, Value>;

    /// The table schemas of a virtual host.
    fn table_schemas(&self, vhost: &str) -> Vec<Value>;

    /// Stores or deletes the schema of `[database, table]`. Permissions are not checked.
    fn set_table_schema<'a>(
        &'a self,
        author: Option<Author>,
        vhost: &'a str,
        name: [&'a str; 2],
        schema: Option<Value>,
    ) -> BoxFuture<'a, Result<(), CommandError>>;
}

impl Api {
    /// Says who serves Kinesis and Firehose. Only the first call has an effect.
    pub fn set_aws_streams(&self, streams: Arc<dyn AwsStreams>) {
        self.mirror.streams.set(streams.clone()).ok();
        self.aws_streams.set(streams).ok();
    }

    pub(super) fn aws_streams(&self) -> Result<Arc<dyn AwsStreams>, ApiError> {
        self.aws_streams.get().cloned().ok_or(ApiError::Unavailable)
    }

    /// What Kinesis and Firehose report, optionally of one virtual host.
    pub(super) async fn stream_usage(&self, vhost: Option<&str>) -> Result<Usage, ApiError> {
        let Ok(source) = self.aws_streams() else { return Ok(Usage::default()) };
        let vhost = vhost.map(str::to_owned);
        spawn_blocking(move || {
            let mut deliveries = source.delivery_streams();
            deliveries.retain(|one| vhost.as_ref().is_none_or(|vhost| one.vhost == *vhost));
            Usage { shards: source.shards(vhost.as_deref(), None), deliveries }
        })
        .await
    }
}

#[derive(Debug, Default)]
pub(super) struct Usage {
    pub(super) shards: Vec<ShardUsage>,
    pub(super) deliveries: Vec<DeliveryReading>,
}

/// Passes an operation on to a service.
pub(super) async fn execute(
    api: &Api,
    (caller, peer): (Caller, Peer),
    service: StreamService,
    (vhost, name): (String, String),
    (operation, body): (&str, Value),
) -> Result<Response, ApiError> {
    let caller = SqsCaller::new(api, caller, peer, &vhost).await?;
    if operation == "put" {
        publish::must_have_room(api)?;
    }
    let (streams, request) = (api.aws_streams()?, json!({ operation: body }));
    Ok(match streams.manage(service, caller, name.into(), request).await? {
        Value::Null if operation == "create" => StatusCode::CREATED.into_response(),
        Value::Null => StatusCode::NO_CONTENT.into_response(),
        answer => Json(answer).into_response(),
    })
}

/// Handlers that pass on the operation of their name to a service.
macro_rules! handlers {
    ($service:ident: $($operation:ident),*) => {$(
        pub(in crate::api) async fn $operation(
            axum::extract::State(api): $crate::api::ApiState,
            caller: $crate::api::caller::Caller,
            axum::Extension(peer): axum::Extension<isthmus_broker::Peer>,
            axum::extract::Path(names): axum::extract::Path<(String, String)>,
            body: $crate::api::body::Body<serde_json::Value>,
        ) -> Result<axum::response::Response, $crate::api::ApiError> {
            use $crate::api::aws_streams::{StreamService, execute};
            let operation = (stringify!($operation), body.0?);
            execute(&api, (caller, peer), StreamService::$service, names, operation).await
        }
    )*};
}

pub(super) use handlers;
