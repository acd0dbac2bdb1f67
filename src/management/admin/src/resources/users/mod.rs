//! Users, with their permissions, limits, access keys and IAM policies.

mod access_checks;
mod access_keys;
pub(crate) mod backend_findings;
mod iam;
mod limits;
mod orphans;
mod passwords;
mod permission_check;
mod permissions;
mod rehash;
pub(crate) mod search;

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use isthmus_api::field;
use isthmus_api::users::{DeleteUsers, HashedPassword, OwnedObject, PutUser, SetUserTags, User};
use isthmus_auth::Stamp;
use isthmus_definitions::objects::user;
use isthmus_model::{SettingKey, SettingKind, Table, Value as Stored, json as convert};
use serde::Deserialize;

use crate::api::body::Body;
use crate::api::caller::{Caller, Tag};
use crate::api::pages::{Key, Part};
use crate::api::routes::{Route, table};
use crate::api::setting_rows::{self, Entry, Listing};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, request, set_with};
use crate::pace;
use crate::resources::{connections, vhosts};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/user-limits" monitoring limits::list_users "The limits of all users";
    get    "/api/user-limits/{name}" monitoring limits::list_user "The limits of a user";
    put    "/api/user-limits/{name}/{limit}" administrator limits::put_user "Set a limit of a user";
    delete "/api/user-limits/{name}/{limit}" administrator limits::delete_user "Remove a limit of a user";
    get    "/api/vhost-limits" monitoring limits::list_vhosts "The limits of all virtual hosts";
    get    "/api/vhost-limits/{name}" monitoring limits::list_vhost "The limits of a virtual host";
    put    "/api/vhost-limits/{name}/{limit}" administrator limits::put_vhost "Set a limit of a virtual host";
    delete "/api/vhost-limits/{name}/{limit}" administrator limits::delete_vhost "Remove a limit of a virtual host";
    get    "/api/users" administrator list "All users";
    get    "/api/users/{user}" administrator get "A user";
    put    "/api/users/{user}" administrator put "Create or replace a user; `if_absent=true` only creates, and `adopt=true` hands over what a deleted user of this name owned";
    put    "/api/users/{user}/tags" administrator put_tags "Replace the tags of a user, and keep the password";
    delete "/api/users/{user}" administrator delete "Delete a user";
    get    "/api/users/{user}/owned" administrator list_owned "The bridges, SNS subscriptions and other objects that stop if a user is deleted";
    get    "/api/users/without-permissions" administrator list_without_permissions "Users without permissions in any virtual host";
    post   "/api/users/bulk-delete" administrator bulk_delete "Delete several users";
    post   "/api/access-checks" management access_checks::post "Check your own permissions, without changing anything";
    get    "/api/users/{user}/may" administrator permission_check::get "Check a user's permission, and show the rule that applies";
    get    "/api/auth/hash_password/{password}" administrator hash_password "The hash of a password";
    post   "/api/generated-passwords" administrator passwords::generate "Generate random passwords, with hashes that are cheap to verify; nothing is stored";
    get    "/api/access-keys" management access_keys::list "The access keys of this user; for administrators, of all";
    post   "/api/access-keys" management access_keys::post "Create an access key; only this response has its secret";
    get    "/api/access-keys/{id}" management access_keys::get "An access key, without its secret";
    put    "/api/access-keys/{id}" management access_keys::put "Enable or disable an access key";
    delete "/api/access-keys/{id}" management access_keys::delete "Revoke an access key";
    get    "/api/iam/users" administrator iam::users "The users that IAM policies apply to";
    get    "/api/iam/users/{name}" administrator iam::get_user "The IAM policies of a user";
    put    "/api/iam/users/{name}" administrator iam::put_user "Replace all IAM policies of a user";
    delete "/api/iam/users/{name}" administrator iam::delete "Remove all IAM policies of a user, so that only permissions apply";
    get    "/api/iam/users/{name}/policies/{policy}" administrator iam::get_policy "An IAM policy of a user";
    put    "/api/iam/users/{name}/policies/{policy}" administrator iam::put_policy "Add or replace an IAM policy of a user";
    delete "/api/iam/users/{name}/policies/{policy}" administrator iam::delete "Remove an IAM policy of a user";
    get    "/api/iam/roles" administrator iam::roles "All IAM roles";
    get    "/api/iam/roles/{vhost}/{name}" administrator iam::get_role "An IAM role";
    put    "/api/iam/roles/{vhost}/{name}" administrator iam::put_role "Create or replace an IAM role";
    delete "/api/iam/roles/{vhost}/{name}" administrator iam::delete "Delete an IAM role, and end its sessions";
    get    "/api/iam/roles/{vhost}/{name}/policies/{policy}" administrator iam::get_policy "A policy of an IAM role";
    put    "/api/iam/roles/{vhost}/{name}/policies/{policy}" administrator iam::put_policy "Add or replace a policy of an IAM role";
    delete "/api/iam/roles/{vhost}/{name}/policies/{policy}" administrator iam::delete "Remove a policy of an IAM role";
    get    "/api/permissions" administrator permissions::list "All permissions";
    get    "/api/permissions/{vhost}/{user}" administrator permissions::get "The permissions of a user in a virtual host";
    put    "/api/permissions/{vhost}/{user}" administrator permissions::put "Set the permissions of a user in a virtual host";
    delete "/api/permissions/{vhost}/{user}" administrator permissions::delete "Remove the permissions of a user in a virtual host";
    get    "/api/users/{user}/permissions" administrator permissions::list "The permissions of a user";
    get    "/api/vhosts/{vhost}/permissions" administrator permissions::list "The permissions in a virtual host";
    get    "/api/topic-permissions" administrator permissions::list_topics "All topic permissions";
    get    "/api/topic-permissions/{vhost}/{user}" administrator permissions::get_topics "The topic permissions of a user in a virtual host";
    put    "/api/topic-permissions/{vhost}/{user}" administrator permissions::put_topics "Set the topic permissions of a user for an exchange";
    delete "/api/topic-permissions/{vhost}/{user}" administrator permissions::delete_topics "Remove topic permissions of a user";
    get    "/api/users/{user}/topic-permissions" administrator permissions::list_topics "The topic permissions of a user";
    get    "/api/vhosts/{vhost}/topic-permissions" administrator permissions::list_topics "The topic permissions in a virtual host";
    get    "/api/topic-permissions/{vhost}/{user}/{exchange}" administrator permissions::get_topic "The topic permission of a user for an exchange";
    put    "/api/topic-permissions/{vhost}/{user}/{exchange}" administrator permissions::put_topic "Set the topic permission of a user for an exchange";
    delete "/api/topic-permissions/{vhost}/{user}/{exchange}" administrator permissions::delete_topic "Remove the topic permission of a user for an exchange";
};

