//! The rule of the management API: a request that would destroy stored messages puts them into the
//! trash, or is refused until it states that intention. It is enforced here for all routes, after the
//! login and before the handler.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{FromRequestParts, Path, Query, Request, State};
use axum::http::request::Parts;
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::MethodRouter;
use serde::Deserialize;

use super::captures::Protection;
use super::routes::{Limited, Rule};
use super::subjects::Names;
use crate::api::caller::Caller;
use crate::api::{Api, ApiError, request};

const PARAMETER: &str = "permanent";

/// What a request says about the trash.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub(crate) struct Permanence {
    /// True skips the trash, and false requires it. By default it is used if possible.
    pub(super) permanent: Option<bool>,
}

impl Permanence {
    pub(crate) fn is_permanent(self) -> bool {
        self.permanent == Some(true)
    }

    /// Refuses a request that deletes messages for good, unless it says so.
    pub(crate) fn must_erase(self) -> Result<(), ApiError> {
        match self.is_permanent() {
            true => Ok(()),
            false => Err(needs_permanent("the trash does not keep these messages")),
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Permanence {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Permanence, !> {
        Ok(parts.extensions.get().copied().unwrap_or_default())
    }
}

pub(crate) fn needs_permanent(why: &str) -> ApiError {
    ApiError::Precondition(format!(
        "nothing was deleted, because it could not be restored: {why}; to delete it anyway, add \
         permanent=true, or --permanent to the command"
    ))
}

/// Lets a handler follow the rule of its route.
pub(crate) fn enforce(
    api: &Arc<Api>,
    rule: Rule,
    handler: MethodRouter<Arc<Api>>,
) -> MethodRouter<Arc<Api>> {
    match rule {
        Rule::Harmless => handler,
        _ => handler.route_layer(middleware::from_fn_with_state((Arc::clone(api), rule), follow)),
    }
}

/// Takes the parameter out of the query, because some handlers refuse those that they do not know.
fn take_permanence(parts: &mut Parts) -> Result<Permanence, ApiError> {
    let Query(permanence) = Query::<Permanence>::try_from_uri(&parts.uri)
        .map_err(|error| ApiError::Invalid(error.body_text()))?;
    if permanence.permanent.is_some() {
        let pairs = parts.uri.query().unwrap_or_default().split('&');
        let others = Vec::from_iter(pairs.filter(|pair| pair.split('=').next() != Some(PARAMETER)));
        if let Ok(uri) = format!("{}?{}", parts.uri.path(), others.join("&")).parse() {
            parts.uri = uri;
        }
    }
    parts.extensions.insert(permanence);
    Ok(permanence)
}

async fn follow(
    State((api, rule)): State<(Arc<Api>, Rule)>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let permanence = take_permanence(&mut parts)?;
    let caller = Caller::from_request_parts(&mut parts, &api).await?;
    let names = Path::<HashMap<String, String>>::from_request_parts(&mut parts, &()).await;
    let names = Names(names.map(|Path(names)| names).unwrap_or_default());
    let request = Request::from_parts(parts, body);
    if let Some(vhost) = names.0.get("vhost")
        && caller.must_see(&api, vhost).await.is_err()
    {
        // The handler refuses it in its own words.
        return Ok(next.run(request).await);
    }
    match rule {
        Rule::Erases => permanence.must_erase()?,
        Rule::Deletes(_) | Rule::Limits(_) => {
            let user = Arc::clone(caller.user.name());
            // In a task of its own, so that the captures end even if the client disconnects.
            let serving = request::spawn(async move {
                serve(Protection::new(&api, user, permanence), (rule, names), request, next).await
            });
            return serving.await.unwrap_or(Err(ApiError::Unavailable));
        }
        Rule::Harmless | Rule::Stated | Rule::Purges | Rule::MayErase => {}
    }
    Ok(next.run(request).await)
}

async fn serve(
    mut protection: Protection<'_>,
    (rule, names): (Rule, Names),
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let prepared = match rule {
        Rule::Deletes(object) => protection.cover_deletion(object, &names).await,
        Rule::Limits(Limited::Archive) => protection.cover_archive(&names).await,
        Rule::Limits(Limited::Queue) => {
            protection.cover_limits(names.get("vhost"), Some(names.get("name"))).await
        }
        _ => protection.cover_vhosts(names.0.get("vhost").map(String::as_str)).await,
    };
    let response = match prepared {
        Ok(()) => Ok(next.run(request).await),
        Err(refusal) => Err(refusal),
    };
    let has_succeeded = response.as_ref().is_ok_and(|it| it.status().is_success());
    protection.finish(has_succeeded).await?;
    response
}

impl Api {
    /// Runs an import that is no request, and keeps what its limits cut off.
    pub(crate) async fn import_with_trash<T>(
        &self,
        import: impl Future<Output = T>,
    ) -> Result<T, ApiError> {
        let user = request::author().map(|author| author.user).unwrap_or_default();
        let mut protection = Protection::new(self, user, Permanence::default());
        protection.cover_vhosts(None).await?;
        let outcome = import.await;
        protection.finish(true).await?;
        Ok(outcome)
    }
}
