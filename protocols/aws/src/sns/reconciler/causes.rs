//! Which subscriptions a change concerns.

use std::collections::BTreeSet;

use isthmus_broker::{QueueName, Settings};
use isthmus_model::{SettingKey, SettingKind, Value};

use super::jobs::{Cause, Jobs, Work};
use crate::common::address::Accounts;
use crate::sns::catalog::{Catalog, Lookup, Selection, changed_keys};
use crate::sns::topic::Topic;
use crate::sns::{QUEUE_PREFIX, ended, routing};

fn indexed(lookup: Lookup<'_>) -> Selection {
    Selection::Indexed(lookup.digest())
}

fn of_role(role: &SettingKey) -> Selection {
    indexed(Lookup::Role { vhost: &role.vhost, name: &role.name })
}

/// Adds the jobs for the settings that differ between two snapshots.
pub(super) fn follow_settings<R>(jobs: &mut Jobs<R>, before: &Settings, now: &Settings) {
    let (mut objects, mut users, mut rights) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for key in changed_keys(before, now) {
        match key.kind {
            SettingKind::Topic | SettingKind::Subscription => drop(objects.insert(key.clone())),
            // An outbox must not outlive the record of its subscription.
            SettingKind::Parameter if now.get(key).is_none() => {
                objects.extend(ended::subscription_key(key));
            }
            SettingKind::User
            | SettingKind::Permission
            | SettingKind::TopicPermission
            | SettingKind::IdentityPolicy => drop(users.insert(&*key.name)),
            SettingKind::Role => drop(rights.insert(of_role(key))),
            SettingKind::Policy | SettingKind::OperatorPolicy => {
                rights.insert(Selection::Vhost(key.vhost.clone()));
            }
            _ => {}
        }
    }
    if !users.is_empty() {
        // A role can have the permissions of a user other than the subscriber.
        let roles = now.of_kind(SettingKind::Role).filter(|(_, role)| {
            role.get("user").and_then(Value::as_str).is_some_and(|user| users.contains(user))
        });
        rights.extend(roles.map(|(key, _)| of_role(key)));
        rights.extend(users.iter().map(|user| indexed(Lookup::User(user))));
    }
    let topics = objects.iter().filter(|key| key.kind == SettingKind::Topic);
    for topic in topics.filter(|topic| concerns_subscriptions(topic, before, now)) {
        jobs.add(Cause::Topic(topic.clone()), [Selection::Topic(topic.clone()).into()]);
    }
    jobs.add(Cause::Objects, objects.into_iter().map(Work::Key));
    jobs.add(Cause::Rights, rights.into_iter().map(Work::from));
}

fn concerns_subscriptions(topic: &SettingKey, before: &Settings, now: &Settings) -> bool {
    let [before, now] = [before, now].map(|settings| Topic::read(topic, settings.get(topic)?));
    match (before, now) {
        (Some(before), Some(now)) => !routing::routes_alike(&before, &now),
        _ => true,
    }
}

/// The work for a queue that was created, changed or deleted.
pub(super) fn of_queue(
    catalog: &Catalog,
    accounts: &Accounts,
    (vhost, name): &QueueName,
) -> Option<Work> {
    if let Some(id) = name.strip_prefix(QUEUE_PREFIX) {
        return catalog.of_id(vhost, id).map(|owner| Work::Key(owner.key.clone()));
    }
    let subscribers = || indexed(Lookup::Queue { account: &accounts.of(vhost), name }).into();
    (!catalog.subscriptions.is_empty()).then(subscribers)
}