#[derive(Default)]
struct Users {
    excluded: HashSet<Arc<str>>,
}

impl Listing for Users {
    fn kind(&self) -> SettingKind {
        SettingKind::User
    }

    fn rows(&self, key: &SettingKey, _: &Table) -> usize {
        usize::from(!self.excluded.contains(&key.name))
    }

    fn field<'s>(&self, entry: Entry<'s>, field: &str) -> Option<Key<'s>> {
        const NAME: &str = field!(User, name);
        const TAGS: &str = field!(User, tags);
        let text = match (field, entry.table.get("tags")) {
            (NAME, _) => &*entry.key.name,
            (TAGS, Some(Stored::List(tags))) => {
                tags.first().and_then(Stored::as_str).unwrap_or_default()
            }
            _ => return None,
        };
        Some(Key::Text(Cow::Borrowed(text)))
    }
}

fn show(entry: Entry<'_>) -> User {
    user::show(entry.settings, &entry.key.name, entry.table)
}

#[derive(Debug, Deserialize)]
struct ListQuery {
    /// Adds the virtual hosts in which each user has permissions.
    #[serde(default)]
    with_vhosts: bool,
}

async fn list(
    State(api): ApiState,
    caller: Caller,
    Query(query): Query<ListQuery>,
    part: Part,
) -> Result<List<User>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let directory = api.directory.load_full();
    let vhosts = if query.with_vhosts { Some(vhosts::names(&api).await?) } else { None };
    let with_vhosts = move |entry: Entry<'_>| {
        let vhosts = vhosts.as_ref().map(|all| {
            let own =
                pace::each(all).filter(|v| directory.permission(&entry.key.name, v).is_some());
            own.map(ToString::to_string).collect()
        });
        User { vhosts, ..show(entry) }
    };
    setting_rows::list(&api, part, Users::default(), with_vhosts).await
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<User>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let settings = api.settings().await?;
    let table = settings.get(&SettingKey::global(SettingKind::User, &name));
    Ok(Json(user::show(&settings, &name, table.ok_or(ApiError::NotFound)?)))
}

