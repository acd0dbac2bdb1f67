//! The federation service of a broker, as the server and the management API use it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use isthmus_api::federation::FederationLink;
use isthmus_bridge::Users;
use isthmus_bridge::remote::{Dial, Itself, Trust};
use isthmus_broker::{Broker, Client, Environment, LeaderService, Peer, ServiceRunner, User};
use isthmus_contract::Description;
use isthmus_model::{CommandError, Table, Value};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::amqp::Pool;
use crate::link::{Routes, Sharing};
use crate::mesh::MeshConfig;
use crate::rules::{EXTERNAL_OWNER, OWNER, VALUE};
use crate::supervisor::{Slots, supervise};
use crate::upstream::{Settings, UPSTREAM_SET, Upstream, read_set};

/// How long a broker that stops waits for its links.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The user of links that have no owner.
pub(crate) const ITSELF: &str = "(federation)";

/// What federation needs from the server.
pub struct Options {
    /// The broker.
    pub broker: Broker,
    /// The clock and random numbers.
    pub env: Environment,
    /// The secrets that URIs may name.
    pub bridges: isthmus_bridge::Config,
    /// Opens connections.
    pub network: Box<dyn Dial>,
    /// Finds the owners of upstreams.
    pub users: Users,
    /// No message may be larger.
    pub message_bytes_max: u64,
    /// `[mesh]`, after [`MeshConfig::check`].
    pub mesh: Option<MeshConfig>,
}

/// A virtual host, and the user who acts there.
type ClientKey = (Arc<str>, Option<Arc<str>>);

/// What all links share.
pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) pool: Pool,
    pub(crate) sharing: Sharing,
    /// Set while this node leads a member of a mesh.
    pub(crate) reply_routes: Mutex<Weak<Routes>>,
    /// Counted here, because reply links are not among the listed links.
    pub(crate) dropped_replies: AtomicU64,
    clients: tokio::sync::Mutex<BTreeMap<ClientKey, Weak<Client>>>,
}

impl Shared {
    /// The session at this broker that the links of `upstream` use.
    pub(crate) async fn client(&self, upstream: &Upstream) -> Result<Arc<Client>, CommandError> {
        let key = (Arc::clone(&upstream.vhost), upstream.user.clone());
        let mut clients = self.clients.lock().await;
        if let Some(client) =
            clients.get(&key).and_then(Weak::upgrade).filter(|client| !client.is_closed())
        {
            return Ok(client);
        }
        let user: Arc<dyn User> = match &upstream.user {
            Some(name) => (self.options.users)(name),
            None => Arc::new(Itself(ITSELF.into())),
        };
        let client = Arc::new(self.connect(user, &upstream.vhost, "Federation links").await?);
        clients.retain(|_, client| client.strong_count() > 0);
        clients.insert(key, Arc::downgrade(&client));
        Ok(client)
    }

    /// Opens a session at this broker, which operators see as `name`.
    pub(crate) async fn connect(
        &self,
        user: Arc<dyn User>,
        vhost: &Arc<str>,
        name: &str,
    ) -> Result<Client, CommandError> {
        let peer = Peer::plain(([127, 0, 0, 1], 0).into());
        let client = self.options.broker.connect(user, vhost, peer, "federation").await?;
        client
            .describe(Description { client_name: Some(name.to_owned()), ..Description::default() });
        Ok(client)
    }
}

/// The federation links of a broker.
pub struct Federation {
    pub(crate) shared: Arc<Shared>,
    /// Empty where this node does not lead; `None` once the broker stops.
    pub(crate) slots: Mutex<Option<Slots>>,
}

struct Service(Arc<Federation>);

impl LeaderService for Service {
    fn name(&self) -> &'static str {
        "federation"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async {
            supervise(&self.0).await;
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        self.0.shared.options.broker.queue_notices().federation.watch(false);
        if let Some(slots) = &mut *self.0.slots.lock() {
            *slots = Slots::default();
        }
        Box::pin(std::future::ready(()))
    }
}

