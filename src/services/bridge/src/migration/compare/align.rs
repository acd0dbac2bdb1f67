//! Makes the definitions of the broker that takes over match those of the broker in charge.
//!
//! What has been at both brokers is remembered in a persistent session. If the broker in charge lacks
//! it later, it was deleted there. So may be what only this broker had at the start, because
//! a plan is older than that; but it may be wanted too, so it is drift. What is added here later stays.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_broker::{Client, Topology};
use isthmus_model::internal::CREATED_FOR;
use isthmus_model::{CommandError, Destination, SettingKind, TopologyChange, Value, attributes};

use super::connection::OldConnection;
use super::differences::{Difference, How, Side, between, causes, tags};
use super::inventory::{Id, Inventory, Object, has_exact_arguments};
pub(in crate::migration) use super::rabbitmq::Listed;
use super::{Pair, activemq, here, rabbitmq};
use crate::context::Context;
use crate::definition::{Place, declares_stream};
use crate::end::Failure;
use crate::local::change;
use crate::migration::fingerprints::Fingerprints;
use crate::migration::survey::Management;
use crate::migration::topology;

pub(in crate::migration) const SESSION: &str = "migration/definitions";

/// The values in that session.
const AT_BOTH: u64 = 0;
const ADDED_HERE: u64 = 1;
const HERE_AT_START: u64 = 2;

/// The operator policy that a plan from RabbitMQ 3 adds.
const PLANNED_POLICY: &str = "no-default-delivery-limit";

/// It can log in only on its broker's machine.
const GUEST: &str = "guest";

/// How much is done about the definitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alignment {
    /// They are not compared.
    Skip,
    /// All are compared, and nothing is changed.
    Check,
    /// All are compared, and exchanges, queues and bindings are copied.
    Copy,
    /// The same only for exchanges, queues and bindings, and without statistics, while clients wait.
    CatchUp,
}

/// The result for one virtual host.
pub(in crate::migration) struct Aligned {
    /// What RabbitMQ has listed.
    pub(in crate::migration) listed: Option<Listed>,
    /// The differences that remain, in words.
    pub(in crate::migration) drift: Vec<String>,
    /// The queues of this broker's services, which stay here.
    pub(in crate::migration) service_queues: BTreeSet<Arc<str>>,
}

/// Changes definitions with the permissions of the migration's owner here, and of its login there.
struct Writer<'a> {
    pair: Pair<'a>,
    to: Side,
    client: Client,
    old: Option<OldConnection>,
}

impl Writer<'_> {
    /// Fails as a whole if the old broker cannot be reached.
    async fn connect(&mut self) -> Result<(), String> {
        if self.to == Side::Old && self.old.is_none() {
            let opened = OldConnection::open(self.pair.cx).await;
            self.old = Some(opened.map_err(|failure| failure.text.to_string())?);
        }
        Ok(())
    }

    async fn create(&mut self, object: (&Id, &Object)) -> Result<(), Failure> {
        match &mut self.old {
            Some(old) => old.create(object).await,
            None => {
                let Pair { vhost, .. } = self.pair;
                Ok(here::create(&self.client, vhost, object, self.pair.is_activemq()).await?)
            }
        }
    }

    /// Deletes no message, and at the old broker only bindings.
    async fn delete(&mut self, id: &Id, object: &Object) -> Result<(), Failure> {
        let request = match (&mut self.old, id, object) {
            (Some(old), _, Object::Binding(binding)) => return old.unbind(binding).await,
            (None, _, Object::Binding(binding)) => TopologyChange::Unbind(binding.clone()),
            (None, Id::Exchange(name), _) => {
                TopologyChange::DeleteExchange { name: Arc::clone(name), if_unused: true }
            }
            (None, Id::Queue(name), _) => {
                let name = Arc::clone(name);
                TopologyChange::DeleteQueue { name, if_unused: true, if_empty: true }
            }
            _ => return Ok(()),
        };
        match change(&self.client, request).await {
            // What is still in use here stays.
            Err(CommandError::Precondition(_) | CommandError::NotFound(_)) => Ok(()),
            result => Ok(result?),
        }
    }

    async fn close(&mut self) {
        if let Some(old) = self.old.take() {
            old.close().await;
        }
    }
}

