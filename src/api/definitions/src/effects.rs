//! What changed policies do to the existing queues. The core decides which policy applies and what it
//! discards, so a preview cannot differ from the change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use isthmus_api::common::Object;
use isthmus_api::previews::{PolicyEffects, QueueEffect, ValueChange};
use isthmus_broker::{Effective, Leader, Policies, Policy, PolicyImpact, Room, Settings, Topology};
use isthmus_model::{
    DeathReason, QueueDef, QueueId, SettingKey, SettingKind, Table, Value, json as convert,
};

use crate::definitions::blocking;
use crate::export::SLICE;
use crate::{Definitions, Error};

/// A policy or an operator policy, and its new value; `None` deletes it.
pub type PolicyChange = (SettingKey, Option<Arc<Table>>);

/// How long the queues of a slice may occupy the engine. Adding up sizes takes time for each message.
const TURN_TIME_MAX: Duration = Duration::from_millis(1);

/// A pattern that backtracks can take a millisecond for each name.
const TIME_MAX: Duration = Duration::from_secs(10);

/// What the policies of an object say together. Of two numbers, the smaller applies.
pub fn effective_definition(settings: &Settings, vhost: &str, policies: &Effective) -> Object {
    joined(&|key| settings.get(key), vhost, policies)
}

fn joined<'t>(
    table_of: &dyn Fn(&SettingKey) -> Option<&'t Arc<Table>>,
    vhost: &str,
    policies: &Effective,
) -> Object {
    let (policy, operator) = policies.names();
    let named = [(SettingKind::Policy, policy), (SettingKind::OperatorPolicy, operator)];
    let mut joined = Object::new();
    for (kind, name) in named {
        let Some(name) = name else { continue };
        let table = table_of(&SettingKey::of_vhost(kind, vhost, &name));
        let Some(Value::Map(definition)) = table.and_then(|t| t.get("definition")) else {
            continue;
        };
        let keeps_messages =
            kind == SettingKind::OperatorPolicy && policies.operator_keeps_messages;
        for (key, value) in &definition.0 {
            if keeps_messages
                && matches!(&**key, "message-ttl" | "expires" | "delivery-limit" | "overflow")
            {
                continue;
            }
            let value = convert::json(value);
            let is_weaker = joined.get(key).is_some_and(
                |other| matches!((other.as_f64(), value.as_f64()), (Some(a), Some(b)) if a <= b),
            );
            if !is_weaker {
                joined.insert(key.clone(), value);
            }
        }
    }
    if let Some(topic) = &policies.topic
        && let Some(table) =
            table_of(&SettingKey::of_vhost(SettingKind::Policy, vhost, &topic.name))
        && let Some(Value::Map(definition)) = table.get("definition")
    {
        // Of its keys, only those about dead letters concern the queue.
        let is_set = |key: &str| {
            matches!(key.strip_prefix("dead-letter-"), Some("queue" | "expired" | "non-persistent"))
        };
        joined.retain(|key, _| key != "expiry-queue" && !is_set(key));
        let keys = definition.0.iter().filter(|(key, _)| is_set(key));
        joined.extend(keys.map(|(key, value)| (key.clone(), convert::json(value))));
    }
    joined
}

/// A queue that a change concerns, with its policies before and afterwards.
struct Concerned {
    id: QueueId,
    policies: [Effective; 2],
    effect: QueueEffect,
    /// Whether a policy skips it whose dead-letter target the user expects it to get.
    misses_target: bool,
}

impl Concerned {
    fn measure(
        self,
        leader: &Leader<'_>,
        rerouted: Option<&Topology>,
    ) -> (QueueEffect, PolicyImpact) {
        let Concerned { id, policies: [old, new], effect, misses_target } = self;
        let (dispatcher, ledger) = (leader.dispatcher(), leader.ledger());
        let mut impact = dispatcher.policy_impact(ledger, id, (&old, &new), rerouted);
        let options = dispatcher.queue_options(id);
        if misses_target
            && impact.stops_dead_lettering.is_empty()
            && options.is_some_and(|it| it.dead_letter_exchange.is_none())
        {
            impact.stops_dead_lettering.push(DeathReason::Rejected);
        }
        (effect, impact)
    }
}

/// Why a changed `policy` does not apply to a queue that it names, although no other one overrides it.
fn why_skipped(key: &SettingKey, policy: &Policy, def: &QueueDef) -> String {
    let name = &key.name;
    match policy.unsupported_key(def) {
        Some("delivery-limit") => format!(
            "policy '{name}' has delivery-limit, which applies to classic queues only if apply-to \
             is classic_queues"
        ),
        Some(key) => format!("policy '{name}' has {key}, which its queue type does not support"),
        None if def.is_stream() => format!("policy '{name}' has a key that streams do not support"),
        None => format!("policy '{name}' skips internal queues and its own dead-letter queues"),
    }
}

