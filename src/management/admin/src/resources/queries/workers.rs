//! The routes of SQL workers. A poll needs a login with the worker's tag, and a job only its token.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{FromRequest, Path, Request, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use isthmus_api::queries::QueryWorker;
use isthmus_broker::Peer;
use isthmus_contract::Credentials;
use isthmus_queries::Error;
use isthmus_queries::protocol::{JOB_PATH, POLL_PATH, TOKEN_HEADER, WORKER_TAG, frame};
use sha2::{Digest, Sha256};

use crate::api::caller::{Caller, credentials};
use crate::api::{Api, ApiError, ApiState};
use crate::resources::login::OF_REQUESTS;

fn credentials_of(request: &Request) -> Result<Credentials, ApiError> {
    let given = request.headers().get(header::AUTHORIZATION);
    given.and_then(|given| credentials(given.to_str().ok()?)).ok_or(ApiError::Unauthorized)
}

fn respond(frame: Vec<u8>) -> Response {
    ([(header::CONTENT_TYPE, "application/octet-stream")], frame).into_response()
}

pub(super) async fn list(State(api): ApiState) -> Result<Json<Vec<QueryWorker>>, ApiError> {
    Ok(Json(api.queries()?.workers().await?))
}

async fn poll(State(api): ApiState, request: Request) -> Result<Response, ApiError> {
    let peer = request.extensions().get::<Peer>().cloned().ok_or(ApiError::Unauthorized)?;
    let credentials = credentials_of(&request)?;
    let user = Caller::authenticate(&api, credentials, &peer, OF_REQUESTS).await?;
    if !user.tags().iter().any(|tag| tag == WORKER_TAG) {
        let why = format!("user '{}' needs the tag {WORKER_TAG} to run queries", user.name());
        return Err(ApiError::Forbidden(why));
    }
    answer_poll(&api, Some(Arc::clone(user.name())), request).await
}

async fn answer_poll(
    api: &Api,
    user: Option<Arc<str>>,
    request: Request,
) -> Result<Response, ApiError> {
    let body = Bytes::from_request(request, &()).await?;
    let (poll, _) = frame::decode(&body).map_err(Error::from)?;
    Ok(respond(frame::encode(&api.queries()?.poll(user, poll).await?)))
}

async fn job(
    State(api): ApiState,
    Path(operation): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let token = request.headers().get(TOKEN_HEADER).and_then(|token| token.to_str().ok());
    let (queries, token) = (api.queries()?, token.ok_or(ApiError::Unauthorized)?.to_owned());
    if !queries.has_job(&token) {
        // A client that is still sending would see a reset instead of the answer.
        let mut body = request.into_body();
        while let Some(Ok(_)) = http_body_util::BodyExt::frame(&mut body).await {}
        return Err(Error::Void.into());
    }
    let body = Bytes::from_request(request, &()).await?;
    Ok(respond(queries.job_request(token, operation, body).await?))
}

fn job_router() -> Router<Arc<Api>> {
    Router::new().route(&format!("{JOB_PATH}{{operation}}"), post(job))
}

/// The routes for workers that log in as a user.
pub(crate) fn router() -> Router<Arc<Api>> {
    job_router().route(POLL_PATH, post(poll))
}

/// The routes for the broker's own worker, whose password is `secret`, and nothing else.
pub fn local_worker_router(api: Arc<Api>, secret: &str) -> Router {
    // Comparing digests reveals nothing of the secret through timing.
    let expected = Sha256::digest(secret);
    let poll = move |State(api): ApiState, request: Request| async move {
        match credentials_of(&request)? {
            Credentials::Password { password, .. } if Sha256::digest(&password.0) == expected => {
                answer_poll(&api, None, request).await
            }
            _ => Err(ApiError::Unauthorized),
        }
    };
    crate::http::with_body_limits(job_router().route(POLL_PATH, post(poll)).with_state(api))
}
