//! Keeps the exchanges, queues and bindings that others need: the ends of bindings that stay, the last
//! way of dead letters and unroutable messages, and the last binding of an auto-delete exchange.
//!
//! It works on a copy of the topology with the document's objects, and without the bindings that are
//! to be deleted. Each queue and exchange is visited once.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use isthmus_broker::topology::{Removed, is_service_queue};
use isthmus_broker::{Policies, Topology};
use isthmus_model::binding::MARK;
use isthmus_model::jms::VIRTUAL_TOPIC;
use isthmus_model::{
    BindingDef, Creator, Destination, ExchangeKind, IdMap, QueueId, SettingKey, Table,
    TopologyChange, TopologyObject,
};

use super::selection::Selection;
use super::services::Used;
use super::{Import, State, Target};
use crate::left_out::refused;
use crate::plan::Change;
use crate::{LeftOut, RESERVED_PREFIX};

/// Returns the document's bindings that lack an end.
pub(super) fn keep_used(
    selection: &mut Selection,
    import: &Import,
    state: &State,
    used: Used,
) -> Vec<LeftOut> {
    for (end, why) in used {
        selection.keep_end(&end, || why);
    }
    let (after, dangling) = imported(state.topology().clone(), import);
    let (mut policies, mut bindings) = (state.policies.clone(), BTreeMap::<_, Vec<_>>::new());
    for (key, table) in &import.policies {
        policies.set(key, table.as_ref());
    }
    for at in selection.doomed() {
        let deletion = selection.get(at);
        if let Some((key, _)) = deletion.as_policy() {
            policies.set(&key, None);
        } else if let Target::Topology(vhost, _) | Target::Aws(SettingKey { vhost, .. }) =
            &deletion.target
        {
            let of_vhost = bindings.entry(Arc::clone(vhost)).or_default();
            if let Target::Topology(_, TopologyObject::Binding(def)) = &deletion.target {
                of_vhost.push((at, def.clone()));
            }
        }
    }
    for (vhost, bindings) in bindings {
        let mut routes = Routes {
            vhost,
            selection,
            state,
            policies: &policies,
            whole: &after,
            pruned: after.clone(),
            pending: Vec::new(),
            followed: HashSet::new(),
            behind: HashMap::new(),
            names: IdMap::default(),
            revived: HashMap::new(),
        };
        routes.keep_used(bindings, import.scope.has_section("bindings"));
    }
    dangling
}

/// The topology with the document's objects, and those of its bindings that lack an end.
fn imported(mut topology: Topology, import: &Import) -> (Topology, Vec<LeftOut>) {
    let mut dangling = Vec::new();
    for (number, job) in import.plan.topology.iter().flatten().enumerate() {
        let Change::Topology(vhost, change) = &job.change else { continue };
        topology.declare_vhost(vhost);
        // The comparison has reported those that exist with other properties.
        match change {
            TopologyChange::DeclareExchange(def) => {
                _ = topology.declare_exchange(vhost, def.clone())
            }
            TopologyChange::DeclareQueue(def) | TopologyChange::DeclareQueueWith { def, .. } => {
                _ = topology.declare_queue(vhost, def.clone(), QueueId(u64::MAX - number as u64));
            }
            TopologyChange::Bind(def) => {
                // The broker creates some of its exchanges when they are first named.
                if let Err(error) = topology.bind(vhost, def)
                    && (!def.source.starts_with(RESERVED_PREFIX)
                        || topology.exchange(vhost, &def.source).is_ok())
                {
                    dangling.push(refused(job.section, &job.entry, &error.into()));
                }
            }
            _ => {}
        }
    }
    (topology, dangling)
}

/// Whether the broker makes and removes this binding by itself.
pub(super) fn is_of_service(def: &BindingDef) -> bool {
    [MARK, VIRTUAL_TOPIC].iter().any(|mark| def.arguments.get(mark).is_some())
        || matches!(&def.destination, Destination::Queue(name) if is_service_queue(name))
}

/// One virtual host.
struct Routes<'a> {
    vhost: Arc<str>,
    selection: &'a mut Selection,
    state: &'a State,
    /// After the import.
    policies: &'a Policies,
    /// After the import, without any deletion.
    whole: &'a Topology,
    /// The same without the bindings that are to be deleted.
    pruned: Topology,
    /// The queues and exchanges that stay, and have not been visited.
    pending: Vec<Destination>,
    /// The exchanges and routing keys that have been followed.
    followed: HashSet<(Arc<str>, Option<Arc<str>>)>,
    /// For an exchange: itself and those that its bindings lead to.
    behind: HashMap<Arc<str>, HashSet<Arc<str>>>,
    names: IdMap<QueueId, Arc<str>>,
    /// Why bindings between two ends are kept.
    revived: HashMap<(Arc<str>, Destination), String>,
}