/// Those of `ids` that belong to SQS, SNS, Kinesis or a SQL query.
async fn of_services(
    pair: Pair<'_>,
    client: &Client,
    topology: &Topology,
    ids: Vec<&Id>,
) -> Result<BTreeSet<Id>, CommandError> {
    let settings = pair.cx.shared.broker.settings().borrow().clone();
    let mut exchanges = BTreeSet::new();
    for kind in [SettingKind::Topic, SettingKind::DataStream] {
        let own = settings.of_kind(kind).filter(|(key, _)| *key.vhost == *pair.vhost);
        exchanges.extend(own.map(|(key, _)| Arc::clone(&key.name)));
    }
    let mut found = BTreeSet::new();
    for id in ids {
        let is_of_service = match id {
            Id::Exchange(name) => exchanges.contains(&**name),
            Id::Queue(name) => {
                let queue = match client.describe_queue(name).await {
                    Err(CommandError::NotFound(_)) => continue,
                    queue => queue?,
                };
                let destination = Destination::Queue(Arc::clone(name));
                let mut bindings =
                    topology.bindings_to(pair.vhost, &destination).into_iter().flatten();
                queue.attributes.get(attributes::CREATED).is_some()
                    || queue.arguments.get(CREATED_FOR).is_some()
                    || declares_stream(&queue.arguments)
                        && bindings.any(|it| exchanges.contains(&*it.source))
            }
            _ => false,
        };
        found.extend(is_of_service.then(|| id.clone()));
    }
    Ok(found)
}

/// The users of this broker that need no counterpart at the old one.
fn operators<'a>(
    pair: Pair<'_>,
    owner: &'a str,
    old: &Inventory,
    here: &'a Inventory,
) -> BTreeSet<&'a str> {
    let administrators = here.0.iter().filter_map(|(id, object)| match (id, object) {
        (Id::User(name), Object::Setting(user)) if !old.0.contains_key(id) => {
            (tags(user).contains("administrator") && &**name != GUEST).then_some(&**name)
        }
        _ => None,
    });
    let mut all = BTreeSet::from_iter(administrators);
    // With a local credential, the broker's own administrator is known only if there is no other.
    if all.len() > 1 || all.contains(owner) {
        all.retain(|name| *name == owner || pair.logs_in_as(name));
    }
    all.extend([owner, GUEST]);
    all
}

/// The users whose imported password is no longer the old broker's. Other hashes cannot be compared.
fn changed_passwords(pair: Pair<'_>, old: &Inventory, here: &Inventory) -> Vec<String> {
    let changed = old.0.iter().filter_map(|(id, object)| {
        let (Id::User(name), Object::Setting(theirs), Some(Object::Setting(own))) =
            (id, object, here.0.get(id))
        else {
            return None;
        };
        let is_same = |field| theirs.get(field) == own.get(field);
        let algorithm = own.get("hashing_algorithm").and_then(Value::as_str);
        let is_imported = algorithm.is_some_and(|it| it.starts_with("rabbit_"));
        let is_used =
            old.0.contains_key(&Id::Permission(Arc::clone(name))) && !pair.logs_in_as(name);
        (is_used && is_imported && is_same("hashing_algorithm") && !is_same("password_hash"))
            .then(|| format!("{id} differs in 'password'"))
    });
    changed.collect()
}

