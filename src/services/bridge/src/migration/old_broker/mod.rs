//! What the coordinator of a migration can do to RabbitMQ or ActiveMQ, with the means of moves.
//!
//! `listeners` and `contents` read the old broker, and `transfer` moves one backlog. Nothing here
//! decides anything, and nothing is stored but the progress of a transfer.

mod contents;
mod listeners;
mod transfer;

use std::sync::Arc;

use isthmus_api::migrations::StartMoves;
use isthmus_api::migrations::cutover::StartMigration;
use isthmus_broker::{Entering, Limits, User};
use isthmus_model::CommandError;
use isthmus_outbound::Connector;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};

pub use self::contents::{Contents, OldConnection, OldQueue, QueueUse, Subscriber};
pub use self::listeners::Listeners;
use self::transfer::Transfers;
pub use self::transfer::{Reading, Transfer};
use super::actions::value;
use super::bridge_name;
pub use super::compare::Side;
pub use super::compare::align::Alignment;
use super::definitions::{Protocol, add};
use super::start::{invalid, prepare};
use super::survey::{Management, Survey, activemq};
use crate::context::Context;
use crate::definition::migration::{MANAGEMENT, NAME};
use crate::definition::{AMQP, HTTP, OPENWIRE, Uri};
use crate::remote::{Itself, Trust, connector_as};
use crate::stored::Key;
use crate::supervisor::Bridges;

/// The name of the move that is defined only to connect to the old broker.
const TEMPLATE: &str = "cutover";

/// The queue for the messages that a transfer cannot store unchanged.
pub const DEAD_LETTERS: &str = "bridge.migration.dead-letters";

/// The name of ActiveMQ's scheduler among its queues.
pub const SCHEDULER: &str = super::names::SCHEDULER;

/// How the old broker is reached.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Address {
    /// The scheme, host and port of its first URI.
    pub origin: String,
    /// Otherwise it is RabbitMQ.
    pub is_activemq: bool,
    /// The URIs of its nodes, with their passwords.
    pub from: Vec<String>,
    /// The URI of its management API, with its password.
    pub management: String,
    /// Where ActiveMQ moves to, and whose secrets the management URI uses.
    pub vhost: String,
    /// More keys for the bridges.
    pub options: Map<String, Json>,
}

impl Address {
    /// The address in `request`.
    ///
    /// # Errors
    /// If it is not that of a whole RabbitMQ or ActiveMQ.
    pub fn of(request: &StartMigration) -> Result<Address, CommandError> {
        if request.management.is_empty() {
            return Err(invalid("give the management URL (--management), which lists the queues"));
        }
        let mut moves = StartMoves {
            from: request.from.clone(),
            password: request.password.clone(),
            management: Some(request.management.clone()),
            management_password: request.management_password.clone(),
            ..StartMoves::default()
        };
        let is_activemq = match moves.from.first().map(|uri| Protocol::of(uri)) {
            Some(Ok(Protocol::Mqtt | Protocol::Sqs)) => {
                return Err(invalid(
                    "only RabbitMQ and ActiveMQ can be cut over; use `migrate prepare` and `migrate \
                     move`",
                ));
            }
            _ => prepare(&mut moves)? == Protocol::OpenWire,
        };
        let mut origin = None;
        for text in &moves.from {
            let uri = Uri::parse_remote(text, if is_activemq { OPENWIRE } else { AMQP });
            let uri = uri.map_err(|problem| invalid(format!("the old broker's URI {problem}")))?;
            if !is_activemq && (!uri.path.is_empty() || request.vhost.is_some()) {
                return Err(invalid(
                    "all of RabbitMQ's virtual hosts are migrated, so name none; to move one, use \
                     `migrate prepare` and `migrate move`",
                ));
            }
            origin.get_or_insert(uri.origin());
        }
        Ok(Address {
            origin: origin.unwrap_or_default(),
            is_activemq,
            from: moves.from,
            management: moves.management.unwrap_or_default(),
            vhost: request.vhost.clone().unwrap_or_else(|| "/".into()),
            options: request.options.clone(),
        })
    }

    /// Whether one of its URIs has this scheme, host and port.
    pub fn includes(&self, origin: &str) -> bool {
        self.servers().any(|uri| uri.origin() == origin)
    }

    fn servers(&self) -> impl Iterator<Item = Uri> {
        let scheme = if self.is_activemq { OPENWIRE } else { AMQP };
        self.from.iter().filter_map(move |text| Uri::parse(text, scheme).ok())
    }

    /// The URIs for a virtual host.
    fn uris(&self, vhost: &str) -> Vec<String> {
        if self.is_activemq {
            return self.from.clone();
        }
        let path = utf8_percent_encode(vhost, NON_ALPHANUMERIC);
        let with_path = |uri: &String| {
            let (server, query) = uri.split_at(uri.find('?').unwrap_or(uri.len()));
            format!("{}/{path}{query}", server.trim_end_matches('/'))
        };
        self.from.iter().map(with_path).collect()
    }

