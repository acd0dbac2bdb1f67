//! Streams as requests see them, cached so that a put or a read needs no further turn of the broker.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::{Broker, Client, Settings};
use isthmus_iam::Policy;
use isthmus_model::shards::{Shard, ShardRoutes};
use isthmus_model::{CommandError, SettingKey, SettingKind, Table};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::attributes::{Attributes, from_setting};

/// How long shards are cached if they can change without a change of the settings.
const CACHED_FOR: Duration = Duration::from_secs(1);

/// The most streams in the cache.
const CACHED_MAX: usize = 10_000;

/// A stream at one moment.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) name: Arc<str>,
    pub(crate) routes: Arc<ShardRoutes>,
    pub(crate) attributes: Attributes,
    /// See [`Attributes::policies`].
    pub(super) policies: BTreeMap<String, Policy>,
}

impl Stream {
    pub(crate) fn requests_encryption(&self) -> bool {
        self.attributes.kms_key_id.is_some()
    }

    /// When it was created, in Unix milliseconds; 0 if another protocol did that.
    pub(crate) fn created_ms(&self) -> u64 {
        let first = || self.routes.map.shards.first().map_or(0, |shard| shard.opened_ms);
        if self.attributes.created_ms > 0 { self.attributes.created_ms } else { first() }
    }
}

/// A setting as it was when a stream was read.
struct Source(SettingKey, Option<Arc<Table>>);

impl Source {
    fn is_current(&self, settings: &Settings) -> bool {
        settings.get(&self.0).map(Arc::as_ptr) == self.1.as_ref().map(Arc::as_ptr)
    }
}

struct Cached {
    stream: Arc<Stream>,
    sources: [Source; 2],
    expires: Option<Instant>,
}

#[derive(Default)]
struct Cache {
    by_vhost: HashMap<Arc<str>, HashMap<Arc<str>, Cached>>,
    len: usize,
}

/// The cache. What Kinesis changes is seen at once; partitions that other protocols bind or delete
/// within [`CACHED_FOR`].
pub(crate) struct Streams {
    settings: watch::Receiver<Settings>,
    cache: Mutex<Cache>,
}

impl Streams {
    pub(super) fn new(broker: &Broker) -> Streams {
        Streams { settings: broker.settings(), cache: Mutex::default() }
    }

    /// A stream from the cache, if it is there and still valid.
    pub(crate) fn cached(&self, vhost: &str, name: &str) -> Option<Arc<Stream>> {
        let (cache, settings) = (self.cache.lock(), self.settings.borrow());
        let Cached { stream, sources, expires } = cache.by_vhost.get(vhost)?.get(name)?;
        let is_valid = sources.iter().all(|source| source.is_current(&settings))
            && expires.is_none_or(|at| Instant::now() < at);
        is_valid.then(|| Arc::clone(stream))
    }

    /// A stream as it is now; `None` if there is none. `client` is a session in `vhost`.
    pub(crate) async fn load(
        &self,
        client: &Client,
        vhost: &Arc<str>,
        name: &str,
    ) -> Result<Option<Arc<Stream>>, CommandError> {
        // Read before the shards, so that a change in between invalidates the entry.
        let sources = [SettingKind::ShardMap, SettingKind::DataStream].map(|kind| {
            let key = SettingKey::of_vhost(kind, vhost, name);
            let value = self.settings.borrow().get(&key).cloned();
            Source(key, value)
        });
        let routes = match client.shards(name).await {
            Err(CommandError::NotFound(_)) => {
                self.forget(vhost, name);
                return Ok(None);
            }
            routes => routes?,
        };
        let is_stable = sources[0].1.is_some() && routes.map.shards.iter().all(Shard::is_open);
        let expires = (!is_stable).then(|| Instant::now() + CACHED_FOR);
        let attributes: Attributes = from_setting(sources[1].1.as_ref());
        let (name, policies) = (Arc::clone(&sources[0].0.name), attributes.policies());
        let stream = Arc::new(Stream { name: Arc::clone(&name), routes, attributes, policies });
        let mut cache = self.cache.lock();
        if cache.len >= CACHED_MAX {
            *cache = Cache::default();
        }
        let cached = Cached { stream: Arc::clone(&stream), sources, expires };
        let replaced = cache.by_vhost.entry(Arc::clone(vhost)).or_default().insert(name, cached);
        cache.len += usize::from(replaced.is_none());
        Ok(Some(stream))
    }

    /// Drops a stream from the cache.
    pub(crate) fn forget(&self, vhost: &str, name: &str) {
        let mut cache = self.cache.lock();
        let removed = cache.by_vhost.get_mut(vhost).and_then(|streams| streams.remove(name));
        cache.len -= usize::from(removed.is_some());
    }
}