/// The differences that change what clients of `from` would get, and that copying does not remove.
fn drift_of(
    (pair, owner): (Pair<'_>, &str),
    from: Side,
    all: &[Difference],
    known: &Fingerprints,
    [old, here]: [&Inventory; 2],
) -> Vec<String> {
    let operators = operators(pair, owner, old, here);
    let matters = |Difference { id, how }: &&Difference| {
        let origin = known.get(&id.to_string());
        match how {
            How::Differs(_) => true,
            How::DeletedAt(_) => !id.is_declarable(),
            How::OnlyAt(Side::Old) => {
                from == Side::Old
                    && !id.is_declarable()
                    && !id.user().is_some_and(|it| pair.logs_in_as(it))
            }
            How::OnlyAt(Side::Here) => match id {
                // Without a binding, they get no messages.
                Id::Queue(_) | Id::Exchange(_) => false,
                Id::OperatorPolicy(name) if &**name == PLANNED_POLICY => false,
                _ if id.user().is_some_and(|it| operators.contains(it)) => false,
                _ if from == Side::Old => origin == Some(HERE_AT_START),
                _ => origin.is_none() && !id.is_declarable(),
            },
        }
    };
    let relevant = Vec::from_iter(all.iter().filter(matters).cloned());
    let mut drift = Vec::from_iter(causes(&relevant).map(Difference::describe));
    drift.extend(changed_passwords(pair, old, here));
    drift
}

/// Stores what is at both brokers now, and before a cutover, what is only here.
async fn remember(
    cx: &Context,
    from: Side,
    old: &Inventory,
    here: &Inventory,
) -> Result<(), CommandError> {
    let (mut known, client) = Fingerprints::open(&cx.shared.broker, &cx.vhost, SESSION).await?;
    let origin = if known.values().next().is_none() { HERE_AT_START } else { ADDED_HERE };
    known.keep_only(old.0.keys().chain(here.0.keys()).map(Id::to_string));
    for id in here.0.keys() {
        let name = id.to_string();
        if old.0.contains_key(id) {
            known.set(&name, Some(AT_BOTH));
        } else if from == Side::Old && known.get(&name).is_none() {
            known.set(&name, Some(origin));
        }
    }
    // It also marks that the migration has started, if nothing else does.
    known.set(SESSION, Some(AT_BOTH));
    match known.take_changes() {
        notes if notes.is_empty() => Ok(()),
        notes => client.note(notes).await.map(drop),
    }
}

async fn read_old(
    pair: Pair<'_>,
    api: &Management<'_>,
    alignment: Alignment,
) -> Result<(Inventory, Option<Listed>), String> {
    if pair.is_activemq() {
        return Ok((activemq::inventory(api).await?, None));
    }
    let listed = rabbitmq::read(api, pair.old_vhost, alignment != Alignment::CatchUp).await?;
    let mut old = rabbitmq::inventory(&listed);
    if matches!(alignment, Alignment::Check | Alignment::Copy) {
        rabbitmq::add_settings(&mut old, api, pair.old_vhost).await?;
    }
    Ok((old, Some(listed)))
}

/// Aligns the virtual host of `cx` with the broker `from`, which is in charge.
pub(in crate::migration) async fn align(
    cx: &Context,
    (api, owner): (&Management<'_>, &str),
    from: Side,
    alignment: Alignment,
) -> Result<Aligned, String> {
    let (pair, to, shown) = (Pair::of(cx), from.other(), |error: CommandError| error.to_string());
    let (mut old, listed) = read_old(pair, api, alignment).await?;
    let topology = topology(&cx.shared).await.map_err(shown)?;
    let mut here = here::inventory(&topology, pair.vhost);
    if pair.is_activemq() {
        here::keep_jms_queues(&mut here);
    } else if matches!(alignment, Alignment::Check | Alignment::Copy) {
        here::add_settings(&mut here, &cx.shared.broker.settings().borrow(), pair.vhost);
    }
    let client =
        cx.client(&Place { vhost: pair.vhost.to_owned(), user: None }).await.map_err(shown)?;
    let mut service_queues = BTreeSet::new();
    if from == Side::Here || alignment != Alignment::Skip {
        let only_here = here.0.keys().filter(|id| !old.0.contains_key(*id)).collect();
        let own = of_services(pair, &client, &topology, only_here).await.map_err(shown)?;
        here.0.retain(|id, _| !own.contains(id) && !id.parents().iter().any(|it| own.contains(it)));
        service_queues.extend(own.into_iter().filter_map(|id| match id {
            Id::Queue(name) => Some(name),
            _ => None,
        }));
    }
    if alignment == Alignment::Skip {
        return Ok(Aligned { listed, drift: Vec::new(), service_queues });
    }
    let clients = cx.shared.broker.inspect(|leader| leader.dispatcher().clients().clone()).await;
    let known = Fingerprints::read(
        &clients.ok_or_else(|| shown(CommandError::NotLeader))?,
        &cx.vhost,
        SESSION,
    );
    let all = between(&old, &here, |id| known.get(&id.to_string()) == Some(AT_BOTH));
    let mut drift = drift_of((pair, owner), from, &all, &known, [&old, &here]);

    let (source, target) = if from == Side::Old { (&old, &mut here) } else { (&here, &mut old) };
    let declarable = || all.iter().filter(|it| it.id.is_declarable());
    let missing =
        declarable().filter(|it| [How::OnlyAt(from), How::DeletedAt(to)].contains(&it.how));
    // Bindings go before their queues and exchanges.
    let deleted = declarable().filter(|it| it.how == How::DeletedAt(from)).rev();
    let changes: Vec<&Id> = deleted.chain(missing).map(|it| &it.id).collect();
    let (mut writer, mut failed) = (Writer { pair, to, client, old: None }, BTreeSet::new());
    for id in changes {
        let wanted = source.0.get(id);
        let result = match wanted {
            Some(_) if id.parents().iter().any(|it| failed.contains(it)) => continue,
            Some(Object::Binding(it)) if from == Side::Old && !has_exact_arguments(it) => {
                Err(Failure::refused("RabbitMQ does not report the types of its arguments"))
            }
            _ if alignment == Alignment::Check => continue,
            Some(object) => {
                writer.connect().await?;
                writer.create((id, object)).await
            }
            None => {
                writer.connect().await?;
                writer.delete(id, &target.0[id]).await
            }
        };
        match (result, wanted) {
            (Ok(()), Some(object)) => drop(target.0.insert(id.clone(), object.clone())),
            (Ok(()), None) => {}
            (Err(failure), _) => {
                let action = if wanted.is_some() { "copied" } else { "deleted" };
                drift.push(format!("{id} cannot be {action}: {}", failure.text));
                failed.insert(id.clone());
                writer.close().await;
            }
        }
    }
    writer.close().await;
    if alignment == Alignment::Copy {
        remember(cx, from, &old, &here).await.map_err(shown)?;
    }
    Ok(Aligned { listed, drift, service_queues })
}
