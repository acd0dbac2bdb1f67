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
mod removal;
pub(crate) mod search;
mod storing;

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use isthmus_api::field;
use isthmus_api::overview::OwnTeam;
use isthmus_api::users::{DeleteUsers, HashedPassword, OwnedObject, User};
use isthmus_auth::Team;
use isthmus_broker::Settings;
use isthmus_definitions::objects::user;
use isthmus_model::{SettingKey, SettingKind, Table, Value as Stored, users};
use serde::Deserialize;

pub(crate) use self::removal::{remove, remove_all};
use crate::api::body::Body;
use crate::api::caller::{Caller, Tag};
use crate::api::pages::{Key, Part};
use crate::api::routes::{Route, table};
use crate::api::setting_rows::{self, Entry, Listing};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, request};
use crate::pace;
use crate::resources::vhosts;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/user-limits" management limits::list_users "The limits of all users; without the tag monitoring, of a policymaker's application users";
    get    "/api/user-limits/{name}" management limits::list_users "The limits of a user";
    put    "/api/user-limits/{name}/{limit}" policymaker limits::put_user "Set a limit of a user";
    delete "/api/user-limits/{name}/{limit}" policymaker limits::delete_user "Remove a limit of a user";
    get    "/api/vhost-limits" management limits::list_vhosts "The limits of all virtual hosts; without the tag monitoring, of a policymaker's own. `with_usage=true` adds their usage";
    get    "/api/vhost-limits/{name}" management limits::list_vhosts "The limits of a virtual host";
    put    "/api/vhost-limits/{name}/{limit}" administrator limits::put_vhost "Set a limit of a virtual host";
    delete "/api/vhost-limits/{name}/{limit}" administrator limits::delete_vhost "Remove a limit of a virtual host";
    get    "/api/users" policymaker list "All users; for a policymaker, its application users";
    get    "/api/users/{user}" policymaker get "A user";
    put    "/api/users/{user}" policymaker storing::put "Create or replace a user; `if_absent=true` only creates, and `adopt=true` hands over what a deleted user of this name owned";
    put    "/api/users/{user}/tags" administrator storing::put_tags "Replace the tags of a user, and keep the password";
    put    "/api/users/{user}/team" administrator storing::put_team "Give a user to the team of a virtual host, or take it back";
    delete "/api/users/{user}" policymaker delete "Delete a user";
    get    "/api/users/{user}/owned" policymaker list_owned "The bridges, SNS subscriptions and other objects that stop if a user is deleted";
    get    "/api/users/without-permissions" policymaker list_without_permissions "Users without permissions in any virtual host";
    post   "/api/users/bulk-delete" administrator bulk_delete "Delete several users";
    post   "/api/access-checks" management access_checks::post "Check your own permissions, without changing anything";
    get    "/api/users/{user}/may" administrator permission_check::get "Check a user's permission, and show the rule that applies";
    get    "/api/auth/hash_password/{password}" administrator hash_password "The hash of a password";
    post   "/api/generated-passwords" policymaker passwords::generate "Generate random passwords, with hashes that are cheap to verify; nothing is stored";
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
    get    "/api/permissions" policymaker permissions::list "All permissions";
    get    "/api/permissions/{vhost}/{user}" policymaker permissions::get "The permissions of a user in a virtual host";
    put    "/api/permissions/{vhost}/{user}" policymaker permissions::put "Set the permissions of a user in a virtual host";
    delete "/api/permissions/{vhost}/{user}" policymaker permissions::delete "Remove the permissions of a user in a virtual host";
    get    "/api/users/{user}/permissions" policymaker permissions::list "The permissions of a user";
    get    "/api/vhosts/{vhost}/permissions" policymaker permissions::list "The permissions in a virtual host";
    get    "/api/topic-permissions" policymaker permissions::list_topics "All topic permissions";
    get    "/api/topic-permissions/{vhost}/{user}" policymaker permissions::get_topics "The topic permissions of a user in a virtual host";
    put    "/api/topic-permissions/{vhost}/{user}" policymaker permissions::put_topics "Set the topic permissions of a user for an exchange";
    delete "/api/topic-permissions/{vhost}/{user}" policymaker permissions::delete_topics "Remove topic permissions of a user";
    get    "/api/users/{user}/topic-permissions" policymaker permissions::list_topics "The topic permissions of a user";
    get    "/api/vhosts/{vhost}/topic-permissions" policymaker permissions::list_topics "The topic permissions in a virtual host";
    get    "/api/topic-permissions/{vhost}/{user}/{exchange}" policymaker permissions::get_topic "The topic permission of a user for an exchange";
    put    "/api/topic-permissions/{vhost}/{user}/{exchange}" policymaker permissions::put_topic "Set the topic permission of a user for an exchange";
    delete "/api/topic-permissions/{vhost}/{user}/{exchange}" policymaker permissions::delete_topic "Remove the topic permission of a user for an exchange";
};