/// Whether a policy's definition names a target for dead letters.
fn has_target(has_key: impl Fn(&str) -> bool) -> bool {
    ["dead-letter-exchange", "dead-letter-queue"].into_iter().any(has_key)
}

/// What applies after the changes.
struct After {
    policies: Policies,
    /// Only if alternate exchanges change.
    rerouted: Option<Arc<Topology>>,
}

fn check_time(deadline: Instant) -> Result<(), Error> {
    let why = "matching the patterns against all names takes too long; patterns without \
               look-around and back-references are faster";
    if Instant::now() > deadline { Err(Error::Invalid(why.to_owned())) } else { Ok(()) }
}

fn concerned(
    (topology, settings, before): (&Topology, &Settings, &Policies),
    mut changes: BTreeMap<SettingKey, Option<Arc<Table>>>,
) -> Result<(Vec<Concerned>, After), Error> {
    let deadline = Instant::now() + TIME_MAX;
    changes.retain(|key, table| settings.get(key) != table.as_ref());
    let (mut after, mut new) = (before.clone(), Vec::new());
    for (key, table) in &changes {
        after.set(key, table.as_ref());
        if let Some(policy) = table.as_ref().and_then(|it| Policy::parse(key.kind, it).ok()) {
            let mut alone = before.emptied();
            alone.set(key, table.as_ref());
            new.push((key, policy, alone));
        }
    }
    let table_after = |key: &SettingKey| changes.get(key).map_or(settings.get(key), Option::as_ref);
    let (mut all, mut rerouted) = (Vec::new(), None);
    for vhost in BTreeSet::from_iter(changes.keys().map(|key| &key.vhost)) {
        let mut is_rerouted = false;
        for exchange in topology.exchanges(vhost).unwrap_or_default() {
            check_time(deadline)?;
            let [old, new] = [before, &after].map(|all| all.of_exchange(vhost, &exchange.name));
            if old.alternate_exchange() != new.alternate_exchange() {
                is_rerouted = true;
                let changed = rerouted.get_or_insert_with(|| topology.clone());
                changed.set_policy_alternate(vhost, &exchange.name, new.alternate_exchange());
            }
        }
        for queue in topology.queues(vhost).unwrap_or_default() {
            check_time(deadline)?;
            let def = &*queue.def;
            let policies = [before, &after].map(|all| all.of_queue(vhost, def));
            let skipping = new.iter().find(|(key, policy, alone)| {
                key.vhost == *vhost
                    && policy.names_queue(def)
                    && !alone.of_queue(vhost, def).are_any()
            });
            let definition = joined(&table_after, vhost, &policies[1]);
            let misses_target = skipping.is_some_and(|(key, policy, _)| {
                let skipped = table_after(key).and_then(|table| table.get("definition"));
                matches!(skipped, Some(Value::Map(it)) if has_target(|key| it.get(key).is_some()))
                    && policy.unsupported_key(def).is_some()
                    && !def.is_stream()
                    && !has_target(|key| definition.contains_key(key))
            });
            let keys = ValueChange::between(
                &effective_definition(settings, vhost, &policies[0]),
                &definition,
            );
            let may_be_rerouted =
                is_rerouted && policies[1].options(def).dead_letter_exchange.is_some();
            if keys.is_empty() && skipping.is_none() && !may_be_rerouted {
                continue;
            }
            let [old, new] = policies.each_ref().map(Effective::names);
            let replaced = [(old.0, new.0), (old.1, new.1)].into_iter();
            let mut replaced = replaced.filter(|(old, new)| old != new).filter_map(|it| it.0);
            let effect = QueueEffect {
                vhost: vhost.to_string(),
                name: def.name.to_string(),
                replaced_policy: replaced.next().map(|name| name.to_string()),
                keys,
                skipped_because: skipping.map(|(key, policy, _)| why_skipped(key, policy, def)),
                ..QueueEffect::default()
            };
            all.push(Concerned { id: queue.id, policies, effect, misses_target });
        }
    }
    Ok((all, After { policies: after, rerouted: rerouted.map(Arc::new) }))
}

/// The room and the messages of dead-letter targets, by virtual host and name.
type Rooms = BTreeMap<(String, Arc<str>), (Room, u64)>;