    /// The definition of the move `name` with these `ends`.
    fn keys(&self, vhost: &str, name: &str, ends: Json) -> Map<String, Json> {
        let protocol = if self.is_activemq { Protocol::OpenWire } else { Protocol::Amqp };
        let mut keys = Map::new();
        add(
            &mut keys,
            json!({
                NAME: name, MANAGEMENT: self.management, "src-protocol": protocol.name(),
                "src-uri": self.uris(vhost), "dead-letter-queue": DEAD_LETTERS,
            }),
        );
        add(&mut keys, ends);
        keys.retain(|_, value| !value.is_null());
        keys
    }
}

/// An administrator with the permissions that it could grant itself.
struct Administrator(Itself);

impl User for Administrator {
    fn name(&self) -> &Arc<str> {
        self.0.name()
    }

    fn tags(&self) -> Vec<String> {
        vec!["administrator".to_owned()]
    }

    fn is_internal(&self) -> bool {
        false
    }

    fn enter(&self, vhost: &Arc<str>) -> Entering {
        self.0.enter(vhost)
    }

    fn limits(&self, vhost: &str) -> Limits {
        self.0.limits(vhost)
    }
}

/// An old broker. It has connections only while one of its methods runs.
pub struct OldBroker {
    bridges: Arc<Bridges>,
    address: Address,
    management: Result<Uri, String>,
    /// The administrator who acts here, and whether that is a user of another backend.
    owner: (String, bool),
    transfers: Transfers,
}

impl OldBroker {
    /// At this broker, it acts as the administrator `owner`.
    pub fn new(
        bridges: Arc<Bridges>,
        address: Address,
        owner: &str,
        is_external: bool,
    ) -> OldBroker {
        let owner = (owner.to_owned(), is_external);
        let management = Uri::parse_remote(&address.management, HTTP);
        OldBroker { bridges, address, management, owner, transfers: Transfers::default() }
    }

    /// How it is reached.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// The names of the manual moves from it.
    pub fn moves(&self) -> Vec<String> {
        let mut all = self.bridges.moves(None, None);
        all.retain(|it| it.origin().is_some_and(|origin| self.address.includes(&origin)));
        all.into_iter().map(|it| it.name).collect()
    }

    /// The connector for relayed clients. It has no certificate, by which they could log in.
    ///
    /// # Errors
    /// If a file that the URI names cannot be read.
    pub fn relay_connector(&self) -> Result<Connector, String> {
        let uri = self.address.servers().next().ok_or("there is no URI")?;
        let connector =
            connector_as(&self.bridges.shared.network, Trust::Administrator, &uri, None);
        connector.map_err(|failure| failure.text.to_string())
    }

    fn user(&self) -> Result<Arc<dyn User>, String> {
        let (name, is_external) = &self.owner;
        // The tags of a user from LDAP or OAuth 2 cannot be looked up after the login.
        if !is_external
            && Trust::of(&*(self.bridges.shared.users)(name)) != Some(Trust::Administrator)
        {
            return Err(format!(
                "its owner '{name}' is no longer an administrator; start it again to take it over"
            ));
        }
        Ok(Arc::new(Administrator(Itself(name.as_str().into()))))
    }

    fn api(&self) -> Result<Management<'_>, String> {
        let uri =
            self.management.as_ref().map_err(|problem| format!("the management URI {problem}"))?;
        Management::new(&self.bridges.shared, &self.address.vhost, uri)
    }

    /// Names the management API in its error.
    fn of_api<T>(&self, result: Result<T, String>) -> Result<T, String> {
        let at = self.management.as_ref().map(Uri::to_string).unwrap_or_default();
        result.map_err(|problem| format!("the management API at {at}: {problem}"))
    }

    /// ActiveMQ as it is now.
    async fn survey(&self) -> Result<Survey, String> {
        self.of_api(activemq::survey(&self.api()?).await)
    }

    /// The context of a bridge that is not stored.
    async fn context(&self, key: &Key, keys: Map<String, Json>) -> Result<Context, String> {
        let made = self.bridges.trial(&*self.user()?, key, value(keys)).await;
        made.map_err(|error| format!("vhost '{}': {error}", key.vhost))
    }

    /// The context of a move into `vhost` that never runs.
    async fn template(&self, vhost: &str) -> Result<Context, String> {
        let source = if self.address.is_activemq { "src-address" } else { "src-queue" };
        let keys =
            self.address.keys(vhost, TEMPLATE, json!({ source: TEMPLATE, "dest-queue": TEMPLATE }));
        self.context(&Key::new(vhost, &bridge_name(TEMPLATE, false)), keys).await
    }
}
