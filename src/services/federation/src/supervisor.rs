//! Keeps the links in step with the rules and the topology while this node leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_api::federation::LinkKind;
use isthmus_broker::{Federated, Topology};
use isthmus_model::internal::MESH_PREFIX;
use isthmus_model::{BindingDef, Destination, QueueId, SettingKey, Table, Value};
use tokio::time::{Instant, sleep};

use crate::link::{
    self, Inputs as LinkInputs, Object, ObjectKey, Plan, Record, Replies, Task, wanted,
};
use crate::rules::{Inputs, Rules, VALUE, cluster_name_key};
use crate::scope;
use crate::service::{Federation, Shared};
use crate::status::Meter;

/// Changes are collected for this long, so that the cost does not grow with their rate.
const PACE: Duration = Duration::from_millis(10);

/// The directory of users may follow the settings a moment later.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Queues that are looked at in one turn of the broker.
const QUEUES_PER_TURN: usize = 256;

/// A link and its task.
struct Slot {
    plan: Arc<Plan>,
    inputs: Arc<LinkInputs>,
    meter: Arc<Meter>,
    task: Task,
}

/// All links.
#[derive(Default)]
pub(crate) struct Slots {
    links: BTreeMap<ObjectKey, Vec<Slot>>,
    queues: BTreeMap<QueueId, ObjectKey>,
    /// Deleted links that are cleaning up, by the keys of their records.
    retiring: BTreeMap<SettingKey, Task>,
    replies: Replies,
}

/// The rules and the topology at one time.
#[derive(Clone, Copy)]
pub(crate) struct View<'v> {
    pub(crate) rules: &'v Rules,
    pub(crate) topology: &'v Topology,
}

/// Runs until this node no longer leads.
pub(crate) async fn supervise(federation: &Federation) -> Option<()> {
    tokio::select! {
        biased;
        end = follow_definitions(federation) => end,
        end = follow_demand(federation) => end,
    }
}

async fn follow_definitions(federation: &Federation) -> Option<()> {
    let (shared, broker) = (&federation.shared, &federation.shared.options.broker);
    let (notices, mut settings) = (&broker.queue_notices().federation, broker.settings());
    let (mut inputs, mut rules, mut topology) =
        (Inputs::default(), Arc::new(Rules::default()), Topology::new());
    let (mut must_read_settings, mut must_store_scope) = (true, true);
    loop {
        let old_rules = Arc::clone(&rules);
        if must_read_settings {
            name_cluster(shared).await;
            let stored = settings.borrow_and_update().clone();
            let current = Inputs::of(&shared.options, &stored);
            if current != inputs {
                (rules, inputs) = (Arc::new(Rules::new(&shared.options, &current)), current);
                notices.watch(!rules.is_empty());
            }
        }
        let current = if rules.is_empty() { Topology::new() } else { broker.topology().await? };
        let began = Instant::now();
        let (old, new) = (
            View { rules: &old_rules, topology: &topology },
            View { rules: &rules, topology: &current },
        );
        let changes = federation.slots.lock().as_mut()?.update(shared, old, new);
        let spent = began.elapsed();
        for some in changes.federated.chunks(QUEUES_PER_TURN) {
            broker.set_federated(some.to_vec()).await?;
        }
        for queue in changes.outdated_buffers {
            broker.cancel_links(queue).await?;
        }
        if must_store_scope || changes.affects_scope {
            must_store_scope = scope::store(shared, new).await.is_err();
        }
        changes.started.iter().for_each(|inputs| inputs.start());
        topology = current;
        sleep(PACE.max(5 * spent)).await;
        must_read_settings = tokio::select! {
            biased;
            changed = settings.changed() => changed.ok().map(|()| true)?,
            () = notices.topology.notified() => false,
            () = sleep(RECHECK_INTERVAL), if !rules.is_empty() || shared.options.mesh.is_some() => true,
        };
    }
}

/// Makes the member's name the cluster's, which other members check when they connect.
async fn name_cluster(shared: &Shared) {
    let (broker, Some(mesh)) = (&shared.options.broker, &shared.options.mesh) else { return };
    let table = Table(vec![(VALUE.to_owned(), Value::String(mesh.name.clone()))]);
    let stored = broker.settings().borrow().get(&cluster_name_key()).cloned();
    if stored.as_deref() != Some(&table)
        && let Ok(operator) = broker.operator().await
    {
        // If this fails, the next round stores it.
        operator.set(cluster_name_key(), Some(table)).await.ok();
    }
}

