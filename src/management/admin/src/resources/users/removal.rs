//! Deletes users, with everything that a later user of the same name must not inherit.

use std::collections::HashSet;

use isthmus_auth::iam;
use isthmus_definitions::objects::user::owner;
use isthmus_model::{SettingKind, users};

use super::{access_keys, orphans};
use crate::api::caller::Caller;
use crate::api::{Api, ApiError, set_with};
use crate::pace;

/// Removes a user with permissions, limits, access keys, IAM policies and the roles that act as the
/// user, and closes the user's connections.
pub(crate) async fn remove(api: &Api, name: &str) -> Result<(), ApiError> {
    remove_as(api, None, name).await
}

/// The same, if `caller` may.
pub(super) async fn remove_as(
    api: &Api,
    caller: Option<&Caller>,
    name: &str,
) -> Result<(), ApiError> {
    let _guard = api.changing.lock().await;
    if let Some(team) = caller.map(|caller| caller.team(api)).transpose()?.flatten() {
        team.vhost_of(name).ok_or(ApiError::NotFound)?;
        team.check(&users::key(name), None)?;
    }
    api.directory.load().user(name).ok_or(ApiError::NotFound)?;
    remove_existing(api, HashSet::from([name.to_owned()])).await
}

/// As [`remove`], with one search for all users. Unknown names are skipped.
pub(crate) async fn remove_all(api: &Api, names: &HashSet<String>) -> Result<(), ApiError> {
    let _guard = api.changing.lock().await;
    let directory = api.directory.load_full();
    let names = names.iter().filter(|name| directory.user(name).is_some());
    remove_existing(api, names.cloned().collect()).await
}

async fn remove_existing(api: &Api, names: HashSet<String>) -> Result<(), ApiError> {
    if names.is_empty() {
        return Ok(());
    }
    let settings = api.settings().await?;
    let mut operator = api.operator().await?;
    // These are removed first: if this is interrupted, the request can be repeated as long as the
    // user exists.
    for kind in [SettingKind::Permission, SettingKind::TopicPermission, SettingKind::UserLimit] {
        for (key, _) in settings.of_kind(kind).filter(|(key, _)| names.contains(&*key.name)) {
            set_with(&mut operator, key.clone(), None).await?;
        }
    }
    for key in access_keys::of_users(&settings, &names) {
        set_with(&mut operator, key.clone(), None).await?;
    }
    // After the keys, which would be allowed more without the policies.
    for kind in [SettingKind::Subscription, SettingKind::Role, SettingKind::IdentityPolicy] {
        for (key, table) in settings.of_kind(kind) {
            if owner(key, table).is_some_and(|owner| names.contains(owner)) {
                set_with(&mut operator, key.clone(), None).await?;
            } else if let Some(changed) = iam::without_users(table, &names) {
                set_with(&mut operator, key.clone(), Some(changed)).await?;
            }
        }
    }
    api.definitions()?.revoke_grants(&names).await?;
    orphans::release(api, &names).await?;
    let removing = async {
        for name in &names {
            api.disown_jobs(name).await?;
            set_with(&mut operator, users::key(name), None).await?;
        }
        Ok(())
    };
    let removed = removing.await;
    // Also after a failure, because the request cannot be repeated for the users who are gone.
    let (broker, directory) = (api.broker()?, api.directory.load_full());
    let is_gone = |user: &str| names.contains(user) && directory.user(user).is_none();
    for connection in pace::each(broker.connections()) {
        if connection.user.as_deref().is_some_and(is_gone) {
            broker.close_connection(connection.id);
        }
    }
    removed
}