async fn list_owned(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Vec<OwnedObject>>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let settings = api.settings().await?;
    settings.get(&SettingKey::global(SettingKind::User, &name)).ok_or(ApiError::NotFound)?;
    Ok(Json(spawn_blocking(move || isthmus_definitions::owned_by(&settings, &name)).await?))
}

#[derive(Debug, Deserialize)]
struct PutQuery {
    /// Refuses to replace an existing user.
    #[serde(default)]
    if_absent: bool,
    /// Checked again here, because the user may be deleted while the password is hashed.
    #[serde(default, rename = "if-exists")]
    if_exists: bool,
    /// Gives a new user what an earlier user of this name left behind.
    #[serde(default)]
    adopt: bool,
}

async fn put(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
    Query(query): Query<PutQuery>,
    body: Body<PutUser>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let mut body = body.0?;
    let key = SettingKey::global(SettingKind::User, &name);
    let limits_key = SettingKey::global(SettingKind::UserLimit, &name);
    let limits = convert::table(std::mem::take(&mut body.limits));
    let (hashing, before) = (api.hashing.clone(), api.directory.load().user(&name).cloned());
    let keeps_tags = body.tags.is_none();
    let making = move || user::definition(&hashing, before.as_deref(), &name, body);
    let mut user =
        tokio::task::spawn_blocking(making).await.map_err(|_| ApiError::Unavailable)??;
    let _guard = api.changing.lock().await;
    // It may have changed while the password was hashed.
    let (name, before) = (&*key.name, api.directory.load().user(&key.name).cloned());
    let is_new = before.is_none();
    user.stamp.user = match &before {
        Some(before) => before.stamp.user,
        None => Stamp::random(&user.password_hash).map_err(|_| ApiError::Unavailable)?.user,
    };
    match before {
        Some(_) if query.if_absent => {
            return Err(ApiError::Precondition(format!("the user '{name}' already exists")));
        }
        Some(before) if keeps_tags => user.tags.clone_from(&before.tags),
        Some(_) => {}
        None if query.if_exists => {
            return Err(ApiError::Precondition(format!("the user '{name}' no longer exists")));
        }
        None if query.adopt => {
            let by = caller.user.name();
            tracing::info!(?by, user = name, "a new user adopts what is stored under its name");
        }
        None => api.definitions()?.release_user_name(name).await?,
    }
    let mut operator = api.operator().await?;
    // First, so that invalid limits do not leave a user without any.
    if !limits.is_empty() {
        set_with(&mut operator, limits_key, Some(limits)).await?;
    }
    set_with(&mut operator, key, Some(user.table())).await?;
    Ok(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

/// Replaces the tags. [`put`] would also replace the password.
async fn put_tags(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<SetUserTags>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let given = body.0?.tags;
    let tags = given.iter().map(|tag| tag.trim()).filter(|tag| !tag.is_empty());
    let tags = Stored::List(tags.map(|tag| Stored::String(tag.to_owned())).collect());
    let change = |before: Option<&Table>| {
        let mut table = before.ok_or(ApiError::NotFound)?.clone();
        table.0.retain(|(field, _)| field != "tags");
        table.0.push(("tags".to_owned(), tags));
        Ok(Some(table))
    };
    api.change(SettingKey::global(SettingKind::User, &name), change).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Deletes several users. Unknown names are skipped, as in RabbitMQ.
async fn bulk_delete(
    State(api): ApiState,
    caller: Caller,
    body: Body<DeleteUsers>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let names = body.0?.users;
    let removing = request::spawn(async move {
        for name in names {
            match remove(&api, &name).await {
                Ok(()) | Err(ApiError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    });
    removing.await.map_err(|_| ApiError::Unavailable)??;
    Ok(StatusCode::NO_CONTENT)
}

/// Users without permissions in any virtual host.
async fn list_without_permissions(
    State(api): ApiState,
    caller: Caller,
    part: Part,
) -> Result<List<User>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let settings = api.settings().await?;
    let excluded = spawn_blocking(move || {
        let permissions = pace::each(settings.of_kind(SettingKind::Permission));
        permissions.map(|(key, _)| Arc::clone(&key.name)).collect::<HashSet<_>>()
    });
    let users = Users { excluded: excluded.await? };
    setting_rows::list(&api, part, users, show).await
}

/// The hash of a password, for `password_hash`.
async fn hash_password(
    State(api): ApiState,
    caller: Caller,
    Path(password): Path<String>,
) -> Result<Json<HashedPassword>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let hashing = api.hashing.clone();
    let hashed = tokio::task::spawn_blocking(move || hashing.hash(password.as_bytes())).await;
    let hash = hashed.map_err(|_| ApiError::Unavailable)?;
    let hash = hash.map_err(|error| ApiError::Invalid(error.to_string()))?;
    Ok(Json(HashedPassword { ok: hash.text() }))
}

async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    // In a task of its own, so that it completes even if the client disconnects. After the user is
    // removed, closing the connections could not be requested again.
    let removed = request::spawn(async move { remove(&api, &name).await });
    removed.await.map_err(|_| ApiError::Unavailable)??;
    Ok(StatusCode::NO_CONTENT)
}

/// Removes a user with permissions, limits, access keys, IAM policies and the roles that act as the
/// user, and closes the user's connections.
pub(crate) async fn remove(api: &Api, name: &str) -> Result<(), ApiError> {
    let _guard = api.changing.lock().await;
    if api.directory.load().user(name).is_none() {
        return Err(ApiError::NotFound);
    }
    let settings = api.settings().await?;
    let mut operator = api.operator().await?;
    // A later user of the same name must not inherit these. They are removed first: if this is
    // interrupted, the request can be repeated as long as the user exists.
    for kind in [SettingKind::Permission, SettingKind::TopicPermission, SettingKind::UserLimit] {
        for (key, _) in settings.of_kind(kind).filter(|(key, _)| *key.name == *name) {
            set_with(&mut operator, key.clone(), None).await?;
        }
    }
    for key in access_keys::of_user(&settings, name) {
        set_with(&mut operator, key.clone(), None).await?;
    }
    // After the keys, which would be allowed more without the policies.
    for kind in [SettingKind::Subscription, SettingKind::Role, SettingKind::IdentityPolicy] {
        for (key, table) in settings.of_kind(kind) {
            if user::owner(key, table) == Some(name) {
                set_with(&mut operator, key.clone(), None).await?;
            } else if let Some(changed) = isthmus_auth::iam::without_user(table, name) {
                set_with(&mut operator, key.clone(), Some(changed)).await?;
            }
        }
    }
    api.definitions()?.revoke_grants(name).await?;
    api.disown_jobs(name).await?;
    orphans::release(api, name).await?;
    set_with(&mut operator, SettingKey::global(SettingKind::User, name), None).await?;
    connections::close_all_of(api.broker()?, name);
    Ok(())
}