async fn follow_demand(federation: &Federation) -> Option<()> {
    let broker = &federation.shared.options.broker;
    loop {
        broker.queue_notices().federation.demand.notified().await;
        let demands = broker.take_demands(QUEUES_PER_TURN).await?;
        let is_all = demands.len() < QUEUES_PER_TURN;
        if let Some(slots) = &*federation.slots.lock() {
            for (id, demand) in &demands {
                let links = slots.queues.get(id).and_then(|key| slots.links.get(key));
                links.into_iter().flatten().for_each(|slot| slot.inputs.demand.report(demand));
            }
        }
        sleep(if is_all { PACE } else { Duration::from_millis(1) }).await;
    }
}

/// What the broker must be told after an update.
#[derive(Default)]
struct Changes {
    federated: Vec<(QueueId, Option<Federated>)>,
    /// Queues whose links have lost their bindings, because an exchange was created again.
    outdated_buffers: Vec<QueueId>,
    /// New links. They wait until the broker knows which queues are in the mesh.
    started: Vec<Arc<LinkInputs>>,
    /// Whether the rules, a virtual host or a mesh exchange may have changed.
    affects_scope: bool,
}

impl Slots {
    pub(crate) fn meters(&self) -> Vec<Arc<Meter>> {
        self.links.values().flatten().map(|slot| Arc::clone(&slot.meter)).collect()
    }

    pub(crate) fn into_tasks(self) -> impl Iterator<Item = Task> {
        self.links.into_values().flatten().map(|slot| slot.task)
    }

    pub(crate) fn restart(&mut self, shared: &Arc<Shared>, vhost: &str, id: &str) -> bool {
        let mut in_vhost = self
            .links
            .iter_mut()
            .filter(|(key, _)| *key.vhost == *vhost)
            .flat_map(|(_, slots)| slots);
        let Some(Slot { plan, inputs, meter, task }) = in_vhost.find(|slot| slot.plan.id() == id)
        else {
            return false;
        };
        let old = std::mem::take(task);
        *task = link::spawn(shared, plan, inputs, meter, Some(old));
        true
    }

    fn update(&mut self, shared: &Arc<Shared>, old: View<'_>, new: View<'_>) -> Changes {
        let mut changes = Changes::default();
        self.retiring.retain(|_, task| !task.has_ended());
        let has_new_rules = !std::ptr::eq(old.rules, new.rules);
        let mut touched: BTreeSet<ObjectKey>;
        if has_new_rules {
            touched = self.links.keys().cloned().collect();
            touched.extend(objects_not_in(new.topology, &Topology::new()));
        } else {
            touched = objects_not_in(new.topology, old.topology)
                .chain(objects_not_in(old.topology, new.topology))
                .collect();
            self.follow_bindings(&touched, old, new);
            changes.outdated_buffers =
                touched.iter().flat_map(|key| link::buffers_of_members(new, key)).collect();
            if !changes.outdated_buffers.is_empty() {
                changes.outdated_buffers.extend(self.queues_bound_by_members(new));
            }
        }
        let is_in_scope = |ObjectKey { kind, vhost, name }: &ObjectKey| {
            *kind == LinkKind::Exchange
                && [old, new].iter().any(|view| {
                    // The default exchange comes and goes with its virtual host.
                    name.is_empty()
                        || view
                            .topology
                            .exchange(vhost, name)
                            .is_ok_and(|def| view.rules.is_mesh_exchange(vhost, def))
                })
        };
        changes.affects_scope = has_new_rules || touched.iter().any(is_in_scope);
        for key in touched {
            self.sync(shared, key, new, &mut changes);
        }
        if has_new_rules {
            self.retire_orphans(shared, new.rules);
        }
        self.replies.update(shared, new);
        changes
    }

    /// The local queues to which other members have copied bindings.
    fn queues_bound_by_members(&self, view: View<'_>) -> Vec<QueueId> {
        let is_bound = |key: &ObjectKey| {
            let bindings =
                view.topology.bindings_to(&key.vhost, &Destination::Queue(Arc::clone(&key.name)));
            bindings.into_iter().flatten().any(|def| def.source.starts_with(MESH_PREFIX))
        };
        self.queues.iter().filter(|(_, key)| is_bound(key)).map(|(id, _)| *id).collect()
    }

