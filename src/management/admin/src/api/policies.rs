//! Policies and operator policies.

use std::borrow::Cow;
use std::collections::HashSet;
use std::convert::Infallible;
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

use super::body::Body;
use super::caller::Caller;
use super::pages::{Key, Part, Row};
use super::signature::List;
use super::view::spawn_blocking;
use super::with_schema::WithSchema;
use super::{Api, ApiError, ApiState, vhosts};
use crate::pace;

/// The kind of policy that a request is about, by its path.
pub(super) struct Kind(pub(super) SettingKind);

impl<S: Send + Sync> FromRequestParts<S> for Kind {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Kind, Infallible> {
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

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    part: Part,
) -> Result<List<Policy>, ApiError> {
    let seen = vhosts::seen_by(&caller, &api).await?;
    listed(&api, kind, seen.into_iter().collect(), part).await
}

pub(super) async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path(vhost): Path<String>,
    part: Part,
) -> Result<List<Policy>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    listed(&api, kind, HashSet::from([vhost.into()]), part).await
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<Policy>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let (settings, key) = (api.settings().await?, SettingKey::of_vhost(kind, &vhost, &name));
    settings.get(&key).map(|table| Json(policy::show(&key, table))).ok_or(ApiError::NotFound)
}

pub(super) async fn put(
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
    let asked = key.clone();
    let is_new = api.inspect(move |shard| shard.ledger().settings().get(&asked).is_none()).await?;
    api.set(key, Some(table)).await?;
    Ok(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let key = SettingKey::of_vhost(kind, &vhost, &name);
    let asked = key.clone();
    if api.inspect(move |shard| shard.ledger().settings().get(&asked).is_none()).await? {
        return Err(ApiError::NotFound);
    }
    api.set(key, None).await?;
    Ok(StatusCode::NO_CONTENT)
}
