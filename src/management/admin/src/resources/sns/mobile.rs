//! SMS, mobile push and captured messages. This module checks who sees the virtual host; whoever
//! serves SNS checks the grants.

use axum::Json;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use isthmus_api::aws::MobileOperations;
use isthmus_api::common::Unchecked;
use isthmus_api::mobile::{
    CapturedMessages, CursorPage, PlatformApplication, PlatformEndpoint, PutPlatformApplication,
    SetEndpoint, SetSmsAttributes, SetSmsOptOut, SmsOptOut, SmsStatus,
};
use isthmus_api::sns::CreatedArn;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::lists;
use crate::api::aws::{CreatedOrUpdated, created_or_updated};
use crate::api::body::{Body, NoBody};
use crate::api::caller::Caller;
use crate::api::pages::Part;
use crate::api::signature::{Either, List};
use crate::api::{ApiError, ApiState};

#[derive(Deserialize)]
pub(super) struct Selection {
    /// The `next` of the previous page.
    from: Option<String>,
    /// Of captured messages: `sms`, `push` or `mail`.
    channel: Option<String>,
}

/// The names in a route's path; only some routes name an application.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Names {
    vhost: String,
    platform: String,
    name: String,
}

type Target = (ApiState, Caller, Path<Names>);

type EndpointPath = Path<(String, String, String, String)>;

/// Like other lists with `page`, and otherwise with a cursor.
type PagedList<T> = Either<List<T>, Json<CursorPage<T>>>;

async fn open((api, caller, names): &Target) -> Result<Box<dyn MobileOperations>, ApiError> {
    let caller = caller.for_sns(api, &names.vhost).await?;
    Ok(api.sns()?.mobile(caller))
}

fn application((_, _, names): &Target) -> String {
    format!("{}/{}", names.platform, names.name)
}

/// serde's own error would quote a value, which may be a credential.
fn decode<T: DeserializeOwned>(body: Body<Unchecked<T>>) -> Result<T, ApiError> {
    serde_json::from_value(body.0?.json).map_err(|error| {
        let text = error.to_string();
        let is_safe = text.starts_with("unknown field") || text.starts_with("missing field");
        ApiError::Invalid(if is_safe { text } else { "a field has the wrong type".to_owned() })
    })
}

pub(super) async fn list_applications(
    target: Target,
    Query(selection): Query<Selection>,
    part: Part,
) -> Result<PagedList<PlatformApplication>, ApiError> {
    let mobile = open(&target).await?;
    Ok(match part.is_paged() {
        true => Either::Left(lists::respond(part, mobile.list_applications()).await?),
        false => Either::Right(Json(mobile.applications(selection.from).await?)),
    })
}

pub(super) async fn get_application(
    target: Target,
    _: NoBody,
) -> Result<Json<PlatformApplication>, ApiError> {
    Ok(Json(open(&target).await?.application(application(&target)).await?))
}

pub(super) async fn put_application(
    target: Target,
    body: Body<Unchecked<PutPlatformApplication>>,
) -> Result<CreatedOrUpdated, ApiError> {
    Ok(created_or_updated(
        open(&target).await?.put_application(application(&target), decode(body)?).await?,
    ))
}

pub(super) async fn delete_application(target: Target, _: NoBody) -> Result<StatusCode, ApiError> {
    open(&target).await?.delete_application(application(&target)).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn list_endpoints(
    target: Target,
    Query(selection): Query<Selection>,
    part: Part,
) -> Result<PagedList<PlatformEndpoint>, ApiError> {
    let mobile = open(&target).await?;
    let path = application(&target);
    Ok(match part.is_paged() {
        true => Either::Left(lists::respond(part, mobile.list_endpoints(path)).await?),
        false => Either::Right(Json(mobile.endpoints(path, selection.from).await?)),
    })
}

pub(super) async fn create_endpoint(
    target: Target,
    body: Body<Unchecked<SetEndpoint>>,
) -> Result<(StatusCode, Json<CreatedArn>), ApiError> {
    let created = open(&target).await?.create_endpoint(application(&target), decode(body)?).await?;
    Ok((StatusCode::CREATED, Json(created)))
}

pub(super) async fn change_endpoint(
    target: Target,
    Path((_, _, _, id)): EndpointPath,
    body: Body<Unchecked<SetEndpoint>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.update_endpoint(application(&target), id, decode(body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn delete_endpoint(
    target: Target,
    Path((_, _, _, id)): EndpointPath,
    _: NoBody,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.delete_endpoint(application(&target), id).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn get_sms(target: Target, _: NoBody) -> Result<Json<SmsStatus>, ApiError> {
    Ok(Json(open(&target).await?.sms().await?))
}

pub(super) async fn put_sms(
    target: Target,
    body: Body<Unchecked<SetSmsAttributes>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.set_sms_attributes(decode(body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn list_opt_outs(
    target: Target,
    Query(selection): Query<Selection>,
    part: Part,
) -> Result<PagedList<SmsOptOut>, ApiError> {
    let mobile = open(&target).await?;
    Ok(match part.is_paged() {
        true => Either::Left(lists::respond(part, mobile.list_opt_outs()).await?),
        false => Either::Right(Json(mobile.opt_outs(selection.from).await?)),
    })
}

pub(super) async fn set_opt_out(
    target: Target,
    body: Body<Unchecked<SetSmsOptOut>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.set_opt_out(decode(body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn list_captured(
    target: Target,
    Query(selection): Query<Selection>,
    _: NoBody,
) -> Result<Json<CapturedMessages>, ApiError> {
    Ok(Json(open(&target).await?.captured(selection.channel).await?))
}

pub(super) async fn purge_captured(target: Target, _: NoBody) -> Result<StatusCode, ApiError> {
    open(&target).await?.purge_captured().await?;
    Ok(StatusCode::NO_CONTENT)
}
