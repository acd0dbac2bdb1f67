//! The proxies and the temporary bindings of this member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use isthmus_api::federation::LinkKind;
use isthmus_bridge::Failure;
use isthmus_bridge::remote::Itself;
use isthmus_broker::{Client, Topology};
use isthmus_contract::Command;
use isthmus_model::federation::{MESH, PURPOSE};
use isthmus_model::{
    BindingDef, CommandError, Destination, ExchangeDef, ExchangeKind, Table, TopologyChange,
    advisory,
};
use isthmus_pattern::Pattern;
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::address::Address;
use super::expiring::Expiring;
use super::proxy::{Proxy, declare_buffer, is_proxy};
use crate::link::bindings::{table_of, text};
use crate::link::record::mesh_name;
use crate::link::{Link, Plan};
use crate::mesh::MeshConfig;
use crate::service::ITSELF;

/// How long a proxy lasts after its last request.
const PROXY_LIFETIME: Duration = Duration::from_secs(30 * 60);

/// How long the requester's own binding may take to arrive.
const BINDING_LIFETIME: Duration = Duration::from_secs(30);

/// How long it is remembered that another member has a queue.
const ANSWER_LIFETIME: Duration = Duration::from_secs(5);

/// The same for a missing queue, which a reconnecting client may declare at any moment.
const MISSING_LIFETIME: Duration = Duration::from_millis(500);

const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Commands that share a turn of the broker.
const CHANGES_AT_ONCE: usize = 256;

/// Whether another member has a queue.
pub(super) struct Question {
    pub(super) address: Address,
    /// Set if the queue has a proxy that leads elsewhere. Then that member is asked, not the link's:
    /// either the request has taken a detour, or the client has moved.
    pub(super) proxied_to: Option<Arc<Plan>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Exclusive,
    Accessible,
    Missing,
}

/// The reply routes of each virtual host.
pub(crate) struct Routes {
    mesh_exchanges: Option<Arc<Pattern>>,
    vhosts: Mutex<BTreeMap<Arc<str>, VhostRoutes>>,
}

/// A member, and an address.
type AtMember = (Arc<str>, Address);

pub(super) struct VhostRoutes {
    /// Owns the proxies. In the links' session, replies would wait for the links' writes to the log.
    pub(super) client: Client,
    mesh_exchanges: Option<Arc<Pattern>>,
    proxies: Expiring<Address, Proxy>,
    bindings: Expiring<AtMember, ()>,
    /// The addresses for which requests from a member need no change.
    settled: Expiring<AtMember, ()>,
    logged_at: Option<Instant>,
}

impl Routes {
    pub(super) fn new(mesh: &MeshConfig) -> Routes {
        let pattern = mesh.exchanges.as_deref().and_then(|pattern| Pattern::new(pattern).ok());
        Routes { mesh_exchanges: pattern.map(Arc::new), vhosts: Mutex::default() }
    }

    /// Locks the routes of the virtual host of `link`.
    pub(super) async fn of(
        &self,
        link: &Link,
    ) -> Result<MappedMutexGuard<'_, VhostRoutes>, Failure> {
        let (mut vhosts, vhost) = (self.vhosts.lock().await, &link.plan.key.vhost);
        if vhosts.get(vhost).is_none_or(|routes| routes.client.is_closed()) {
            let user = Arc::new(Itself(ITSELF.into()));
            let client = link.shared.connect(user, vhost, "Mesh replies").await?;
            let routes = VhostRoutes {
                client,
                mesh_exchanges: self.mesh_exchanges.clone(),
                proxies: Expiring::new(),
                bindings: Expiring::new(),
                settled: Expiring::new(),
                logged_at: None,
            };
            vhosts.insert(Arc::clone(vhost), routes);
        }
        Ok(MutexGuard::map(vhosts, |all| all.get_mut(vhost).expect("it was inserted above")))
    }

    /// Removes what has expired, until it is dropped.
    pub(super) async fn expire(&self) {
        loop {
            sleep(EXPIRY_INTERVAL).await;
            for routes in self.vhosts.lock().await.values_mut() {
                routes.remove_expired().await;
            }
        }
    }
}

impl VhostRoutes {
    /// Renews the proxy of `address`, and returns the link that its replies go back by.
    pub(super) fn use_proxy(&mut self, address: &Address) -> Option<Arc<Plan>> {
        self.proxies.renew(address, Instant::now() + PROXY_LIFETIME)?.via()
    }