    /// Passes on the bindings that were added or removed at federated exchanges.
    fn follow_bindings(&self, touched: &BTreeSet<ObjectKey>, old: View<'_>, new: View<'_>) {
        let exchanges = self.links.keys().take_while(|key| key.kind == LinkKind::Exchange);
        let is_new =
            |key: &&ObjectKey| key.kind == LinkKind::Exchange && !self.links.contains_key(key);
        for key in exchanges.chain(touched.iter().filter(is_new)) {
            // Additions come first, so that a key which stays in use is never unbound.
            for (view, other, is_added) in [(new, old, true), (old, new, false)] {
                for def in view.topology.bindings_not_in(other.topology, &key.vhost, &key.name) {
                    for slot in self.concerned(key, def) {
                        if let Some(binding) = wanted::upstream_binding(view, &slot.plan, def) {
                            slot.inputs.bindings.count(binding, is_added);
                        }
                    }
                }
            }
        }
    }

    /// The links at both ends of a binding from `exchange`.
    fn concerned(&self, exchange: &ObjectKey, def: &BindingDef) -> impl Iterator<Item = &Slot> {
        let of_queue = match &def.destination {
            Destination::Queue(name) => {
                self.links.get(&ObjectKey::new(LinkKind::Queue, &exchange.vhost, name))
            }
            Destination::Exchange(_) => None,
        };
        self.links.get(exchange).into_iter().chain(of_queue).flatten()
    }

    /// Starts, keeps, replaces and retires the links of one queue or exchange.
    fn sync(
        &mut self,
        shared: &Arc<Shared>,
        key: ObjectKey,
        view: View<'_>,
        changes: &mut Changes,
    ) {
        let mut before = self.links.remove(&key).unwrap_or_default();
        if let Some(Object::Queue(queue)) = before.first().map(|slot| &slot.plan.object) {
            self.queues.remove(&queue.id);
            changes.federated.push((queue.id, None));
        }
        let mut slots = Vec::new();
        for plan in Plan::all_of(view, &key) {
            let at = before.iter().position(|slot| slot.plan.is_same_link(&plan));
            let slot = match at.map(|at| before.swap_remove(at)) {
                Some(slot) if slot.plan.is_same(&plan) => slot,
                old => {
                    let (plan, inputs) = (Arc::new(plan), Arc::<LinkInputs>::default());
                    let (meter, old) = match old {
                        Some(Slot { meter, task, .. }) => (meter, Some(task)),
                        None => {
                            (Arc::new(plan.meter(shared)), self.retiring.remove(&plan.record_key()))
                        }
                    };
                    let task = link::spawn(shared, &plan, &inputs, &meter, old);
                    changes.started.push(Arc::clone(&inputs));
                    Slot { plan, inputs, meter, task }
                }
            };
            slot.inputs.bindings.reset(wanted::all(view, &slot.plan));
            slots.push(slot);
        }
        for Slot { plan, task, .. } in before {
            let record = Record::of(shared, &plan);
            self.retiring.insert(
                plan.record_key(),
                link::retire(shared, &plan.upstream, record, Some(task)),
            );
        }
        let Some(first) = slots.first() else { return };
        if let Object::Queue(queue) = &first.plan.object {
            let is_shared = view.rules.is_mesh_queue(&key.vhost, &queue.def);
            // A queue that stays in the mesh must not seem to leave it in between.
            changes.federated.pop_if(|(id, _)| *id == queue.id);
            changes.federated.push((
                queue.id,
                Some(if is_shared { Federated::InMesh } else { Federated::ByPolicy }),
            ));
            self.queues.insert(queue.id, key.clone());
        }
        self.links.insert(key, slots);
    }

    /// Cleans up after links that ended with a restart or a change of leader.
    fn retire_orphans(&mut self, shared: &Arc<Shared>, rules: &Rules) {
        let running: BTreeSet<SettingKey> =
            self.links.values().flatten().map(|slot| slot.plan.record_key()).collect();
        for record in Record::all(shared) {
            if !running.contains(&record.key)
                && !self.retiring.contains_key(&record.key)
                && let Some(upstream) =
                    rules.upstream(&record.key.vhost, &record.upstream, record.is_mesh)
            {
                self.retiring
                    .insert(record.key.clone(), link::retire(shared, upstream, Some(record), None));
            }
        }
    }
}

/// The queues and exchanges that `other` does not have.
fn objects_not_in(
    topology: &Topology,
    other: &Topology,
) -> impl Iterator<Item = ObjectKey> + use<> {
    let queues = topology.queues_not_in(other).into_iter();
    let queues =
        queues.map(|(vhost, queue)| ObjectKey::new(LinkKind::Queue, vhost, &queue.def.name));
    let exchanges = topology.exchanges_not_in(other).into_iter();
    let exchanges =
        exchanges.map(|(vhost, def)| ObjectKey::new(LinkKind::Exchange, vhost, &def.name));
    queues.chain(exchanges).collect::<Vec<_>>().into_iter()
}
