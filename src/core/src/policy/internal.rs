//! Which policies apply to internal queues and exchanges.
//!
//! The queues of links and bridges hold confirmed messages in transit, so a policy applies to them only
//! if its pattern names them. But a client can declare a queue that looks the same. Operator policies
//! therefore skip only the buffers that this broker's own `[mesh]` lists. They still limit the size
//! of the others, which then reject publishes instead of discarding messages.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use isthmus_model::federation::MeshScope;
use isthmus_model::internal::{Internal, is_direct_reply, is_link_name, parked_from};
use isthmus_model::{QueueDef, SettingKind, Table};
use isthmus_pattern::Pattern;

use super::Policy;
use crate::Settings;
use crate::topology::is_service_queue;

impl Policy {
    /// Whether it skips a queue that its pattern matches.
    pub(super) fn skips_queue(
        &self,
        def: &QueueDef,
        class: Option<Internal>,
        is_mesh_buffer: bool,
    ) -> bool {
        if let Some(source) = parked_from(&def.name) {
            // A pattern such as `^amq\.` is meant for temporary queues.
            let is_broad = self.pattern.matches(&format!("amq.parkex.{source}"));
            return is_broad || !self.fits_parking;
        }
        is_service_queue(&def.name)
            || is_direct_reply(&def.name)
            || (is_mesh_buffer || !self.is_of_operator) && self.catches_buffer(def, class)
    }

    /// Whether a queue that it matches holds messages in transit, and its pattern does not name it.
    pub fn catches_buffer(&self, def: &QueueDef, class: Option<Internal>) -> bool {
        let is_buffer = match class {
            Some(Internal::Bridge | Internal::DeadLetters) => true,
            // A reply proxy has the name and the policies of the queue that it stands for.
            Some(Internal::Federation | Internal::Mesh) => is_link_name(&def.name),
            _ => false,
        };
        is_buffer && self.is_broad_for(&def.name)
    }

    /// Whether it skips an exchange that its pattern matches.
    pub(super) fn skips_exchange(&self, name: &str) -> bool {
        is_link_name(name) && self.is_broad_for(name)
    }

    /// Whether its pattern matches `name` without spelling out the first word, such as `mesh`.
    pub fn is_broad_for(&self, name: &str) -> bool {
        let (word, rest) = name.split_at(name.find([':', '.']).unwrap_or(name.len()));
        let stem = word.strip_suffix(|_: char| true).unwrap_or_default();
        self.pattern.matches(&format!("{stem}x{rest}"))
    }
}

#[derive(Debug)]
struct Scope {
    queues: Option<Pattern>,
    buffers: BTreeSet<Arc<str>>,
}

/// The [`MeshScope`] of each virtual host in the mesh.
#[derive(Clone, Debug, Default)]
pub(crate) struct MeshScopes(HashMap<Arc<str>, Arc<Scope>>);

impl MeshScopes {
    pub(super) fn of(settings: &Settings) -> MeshScopes {
        let mut scopes = MeshScopes::default();
        for (key, table) in settings.of_kind(SettingKind::Progress) {
            if MeshScope::is_key(key) {
                scopes.set(&key.vhost, Some(table));
            }
        }
        scopes
    }

    pub(crate) fn set(&mut self, vhost: &str, table: Option<&Arc<Table>>) {
        self.0.remove(vhost);
        if let Some(MeshScope { queues, buffers }) = table.map(|table| MeshScope::read(table)) {
            let queues = queues.and_then(|pattern| Pattern::new(&pattern).ok());
            self.0.insert(vhost.into(), Arc::new(Scope { queues, buffers }));
        }
    }

    pub(super) fn has_buffer(&self, vhost: &str, name: &str) -> bool {
        self.0.get(vhost).is_some_and(|scope| scope.buffers.contains(name))
    }

    /// Whether `mesh.queues` matches this name.
    pub(crate) fn shares(&self, vhost: &str, name: &str) -> bool {
        let pattern = self.0.get(vhost).and_then(|scope| scope.queues.as_ref());
        pattern.is_some_and(|pattern| pattern.matches(name))
    }
}

#[cfg(test)]
mod tests {
    use isthmus_model::federation::PURPOSE;
    use isthmus_model::{SettingKey, Value};

    use super::*;
    use crate::policy::{Policies, durable_queue};

    fn table(entries: &[(&str, &str)]) -> Table {
        Table(entries.iter().map(|(k, v)| ((*k).into(), Value::String((*v).into()))).collect())
    }

    /// A policy and an operator policy with this pattern, in a mesh with one buffer.
    fn policies(pattern: &str) -> Policies {
        let (mut policies, mut policy) = (Policies::default(), table(&[("pattern", pattern)]));
        policy.0.push(("definition".into(), Value::Map(table(&[("overflow", "reject-publish")]))));
        for kind in [SettingKind::Policy, SettingKind::OperatorPolicy] {
            policies.set(&SettingKey::of_vhost(kind, "/", "p"), Some(&Arc::new(policy.clone())));
        }
        let scope = MeshScope { queues: None, buffers: ["mesh: x -> west".into()].into() };
        policies.mesh.set("/", Some(&Arc::new(scope.to_table())));
        policies
    }

    fn applied(pattern: &str, name: &str, arguments: &[(&str, &str)]) -> [bool; 2] {
        let def = QueueDef { arguments: table(arguments), ..durable_queue(name) };
        let effective = policies(pattern).of_queue("/", &def);
        [effective.policy.is_some(), effective.operator.is_some()]
    }

    #[test]
    fn broad_operator_policies_skip_only_what_no_client_can_imitate() {
        let (mesh, federation) = (&[(PURPOSE, "mesh")][..], &[(PURPOSE, "federation")][..]);
        let bridge = &[("x-max-length-bytes", "1"), ("x-overflow", "reject-publish")][..];
        for pattern in ["", ".*", "^[a-z]", r"^(?!tmp\.)"] {
            for (name, arguments, expected) in [
                ("mesh: x -> west", mesh, [false, false]),
                ("amq.sns.1", &[], [false, false]),
                ("amq.stream.firehose.logs", &[], [false, false]),
                ("mesh: x -> nobody", mesh, [false, true]),
                ("federation: x -> edge", federation, [false, true]),
                ("bridge.tolls", bridge, [true, true]),
                ("bridge.up.dead-letters", &[], [false, true]),
                ("federation.dead-letters", &[], [false, true]),
                ("bridge.tolls", &[], [true, true]),
                ("orders", mesh, [true, true]),
                ("mqtt-subscription-aqos1", &[], [true, true]),
            ] {
                assert_eq!(applied(pattern, name, arguments), expected, "{pattern} {name}");
            }
            assert!(!policies(pattern).of_exchange("/", "federation: x -> edge A").are_any());
        }
    }

    #[test]
    fn a_pattern_that_names_a_buffer_applies() {
        for pattern in ["^mesh: ", "mesh.*", "^(mesh|federation):", "^mesh: x -> west$"] {
            assert_eq!(applied(pattern, "mesh: x -> west", &[(PURPOSE, "mesh")]), [true; 2]);
        }
        assert_eq!(applied(r"^amq\.stream\.", "amq.stream.sns.1", &[]), [false; 2]);
    }
}
