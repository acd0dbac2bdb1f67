//! Keeps the users and virtual hosts that are still needed.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use isthmus_api::definitions::sections;
use isthmus_auth::{GUEST, Membership};
use isthmus_broker::topology::is_service_queue;
use isthmus_model::{Destination, SettingKey, SettingKind, users};

use super::selection::Selection;
use super::{Import, State, Target};
use crate::lockouts;

/// Where the entries of a document name a user.
const REFERENCES: [(&str, &str); 8] = [
    ("permissions", "/user"),
    ("topic_permissions", "/user"),
    ("iam_users", "/name"),
    ("iam_roles", "/user"),
    ("parameters", "/value/owner"),
    ("subscriptions", "/subscriber/user"),
    ("platform_applications", "/owner/user"),
    ("delivery_streams", "/source/owner/user"),
];

pub(super) fn keep_needed(selection: &mut Selection, import: &Import, state: &State) {
    keep_vhosts(selection, import, state);
    let mut working = keep_working_users(selection, import, state);
    keep_referenced_users(selection, import, state);
    working.retain(|name| selection.keeps_setting(&users::key(name)));
    for at in selection.doomed() {
        let Some(key) = selection.get(at).target.key() else { continue };
        let stays = match key.kind {
            SettingKind::Permission | SettingKind::TopicPermission if &*key.name == GUEST => {
                selection.keeps_setting(&users::key(GUEST))
                    && (&*key.vhost == "/" || working.contains(GUEST))
            }
            SettingKind::Permission | SettingKind::TopicPermission => working.contains(&*key.name),
            // Without its policies, a user may do more.
            SettingKind::IdentityPolicy => selection.keeps_setting(&users::key(&key.name)),
            _ => false,
        };
        let (user, is_of_team) =
            (Arc::clone(&key.name), is_of_unlisted_team_user(key, import, state));
        if stays || is_of_team {
            selection.keep(at, || format!("it belongs to user '{user}', who stays"));
        }
    }
}

fn is_team_user(name: &str, state: &State) -> bool {
    let table = state.settings().get(&users::key(name));
    table.is_some_and(|table| matches!(Membership::read(table), Ok(Some(_))))
}

/// Files without `users` do not list a team's users either.
fn is_of_unlisted_team_user(key: &SettingKey, import: &Import, state: &State) -> bool {
    matches!(key.kind, SettingKind::Permission | SettingKind::TopicPermission)
        && !import.scope.has_section("users")
        && is_team_user(&key.name, state)
}

/// Keeps the users who must be able to go on working, and returns their names.
fn keep_working_users(
    selection: &mut Selection,
    import: &Import,
    state: &State,
) -> HashSet<String> {
    let changed = import.changed();
    let stays = |key: &SettingKey| !selection.deletes_setting(key) && !changed.contains(key);
    let mut reasons: HashMap<String, String> = state.snapshot.owners(&stays);
    for (key, _) in state.settings().of_kind(SettingKind::User) {
        if is_team_user(&key.name, state) {
            reasons.insert(key.name.to_string(), "a team manages it".to_owned());
        }
    }
    let administrators = lockouts::remote_administrators(&import.plan.settings, state.settings());
    let is_kept = |name: &String| {
        !selection.deletes_setting(&users::key(name)) || import.scope.user.as_deref() == Some(name)
    };
    if !administrators.iter().any(is_kept) {
        let why = "no other administrator would be left";
        reasons.extend(administrators.into_iter().map(|name| (name, why.to_owned())));
    }
    let importer = import.scope.user.iter();
    reasons.extend(importer.map(|name| (name.to_string(), "it runs this import".to_owned())));
    for (name, why) in &reasons {
        selection.keep_setting(&users::key(name), || why.clone());
    }
    reasons.into_keys().collect()
}

/// Keeps the users to whom something refers. They lose the permissions that the document omits.
fn keep_referenced_users(selection: &mut Selection, import: &Import, state: &State) {
    for (section, field) in REFERENCES {
        let entries = import.document.section(section).iter();
        for name in entries.filter_map(|entry| entry.pointer(field)?.as_str()) {
            selection.keep_setting(&users::key(name), || format!("the files name it in {section}"));
        }
    }
    let permissions = state.settings().of_kind(SettingKind::Permission);
    for (key, _) in permissions.filter(|(key, _)| !import.scope.has_vhost(&key.vhost)) {
        selection.keep_setting(&users::key(&key.name), || {
            format!("it has permissions in vhost '{}', which the files do not cover", key.vhost)
        });
    }
    let doomed = selection.doomed().into_iter().filter_map(|at| selection.get(at).target.key());
    let doomed = doomed.filter(|key| key.kind == SettingKind::User);
    let names: HashSet<String> = doomed.map(|key| key.name.to_string()).collect();
    for (name, objects) in state.snapshot.message_holders(&names) {
        selection.keep_setting(&users::key(name), || format!("it owns {}", objects[0]));
    }
}

/// Keeps the virtual hosts in which anything stays, other than permissions.
fn keep_vhosts(selection: &mut Selection, import: &Import, state: &State) {
    let doomed = selection.doomed().into_iter().filter_map(|at| match &selection.get(at).target {
        Target::Vhost(name) => Some((at, Arc::clone(name))),
        _ => None,
    });
    let doomed = Vec::from_iter(doomed);
    if doomed.is_empty() {
        return;
    }
    let mut contents = HashMap::<String, &str>::new();
    let is_content = |section: &&str| {
        !matches!(
            *section,
            "permissions" | "topic_permissions" | "iam_users" | "queues" | "bindings"
        )
    };
    for section in sections().filter(is_content) {
        let uncovered = !import.scope.has_section(section);
        let entries = (if uncovered { &import.export } else { &import.document }).section(section);
        let vhosts = entries.iter().filter_map(|entry| entry["vhost"].as_str());
        contents.extend(vhosts.map(|vhost| (vhost.to_owned(), section)));
    }
    for kept in selection.kept().filter(|it| is_content(&it.section)) {
        contents.extend(kept.target.vhost().map(|vhost| (vhost.to_string(), kept.section)));
    }
    contents.extend(state.snapshot.clients.iter().filter_map(|(key, _)| {
        let is_of_bridge = key.client.starts_with(isthmus_model::BRIDGE_CLIENT_PREFIX);
        (!is_of_bridge).then(|| (key.vhost.to_string(), "sessions"))
    }));
    for section in ["queues", "bindings", "permissions", "topic_permissions"] {
        let vhosts = import.document.section(section).iter().filter_map(|it| it["vhost"].as_str());
        contents.extend(vhosts.map(|vhost| (vhost.to_owned(), section)));
    }
    for (at, vhost) in doomed {
        let mut queues = state.topology().unsorted_queues(&vhost).into_iter().flatten();
        let has_queues = queues.any(|queue| {
            let end = (Arc::clone(&vhost), Destination::Queue(Arc::clone(&queue.def.name)));
            !is_service_queue(&queue.def.name) && !selection.deletes_end(&end)
        });
        if let Some(what) = has_queues.then_some("queues").or(contents.get(&*vhost).copied()) {
            selection.keep(at, || format!("it has {what} that stay"));
        }
    }
}