    pub(super) fn remove_proxy(&mut self, address: &Address) {
        self.proxies.remove(address);
    }

    /// Adds the routes for requests that `link` has brought, as far as this member can decide alone.
    pub(super) async fn add(
        &mut self,
        link: &Link,
        addresses: BTreeSet<Address>,
    ) -> Result<Vec<Question>, Failure> {
        self.remove_expired().await;
        let (vhost, member) = (&link.plan.key.vhost, &link.plan.upstream.name);
        let (mut questions, mut unknown, mut topics) = (Vec::new(), Vec::new(), Vec::new());
        for address in addresses {
            let (is_queue, exchange) = (address.is_queue(), &address.exchange);
            if !is_queue && self.mesh_exchanges.as_ref().is_some_and(|all| all.matches(exchange)) {
                topics.extend(self.missing_bindings(link, &address));
                continue;
            }
            let is_settled = self.settled.get(&(Arc::clone(member), address.clone())).is_some();
            match self.use_proxy(&address) {
                _ if is_settled => {}
                Some(via) if is_queue && via.upstream.name != *member => {
                    questions.push(Question { address, proxied_to: Some(via) });
                }
                None if is_queue || address.has_temporary_name() => unknown.push(address),
                _ => {}
            }
        }
        if unknown.is_empty() && topics.is_empty() {
            return Ok(questions);
        }
        let topology =
            link.shared.options.broker.topology().await.ok_or(CommandError::NotLeader)?;
        let is_local =
            |name: &str| topology.queue(vhost, name).is_ok_and(|own| !is_proxy(&own.def));
        unknown.retain(|address| !(address.is_queue() && is_local(&address.key)));
        topics.retain(|topic| can_bind(&topology, vhost, topic));
        // While a snapshot exists, each change copies a part of the topology.
        drop(topology);
        let (temporary, named): (Vec<_>, Vec<_>) =
            unknown.into_iter().partition(Address::has_temporary_name);
        questions.extend(named.into_iter().map(|address| Question { address, proxied_to: None }));
        self.bind(topics).await;
        self.lead_back(&link.plan, temporary).await;
        Ok(questions)
    }

    /// Adds the routes that depend on other members' answers.
    pub(super) async fn learn(&mut self, link: &Link, questions: &[Question], answers: &[Answer]) {
        let mut addresses = Vec::new();
        for (Question { address, proxied_to }, answer) in questions.iter().zip(answers) {
            let lifetime = match (proxied_to, answer) {
                (None, Answer::Exclusive) | (Some(_), Answer::Missing) => {
                    addresses.push(address.clone());
                    continue;
                }
                (None, Answer::Missing) => MISSING_LIFETIME,
                _ => ANSWER_LIFETIME,
            };
            let key = (Arc::clone(&link.plan.upstream.name), address.clone());
            self.settled.insert(key, (), Instant::now() + lifetime);
        }
        self.lead_back(&link.plan, addresses).await;
    }

    /// Lets the proxies of `addresses` lead to the member of `via`. A request whose proxy is refused is
    /// still stored: otherwise one client could stop the link.
    async fn lead_back(&mut self, via: &Arc<Plan>, mut addresses: Vec<Address>) {
        if addresses.is_empty() {
            return;
        }
        addresses.retain(|address| {
            let proxy = self.proxies.get(address).filter(|proxy| proxy.via().is_some());
            proxy.inspect(|proxy| proxy.redirect(via)).is_none()
        });
        let client = self.client.clone();
        if let Err(error) = declare_buffer(&client, via).await {
            self.warn(&error);
        }
        for some in addresses.chunks(CHANGES_AT_ONCE) {
            let created =
                join_all(some.iter().map(|address| Proxy::create(&client, address, via))).await;
            let deadline = Instant::now() + PROXY_LIFETIME;
            for (address, proxy) in some.iter().zip(created) {
                match proxy {
                    Ok(proxy) => self.proxies.insert(address.clone(), proxy, deadline),
                    Err(error) => self.warn(&error),
                }
            }
        }
    }

