//! Shares connections among the links of an upstream.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use isthmus_bridge::remote::Trust;
use isthmus_bridge::{Failure, State};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::channel::Channel;
use super::connection::Connection;
use super::login::connect;
use crate::service::Options;
use crate::upstream::Upstream;

/// For this long, all links take one failed connection attempt for their own.
const FAILURE_SHARED_FOR: Duration = Duration::from_millis(250);

/// The same after a refusal: repeated failed logins may lock an account.
const REFUSAL_SHARED_FOR: Duration = Duration::from_secs(3);

/// The local virtual host, the upstream's name, whether it is a member, its URIs, its trust, and
/// the revision of its secrets.
type Key = (Arc<str>, Arc<str>, bool, Vec<String>, Trust, u64);

#[derive(Default)]
struct Entry {
    connections: Vec<Weak<Connection>>,
    /// The last attempt's failure, and until when it is shared.
    failed: Option<(Failure, Instant)>,
}

/// The shared connections to upstreams.
#[derive(Default)]
pub(crate) struct Pool {
    entries: Mutex<BTreeMap<Key, Arc<tokio::sync::Mutex<Entry>>>>,
}

impl Pool {
    /// A new channel to `upstream`. `cluster` is this one's name.
    pub(crate) async fn channel(
        &self,
        options: &Options,
        upstream: &Upstream,
        cluster: &str,
    ) -> Result<Channel, Failure> {
        let Upstream { vhost, name, is_mesh, settings, trust, secrets, .. } = upstream;
        let key = (
            Arc::clone(vhost),
            Arc::clone(name),
            *is_mesh,
            settings.uris.clone(),
            trust.clone()?,
            *secrets,
        );
        let entry = self.entry(key);
        let mut entry = entry.lock().await;
        entry.connections.retain(|connection| connection.strong_count() > 0);
        let reserve =
            |connection: Arc<Connection>| Some((connection.reserve_channel()?, connection));
        let mut reserved = entry.connections.iter().filter_map(Weak::upgrade).find_map(reserve);
        if reserved.is_none() {
            if let Some((failure, _)) =
                entry.failed.as_ref().filter(|(_, until)| Instant::now() < *until)
            {
                return Err(failure.clone());
            }
            let connection = open(options, upstream, cluster).await.inspect_err(|failure| {
                let shared_for = if failure.state() == State::Refused {
                    REFUSAL_SHARED_FOR
                } else {
                    FAILURE_SHARED_FOR
                };
                entry.failed = Some((failure.clone(), Instant::now() + shared_for));
            })?;
            entry.connections.push(Arc::downgrade(&connection));
            reserved = reserve(connection);
        }
        drop(entry);
        let (number, connection) = reserved.ok_or_else(|| Failure::temporary("connection lost"))?;
        Channel::open(connection, number).await
    }

    fn entry(&self, key: Key) -> Arc<tokio::sync::Mutex<Entry>> {
        let mut entries = self.entries.lock();
        if !entries.contains_key(&key) {
            // Earlier definitions of this upstream are no longer needed.
            entries.retain(|other, _| (&other.0, &other.1, other.2) != (&key.0, &key.1, key.2));
        }
        Arc::clone(entries.entry(key).or_default())
    }

    /// A channel on a connection of its own, for a method that the server may answer by closing that.
    pub(crate) async fn spare_channel(
        options: &Options,
        upstream: &Upstream,
        cluster: &str,
    ) -> Result<Channel, Failure> {
        let connection = open(options, upstream, cluster).await?;
        let number =
            connection.reserve_channel().ok_or_else(|| Failure::temporary("connection lost"))?;
        Channel::open(connection, number).await
    }
}

async fn open(
    options: &Options,
    upstream: &Upstream,
    cluster: &str,
) -> Result<Arc<Connection>, Failure> {
    let (client, server) = connect(options, upstream, cluster).await?;
    Ok(Connection::start(client, server))
}
