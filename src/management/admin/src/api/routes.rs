//! Route tables, from which the router and the OpenAPI document are built.

use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRequestParts, Request, State};
use axum::handler::Handler;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;

use super::caller::{Caller, Tag};
use super::signature::Signature;
use super::{Api, ApiError, columns, conditions, findings, openapi, search};
use crate::resources;
use crate::resources::sns::topics;
use crate::resources::trash;

/// A row of a route table.
pub(crate) struct Route {
    /// In lower case, as OpenAPI has it.
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    /// The tag that the user needs; `None` if no login is needed.
    pub(crate) tag: Option<Tag>,
    pub(crate) about: &'static str,
    /// What it does to stored messages.
    pub(crate) rule: trash::Rule,
    pub(crate) signature: fn() -> Signature,
    /// Registers the handler for the method.
    pub(crate) on: fn(Erased) -> MethodRouter<Arc<Api>>,
    pub(crate) handler: Erased,
}

type ResponseFuture = Pin<Box<dyn Future<Output = Response> + Send>>;

/// A handler with its type erased, so that axum's services are not compiled for each route.
#[derive(Clone, Copy)]
pub(crate) struct Erased(pub(crate) fn(Request, Arc<Api>) -> ResponseFuture);

impl Handler<(), Arc<Api>> for Erased {
    type Future = ResponseFuture;

    fn call(self, request: Request, api: Arc<Api>) -> ResponseFuture {
        (self.0)(request, api)
    }
}

/// A route table. Each row has the method, the path, the required user tag (`open`: no login), the
/// handler and a summary. The schemas of request and response come from the handler's signature.
macro_rules! table {
    ($($method:ident $path:literal $tag:ident $($handler:ident)::+ $about:literal;)*) => {
        &[$($crate::api::routes::Route {
            method: stringify!($method),
            path: $path,
            tag: table!(@tag $tag),
            about: $about,
            rule: $crate::resources::trash::Rule::of(concat!(stringify!($method), " ", $path)),
            signature: || $crate::api::signature::Described::signature(&$($handler)::+),
            on: axum::routing::$method,
            handler: $crate::api::routes::Erased(|request, api| {
                axum::handler::Handler::call($($handler)::+, request, api)
            }),
        }),*]
    };
    (@tag open) => { None };
    (@tag management) => { Some($crate::api::caller::Tag::Management) };
    (@tag policymaker) => { Some($crate::api::caller::Tag::Policymaker) };
    (@tag monitoring) => { Some($crate::api::caller::Tag::Monitoring) };
    (@tag administrator) => { Some($crate::api::caller::Tag::Administrator) };
}
pub(crate) use table;

/// The routes that span all resources.
const ROUTES: &[Route] = table! {
    get    "/api/search" management search::search "Find queues, clients, topics, users and more by the text `q`";
    get    "/api/openapi.json" open openapi::document "This document";
    get    "/api/findings" management findings::list "Health findings, optionally about one object: ?kind=&vhost=&name=";
};

pub(super) fn all() -> impl Iterator<Item = &'static Route> {
    resources::ROUTES.iter().copied().flatten().chain(ROUTES)
}

/// The router of all tables.
pub(super) fn router(api: &Arc<Api>) -> Router<Arc<Api>> {
    let routes = all().fold(Router::new(), |router, route| {
        let mut handler = trash::enforce(api, route.rule, (route.on)(route.handler));
        if let Some(tag) = route.tag {
            handler = conditions::guard(api, route, handler);
            let needed = (Arc::clone(api), tag);
            handler = handler.route_layer(middleware::from_fn_with_state(needed, must_be));
        }
        router.route(route.path, handler)
    });
    let routes = routes.layer(middleware::from_fn_with_state(Arc::clone(api), topics::catch_up));
    routes
        .layer(middleware::from_fn(columns::filter))
        .layer(middleware::map_response(json_rejection))
}

/// axum rejects a bad path or query string in plain text, but clients expect JSON.
async fn json_rejection(response: Response) -> Response {
    let is_text = |value: &HeaderValue| value.as_bytes().starts_with(b"text/plain");
    if response.status() != StatusCode::BAD_REQUEST
        || !response.headers().get(CONTENT_TYPE).is_some_and(is_text)
    {
        return response;
    }
    let reason = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap_or_default();
    ApiError::Invalid(String::from_utf8_lossy(&reason).into_owned()).into_response()
}

/// Lets only users through who may do what needs the tag. The handler gets the same [`Caller`].
async fn must_be(
    State((api, tag)): State<(Arc<Api>, Tag)>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let caller = Caller::from_request_parts(&mut parts, &api).await?;
    caller.must_be(tag)?;
    parts.extensions.insert(caller);
    let may_change = !parts.method.is_safe();
    let response = next.run(Request::from_parts(parts, body)).await;
    if may_change {
        api.finish_audit(response.status()).await;
    }
    Ok(response)
}
