//! Finds the queues of an item whose messages would be destroyed if they were restored now.

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_api::trash::{TrashKind, TrashOperation};
use isthmus_broker::topology::HOLDING_PREFIX;
use isthmus_broker::{Definition, Settings, Topology, trash_record};
use isthmus_model::internal::{parking_queue, sns_archive, sns_intake, sns_outbox};
use isthmus_model::{BindingDef, Destination, SettingKey, SettingKind, Table};

use super::record::Item;
use crate::api::view::{View, spawn_blocking};
use crate::api::{Api, ApiError};

/// Why the messages of a queue stay in the trash.
#[derive(Clone, Debug)]
pub(super) enum Obstacle {
    /// Something must be created first. The item keeps its definitions for another attempt.
    Missing(String),
    /// A new object must be deleted first. The item keeps its definitions too.
    InUse(String),
    /// Their owner's name belongs to a new object, so they can only go to another queue or stream.
    Replaced(String),
}

/// By the names of the queues.
pub(super) type Obstacles = HashMap<Arc<str>, Obstacle>;

impl Api {
    /// Refuses to restore a queue before an exchange that it was bound to. Its binding would be lost,
    /// and the exchange's messages with it.
    pub(super) async fn check_exchanges_of(&self, queue: &Item) -> Result<(), ApiError> {
        let (vhost, topology) = (&queue.stored.vhost, self.view().await?.topology);
        let definitions = queue.definitions()?;
        let is_bound = |name: &str| {
            definitions
                .iter()
                .any(|it| matches!(it, Definition::Binding { def, .. } if *def.source == *name))
        };
        let (items, _) = self.trash_items().await?;
        let exchanges =
            items.iter().filter(|it| it.kind == TrashKind::Exchange && it.stored.vhost == *vhost);
        let mut names = exchanges.filter(|it| it.messages() > 0).map(|it| &*it.stored.queue);
        match names.find(|name| topology.exchange(vhost, name).is_err() && is_bound(name)) {
            None => Ok(()),
            Some(name) => Err(ApiError::Precondition(format!(
                "exchange '{name}', to which it was bound, is in the trash; restore that first, or \
                 restore to another queue"
            ))),
        }
    }

    /// Call it once the definitions that the messages need are restored.
    pub(super) async fn obstacles(&self, item: &Item) -> Result<Obstacles, ApiError> {
        let (vhost, record) = (Arc::clone(&item.stored.vhost), Arc::clone(&item.stored.record));
        let held = item.all().filter(|it| it.messages > 0);
        let held = held.filter_map(|it| it.queue.strip_prefix(HOLDING_PREFIX));
        let exchanges = Vec::from_iter(held.filter(|name| !name.is_empty()).map(str::to_owned));
        let mut deleted =
            if exchanges.is_empty() { Vec::new() } else { self.trash_items().await?.0 };
        deleted.retain(|it| {
            (&it.stored.vhost, it.operation) == (&vhost, TrashOperation::Delete)
                && it.parts.is_empty()
        });
        let (View { topology, settings, .. }, kind) = (self.view().await?, item.kind);
        spawn_blocking(move || {
            let (mut definitions, mut found) =
                (trash_record::definitions(&record), Obstacles::new());
            for definition in &definitions {
                if let Definition::Setting { key, value } = definition {
                    found.extend(of_sns(&settings, kind, key, value));
                }
            }
            // A queue that was deleted before the exchange has taken its bindings along.
            definitions.extend(deleted.iter().filter_map(|it| it.definitions().ok()).flatten());
            for name in exchanges {
                let bindings = definitions.iter().filter_map(|definition| match definition {
                    Definition::Binding { def, .. } if *def.source == *name => Some(def),
                    _ => None,
                });
                let why = why_unroutable(&topology, &vhost, &name, bindings);
                let queue = format!("{HOLDING_PREFIX}{name}").into();
                found.extend(why.map(|why| (queue, Obstacle::Missing(why))));
            }
            found
        })
        .await
    }
}

/// SNS deletes the queues that belong to no topic or subscription.
fn of_sns(
    settings: &Settings,
    kind: TrashKind,
    key: &SettingKey,
    value: &Table,
) -> Vec<(Arc<str>, Obstacle)> {
    let (queues, obstacle) = match (key.kind, settings.get(key)) {
        (SettingKind::Topic, Some(present)) if present.get("id") != value.get("id") => {
            let id = value.get("id").and_then(|id| id.as_str()).unwrap_or_default();
            let why = format!("there is a new topic named '{}'", key.name);
            (vec![sns_intake(id), sns_archive(id)], Obstacle::Replaced(why))
        }
        // Those of a virtual host are restored after the messages.
        (SettingKind::Subscription, None) if kind != TrashKind::Vhost => {
            let (topic, id) = key.name.split_once(':').unwrap_or_default();
            let (outbox, why) =
                (sns_outbox(id), format!("topic '{topic}' lacks their subscription"));
            (vec![parking_queue(&outbox).to_string(), outbox], Obstacle::Missing(why))
        }
        _ => return Vec::new(),
    };
    queues.into_iter().map(|queue| (queue.into(), obstacle.clone())).collect()
}

/// Why delayed messages might reach no queue when they are due. The exchange had `bindings`.
fn why_unroutable<'b>(
    topology: &Topology,
    vhost: &str,
    name: &str,
    mut bindings: impl Iterator<Item = &'b BindingDef>,
) -> Option<String> {
    let Some(exchange) = topology.exchange(vhost, name).ok().filter(|it| it.delayed) else {
        return Some(format!("there is no delayed exchange '{name}'"));
    };
    let missing = bindings.find_map(|binding| match &binding.destination {
        Destination::Queue(to) => topology.queue(vhost, to).is_err().then_some(("queue", to)),
        Destination::Exchange(to) => {
            topology.exchange(vhost, to).is_err().then_some(("exchange", to))
        }
    });
    if let Some((noun, to)) = missing {
        return Some(format!(
            "{noun} '{to}', which was bound to exchange '{name}', does not exist"
        ));
    }
    let has_alternate = exchange.arguments.get("alternate-exchange").is_some();
    (topology.binding_count(vhost, name) == 0 && !has_alternate)
        .then(|| format!("no queue is bound to exchange '{name}'"))
}