impl Federation {
    /// Nothing runs before [`Federation::start`].
    pub fn new(options: Options) -> Federation {
        let shared = Shared {
            options,
            pool: Pool::default(),
            sharing: Sharing::default(),
            reply_routes: Mutex::default(),
            dropped_replies: AtomicU64::new(0),
            clients: Default::default(),
        };
        Federation { shared: Arc::new(shared), slots: Mutex::new(Some(Slots::default())) }
    }

    /// Runs the links whenever this node leads and `serves` clients.
    pub fn start(self: Arc<Self>, runner: &mut ServiceRunner, serves: watch::Receiver<bool>) {
        runner.start_when(serves, Service(self));
    }

    /// Stops all links for good, after they have stored and acknowledged what is in flight.
    #[inline(never)]
    pub fn stop(&self) -> BoxFuture<'static, ()> {
        let slots = self.slots.lock().take().unwrap_or_default();
        Box::pin(async move {
            tokio::time::timeout(
                STOP_TIMEOUT,
                join_all(slots.into_tasks().map(|task| task.stop())),
            )
            .await
            .ok();
        })
    }

    /// `[mesh]`, if it is configured.
    pub fn mesh(&self) -> Option<&MeshConfig> {
        self.shared.options.mesh.as_ref()
    }

    /// All links, by virtual host, kind and name. None where this node does not lead.
    pub fn links(&self) -> Vec<FederationLink> {
        let meters = self.slots.lock().as_ref().map(Slots::meters).unwrap_or_default();
        meters.iter().map(|meter| meter.status()).collect()
    }

    /// Replies from mesh members that this node has dropped as malformed or oversized.
    pub fn dropped_replies(&self) -> u64 {
        self.shared.dropped_replies.load(Ordering::Relaxed)
    }

    /// Lets a link start again; false if there is none with this id.
    pub fn restart(&self, vhost: &str, id: &str) -> bool {
        self.slots.lock().as_mut().is_some_and(|slots| slots.restart(&self.shared, vhost, id))
    }

    /// Checks the value of an upstream, or of an upstream set, without regard to who defines it.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(component: &str, value: &Value) -> Result<(), String> {
        if component == UPSTREAM_SET {
            read_set(value).map(drop)
        } else {
            Settings::read(value).map(drop)
        }
    }

    /// The setting to store when `user` defines an upstream or an upstream set in `vhost`. The user
    /// becomes its owner, whose permissions its links have at this broker.
    ///
    /// # Errors
    /// If the value is invalid, or the user may not use a secret or a file that it names.
    pub fn parameter(
        &self,
        user: &dyn User,
        vhost: &str,
        component: &str,
        value: Value,
    ) -> Result<Table, CommandError> {
        let (field, trust) = match Trust::of(user) {
            Some(trust) if user.is_internal() => (OWNER, trust),
            Some(Trust::Administrator) => (EXTERNAL_OWNER, Trust::Administrator),
            _ => {
                let text = "an upstream needs its owner's permissions after the login has ended; \
                            log in as one of the broker's own policymakers, or as an administrator";
                return Err(CommandError::Refused(text.to_owned()));
            }
        };
        if component == UPSTREAM_SET {
            let trusts =
                |(_, keys): &(&str, &Table)| keys.get("trust-user-id") == Some(&Value::Bool(true));
            if read_set(&value).map_err(CommandError::Invalid)?.iter().any(trusts)
                && trust == Trust::Policymaker
            {
                return Err(CommandError::Refused(
                    "only administrators may set 'trust-user-id'".to_owned(),
                ));
            }
        } else {
            let settings = Settings::read(&value).map_err(CommandError::Invalid)?;
            settings
                .allow(&self.shared.options.bridges, vhost, trust)
                .map_err(CommandError::Refused)?;
        }
        let owner = Value::String(user.name().to_string());
        Ok(Table(vec![(VALUE.to_owned(), value), (field.to_owned(), owner)]))
    }
}
