//! Coordinates links that share their queue and exchanges upstream.
//!
//! Their names do not contain the upstream's name, so two upstreams for one broker lead to the same
//! objects. Only a connection tells which broker an upstream is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use super::record::Record;
use crate::amqp::Server;

/// How long a cleanup waits for other links to connect for the first time.
const CONNECT_WAIT: Duration = Duration::from_secs(10);

/// The local virtual host, and the name of the objects upstream.
type Name = (Arc<str>, Arc<str>);

/// The cluster name and virtual host of an upstream broker.
type Site = (Arc<str>, Arc<str>);

fn name_of(record: &Record) -> Name {
    (Arc::clone(&record.key.vhost), Arc::clone(&record.name))
}

fn site_of(server: &Server) -> Site {
    (Arc::clone(&server.cluster), Arc::clone(&server.vhost))
}

#[derive(Default)]
struct State {
    /// Where each link last connected, by its name and a serial number.
    links: BTreeMap<(Name, u64), Option<Site>>,
    next_serial: u64,
    locked: BTreeSet<(Name, Site)>,
}

impl State {
    fn sites(&self, name: &Name) -> impl Iterator<Item = &Option<Site>> {
        self.links.range((name.clone(), 0)..=(name.clone(), u64::MAX)).map(|(_, site)| site)
    }
}

/// The upstream objects that this broker's exchange links use.
#[derive(Default)]
pub(crate) struct Sharing(watch::Sender<State>);

/// Marks a link's objects as in use until it is dropped, also while the link reconnects.
pub(super) struct Claim {
    state: watch::Sender<State>,
    key: (Name, u64),
}

/// The exclusive right to set up or delete the objects at one broker.
pub(super) struct Lock<'s> {
    state: &'s watch::Sender<State>,
    key: (Name, Site),
}

impl Sharing {
    pub(super) fn claim(&self, record: &Record) -> Claim {
        let mut key = (name_of(record), 0);
        self.0.send_modify(|state| {
            key.1 = state.next_serial;
            state.next_serial += 1;
            state.links.insert(key.clone(), None);
        });
        Claim { state: self.0.clone(), key }
    }

    /// Waits until it is known which broker each link with this name uses, or for a limited time.
    pub(super) async fn wait_for_links(&self, record: &Record) {
        let (name, mut state) = (name_of(record), self.0.subscribe());
        let connected = state.wait_for(|state| state.sites(&name).all(Option::is_some));
        drop(timeout(CONNECT_WAIT, connected).await);
    }

    pub(super) async fn lock(&self, record: &Record, server: &Server) -> Lock<'_> {
        let (key, mut changes) = ((name_of(record), site_of(server)), self.0.subscribe());
        while !self.0.send_if_modified(|state| state.locked.insert(key.clone())) {
            changes.changed().await.ok();
        }
        Lock { state: &self.0, key }
    }
}

impl Claim {
    pub(super) fn connected_to(&self, server: &Server) {
        self.state.send_modify(|state| {
            state.links.insert(self.key.clone(), Some(site_of(server)));
        });
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.state.send_if_modified(|state| state.links.remove(&self.key).is_some());
    }
}

impl Lock<'_> {
    /// Whether a link uses the locked objects.
    pub(super) fn is_claimed(&self) -> bool {
        let (name, site) = &self.key;
        self.state.borrow().sites(name).flatten().any(|other| other == site)
    }
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        self.state.send_if_modified(|state| state.locked.remove(&self.key));
    }
}
