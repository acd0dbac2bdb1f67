//! Access keys, with which programs sign their requests as AWS SDKs do. Users manage their own;
//! administrators manage all.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::HashSet;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use isthmus_api::field;
use isthmus_api::users::{AccessKey, CreateAccessKey, CreatedAccessKey, UpdateAccessKey};
use isthmus_auth::{AccessKeys, DEFAULT_ACCESS_KEY, GUEST, StoredAccessKey};
use isthmus_definitions::objects::user::owner;
use isthmus_model::{SettingKey, SettingKind, Table, Value as ModelValue};
use serde::Deserialize;

use crate::api::body::Body;
use crate::api::caller::{Caller, Tag};
use crate::api::pages::{Key, Part, Row};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, set_with};
use crate::pace;
use crate::resources::cluster::key_ring::{refused, repair};

/// The most keys of one user.
const KEYS_MAX: usize = 100;

/// The longest id, as at AWS.
const ID_BYTES_MAX: usize = 128;

/// The longest secret. Those of AWS have 40 characters.
const SECRET_BYTES_MAX: usize = 256;

fn setting(id: &str) -> SettingKey {
    SettingKey::global(SettingKind::AccessKey, id)
}

/// Whether `caller` may see and change the keys of `user`. Other sources of users can have the same names.
fn owns(caller: &Caller, user: &str) -> bool {
    let is_own = caller.user.is_internal() && **caller.user.name() == *user;
    is_own || caller.is(Tag::Administrator)
}

/// A key, as lists show it.
struct KeyRow<'k> {
    keys: &'k AccessKeys,
    id: &'k str,
    /// `None` for the default key.
    stored: Option<&'k StoredAccessKey>,
}

impl<'k> KeyRow<'k> {
    fn stored(keys: &'k AccessKeys, id: &'k str, key: &'k StoredAccessKey) -> Option<Self> {
        (!key.is_revoked()).then_some(KeyRow { keys, id, stored: Some(key) })
    }

    /// The default key, if it works. That may take a password hash to find out.
    fn built_in(keys: &'k AccessKeys) -> Option<Self> {
        keys.has_default().then_some(KeyRow { keys, id: DEFAULT_ACCESS_KEY, stored: None })
    }

    fn user(&self) -> &'k str {
        self.stored.map_or(GUEST, |key| &**key.user())
    }

    fn is_active(&self) -> bool {
        self.stored.is_none_or(StoredAccessKey::is_active)
    }

    fn created_ms(&self) -> Option<i64> {
        self.stored.map(StoredAccessKey::created_ms)
    }

    fn last_used_ms(&self) -> Option<i64> {
        self.stored.map_or_else(|| self.keys.default_last_used_ms(), StoredAccessKey::last_used_ms)
    }
}