struct Users {
    excluded: HashSet<Arc<str>>,
    team: Option<Team>,
}

impl Listing for Users {
    fn kind(&self) -> SettingKind {
        SettingKind::User
    }

    fn rows(&self, key: &SettingKey, _: &Table) -> usize {
        usize::from(!self.excluded.contains(&key.name) && sees(self.team.as_ref(), key))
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

/// Whether the caller, who is an administrator if it has no `team`, may see a setting.
fn sees(team: Option<&Team>, key: &SettingKey) -> bool {
    team.is_none_or(|team| team.sees(key))
}

/// The virtual hosts in which the caller manages application users.
pub(crate) fn teams_of(api: &Api, caller: &Caller) -> Vec<OwnTeam> {
    let Ok(Some(team)) = caller.team(api) else { return Vec::new() };
    let show = |vhost: &Arc<str>| {
        let own = team.permission(vhost)?;
        let [configure, write, read] =
            [&own.configure, &own.write, &own.read].map(|it| it.as_str().to_owned());
        let (vhost, user_prefix) = (vhost.to_string(), Team::prefix(vhost));
        Some(OwnTeam { vhost, user_prefix, configure, write, read })
    };
    team.vhosts().into_iter().filter_map(show).collect()
}

fn show(settings: &Settings, name: &str, table: &Table, is_for_team: bool) -> User {
    let mut user = user::show(settings, name, table);
    // An administrator may have set the password, and may use it elsewhere.
    user.has_password = is_for_team.then(|| !std::mem::take(&mut user.password_hash).is_empty());
    user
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
    let (directory, team) = (api.directory.load_full(), caller.team(&api)?);
    let is_for_team = team.is_some();
    let vhosts = if query.with_vhosts { Some(vhosts::seen_by(&caller, &api).await?) } else { None };
    let with_vhosts = move |entry: Entry<'_>| {
        let vhosts = vhosts.as_ref().map(|all| {
            let own =
                pace::each(all).filter(|v| directory.permission(&entry.key.name, v).is_some());
            own.map(ToString::to_string).collect()
        });
        User { vhosts, ..show(entry.settings, &entry.key.name, entry.table, is_for_team) }
    };
    setting_rows::list(&api, part, Users { excluded: HashSet::new(), team }, with_vhosts).await
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<User>, ApiError> {
    let (team, key, settings) = (caller.team(&api)?, users::key(&name), api.settings().await?);
    let table = settings.get(&key).filter(|_| sees(team.as_ref(), &key));
    Ok(Json(show(&settings, &name, table.ok_or(ApiError::NotFound)?, team.is_some())))
}

async fn list_owned(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Vec<OwnedObject>>, ApiError> {
    let (team, key, settings) = (caller.team(&api)?, users::key(&name), api.settings().await?);
    settings.get(&key).filter(|_| sees(team.as_ref(), &key)).ok_or(ApiError::NotFound)?;
    spawn_blocking(move || {
        let mut owned = isthmus_definitions::owned_by(&settings, &name);
        if let Some(vhost) = team.as_ref().and_then(|team| team.vhost_of(&name)) {
            owned.retain(|object| *object.vhost == **vhost);
        }
        Json(owned)
    })
    .await
}

/// Deletes several users. Unknown names are skipped, as in RabbitMQ.
async fn bulk_delete(
    State(api): ApiState,
    caller: Caller,
    body: Body<DeleteUsers>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let names = HashSet::from_iter(body.0?.users);
    let removing = request::spawn(async move { remove_all(&api, &names).await });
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
    let users = Users { excluded: excluded.await?, team: None };
    let show = |entry: Entry<'_>| show(entry.settings, &entry.key.name, entry.table, false);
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
    // In a task of its own, so that it completes even if the client disconnects. After the user is
    // removed, closing the connections could not be requested again.
    let removed =
        request::spawn(async move { removal::remove_as(&api, Some(&caller), &name).await });
    removed.await.map_err(|_| ApiError::Unavailable)??;
    Ok(StatusCode::NO_CONTENT)
}
