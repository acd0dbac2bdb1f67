//! A wildcard queue, such as `Consumer.A.>`, collects the virtual topics of many consumer queues.
//! Reading it needs the permission for all of them, in every backend.

use std::sync::Arc;

use isthmus_broker::{Access, Denied, Policy};
use isthmus_model::jms::is_pattern;
use isthmus_model::{Action, CommandError, Resource, SettingKey, SettingKind, Table};
use rpds::HashTrieMapSync;

/// The policies that configure virtual topics.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wildcards {
    policies: HashTrieMapSync<SettingKey, Policy>,
}

/// The queue's name, if this is a read of a queue with a wildcard.
pub(crate) fn wildcard_read(action: Action, resource: Resource<'_>) -> Option<&str> {
    match (action, resource) {
        (Action::Read, Resource::Queue(name)) if is_pattern(name) => Some(name),
        _ => None,
    }
}

impl Wildcards {
    pub(crate) fn update(&mut self, key: &SettingKey, table: Option<&Arc<Table>>) {
        if key.kind != SettingKind::Policy {
            return;
        }
        self.policies.remove_mut(key);
        if let Some(table) = table.filter(|table| Policy::has_virtual_topics(table))
            && let Ok(policy) = Policy::parse(key.kind, table)
        {
            self.policies.insert_mut(key.clone(), policy);
        }
    }

    pub(crate) fn check(
        &self,
        vhost: &str,
        queue: &str,
        access: &mut dyn Access,
    ) -> Result<(), Denied> {
        let policies = self.policies.iter().filter(|(key, _)| *key.vhost == *vhost);
        let mut sets =
            Vec::from_iter(policies.flat_map(|(_, it)| it.queues_behind_wildcard(queue)));
        sets.sort_unstable();
        sets.dedup();
        if sets.iter().all(|queues| access.reads_all(queues)) {
            return Ok(());
        }
        Err(CommandError::Refused(format!(
            "queue '{queue}' collects virtual topics: consume as a user with read access to all \
             queues that its wildcard matches"
        ))
        .into())
    }
}
