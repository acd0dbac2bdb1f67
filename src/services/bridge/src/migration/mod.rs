//! Moves: the bridges of `isthmus migrate`.
//!
//! A move has the bridge `move.NAME` from the old broker, and after a rollback `rollback.NAME` in the
//! other direction. They are ordinary bridges with the key `migration`, and all that is stored of it.
//! `old_broker` gives the same means to the coordinator, which migrates a whole broker.

mod actions;
pub(crate) mod address;
pub(crate) mod compare;
mod definitions;
pub(crate) mod fingerprints;
mod finished;
mod hazards;
pub(crate) mod import;
pub(crate) mod itself;
mod leftovers;
pub(crate) mod losses;
mod message_ids;
pub mod old_broker;
pub(crate) mod rehearsal;
pub(crate) mod replaced;
pub(crate) mod requests;
mod retained;
mod start;
mod status;
mod subscribers;
pub(crate) mod survey;
mod switch_off;
pub(crate) mod tally;
mod terms;
pub(crate) mod to_sqs;
pub(crate) mod topics;
mod warnings;

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_api::migrations::MoveKind as Kind;
use isthmus_broker::Topology;
use isthmus_model::CommandError;

use self::survey::Product;
use crate::definition::{Definition, Input, JmsSource, Output, Uri, stream_argument};
use crate::message::hash;
use crate::meter::Meter;
use crate::stored::{Key, Plan};
use crate::supervisor::{Bridges, Shared};

/// How the names of moves begin, unless they are those of queues or MQTT topic filters.
mod names {
    pub(super) const TOPIC: &str = "topic://";
    /// The durable subscriptions of a JMS client id.
    pub(super) const CLIENT: &str = "client://";
    pub(super) const SCHEDULER: &str = "scheduler://";
}

/// Longer names are shortened in the name of a bridge.
const NAME_BYTES_MAX: usize = 170;

/// One direction of a move.
struct Leg {
    key: Key,
    plan: Plan,
    definition: Definition,
    meter: Arc<Meter>,
}

/// A forward bridge, and its rollback bridge if there is one.
struct Move {
    name: String,
    forward: Leg,
    back: Option<Leg>,
}

fn bridge_name(name: &str, is_rollback: bool) -> String {
    let prefix = if is_rollback { "rollback" } else { "move" };
    if name.len() <= NAME_BYTES_MAX {
        return format!("{prefix}.{name}");
    }
    let start = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
    format!("{prefix}.{start}.{:016x}", hash(&[name.as_bytes()]) >> 64)
}

async fn topology(shared: &Shared) -> Result<Topology, CommandError> {
    let copy = shared.broker.inspect(|leader| leader.dispatcher().topology().clone());
    copy.await.ok_or(CommandError::NotLeader)
}

impl Leg {
    fn is_running(&self) -> bool {
        self.plan.mode.moves_messages()
    }
}

impl Move {
    fn kind(&self) -> Kind {
        match &self.forward.definition.input {
            Input::OpenWire(_, JmsSource::Jobs(_)) => Kind::Scheduled,
            Input::OpenWire(_, JmsSource::Subscriptions { .. }) => Kind::Subscriptions,
            Input::Amqp091(_, from) if stream_argument(&from.arguments).is_some() => Kind::Stream,
            input if input.subscribes() => Kind::Topic,
            _ => Kind::Queue,
        }
    }

    fn topics(&self) -> Vec<String> {
        topics::of(&self.forward.definition.input)
    }

    fn is_prepared(&self) -> bool {
        self.forward.plan.is_prepared()
    }

    /// The bridge back, while it runs.
    fn rollback(&self) -> Option<&Leg> {
        self.back.as_ref().filter(|back| back.is_running())
    }

    /// The old broker's management API, if the move has one.
    fn management(&self) -> Option<(&Uri, Product<'_>)> {
        let definition = &self.forward.definition;
        let product = match &definition.input {
            Input::OpenWire(..) => Product::ActiveMq,
            Input::Amqp091(uris, _) => Product::RabbitMq(uris.first()?.vhost()),
            _ => return None,
        };
        Some((definition.migration.as_ref()?.management.as_ref()?, product))
    }

    /// The queues of this broker that it fills.
    fn local_queues(&self) -> Vec<&str> {
        match (&self.forward.definition.input, &self.forward.definition.output) {
            (Input::OpenWire(_, JmsSource::Subscriptions { consumers, .. }), _) => {
                consumers.iter().filter_map(|(_, queue)| queue.as_deref()).collect()
            }
            (_, Output::Local(_, Some(queue))) => vec![&queue.name],
            _ => Vec::new(),
        }
    }
}

impl Bridges {
    /// All moves, or those with this virtual host and name. A bridge back without its bridge
    /// forward is none.
    fn moves(&self, vhost: Option<&str>, name: Option<&str>) -> Vec<Move> {
        let bridges = name.map(|name| [false, true].map(|is_back| bridge_name(name, is_back)));
        let (mut moves, mut backs) = (Vec::new(), BTreeMap::new());
        let keys = vhost.zip(bridges.as_ref());
        let keys = keys.map(|(vhost, names)| names.each_ref().map(|name| Key::new(vhost, name)));
        for (key, plan, meter) in self.running_only(keys.as_ref().map(|it| &it[..])) {
            if vhost.is_some_and(|vhost| *vhost != *key.vhost)
                || bridges.as_ref().is_some_and(|names| !names.iter().any(|it| **it == *key.name))
            {
                continue;
            }
            let Ok(definition) = self.shared.config.read(&key.vhost, &key.name, &plan.value) else {
                continue;
            };
            let Some(migration) = &definition.migration else { continue };
            let (name, is_back) = (migration.name.clone(), migration.is_rollback);
            let leg = Leg { key, plan, definition, meter };
            if is_back {
                backs.insert((Arc::clone(&leg.key.vhost), name), leg);
            } else {
                moves.push(Move { name, forward: leg, back: None });
            }
        }
        for each in &mut moves {
            each.back = backs.remove(&(Arc::clone(&each.forward.key.vhost), each.name.clone()));
        }
        moves
    }
}