/// Counts what a queue loses. Its dead letters use up `rooms`, which other queues may share.
fn with_impact(mut effect: QueueEffect, impact: &PolicyImpact, rooms: &mut Rooms) -> QueueEffect {
    let over_limit = if effect.keys.is_empty() { 0 } else { impact.over_limit };
    effect.at_risk = impact.at_risk;
    effect.stops_dead_lettering =
        impact.stops_dead_lettering.iter().map(|reason| reason.name().to_owned()).collect();
    if impact.targets.is_empty() {
        return QueueEffect { discarded: over_limit, ..effect };
    }
    let arriving = over_limit + impact.dead_lettered_later;
    let mut kept = arriving;
    for name in &impact.targets {
        let key = (effect.vhost.clone(), Arc::clone(name));
        let Some((room, messages)) = rooms.get_mut(&key) else { continue };
        let mut fitting = arriving.min(room.messages);
        if room.bytes != u64::MAX {
            let by_size = room.bytes / impact.message_bytes.max(1);
            if by_size < fitting {
                // One large dead letter can displace any number of small messages.
                effect.at_risk += std::mem::take(messages);
                fitting = by_size;
            }
            room.bytes -= fitting * impact.message_bytes;
        }
        room.messages -= fitting;
        kept = kept.min(fitting);
    }
    // A full target refuses them or drops others, unless it dead-letters those in turn.
    effect.at_risk += arriving - kept;
    QueueEffect { dead_lettered: over_limit.min(kept), ..effect }
}

impl Definitions {
    /// What `changes` would do now. Invalid policies count as deleted, so check them first.
    ///
    /// # Errors
    /// If it takes too long, or the broker stops or no longer leads.
    pub fn policy_effects(
        &self,
        changes: Vec<PolicyChange>,
    ) -> BoxFuture<'_, Result<PolicyEffects, Error>> {
        Box::pin(async move {
            let (topology, settings) = self.snapshot().await?;
            let policies = self.inspect(|leader| leader.dispatcher().policies().clone()).await?;
            let changes = changes.into_iter().collect();
            let shared = topology.clone();
            let finding = move || concerned((&shared, &settings, &policies), changes);
            let (mut rest, after) = blocking(finding).await??;
            let mut impacts = Vec::<(QueueEffect, PolicyImpact)>::new();
            while !rest.is_empty() {
                let rerouted = after.rerouted.clone();
                let measuring = self.inspect(move |leader| {
                    let (deadline, mut measured) = (Instant::now() + TURN_TIME_MAX, Vec::new());
                    while let Some(queue) = rest.pop() {
                        measured.push(queue.measure(leader, rerouted.as_deref()));
                        if Instant::now() > deadline {
                            break;
                        }
                    }
                    (measured, rest)
                });
                let measured;
                (measured, rest) = measuring.await?;
                impacts.extend(measured);
            }
            impacts.retain(|(effect, impact)| {
                !effect.keys.is_empty()
                    || effect.skipped_because.is_some()
                    || !impact.stops_dead_lettering.is_empty()
            });
            let matching = move || (targets(&impacts, &topology, &after.policies), impacts);
            let ((mut rest, impacts), mut rooms) = (blocking(matching).await?, Rooms::new());
            while !rest.is_empty() {
                let slice = rest.split_off(rest.len().saturating_sub(SLICE));
                let measured = self.inspect(move |leader| {
                    let measure = |(vhost, name, policies): Target| {
                        let room = leader.dispatcher().room_under(&vhost, &name, &policies);
                        let status = leader.dispatcher().queue_status(&vhost, &name);
                        ((vhost, name), (room, status.map_or(0, |(_, stats)| stats.ready)))
                    };
                    Vec::from_iter(slice.into_iter().map(measure))
                });
                rooms.extend(measured.await?);
            }
            blocking(move || {
                let each = impacts.into_iter();
                PolicyEffects::of(each.map(|(one, it)| with_impact(one, &it, &mut rooms)).collect())
            })
            .await
        })
    }
}

/// A queue that gets dead letters: its virtual host, its name and its policies after the change.
type Target = (String, Arc<str>, Effective);

fn targets(
    impacts: &[(QueueEffect, PolicyImpact)],
    topology: &Topology,
    after: &Policies,
) -> Vec<Target> {
    let mut names = BTreeSet::new();
    for (effect, impact) in impacts {
        if impact.over_limit + impact.dead_lettered_later > 0 {
            names.extend(impact.targets.iter().map(|name| (&effect.vhost, name)));
        }
    }
    let target = |(vhost, name): (&String, &Arc<str>)| {
        let policies = match topology.queue(vhost, name) {
            Ok(queue) => after.of_queue(vhost, &queue.def),
            Err(_) => after.of_new_queue(vhost, name),
        };
        (vhost.clone(), Arc::clone(name), policies)
    };
    names.into_iter().map(target).collect()
}
