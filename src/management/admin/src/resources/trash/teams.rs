//! What a policymaker who is not an administrator may do with the trash (ADR 75).

use std::collections::HashMap;

use isthmus_api::trash::TrashKind;
use isthmus_auth::Internal;
use isthmus_broker::{Definition, decide, trash_record};
use isthmus_model::{Action, Resource, users};

use super::is_brokers_queue;
use super::record::Item;
use crate::api::caller::{Caller, Tag};
use crate::api::{Api, ApiError};

/// Those of `items` that `caller` may see.
pub(super) async fn seen_by(api: &Api, caller: &Caller, mut items: Vec<Item>) -> Vec<Item> {
    items.retain(Item::is_shown);
    if caller.is(Tag::Administrator) {
        return items;
    }
    items.retain(|item| is_of_team(api, caller, item));
    let mut enters = HashMap::<String, bool>::new();
    for item in &items {
        for vhost in [item.home(), &item.stored.vhost] {
            if !enters.contains_key(vhost) {
                enters.insert(vhost.to_owned(), caller.user.enter(&vhost.into()).await.is_ok());
            }
        }
    }
    items.retain(|item| enters[item.home()] && enters[&*item.stored.vhost]);
    items
}

/// Whether the caller has deleted it. A queue or stream may also be another policymaker's deletion,
/// since permissions cover all of it. An administrator's deletion is not for a team to undo.
fn is_of_team(api: &Api, caller: &Caller, item: &Item) -> bool {
    let is_of_colleague = || {
        let user = Internal::without_login(&api.directory, item.user());
        let other = Caller { tags: user.tags(), user };
        // A virtual host that was deleted and created again may belong to another team.
        let (name, vhost) = (item.user().into(), item.home().into());
        let is_member = api.directory.load().permission(&name, &vhost).is_some();
        is_member && other.is(Tag::Policymaker) && !other.is(Tag::Administrator)
    };
    let is_own = item.user() == &**caller.user.name();
    let is_of_earlier_user = api.broker().is_ok_and(|broker| {
        let user = broker.settings().borrow().get(&users::key(item.user())).cloned();
        user.is_some_and(|user| users::created_ms(&user) > item.time_ms)
    });
    match item.kind {
        _ if is_of_earlier_user => false,
        TrashKind::Vhost => false,
        TrashKind::Queue | TrashKind::Stream => {
            is_own || !is_brokers_queue(&item.stored.queue) && is_of_colleague()
        }
        _ => is_own,
    }
}

/// Refuses a restore that would give a team more than its permissions do.
pub(super) async fn check_restore(
    caller: &Caller,
    item: &Item,
    is_redirected: bool,
) -> Result<(), ApiError> {
    if caller.is(Tag::Administrator) {
        return Ok(());
    }
    // No permission says who may read them.
    if is_redirected && item.all().any(|it| is_brokers_queue(&it.queue)) {
        let why = "only an administrator can restore these messages to another queue";
        return Err(ApiError::Forbidden(why.to_owned()));
    }
    let mut access = caller.user.enter(&item.stored.vhost).await?;
    for definition in trash_record::definitions(&item.stored.record) {
        let resource = match &definition {
            Definition::Exchange { def, .. } => Resource::Exchange(&def.name),
            Definition::Queue { def, .. } => Resource::Queue(&def.name),
            _ => continue,
        };
        decide(&mut *access, |access| access.check(Action::Configure, resource)).await?;
    }
    Ok(())
}
