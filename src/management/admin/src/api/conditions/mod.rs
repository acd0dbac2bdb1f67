//! Query parameters that make a change conditional. They are checked for all routes here, after the
//! login and before the handler, so that no route can ignore one.

mod dead_letter_targets;
mod loss;
mod reported;

use std::sync::Arc;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use isthmus_api::previews::LossLimits;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use self::loss::Change;
use super::routes::{self, Erased, Route};
use super::{Api, ApiError};

/// Whether a PUT may create its object, and whether it may replace it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Existence {
    if_absent: bool,
    if_exists: bool,
}

/// The conditions that one route supports.
struct Guard {
    api: Arc<Api>,
    /// The handler that shows the object which the route stores.
    get: Option<Erased>,
    change: Option<Change>,
    /// Held from the check to the end of the change, so that only one of two creations succeeds.
    turn: Mutex<()>,
}

pub(super) fn guard(
    api: &Arc<Api>,
    route: &Route,
    handler: MethodRouter<Arc<Api>>,
) -> MethodRouter<Arc<Api>> {
    if route.method == "get" {
        return handler;
    }
    let stores_object = route.method == "put" && route.path.ends_with('}');
    let get = routes::all().find(|it| stores_object && it.method == "get" && it.path == route.path);
    let guard = Guard {
        api: Arc::clone(api),
        get: get.map(|it| it.handler),
        change: Change::of(route),
        turn: Mutex::default(),
    };
    handler.route_layer(middleware::from_fn_with_state(Arc::new(guard), check))
}

fn query<T: DeserializeOwned>(parts: &Parts) -> Result<T, ApiError> {
    let query = Query::try_from_uri(&parts.uri);
    query.map(|Query(it)| it).map_err(|error| ApiError::Invalid(error.body_text()))
}

/// The names in a request's path.
async fn names<T: DeserializeOwned + Send>(parts: &mut Parts) -> Result<T, ApiError> {
    let path = Path::from_request_parts(parts, &()).await;
    path.map(|Path(it)| it).map_err(|error| ApiError::Invalid(error.body_text()))
}

/// Calls a handler as the user of a request, with the names in its path.
async fn call(
    api: &Arc<Api>,
    Erased(handler): Erased,
    parts: &Parts,
    (method, body): (Method, Option<Body>),
) -> Response {
    let mut request = Request::from_parts(parts.clone(), body.unwrap_or_default());
    *request.method_mut() = method;
    handler(request, Arc::clone(api)).await
}

fn unsupported(parameters: &str) -> ApiError {
    ApiError::Invalid(format!("this route does not support {parameters}"))
}

async fn check(
    State(guard): State<Arc<Guard>>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let (existence, limits) = (query::<Existence>(&parts)?, query::<LossLimits>(&parts)?);
    if (existence, limits) == (Existence::default(), LossLimits::default()) {
        return Ok(next.run(Request::from_parts(parts, body)).await);
    }
    // Read first, so that a slow client holds up no other one.
    let body = Bytes::from_request(Request::from_parts(parts.clone(), body), &()).await?;
    let _turn = guard.turn.lock().await;
    if existence != Existence::default() {
        let get = guard.get.ok_or_else(|| unsupported("if-absent or if-exists"))?;
        let found = call(&guard.api, get, &parts, (Method::GET, None)).await;
        let exists = found.status().is_success();
        if !exists && found.status() != StatusCode::NOT_FOUND {
            return Ok(found);
        }
        let name = names::<Vec<String>>(&mut parts).await?.pop().unwrap_or_default();
        existence.check(exists, &name)?;
    }
    if limits != LossLimits::default() {
        let change =
            guard.change.ok_or_else(|| unsupported("max-lost-messages or max-lost-targets"))?;
        let effects = change.effects(&guard.api, &mut parts, body.clone()).await?;
        if !limits.allow(&effects) {
            return Ok((StatusCode::CONFLICT, Json(loss::refusal(effects))).into_response());
        }
    }
    Ok(next.run(Request::from_parts(parts, body.into())).await)
}

impl Existence {
    fn check(self, exists: bool, name: &str) -> Result<(), ApiError> {
        let state = match exists {
            true if self.if_absent => "already exists",
            false if self.if_exists => "no longer exists",
            _ => return Ok(()),
        };
        Err(ApiError::Precondition(format!("'{name}' {state}, so nothing was changed")))
    }
}
