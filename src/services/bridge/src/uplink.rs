//! What federation links must know about the bridges of their broker.
//!
//! An edge broker sends an exchange's messages to its hub by a bridge, and gets the hub's by a link.
//! Neither may carry back what the other has brought. `transform/loops.rs` has the bridge's part.

use std::sync::{Arc, OnceLock};

use isthmus_broker::{Broker, Settings};

use crate::config::Config;
use crate::context::vhost_mark;
use crate::definition::{Input, Output};
use crate::remote::AmqpUri;
use crate::stored;
use crate::transform::loops;

/// A bridge from an exchange of this broker to an exchange of another.
#[derive(Clone, PartialEq)]
pub struct Uplink {
    vhost: String,
    /// The bridge's own queue.
    queue: String,
    /// The origin and the virtual host of each of its URIs.
    servers: Vec<(String, String)>,
    exchange: String,
}

impl Uplink {
    /// Those among the bridges of `config` and `settings` that detect loops.
    pub fn all(config: &Config, settings: &Settings) -> Vec<Uplink> {
        let configured = config.bridges.iter().map(|it| (&*it.vhost, &*it.name, &it.value));
        let uplink = |(vhost, name, value)| {
            let definition = config.read(vhost, name, value).ok().filter(|it| it.hops > 0)?;
            let (Input::Local(place, from), Output::Amqp091(uris, None)) =
                (&definition.input, &definition.output)
            else {
                return None;
            };
            let (source, _) = from.binding.as_ref()?;
            let exchange = match &definition.changes.exchange {
                Some(template) => template.constant()?,
                None => source,
            };
            Some(Uplink {
                vhost: place.vhost.clone(),
                queue: from.queue.name.clone(),
                servers: uris.iter().map(|uri| (uri.origin(), uri.vhost().to_owned())).collect(),
                exchange: exchange.to_owned(),
            })
        };
        configured.chain(stored::parameters(settings)).filter_map(uplink).collect()
    }

    /// Whether this is the queue that it forwards.
    pub fn has_queue(&self, vhost: &str, queue: &str) -> bool {
        self.vhost == vhost && self.queue == queue
    }

    /// Whether it publishes to this exchange at an upstream's `uri`. It drops all that comes from there.
    pub fn leads_to(&self, uri: &AmqpUri, exchange: &str) -> bool {
        let vhost = uri.vhost().unwrap_or(&self.vhost);
        self.exchange == exchange && self.servers.contains(&(uri.0.origin(), vhost.to_owned()))
    }
}

/// Recognises the messages that a bridge has copied from an exchange of this virtual host.
pub struct Echoes {
    broker: Broker,
    vhost: Arc<str>,
    /// There is none until the first bridge has run.
    vhost_mark: OnceLock<String>,
}

impl Echoes {
    /// The header that lists the bridges which a message has crossed.
    pub const HEADER: &str = loops::PATH;

    /// For the messages that arrive in `vhost`.
    pub fn new(broker: &Broker, vhost: &Arc<str>) -> Echoes {
        Echoes { broker: broker.clone(), vhost: Arc::clone(vhost), vhost_mark: OnceLock::new() }
    }

    /// Whether a message with this value of [`Echoes::HEADER`] was published at this address before.
    pub fn is_echo(&self, path: &str, exchange: &str, routing_key: &str) -> bool {
        let mark = self.vhost_mark.get().or_else(|| {
            let origin = stored::origin(&self.broker.settings().borrow())?;
            Some(self.vhost_mark.get_or_init(|| vhost_mark(&origin, &self.vhost)))
        });
        mark.is_some_and(|mark| {
            loops::was_heard_at(path, [mark, &self.vhost, exchange, routing_key])
        })
    }
}
