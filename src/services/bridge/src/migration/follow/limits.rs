//! Keeps moves from using up the old broker's connections, which would lock applications out.

use std::sync::Arc;

use isthmus_api::migrations::OldClientRole;
use serde_json::Value as Json;

use super::stored::Migration;
use crate::migration::names;
use crate::migration::survey::{Connector, Management, rabbitmq};
use crate::stored::Key;

/// One in this many connections stays free for deployments.
const SPARE_ONE_IN: u64 = 10;

/// A limit on the connections to the old broker.
#[derive(Clone)]
pub(super) struct ConnectionLimit {
    /// What has it, in words.
    holder: String,
    /// `None` if it applies to all virtual hosts.
    vhost: Option<Arc<str>>,
    max: u64,
    applications: u64,
    /// The most connections that the moves counted so far can have.
    moves: u64,
}

impl ConnectionLimit {
    fn applies_to(&self, key: &Key) -> bool {
        self.vhost.as_ref().is_none_or(|vhost| *vhost == key.vhost)
    }

    /// Why so many `more` connections of moves do not fit.
    fn refusal(&self, more: u64) -> Option<String> {
        let ConnectionLimit { holder, max, applications, .. } = self;
        let (moves, spare) = (self.moves + more, max.div_ceil(SPARE_ONE_IN));
        (moves + applications + spare > *max).then(|| {
            format!(
                "the moves need up to {moves} connections, but {holder} at the old broker has a \
                 connection limit of {max}, of which applications use {applications} and {spare} \
                 stay free; raise the limit"
            )
        })
    }
}

/// Counts moves against the limits.
pub(super) struct Budget {
    limits: Vec<ConnectionLimit>,
    is_activemq: bool,
}

impl Budget {
    pub(super) fn new(migration: &Migration, limits: &[ConnectionLimit]) -> Budget {
        Budget { limits: limits.to_vec(), is_activemq: migration.is_activemq }
    }

    /// A topic is forwarded in both directions, and RabbitMQ may be read over both AMQP versions.
    fn connections(&self, key: &Key) -> u64 {
        if self.is_activemq && !key.name.starts_with(names::TOPIC) { 1 } else { 2 }
    }

    pub(super) fn add(&mut self, key: &Key) {
        let more = self.connections(key);
        for limit in self.limits.iter_mut().filter(|it| it.applies_to(key)) {
            limit.moves += more;
        }
    }

    /// Adds a move if it fits, or says why it does not.
    pub(super) fn admit(&mut self, key: &Key) -> Result<(), String> {
        let mut limits = self.limits.iter().filter(|it| it.applies_to(key));
        if let Some(refusal) = limits.find_map(|it| it.refusal(self.connections(key))) {
            return Err(refusal);
        }
        self.add(key);
        Ok(())
    }

    /// Why the added moves do not fit.
    pub(super) fn refusal(&self) -> Option<String> {
        self.limits.iter().filter(|it| it.moves > 0).find_map(|it| it.refusal(0))
    }
}

/// The limits of the virtual hosts, and of the moves' user, and why some could not be read.
pub(super) async fn of_rabbitmq(
    migration: &Migration,
    api: &Management<'_>,
) -> (Vec<ConnectionLimit>, Option<String>) {
    let mut problem = None;
    let mut or_none = |listed: Result<Vec<Json>, String>| {
        listed.map_err(|error| problem = Some(error)).unwrap_or_default()
    };
    let (vhosts, users) =
        tokio::join!(rabbitmq::list(api, "vhost-limits"), rabbitmq::list(api, "user-limits"));
    let (vhosts, users) = (or_none(vhosts), or_none(users));
    let user = migration.old_user();
    let users = users.iter().filter(|it| it["user"] == user.as_str()).map(|it| ("user", it));
    // A negative number is no limit.
    let limits: Vec<_> = (vhosts.iter().map(|it| ("vhost", it)).chain(users))
        .filter_map(|(kind, it)| {
            Some((kind, it[kind].as_str()?, it["value"]["max-connections"].as_u64()?))
        })
        .collect();
    if limits.is_empty() {
        return (Vec::new(), problem);
    }
    let mut connections =
        or_none(rabbitmq::list(api, "connections?columns=vhost,user,client_properties").await);
    connections.retain(|it| rabbitmq::client(OldClientRole::Publisher, it).is_some());
    let limit = |(kind, name, max): (&str, &str, u64)| ConnectionLimit {
        holder: format!("{kind} '{name}'"),
        vhost: (kind == "vhost").then(|| name.into()),
        max,
        applications: connections.iter().filter(|it| it[kind] == name).count() as u64,
        moves: 0,
    };
    (limits.into_iter().map(limit).collect(), problem)
}

/// The limit of the connector that the moves use. Behind a port mapping, that is assumed to be the
/// first one for OpenWire.
pub(super) fn of_activemq(migration: &Migration, all: &[Connector]) -> Option<ConnectionLimit> {
    let port = migration.servers().next()?.port;
    let connector = all.iter().find(|it| it.port == Some(port)).or(all.first())?;
    Some(ConnectionLimit {
        holder: format!("connector '{}'", connector.name),
        vhost: None,
        max: connector.connections_max?,
        applications: connector.applications,
        moves: 0,
    })
}
