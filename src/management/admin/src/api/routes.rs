//! The routes under `/api`: one table, from which the router and the OpenAPI document are made.
//!
//! A new route is one row, in the section it belongs to: method, path, the tag that its user needs
//! (`open`: no login), handler, and one line for the documentation. The schemas of its request and
//! response come from the handler's signature.

use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRequestParts, Request, State};
use axum::handler::Handler;
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::MethodRouter;

use super::caller::{Caller, Tag};
use super::signature::{Described, Signature};
use super::{Api, ApiError, columns, topics};

/// A row of the table.
pub(super) struct Route {
    /// In lower case, as OpenAPI has it.
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    /// The tag that the user needs; `None` if no login is needed.
    pub(super) tag: Option<Tag>,
    pub(super) about: &'static str,
    pub(super) signature: fn() -> Signature,
    /// Registers the handler for the method.
    on: fn(Erased) -> MethodRouter<Arc<Api>>,
    handler: Erased,
}

/// The answer that a handler makes.
type Answering = Pin<Box<dyn Future<Output = Response> + Send>>;

/// A handler, whichever its arguments. Otherwise all that axum has around a handler would be compiled for
/// each of this table.
#[derive(Clone, Copy)]
struct Erased(fn(Request, Arc<Api>) -> Answering);

impl Handler<(), Arc<Api>> for Erased {
    type Future = Answering;

    fn call(self, request: Request, api: Arc<Api>) -> Answering {
        (self.0)(request, api)
    }
}

macro_rules! table {
    ($($method:ident $path:literal $tag:ident $($handler:ident)::+ $about:literal;)*) => {
        &[$(Route {
            method: stringify!($method),
            path: $path,
            tag: table!(@tag $tag),
            about: $about,
            signature: || Described::signature(&$($handler)::+),
            on: axum::routing::$method,
            handler: Erased(|request, api| Handler::call($($handler)::+, request, api)),
        }),*]
    };
    (@tag open) => { None };
    (@tag management) => { Some(Tag::Management) };
    (@tag policymaker) => { Some(Tag::Policymaker) };
    (@tag monitoring) => { Some(Tag::Monitoring) };
    (@tag administrator) => { Some(Tag::Administrator) };
}

mod access;
mod aws;
mod bridges;
mod messages;
mod nodes;
mod queues;

pub(super) fn all() -> impl Iterator<Item = &'static Route> {
    [aws::ROUTES, queues::ROUTES, messages::ROUTES, access::ROUTES, bridges::ROUTES, nodes::ROUTES]
        .into_iter()
        .flatten()
}

/// The router of the whole table.
pub(super) fn router(api: &Arc<Api>) -> Router<Arc<Api>> {
    let routes = all().fold(Router::new(), |router, route| {
        let mut handler = (route.on)(route.handler);
        if let Some(tag) = route.tag {
            let needed = (Arc::clone(api), tag);
            handler = handler.route_layer(middleware::from_fn_with_state(needed, must_be));
        }
        router.route(route.path, handler)
    });
    let routes = routes.layer(middleware::from_fn_with_state(Arc::clone(api), topics::catch_up));
    routes.layer(middleware::from_fn(columns::filter))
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
    Ok(next.run(Request::from_parts(parts, body)).await)
}
