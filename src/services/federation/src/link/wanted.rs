//! The bindings that a link should have upstream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_amqp091::codec::table;
use isthmus_model::binding::{FILTER_ARGUMENTS, MARK};
use isthmus_model::internal::MESH_PREFIX;
use isthmus_model::{BindingDef, Destination, ExchangeKind, advisory};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::plan::{Object, Plan};
use crate::supervisor::View;

/// The argument that lists the links which a binding has crossed, latest first.
pub(super) const BOUND_FROM: &str = "x-bound-from";

/// The longest binding key of AMQP 0-9-1. MQTT's filters can be longer.
const KEY_BYTES_MAX: usize = 255;

/// A binding upstream. Many local bindings may need the same one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Binding {
    pub(super) exchange: Arc<str>,
    pub(super) key: Arc<str>,
    /// The entries of a field table, sorted by name.
    pub(super) arguments: Vec<u8>,
}

/// The bindings of a link, each with the number of local bindings that need it.
pub(crate) type Counts = BTreeMap<Binding, usize>;

/// What `def` needs at the upstream of `plan`, if anything.
pub(crate) fn upstream_binding(
    View { rules, topology }: View<'_>,
    plan: &Plan,
    def: &BindingDef,
) -> Option<Binding> {
    let (vhost, is_mesh) = (&plan.key.vhost, plan.upstream.is_mesh);
    let source = topology.exchange(vhost, &def.source).ok()?;
    let is_of_mesh_queue = match &def.destination {
        // Other members bind at each member themselves.
        Destination::Exchange(name) if name.starts_with(MESH_PREFIX) => return None,
        Destination::Exchange(_) => false,
        // The bridge would drop all that the link brings for it.
        Destination::Queue(name)
            if !is_mesh && rules.is_bridged_to(name, &plan.upstream, plan.remote_name()) =>
        {
            return None;
        }
        // Only this broker knows the SNS subscription that a mark stands for.
        Destination::Queue(_) if !is_mesh || def.arguments.get(MARK).is_some() => false,
        Destination::Queue(name) => {
            rules.is_mesh_queue(vhost, &topology.queue(vhost, name).ok()?.def)
        }
    };
    let (exchange, is_copy) = match &plan.object {
        Object::Exchange(_) if !is_of_mesh_queue => (plan.remote_name(), false),
        Object::Queue(_) if is_of_mesh_queue && rules.is_mesh_exchange(vhost, source) => {
            (&def.source, true)
        }
        _ => return None,
    };
    if advisory::is_topic(&def.source, &def.routing_key) {
        return None;
    }
    let routes_by_arguments = matches!(source.kind, ExchangeKind::Headers | ExchangeKind::JmsTopic);
    let is_kept = |name: &str| match name {
        BOUND_FROM => !is_mesh,
        MARK => false,
        // An exchange link leaves filters to this broker.
        _ if FILTER_ARGUMENTS.contains(&name) => is_copy,
        _ => routes_by_arguments,
    };
    let mut kept: Vec<_> = def.arguments.0.iter().filter(|(name, _)| is_kept(name)).collect();
    kept.sort_by_key(|(name, _)| name);
    let mut arguments = Vec::new();
    kept.into_iter().for_each(|(name, value)| table::write_entry(&mut arguments, name, value));
    Some(Binding { exchange: Arc::clone(exchange), key: fitted(&def.routing_key), arguments })
}

/// Widens a key that is too long. This broker drops what its subscribers do not want.
fn fitted(key: &Arc<str>) -> Arc<str> {
    if key.len() <= KEY_BYTES_MAX {
        return Arc::clone(key);
    }
    let start = &key[..key.floor_char_boundary(KEY_BYTES_MAX - 1)];
    start.rfind('.').map_or_else(|| "#".into(), |end| format!("{}.#", &start[..end]).into())
}

