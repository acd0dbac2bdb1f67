//! Converts policies, so that each queue keeps the keys that were in effect for it.

mod buffers;
mod queue_types;
mod reviews;
#[cfg(test)]
mod tests;
mod ttl;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_core::policy::{Policies, Policy};
use isthmus_model::{QueueDef, SettingKey, SettingKind, Table};

use crate::{Action, Conversion, Notice};

const KINDS: [SettingKind; 2] = [SettingKind::Policy, SettingKind::OperatorPolicy];

pub(crate) fn convert(conversion: &mut Conversion) {
    // Each step sees the policies that the earlier ones have added.
    for kind in KINDS {
        queue_types::convert(conversion, kind);
        buffers::convert(conversion, kind);
    }
    let policies = in_effect(conversion);
    ttl::convert(conversion, &policies);
    reviews::add(conversion, &policies);
}

/// A valid policy or operator policy.
struct Stored {
    key: SettingKey,
    table: Arc<Table>,
    policy: Policy,
}

/// The policies of each virtual host, in the order in which they are tried.
fn ranked(conversion: &Conversion, kind: SettingKind) -> BTreeMap<Arc<str>, Vec<Stored>> {
    let mut vhosts: BTreeMap<_, Vec<Stored>> = BTreeMap::new();
    for (key, table) in conversion.settings(kind) {
        if let Ok(policy) = Policy::parse(kind, &table) {
            vhosts.entry(Arc::clone(&key.vhost)).or_default().push(Stored { key, table, policy });
        }
    }
    for policies in vhosts.values_mut() {
        // The sort is stable, and they are in the order of their names.
        policies.sort_by_key(|stored| Reverse(stored.policy.priority()));
    }
    vhosts
}

/// The policies as this release applies them.
fn in_effect(conversion: &Conversion) -> Policies {
    let mut policies = Policies::default();
    for (key, table) in KINDS.into_iter().flat_map(|kind| conversion.settings(kind)) {
        policies.set(&key, Some(&table));
    }
    policies
}

/// The queues with their virtual hosts and attributes, so that the caller can make changes meanwhile.
fn queues(conversion: &Conversion) -> Vec<(Arc<str>, Arc<QueueDef>, Arc<Table>)> {
    let all = conversion.queues.iter().flat_map(|(vhost, queues)| {
        queues.values().map(|it| (vhost.clone(), it.def.clone(), it.attributes.clone()))
    });
    all.collect()
}

fn noun(kind: SettingKind) -> &'static str {
    if kind == SettingKind::OperatorPolicy { "operator policy" } else { "policy" }
}

fn notice(action: Action, policy: &SettingKey, detail: String) -> Notice {
    Notice::new(action, noun(policy.kind), &policy.vhost, &policy.name, detail)
}
