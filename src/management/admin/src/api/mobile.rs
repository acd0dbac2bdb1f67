//! SMS, mobile push and captured messages. This module checks who sees the virtual host; whoever
//! serves SNS checks the grants.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::{Value, json};

use super::body::Body;
use super::caller::Caller;
use super::pages::Part;
use super::sns_lists::{self, Names};
use super::{Api, ApiError, ApiState, request};

#[derive(Deserialize)]
pub(super) struct Selection {
    /// The `next` of the previous page.
    from: Option<String>,
    page: Option<String>,
    /// Of captured messages: `sms`, `push` or `mail`.
    channel: Option<String>,
}

async fn ask(
    api: &Api,
    caller: &Caller,
    asked: Value,
    status: StatusCode,
) -> Result<Response, ApiError> {
    caller.must_see(api, asked["vhost"].as_str().unwrap_or_default()).await?;
    let topics = api.topics.get().ok_or(ApiError::Unavailable)?;
    Ok(match topics.manage_mobile(Arc::clone(&caller.user), request::author(), asked).await? {
        Value::Null => StatusCode::NO_CONTENT.into_response(),
        answer => (status, Json(answer)).into_response(),
    })
}

/// Handlers that pass on the operation of their name, with the status of an answer that has a body.
macro_rules! handlers {
    ($($operation:ident: $status:ident),*) => {$(
        pub(super) async fn $operation(
            State(api): ApiState,
            caller: Caller,
            Path(names): Path<Names>,
            Query(Selection { from, channel, .. }): Query<Selection>,
            body: Body<Value>,
        ) -> Result<Response, ApiError> {
            let mut asked = json!(names);
            (asked["from"], asked["channel"]) = (from.into(), channel.into());
            asked["request"][stringify!($operation)] = body.0?;
            ask(&api, &caller, asked, StatusCode::$status).await
        }
    )*};
}

handlers!(get_application: OK, put_application: CREATED, delete_application: OK);
handlers!(create_endpoint: CREATED, change_endpoint: OK, delete_endpoint: OK);
handlers!(get_sms: OK, put_sms: OK, set_opt_out: OK);
handlers!(list_captured: OK, purge_captured: OK);

/// Handlers of lists. With `page` they answer as other lists do, and otherwise by a cursor.
macro_rules! lists {
    ($($operation:ident: $kind:literal),*) => {$(
        pub(super) async fn $operation(
            State(api): ApiState,
            caller: Caller,
            Path(names): Path<Names>,
            Query(Selection { from, page, .. }): Query<Selection>,
            part: Part,
        ) -> Result<Response, ApiError> {
            if page.is_some() {
                return sns_lists::answer(&api, &caller, $kind, names, part).await;
            }
            let mut asked = json!(names);
            asked["from"] = from.into();
            asked["request"][stringify!($operation)] = json!({});
            ask(&api, &caller, asked, StatusCode::OK).await
        }
    )*};
}

lists!(list_applications: "applications", list_endpoints: "endpoints", list_opt_outs: "opt_outs");
