//! Policies, operator policies and parameters.

mod parameters;
pub(crate) mod preview;
pub(crate) mod search;

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{FromRequestParts, Path, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use isthmus_api::common::Object;
use isthmus_api::field;
use isthmus_api::policies::{Policy, PutPolicy};
use isthmus_definitions::objects::policy;
use isthmus_model::{SettingKey, SettingKind, Table};

use crate::api::body::{Body, WithSchema};
use crate::api::caller::Caller;
use crate::api::pages::{Key, Part, Row};
use crate::api::routes::{Route, table};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
use crate::pace;
use crate::resources::vhosts;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/policies" management list "All policies";
    get    "/api/policies/{vhost}" management list_of_vhost "The policies of a virtual host";
    get    "/api/policies/{vhost}/{name}" management preview::get "A policy; `matches?pattern=` previews what a new one would apply to";
    put    "/api/policies/{vhost}/{name}" policymaker put "Create or replace a policy";
    delete "/api/policies/{vhost}/{name}" policymaker delete "Delete a policy";
    post   "/api/policies/{vhost}/{name}/preview" policymaker preview::of_put "What creating or replacing a policy would do";
    get    "/api/policies/{vhost}/{name}/deletion-preview" policymaker preview::of_deletion "What deleting a policy would do";
    get    "/api/operator-policies" management list "All operator policies";
    get    "/api/operator-policies/{vhost}" management list_of_vhost "The operator policies of a virtual host";
    get    "/api/operator-policies/{vhost}/{name}" management preview::get "An operator policy; `matches?pattern=` as for policies";
    put    "/api/operator-policies/{vhost}/{name}" administrator put "Create or replace an operator policy";
    delete "/api/operator-policies/{vhost}/{name}" administrator delete "Delete an operator policy";
    post   "/api/operator-policies/{vhost}/{name}/preview" administrator preview::of_put "What creating or replacing an operator policy would do";
    get    "/api/operator-policies/{vhost}/{name}/deletion-preview" administrator preview::of_deletion "What deleting an operator policy would do";
    get    "/api/parameters" policymaker parameters::list "All parameters of virtual hosts";
    get    "/api/parameters/{component}" policymaker parameters::list_of_component "The parameters of a component";
    get    "/api/parameters/{component}/{vhost}" policymaker parameters::list_of_vhost "The parameters of a component in a virtual host";
    get    "/api/parameters/{component}/{vhost}/{name}" policymaker parameters::get "A parameter";
    put    "/api/parameters/{component}/{vhost}/{name}" policymaker parameters::put "Set a parameter";
    delete "/api/parameters/{component}/{vhost}/{name}" policymaker parameters::delete "Delete a parameter";
    get    "/api/global-parameters" policymaker parameters::list_global "All global parameters";
    get    "/api/global-parameters/{name}" policymaker parameters::get_global "A global parameter";
    put    "/api/global-parameters/{name}" administrator parameters::put_global "Set a global parameter";
    delete "/api/global-parameters/{name}" administrator parameters::delete_global "Delete a global parameter";
};

/// The kind of policy that a request is about, by its path.
pub(crate) struct Kind(pub(crate) SettingKind);

impl<S: Send + Sync> FromRequestParts<S> for Kind {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Kind, !> {
        let is_operators = parts.uri.path().starts_with("/api/operator-policies");
        Ok(Kind(if is_operators { SettingKind::OperatorPolicy } else { SettingKind::Policy }))
    }
}

struct Listed<'s>(&'s SettingKey, &'s Table);

impl Listed<'_> {
    fn pattern(&self) -> &str {
        self.1.get("pattern").and_then(|pattern| pattern.as_str()).unwrap_or_default()
    }
}

impl Row for Listed<'_> {
    type Shown = Policy;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.0.name)
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        filter(&self.0.name) || filter(self.pattern())
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        const NAME: &str = field!(Policy, name);
        const VHOST: &str = field!(Policy, vhost);
        const PATTERN: &str = field!(Policy, pattern);
        match field {
            NAME => Some(Key::Text(self.name())),
            VHOST => Some(Key::Text(Cow::Borrowed(&self.0.vhost))),
            PATTERN => Some(Key::Text(self.pattern().into())),
            _ => None,
        }
    }

    fn show(&self) -> Policy {
        policy::show(self.0, self.1)
    }
}

/// The requested part of the policies of a kind in some virtual hosts.
async fn listed(
    api: &Api,
    kind: SettingKind,
    vhosts: HashSet<Arc<str>>,
    part: Part,
) -> Result<List<Policy>, ApiError> {
    let settings = api.settings().await?;
    spawn_blocking(move || {
        let seen =
            pace::each(settings.of_kind(kind)).filter(|(key, _)| vhosts.contains(&key.vhost));
        part.of(&seen.map(|(key, table)| Listed(key, table)).collect::<Vec<_>>())
    })
    .await?
}

async fn list(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    part: Part,
) -> Result<List<Policy>, ApiError> {
    let seen = vhosts::seen_by(&caller, &api).await?;
    listed(&api, kind, seen.into_iter().collect(), part).await
}

async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path(vhost): Path<String>,
    part: Part,
) -> Result<List<Policy>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    listed(&api, kind, HashSet::from([vhost.into()]), part).await
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<Policy>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let (settings, key) = (api.settings().await?, SettingKey::of_vhost(kind, &vhost, &name));
    settings.get(&key).map(|table| Json(policy::show(&key, table))).ok_or(ApiError::NotFound)
}

async fn put(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path((vhost, name)): Path<(String, String)>,
    WithSchema(body, _): WithSchema<Body<Object>, PutPolicy>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let table = policy::table(body.0?);
    let key = SettingKey::of_vhost(kind, &vhost, &name);
    api.definitions()?.check_policy_author(&*caller.user, &key, &table).await?;
    let is_new = !check_existing(&api, &caller, &key).await?;
    api.set(key, Some(table)).await?;
    Ok(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

async fn delete(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let key = SettingKey::of_vhost(kind, &vhost, &name);
    if !check_existing(&api, &caller, &key).await? {
        return Err(ApiError::NotFound);
    }
    api.set(key, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Whether the policy exists. Fails if the caller may not remove it.
async fn check_existing(api: &Api, caller: &Caller, key: &SettingKey) -> Result<bool, ApiError> {
    let Some(table) = api.settings().await?.get(key).cloned() else { return Ok(false) };
    api.definitions()?.check_policy_removal(&*caller.user, key, &table).await?;
    Ok(true)
}