impl Row for KeyRow<'_> {
    type Shown = AccessKey;

    fn name(&self) -> Cow<'_, str> {
        format!("{}\n{}", self.id, self.user()).into()
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        const ID: &str = field!(AccessKey, id);
        const USER: &str = field!(AccessKey, user);
        const ACTIVE: &str = field!(AccessKey, active);
        const CREATED_AT: &str = field!(AccessKey, created_at);
        const LAST_USED_AT: &str = field!(AccessKey, last_used_at);
        let time = |ms: Option<i64>| Key::Number(ms.unwrap_or_default() as f64);
        Some(match field {
            ID => Key::Text(self.id.into()),
            USER => Key::Text(self.user().into()),
            ACTIVE => Key::Other(self.is_active().into()),
            CREATED_AT => time(self.created_ms()),
            LAST_USED_AT => time(self.last_used_ms()),
            _ => return None,
        })
    }

    fn show(&self) -> AccessKey {
        AccessKey {
            id: self.id.to_owned(),
            user: self.user().to_owned(),
            active: self.is_active(),
            usable: self.keys.find(self.id).is_some(),
            created_at: self.created_ms(),
            last_used_at: self.last_used_ms(),
            loopback_only: self.stored.is_none(),
        }
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct ListQuery {
    /// Only the keys of this user.
    user: Option<String>,
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    Query(query): Query<ListQuery>,
    part: Part,
) -> Result<List<AccessKey>, ApiError> {
    spawn_blocking(move || {
        let (directory, keys) = (api.directory.load_full(), &api.access_keys);
        let is_listed = |user: &str| {
            query.user.as_ref().is_none_or(|wanted| wanted == user) && owns(&caller, user)
        };
        let stored = pace::each(directory.access_keys()).filter(|(_, key)| is_listed(key.user()));
        let mut rows = Vec::from_iter(stored.filter_map(|(id, key)| KeyRow::stored(keys, id, key)));
        if is_listed(GUEST) {
            rows.extend(KeyRow::built_in(keys));
        }
        if part.sorted_by().is_none() {
            rows.sort_unstable_by(|a, b| {
                pace::step();
                (a.user(), a.id).cmp(&(b.user(), b.id))
            });
        }
        part.of(&rows)
    })
    .await?
}

/// The key `id`, if `caller` may see it.
async fn find(api: &Api, caller: &Caller, id: String) -> Result<AccessKey, ApiError> {
    let (directory, keys) = (api.directory.load_full(), api.access_keys.clone());
    let caller = caller.clone();
    let found = spawn_blocking(move || {
        let row = match directory.access_key(&id) {
            Some((id, key)) => KeyRow::stored(&keys, id, key),
            None if id == DEFAULT_ACCESS_KEY => KeyRow::built_in(&keys),
            None => None,
        };
        row.filter(|row| owns(&caller, row.user())).map(|row| row.show())
    });
    found.await?.ok_or(ApiError::NotFound)
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<AccessKey>, ApiError> {
    find(&api, &caller, id).await.map(Json)
}

/// The id and the secret of a new key. Only administrators choose them: an id that programs use already
/// would make their requests somebody else's.
fn chosen(
    caller: &Caller,
    id: Option<String>,
    secret: Option<String>,
) -> Result<(String, String), ApiError> {
    let (id, secret) = match (id, secret) {
        (None, None) => return AccessKeys::random().map_err(refused),
        (Some(id), Some(secret)) => (id, secret),
        _ => {
            let why = "specify id and secret together, or neither to have both generated";
            return Err(ApiError::Invalid(why.to_owned()));
        }
    };
    caller.must_be(Tag::Administrator)?;
    let is_id = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if id.is_empty() || id.len() > ID_BYTES_MAX || !id.chars().all(is_id) {
        return Err(ApiError::Invalid(format!(
            "an access key's id must be 1 to {ID_BYTES_MAX} letters, digits, '-', '_' and '.'"
        )));
    }
    if secret.is_empty() || secret.len() > SECRET_BYTES_MAX || secret.contains(char::is_control) {
        return Err(ApiError::Invalid(format!(
            "an access key's secret must be 1 to {SECRET_BYTES_MAX} bytes without control characters"
        )));
    }
    Ok((id, secret))
}

/// Creates a key. Its secret is in this response and never shown again.
pub(super) async fn post(
    State(api): ApiState,
    caller: Caller,
    body: Body<CreateAccessKey>,
) -> Result<(StatusCode, Json<CreatedAccessKey>), ApiError> {
    let CreateAccessKey { user, id, secret } = body.0?;
    let user = user.unwrap_or_else(|| caller.user.name().to_string());
    if !owns(&caller, &user) {
        let why = "only administrators create access keys for others, and only the broker's own \
                   users have access keys";
        return Err(ApiError::Forbidden(why.to_owned()));
    }
    let (id, secret) = chosen(&caller, id, secret)?;
    let _guard = api.changing.lock().await;
    let directory = api.directory.load_full();
    if directory.user(&user).is_none() {
        let why =
            format!("only the broker's own users have access keys, and none is called '{user}'");
        return Err(ApiError::Invalid(why));
    }
    if !api.access_keys.has_user(&user) {
        let why = "access keys need `internal` in auth.backends: without it the broker's own users \
                   cannot log in";
        return Err(ApiError::Precondition(why.to_owned()));
    }
    if directory.access_key(&id).is_some_and(|(_, key)| !key.is_revoked()) {
        let why = format!("access key '{id}' already exists; revoke it first");
        return Err(ApiError::Invalid(why));
    }
    if directory.access_keys().filter(|(_, key)| **key.user() == *user).count() >= KEYS_MAX {
        let why = format!("'{user}' has {KEYS_MAX} access keys, which is the maximum; revoke one");
        return Err(ApiError::Invalid(why));
    }
    repair(&api).await?;
    let table = api.access_keys.made(&id, &user, &secret).map_err(refused)?;
    let created_at = table.get("created").and_then(ModelValue::as_i64);
    set_with(&mut api.operator().await?, setting(&id), Some(table)).await?;
    Ok((StatusCode::CREATED, Json(CreatedAccessKey { id, secret, user, created_at })))
}

/// Whose key the stored `table` is, if `caller` may change it.
fn must_own(caller: &Caller, table: Option<&Table>) -> Result<(), ApiError> {
    let user = table.and_then(|table| table.get("user")?.as_str());
    if user.is_some_and(|user| owns(caller, user)) { Ok(()) } else { Err(ApiError::NotFound) }
}

/// Enables or disables a key. That shows who still uses it, before it is revoked.
pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<String>,
    body: Body<UpdateAccessKey>,
) -> Result<StatusCode, ApiError> {
    let UpdateAccessKey { active } = body.0?;
    let is_revoked = |table: &Table| table.get("secret").is_none();
    let change = |stored: Option<&Table>| {
        if stored.is_none() && id == DEFAULT_ACCESS_KEY && owns(&caller, GUEST) {
            let why = format!("the access key '{id}' can only be revoked");
            return Err(ApiError::Invalid(why));
        }
        must_own(&caller, stored)?;
        let mut table = stored.cloned().unwrap_or_default();
        if is_revoked(&table) {
            // Without its mark the default key works again.
            return if active { Ok(None) } else { Err(ApiError::NotFound) };
        }
        table.0.retain(|(name, _)| name != "active");
        table.0.push(("active".to_owned(), ModelValue::Bool(active)));
        Ok(Some(table))
    };
    api.change(setting(&id), change).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, ApiError> {
    find(&api, &caller, id.clone()).await?;
    // The default key must not come back once it, or another one in its place, was revoked.
    let is_default = id == DEFAULT_ACCESS_KEY;
    let left = is_default.then(AccessKeys::default_revoked);
    let revoke = |stored: Option<&Table>| {
        // It may have been revoked by others, and made for another user since.
        if stored.is_some() || !is_default {
            must_own(&caller, stored)?;
        }
        Ok::<_, ApiError>(left)
    };
    api.change(setting(&id), revoke).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The stored keys of some users, which are deleted with them.
pub(super) fn of_users<'s>(
    settings: &'s isthmus_broker::Settings,
    users: &'s HashSet<String>,
) -> impl Iterator<Item = &'s SettingKey> {
    let keys = settings.of_kind(SettingKind::AccessKey);
    // What says that the default key is revoked has no secret, and stays.
    let of_user = keys.filter(move |(key, table)| {
        table.get("secret").is_some() && owner(key, table).is_some_and(|user| users.contains(user))
    });
    of_user.map(|(key, _)| key)
}