/// All bindings that the link of `plan` needs.
pub(crate) fn all(view: View<'_>, plan: &Plan) -> Counts {
    let (vhost, name) = (&plan.key.vhost, &plan.key.name);
    let local: Vec<&BindingDef> = match plan.object {
        Object::Exchange(_) => {
            view.topology.bindings_from(vhost, name).into_iter().flatten().collect()
        }
        Object::Queue(_) => view
            .topology
            .bindings_to(vhost, &Destination::Queue(Arc::clone(name)))
            .into_iter()
            .flatten()
            .collect(),
        Object::Replies => Vec::new(),
    };
    let mut counts = Counts::new();
    for binding in local.into_iter().filter_map(|def| upstream_binding(view, plan, def)) {
        *counts.entry(binding).or_default() += 1;
    }
    counts
}

/// The supervisor writes it, and the link follows it.
#[derive(Default)]
pub(crate) struct Wanted {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    counts: Counts,
    /// Those that were added or removed since the link last looked. A second change undoes the first,
    /// so this does not grow while the link is down.
    toggled: BTreeSet<Binding>,
}

impl State {
    fn toggle(&mut self, binding: Binding) {
        if !self.toggled.remove(&binding) {
            self.toggled.insert(binding);
        }
    }
}

impl Wanted {
    /// A local binding that needs `binding` was added or removed.
    pub(crate) fn count(&self, binding: Binding, is_added: bool) {
        let mut state = self.state.lock();
        match (state.counts.get_mut(&binding), is_added) {
            (Some(count), true) => return *count += 1,
            (Some(count @ 2..), false) => return *count -= 1,
            (Some(_), false) => drop(state.counts.remove(&binding)),
            (None, true) => drop(state.counts.insert(binding.clone(), 1)),
            (None, false) => return,
        }
        state.toggle(binding);
        self.changed.notify_one();
    }

    pub(crate) fn reset(&self, counts: Counts) {
        let mut state = self.state.lock();
        let old = std::mem::take(&mut state.counts);
        for (own, other) in [(&old, &counts), (&counts, &old)] {
            own.keys()
                .filter(|binding| !other.contains_key(binding))
                .for_each(|binding| state.toggle(binding.clone()));
        }
        state.counts = counts;
        self.changed.notify_one();
    }

    /// All bindings. Changes are counted from here.
    pub(super) fn take_all(&self) -> Vec<Binding> {
        let mut state = self.state.lock();
        state.toggled.clear();
        state.counts.keys().cloned().collect()
    }

    /// What has changed since the last call, each with whether it is wanted now. Additions come first.
    pub(super) fn take_changes(&self) -> Vec<(Binding, bool)> {
        let mut state = self.state.lock();
        let toggled = std::mem::take(&mut state.toggled).into_iter();
        let mut changes: Vec<_> = toggled
            .map(|binding| (state.counts.contains_key(&binding), binding))
            .map(|(is_wanted, binding)| (binding, is_wanted))
            .collect();
        changes.sort_by_key(|(_, is_wanted)| !is_wanted);
        changes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().counts.is_empty()
    }

    /// Completes when there may be changes. Cancel safe.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binding(key: &str) -> Binding {
        Binding { exchange: "x".into(), key: key.into(), arguments: Vec::new() }
    }

    #[test]
    fn a_key_is_unbound_with_its_last_local_binding() {
        let wanted = Wanted::default();
        [("a", true), ("a", true), ("b", true), ("b", false)]
            .into_iter()
            .for_each(|(key, is_added)| wanted.count(binding(key), is_added));
        assert_eq!(wanted.take_changes(), [(binding("a"), true)]);
        wanted.count(binding("a"), false);
        assert_eq!(wanted.take_changes(), []);
        wanted.reset(Counts::from([(binding("c"), 1)]));
        assert_eq!(wanted.take_changes(), [(binding("c"), true), (binding("a"), false)]);
    }

    #[test]
    fn long_keys_are_widened_at_a_word() {
        let key = format!("a.{}.{}", "b".repeat(251), "c".repeat(9));
        assert_eq!(*fitted(&key.into()), format!("a.{}.#", "b".repeat(251)));
        assert_eq!(&*fitted(&"b".repeat(300).into()), "#");
    }
}
