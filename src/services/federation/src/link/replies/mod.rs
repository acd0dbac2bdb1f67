//! Request and reply across the members of a mesh.
//!
//! A temporary queue exists only at its client's member. So before a link stores a request whose
//! reply-to names one, it declares a proxy: an exclusive queue of that name, to which every protocol
//! can send as usual. What arrives there moves into one transient queue for the member that the
//! request came from, which that member's reply link consumes. A reply thus retraces its request.
//!
//! A reply to a topic of a mesh exchange takes that exchange's link. The requester's binding may still
//! be on its way, so the link that stores the request binds the topic here for a short time.

mod address;
mod expiring;
mod proxy;
mod receive;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use isthmus_api::federation::LinkKind;
use isthmus_bridge::Failure;
use tokio::task::JoinSet;
use tokio::time::timeout;

pub(super) use self::address::{Address, Path};
pub(crate) use self::proxy::buffer_name as reply_buffer_name;
pub(super) use self::receive::run;
pub(crate) use self::routes::Routes;
use self::routes::{Answer, Question};
use super::convert::Message;
use super::{Inputs, Link, NOT_FOUND, Object, ObjectKey, Plan, Task};
use crate::amqp::{Calls, Channel};
use crate::service::Shared;
use crate::supervisor::View;

/// The answer to a passive declaration of another connection's exclusive queue.
const RESOURCE_LOCKED: u16 = 405;

/// Each lookup needs a channel, because a refusal closes that.
const LOOKUPS_AT_ONCE: usize = 64;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// A virtual host and a member.
type LinkKey = (Arc<str>, Arc<str>);

/// The reply links and the routes of replies, while this node leads.
#[derive(Default)]
pub(crate) struct Replies {
    links: BTreeMap<LinkKey, (Arc<Plan>, Task)>,
    /// Owns the routes.
    expiry: JoinSet<()>,
}

impl Replies {
    /// Keeps a reply link to each other member, in each virtual host of the mesh that exists.
    pub(crate) fn update(&mut self, shared: &Arc<Shared>, View { rules, topology }: View<'_>) {
        let Some(mesh) = &shared.options.mesh else { return };
        if self.expiry.is_empty() {
            let routes = Arc::new(Routes::new(mesh));
            *shared.reply_routes.lock() = Arc::downgrade(&routes);
            isthmus_tasks::restarting("reply-expiry", move || {
                let routes = Arc::clone(&routes);
                async move { routes.expire().await }
            })
            .spawn_in(&mut self.expiry);
        }
        let mut before = std::mem::take(&mut self.links);
        let vhosts = mesh.vhosts.iter().filter(|vhost| topology.queue_count(vhost).is_ok());
        let buffer = proxy::buffer_name(&rules.cluster);
        for member in vhosts.flat_map(|vhost| rules.members(vhost)) {
            let plan = Plan {
                key: ObjectKey::new(LinkKind::Queue, &member.vhost, &buffer),
                object: Object::Replies,
                upstream: Arc::clone(member),
                cluster: Arc::clone(&rules.cluster),
            };
            let key = (Arc::clone(&member.vhost), Arc::clone(&member.name));
            let link = match before.remove(&key) {
                Some(link) if link.0.is_same(&plan) => link,
                old => {
                    let (plan, inputs) = (Arc::new(plan), Arc::<Inputs>::default());
                    let (meter, old) = (Arc::new(plan.meter(shared)), old.map(|(_, task)| task));
                    inputs.start();
                    let task = super::spawn(shared, &plan, &inputs, &meter, old);
                    (plan, task)
                }
            };
            self.links.insert(key, link);
        }
    }
}

fn routes(link: &Link) -> Result<Arc<Routes>, Failure> {
    let routes = link.shared.reply_routes.lock().upgrade();
    routes.ok_or_else(|| Failure::temporary("this node no longer runs links"))
}

/// Gives the replies to `messages` a route. A mesh link calls it before it stores them.
pub(super) async fn prepare(link: &Link, messages: &[Message<'_>]) -> Result<(), Failure> {
    let encodings = link.shared.options.broker.encodings();
    let addresses: BTreeSet<Address> =
        messages.iter().filter_map(|message| Address::of_reply(encodings, message)).collect();
    if addresses.is_empty() {
        return Ok(());
    }
    // Most links never get here, and need not have room for this future.
    Box::pin(add_routes(link, addresses)).await
}

async fn add_routes(link: &Link, addresses: BTreeSet<Address>) -> Result<(), Failure> {
    let routes = routes(link)?;
    let questions = routes.of(link).await?.add(link, addresses).await?;
    // The routes are not locked while other members are asked.
    for some in questions.chunks(LOOKUPS_AT_ONCE) {
        let answers = join_all(some.iter().map(|question| ask(link, question))).await;
        let answers: Vec<Answer> = answers.into_iter().collect::<Result<_, _>>()?;
        routes.of(link).await?.learn(link, some, &answers).await;
    }
    Ok(())
}

async fn ask(link: &Link, question: &Question) -> Result<Answer, Failure> {
    let (shared, name) = (&link.shared, &*question.address.key);
    let Plan { upstream, cluster, .. } = &**question.proxied_to.as_ref().unwrap_or(&link.plan);
    let pooled = async {
        look_up(shared.pool.channel(&shared.options, upstream, cluster).await?, name).await
    };
    match timeout(LOOKUP_TIMEOUT, pooled).await {
        Ok(Ok(answer)) => Ok(answer),
        // The clients of an unreachable member have reason to move.
        _ if question.proxied_to.is_some() => Ok(Answer::Missing),
        Ok(Err(failure)) => Err(failure),
        // The shared connection is not read while its links hold too many messages.
        Err(_) => look_up(link.spare_channel().await?, name).await,
    }
}

async fn look_up(mut channel: Channel, name: &str) -> Result<Answer, Failure> {
    match (channel.look_up_queue(name).await, channel.closed_with()) {
        (Ok(_), _) => Ok(Answer::Accessible),
        (_, Some(RESOURCE_LOCKED)) => Ok(Answer::Exclusive),
        (_, Some(NOT_FOUND)) => Ok(Answer::Missing),
        // A client chooses the name, and must not be able to stop the link with it.
        (_, Some(400..500)) => Ok(Answer::Accessible),
        (Err(failure), _) => Err(failure),
    }
}
