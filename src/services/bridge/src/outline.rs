//! The few facts about each bridge that history and the flow map need.

use std::sync::Arc;

use isthmus_api::bridges::BridgeReading;
use isthmus_model::Destination;

use crate::definition::{Input, Output};
use crate::stored::{Key, Owner};
use crate::supervisor::Bridges;

/// The kind of an end, and its virtual host and queue or exchange if it is a fixed place in this broker.
pub type End = (String, Option<(String, Destination)>);

impl Bridges {
    /// Every bridge. No definition is parsed for this.
    pub fn readings(&self) -> Vec<BridgeReading> {
        self.each_meter(|key, meter| {
            let stats = meter.lock();
            let failure = stats.failures.iter().flatten().next();
            BridgeReading {
                vhost: Arc::clone(&key.vhost),
                name: Arc::clone(&key.name),
                state: failure.map_or(stats.state, |failure| failure.state),
                forwarded: stats.counts.forwarded,
                backlog: stats.backlog,
                in_flight: stats.in_flight,
            }
        })
    }

    /// The source and the destination of a bridge. `None` if its definition is invalid, or if it has no
    /// owner: then nobody has checked what it may read.
    pub fn ends(&self, vhost: &str, name: &str) -> Option<[End; 2]> {
        let plan = self.shared.plan(&Key::new(vhost, name));
        let plan = plan.filter(|plan| plan.owner != Owner::Nobody)?;
        let definition = self.shared.config.read(vhost, name, &plan.value).ok()?;
        let source = match &definition.input {
            Input::Local(place, from) => {
                Some((place.vhost.clone(), Destination::Queue(from.queue.name.as_str().into())))
            }
            Input::SuperStream(place, from) => {
                Some((place.vhost.clone(), Destination::Exchange(from.name.as_str().into())))
            }
            _ => None,
        };
        let destination = match &definition.output {
            Output::Local(place, Some(queue)) => {
                Some((place.vhost.clone(), Destination::Queue(queue.name.as_str().into())))
            }
            Output::Local(place, None) => {
                let exchange = definition.changes.fixed_exchange().unwrap_or_default();
                Some((place.vhost.clone(), Destination::Exchange(exchange.into())))
            }
            _ => None,
        };
        let kind = |key| definition.shown(key).unwrap_or_default().to_owned();
        Some([(kind("src-protocol"), source), (kind("dest-protocol"), destination)])
    }
}