impl Routes<'_> {
    fn keep_used(&mut self, doomed: Vec<(usize, BindingDef)>, covers_bindings: bool) {
        let (vhost, whole) = (Arc::clone(&self.vhost), self.whole);
        let mut bindings = Vec::from_iter(doomed.iter().map(|(_, def)| def.clone()));
        let all = whole.bindings(&vhost).into_iter().flatten();
        bindings.extend(all.filter(|def| self.goes_with_end(def, covers_bindings)).cloned());
        self.pruned.retract(&vhost, &Removed { bindings, ..Removed::default() }).ok();
        for queue in whole.queues(&vhost).unwrap_or_default() {
            self.names.insert(queue.id, Arc::clone(&queue.def.name));
            self.pending.push(Destination::Queue(Arc::clone(&queue.def.name)));
        }
        let exchanges = whole.exchanges(&vhost).unwrap_or_default().into_iter();
        self.pending.extend(exchanges.map(|def| Destination::Exchange(Arc::clone(&def.name))));
        self.pending.retain(|end| !self.selection.deletes_end(&(Arc::clone(&vhost), end.clone())));
        let staying = self.pruned.clone();
        for def in staying.bindings(&vhost).into_iter().flatten().filter(|it| !is_of_service(it)) {
            let (Destination::Queue(name) | Destination::Exchange(name)) = &def.destination;
            self.keep_ends(def, &|| format!("the binding from '{}' to '{name}' stays", def.source));
        }
        while let Some(end) = self.pending.pop() {
            match end {
                Destination::Queue(name) => self.visit_queue(&name),
                Destination::Exchange(name) => self.visit_exchange(&name),
            }
        }
        for (at, def) in doomed {
            let why = self.revived.get(&(Arc::clone(&def.source), def.destination.clone()));
            if let Some(why) = why
                && self.pruned.creator(&vhost, &TopologyObject::Binding(def)).is_some()
            {
                self.selection.keep(at, || why.clone());
            }
        }
    }

    /// Whether a binding that is not deleted by itself may go with one of its ends.
    fn goes_with_end(&self, def: &BindingDef, covers_bindings: bool) -> bool {
        let [source, destination] =
            [Destination::Exchange(Arc::clone(&def.source)), def.destination.clone()]
                .map(|end| (Arc::clone(&self.vhost), end));
        let creator = || self.whole.creator(&self.vhost, &TopologyObject::Binding(def.clone()));
        self.selection.is_buffer(&destination)
            || self.selection.are_parts(&source, &destination)
                && self.selection.deletes_end(&source)
            || !covers_bindings
                && (self.selection.deletes_end(&source) || self.selection.deletes_end(&destination))
                && creator() == Some(Creator::Operator)
    }

    fn keep(&mut self, end: Destination, why: &dyn Fn() -> String) {
        let end = (Arc::clone(&self.vhost), end);
        if self.selection.keep_end(&end, why) {
            self.pending.push(end.1);
        }
    }

    fn keep_ends(&mut self, def: &BindingDef, why: &dyn Fn() -> String) {
        self.keep(Destination::Exchange(Arc::clone(&def.source)), why);
        self.keep(def.destination.clone(), why);
    }

    fn keep_binding(&mut self, def: &BindingDef, why: &dyn Fn() -> String) {
        self.pruned.bind(&self.vhost, def).ok();
        self.revived.entry((Arc::clone(&def.source), def.destination.clone())).or_insert_with(why);
        self.keep_ends(def, why);
    }

    fn visit_queue(&mut self, name: &Arc<str>) {
        let Ok(queue) = self.whole.queue(&self.vhost, name) else { return };
        let why = || format!("the dead letters of queue '{name}' need it");
        let policies = self.policies.of_queue(&self.vhost, &queue.def);
        let named = policies.dead_letters().into_iter();
        let named = named.flat_map(|it| it.dead_letter_queue.iter().chain(&it.expiry_queue));
        for template in named {
            self.keep(Destination::Queue(template.fill(&queue.def).into()), &why);
        }
        let own = (Arc::clone(&self.vhost), Arc::clone(name));
        if let Some(target) = self.state.dead_letter_queues.get(&own) {
            return self.keep(Destination::Queue(Arc::clone(target)), &why);
        }
        let options = policies.options(&queue.def);
        let Some(exchange) = options.dead_letter_exchange else { return };
        let keys = match options.dead_letter_routing_key {
            Some(key) => BTreeSet::from([key]),
            None => {
                let bindings = self.pruned.bindings_to(&self.vhost, &Destination::Queue(own.1));
                let keys = bindings.into_iter().flatten().map(|def| &def.routing_key);
                keys.chain([name]).cloned().collect()
            }
        };
        for key in keys {
            match &*exchange {
                "" => self.keep(Destination::Queue(key), &why),
                _ => self.follow(&exchange, Some(key), &why),
            }
        }
    }

    fn visit_exchange(&mut self, name: &Arc<str>) {
        let Ok(def) = self.whole.exchange(&self.vhost, name) else { return };
        let policies = self.policies.of_exchange(&self.vhost, name);
        let declared = def.arguments.get("alternate-exchange").and_then(|it| it.as_str());
        if let Some(alternate) = declared.map(Arc::from).or(policies.alternate_exchange().cloned())
        {
            let why = || format!("the unroutable messages of exchange '{name}' need it");
            self.follow(&alternate, None, &why);
        }
        if def.auto_delete {
            self.follow(name, None, &|| {
                format!("exchange '{name}' would be deleted with its last binding")
            });
        }
    }

    /// Keeps an exchange. If its messages with `key` would no longer reach any queue, also their way.
    fn follow(&mut self, exchange: &Arc<str>, key: Option<Arc<str>>, why: &dyn Fn() -> String) {
        let (vhost, whole) = (Arc::clone(&self.vhost), self.whole);
        let Ok(kind) = whole.exchange(&vhost, exchange).map(|def| def.kind) else { return };
        let key = key.filter(|_| matches!(kind, ExchangeKind::Direct | ExchangeKind::Topic));
        if !self.followed.insert((Arc::clone(exchange), key.clone())) {
            return;
        }
        self.keep(Destination::Exchange(Arc::clone(exchange)), why);
        let reached = |topology: &Topology| {
            let mut ids = Vec::new();
            if let Some(key) = &key {
                topology.route(&vhost, exchange, &[key], &mut Table::default, &mut ids).ok();
            }
            ids
        };
        let before = reached(whole);
        if !before.is_empty() {
            if reached(&self.pruned).is_empty() {
                self.keep_ways(exchange, &before, why);
            }
        } else if self.pruned.binding_count(&vhost, exchange) == 0 {
            for def in whole.bindings_from(&vhost, exchange).into_iter().flatten() {
                self.keep_binding(def, why);
                if let Destination::Exchange(next) = &def.destination {
                    self.follow(next, key.clone(), why);
                }
            }
        }
    }

    /// Keeps the bindings by which `exchange` reaches `queues`.
    fn keep_ways(&mut self, exchange: &Arc<str>, queues: &[QueueId], why: &dyn Fn() -> String) {
        let (vhost, whole) = (Arc::clone(&self.vhost), self.whole);
        let behind = self.behind.remove(exchange);
        let behind = behind.unwrap_or_else(|| exchanges_behind(whole, &vhost, exchange));
        let names = queues.iter().filter_map(|id| self.names.get(id).cloned());
        let (mut ends, mut seen) = (Vec::from_iter(names.map(Destination::Queue)), HashSet::new());
        while let Some(end) = ends.pop() {
            let inbound = whole.bindings_to(&vhost, &end).into_iter().flatten();
            for def in inbound.filter(|def| behind.contains(&def.source)) {
                self.keep_binding(def, why);
                if def.source != *exchange && seen.insert(&def.source) {
                    ends.push(Destination::Exchange(Arc::clone(&def.source)));
                }
            }
        }
        self.behind.insert(Arc::clone(exchange), behind);
    }
}

fn exchanges_behind(topology: &Topology, vhost: &str, first: &Arc<str>) -> HashSet<Arc<str>> {
    let (mut all, mut pending) = (HashSet::from([Arc::clone(first)]), vec![first]);
    while let Some(exchange) = pending.pop() {
        for def in topology.bindings_from(vhost, exchange).into_iter().flatten() {
            if let Destination::Exchange(next) = &def.destination
                && all.insert(Arc::clone(next))
            {
                pending.push(next);
            }
        }
    }
    all
}