    /// Renews the bindings that a topic of a mesh exchange needs, and returns those that it lacks.
    fn missing_bindings(&mut self, link: &Link, topic: &Address) -> Vec<AtMember> {
        let members: Vec<Arc<str>> = match (link.plan.key.kind, &link.shared.options.mesh) {
            // A message in a queue may have come from any member.
            (LinkKind::Queue, Some(mesh)) => {
                mesh.peers().map(|(name, _)| (**name).into()).collect()
            }
            _ => vec![Arc::clone(&link.plan.upstream.name)],
        };
        let deadline = Instant::now() + BINDING_LIFETIME;
        let all = members.into_iter().map(|member| (member, topic.clone()));
        all.filter(|key| self.bindings.renew(key, deadline).is_none()).collect()
    }

    /// Binds topics to the members' queues by way of transient exchanges, so that nothing is logged
    /// and no binding outlives this leader.
    async fn bind(&mut self, topics: Vec<AtMember>) {
        let buffers: BTreeSet<Arc<str>> = topics.iter().map(buffer_of).collect();
        let mut changes = Vec::new();
        for buffer in buffers {
            let name = exchange_of(&buffer);
            changes.push(TopologyChange::DeclareExchange(ExchangeDef {
                name: Arc::clone(&name),
                kind: ExchangeKind::Fanout,
                delayed: false,
                durable: false,
                auto_delete: true,
                internal: true,
                arguments: table_of([(PURPOSE, text(MESH))]),
            }));
            changes.push(TopologyChange::Bind(BindingDef {
                source: name,
                destination: Destination::Queue(buffer),
                routing_key: "".into(),
                arguments: Table::default(),
            }));
        }
        changes.extend(topics.iter().map(binding_of).map(TopologyChange::Bind));
        self.apply(changes).await;
        let deadline = Instant::now() + BINDING_LIFETIME;
        topics.into_iter().for_each(|topic| self.bindings.insert(topic, (), deadline));
    }

    async fn remove_expired(&mut self) {
        let now = Instant::now();
        while self.settled.pop(now).is_some() {}
        while let (is_overfull, Some((address, proxy))) =
            (self.proxies.is_overfull(), self.proxies.pop(now))
        {
            // One request may have a long series of replies.
            if !is_overfull && proxy.take_use() {
                self.proxies.insert(address, proxy, now + PROXY_LIFETIME);
            }
        }
        let expired = std::iter::from_fn(|| self.bindings.pop(now));
        let changes =
            expired.map(|(topic, ())| TopologyChange::Unbind(binding_of(&topic))).collect();
        self.apply(changes).await;
    }

    async fn apply(&mut self, mut changes: Vec<TopologyChange>) {
        while !changes.is_empty() {
            let some = changes.drain(..changes.len().min(CHANGES_AT_ONCE));
            let commands: Vec<_> =
                some.map(|change| |token| Command::Topology { token, change }).collect();
            // If the session has ended, it is replaced at the next request.
            let answers = self.client.ask_all(commands).await.unwrap_or_default();
            if let Some(error) = answers.into_iter().find_map(Result::err) {
                self.warn(&error);
            }
        }
    }

    fn warn(&mut self, error: &CommandError) {
        if !error.is_temporary() && self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            self.logged_at = Some(Instant::now());
            tracing::warn!(%error, "cannot create a route for replies to another member");
        }
    }
}

/// The queue in which a member's link gets the messages of a topic's exchange.
fn buffer_of((member, topic): &AtMember) -> Arc<str> {
    mesh_name(LinkKind::Exchange, &topic.exchange, member)
}

fn exchange_of(buffer: &str) -> Arc<str> {
    format!("{buffer} R").into()
}

fn binding_of(topic: &AtMember) -> BindingDef {
    BindingDef {
        source: Arc::clone(&topic.1.exchange),
        destination: Destination::Exchange(exchange_of(&buffer_of(topic))),
        routing_key: Arc::clone(&topic.1.key),
        arguments: Table::default(),
    }
}

/// Whether the member has a link for the exchange, and a routing key says all that a binding needs.
fn can_bind(topology: &Topology, vhost: &str, topic: &AtMember) -> bool {
    use ExchangeKind::{Direct, Fanout, Topic};
    let Address { exchange, key } = &topic.1;
    topology.exchange(vhost, exchange).is_ok_and(|def| matches!(def.kind, Direct | Fanout | Topic))
        && topology.queue(vhost, &buffer_of(topic)).is_ok()
        && !advisory::is_topic(exchange, key)
}
