//! Finds the requests that a move would take to a broker from which no reply reaches their callers.
//!
//! Brokers do not report who calls which queue, so only a request's reply address shows this. Its
//! name alone does not: Celery names a queue that may not exist, and a caller may have gone.

mod here;
mod lookup;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::time::Duration;

use isthmus_broker::Receive;
use isthmus_contract::jms::{Destination, Kind};
use isthmus_model::internal::{Internal, is_direct_reply};
use isthmus_model::{AttachMode, Lifetime, Properties, QueueDef};

use self::here::{Here, is_request};
use self::lookup::{Answers, Lookup};
use super::{bridge_name, topics, topology};
use crate::context::Context;
use crate::definition::migration::{CHECKS_REPLIES, Published};
use crate::definition::{Input, Output, Uri, stream_argument};
use crate::end::{Cause, Failure};
use crate::message::Message;
use crate::rabbitmq;
use crate::stored::Key;

/// How many of the messages that wait here are checked before they go back.
const BROWSED_MAX: u32 = 100;

/// Where a move takes requests.
#[derive(Clone, Copy)]
struct Route<'a> {
    /// The old broker, which is ActiveMQ or RabbitMQ.
    uris: &'a [Uri],
    is_activemq: bool,
    is_back: bool,
}

impl Route<'_> {
    /// `None` unless `cx` is a bridge of a move whose requests are checked.
    fn of(cx: &Context) -> Option<Route<'_>> {
        let definition = &cx.definition;
        let is_back = definition.migration.as_ref().filter(|it| it.checks_replies)?.is_rollback;
        let (uris, is_activemq) = match (&definition.input, &definition.output) {
            (Input::Amqp091(_, from), _) if stream_argument(&from.arguments).is_some() => {
                return None;
            }
            (Input::Amqp091(uris, _), _) | (_, Output::Amqp091(uris, _)) => (uris, false),
            (Input::OpenWire(uris, _), _) | (_, Output::OpenWire(uris, ..)) => (uris, true),
            _ => return None,
        };
        Some(Route { uris, is_activemq, is_back })
    }

    /// What happens to the replies for `address`, and how to avoid it.
    fn harm(self, address: &Destination, is_certain: bool) -> String {
        let is_direct =
            if self.is_back { is_direct_reply(&address.key) } else { !self.is_activemq };
        // The name of a temporary destination lets anybody answer the caller.
        let place = match address.kind() {
            Kind::TemporaryQueue if is_direct => "through direct reply-to".to_owned(),
            Kind::TemporaryQueue => "in a temporary queue".to_owned(),
            Kind::TemporaryTopic => "on a temporary topic".to_owned(),
            Kind::Queue => format!("in queue '{}'", address.key),
            Kind::Topic => format!("on '{}'", address.name()),
        };
        let harm = match self.is_back {
            true => {
                "here, which consumers at the old broker cannot reach; connect the callers and the \
                 queue's consumers to the same broker"
            }
            false => {
                "at the old broker, which consumers here cannot reach; stop the callers, and start \
                 them here after the move"
            }
        };
        let waits = if is_certain { "waits" } else { "may wait" };
        format!(
            "a caller {waits} for its reply {place} {harm}. If they need no replies, move or \
             prepare the queue with `--option {CHECKS_REPLIES}=false`"
        )
    }
}

/// Whether a running move brings the old broker's `queue` here.
fn is_queue_moved(cx: &Context, queue: &str) -> bool {
    let plan = cx.shared.plan(&Key::new(&cx.vhost, &bridge_name(queue, false)));
    plan.is_some_and(|it| it.mode.moves_messages())
}

/// Whether a running move brings the messages of ActiveMQ's `topic` here.
fn is_topic_moved(cx: &Context, topic: &str) -> bool {
    let plans = cx.shared.plans();
    let running =
        plans.iter().filter(|(key, it)| key.vhost == cx.vhost && it.mode.moves_messages());
    running
        .filter_map(|(key, plan)| cx.shared.config.read(&key.vhost, &key.name, &plan.value).ok())
        .filter(|it| it.migration.is_some() && matches!(it.input, Input::OpenWire(..)))
        .any(|it| topics::of(&it.input).iter().any(|key| topics::overlap(key, topic)))
}

fn is_buffer(queue: &QueueDef) -> bool {
    Internal::of(queue) == Some(Internal::Bridge)
}

/// Whether only one client can consume from it.
fn is_private(queue: &QueueDef) -> bool {
    matches!(queue.lifetime, Lifetime::Exclusive(_)) || Internal::of_name(&queue.name).is_some()
}

/// Decides for the reply addresses of one batch.
struct Check<'a> {
    cx: &'a Context,
    route: Route<'a>,
    here: &'a Here<'a>,
    old: Lookup<'a>,
}

impl Check<'_> {
    async fn harm(&mut self, address: &Destination) -> Result<Option<String>, Failure> {
        let is_missed = match self.route.is_back {
            true => Some(self.misses_caller_here(address).await?),
            false => self.misses_old_caller(address).await?,
        };
        Ok((is_missed != Some(false)).then(|| self.route.harm(address, is_missed.is_some())))
    }

    /// Whether a reply that is sent here would miss a caller at the old broker; `None` if that does
    /// not tell.
    async fn misses_old_caller(&mut self, address: &Destination) -> Result<Option<bool>, Failure> {
        // A temporary subscriber of a shared topic may be another caller.
        let is_for_caller =
            |it: &&QueueDef| address.kind() != Kind::Topic || is_buffer(it) || !is_private(it);
        if self.here.queues(address).iter().any(is_for_caller) {
            return Ok(Some(false));
        }
        match (self.route.is_activemq, address.kind()) {
            (true, Kind::TemporaryQueue | Kind::TemporaryTopic) => {
                self.old.has_temporary(address).await
            }
            // The reply creates the queue, and waits there.
            (true, Kind::Queue) => Ok(Some(false)),
            (true, Kind::Topic) => self.old.has_subscriber(&address.key).await,
            (false, Kind::Queue | Kind::TemporaryQueue) => {
                let is_temporary = Internal::of_name(&address.key) == Some(Internal::Temporary);
                Ok(self.old.has_queue(&address.key).await?.or((!is_temporary).then_some(false)))
            }
            // AMQP cannot ask for bindings.
            (false, Kind::Topic | Kind::TemporaryTopic) => Ok(None),
        }
    }

    /// Whether a reply that is sent at the old broker would miss a caller here.
    async fn misses_caller_here(&mut self, address: &Destination) -> Result<bool, Failure> {
        let (cx, here) = (self.cx, self.here);
        let mut queues = here.queues(address);
        queues.retain(|queue| !is_buffer(queue));
        if self.route.is_activemq && !address.is_queue() {
            let is_moved = || address.kind() == Kind::Topic && is_topic_moved(cx, &address.key);
            return Ok(!queues.is_empty() && !is_moved());
        }
        for queue in queues.into_iter().filter(|queue| !is_queue_moved(cx, &queue.name)) {
            let is_private = is_private(queue);
            // ActiveMQ creates the queue for the reply, and a later move can bring it.
            let exists = match is_private || self.route.is_activemq {
                true => None,
                false => self.old.has_queue(&queue.name).await?,
            };
            if is_private || !exists.unwrap_or(!queue.auto_delete) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Checks the reply addresses of a move's requests.
#[derive(Default)]
pub(crate) struct ReplyQueues(Answers);

impl ReplyQueues {
    /// For each of `addresses`, the harm to its caller if the request takes `route`.
    async fn harms(
        &mut self,
        cx: &Context,
        route: Route<'_>,
        here: &Here<'_>,
        addresses: &[Destination],
    ) -> Result<Vec<Option<String>>, Failure> {
        let mut check = Check { cx, route, here, old: Lookup::new(cx, route.uris, &mut self.0) };
        let mut found = HashMap::new();
        for address in addresses {
            if let Entry::Vacant(entry) = found.entry(address) {
                entry.insert(check.harm(address).await?);
            }
        }
        check.old.close().await;
        Ok(addresses.iter().map(|address| found[address].clone()).collect())
    }

    /// The reasons to dead-letter messages of `batch`, by their index. A consumer would process such
    /// a request, and its reply would be dropped as unroutable.
    pub(crate) async fn refusals(
        &mut self,
        cx: &Context,
        batch: &[Message],
    ) -> Result<HashMap<usize, String>, Failure> {
        let Some(route) = Route::of(cx) else { return Ok(HashMap::new()) };
        // An operator who redrives a request wants it processed anyway.
        let new = batch.iter().enumerate().filter(|(_, message)| !message.is_redriven);
        let mut requests: Vec<_> = new.filter(|(_, it)| is_request(&it.properties)).collect();
        // The transfers of a cutover are not stored, and their callers have been disconnected.
        if requests.is_empty() || !cx.shared.has_parameter(&cx.key()) {
            return Ok(HashMap::new());
        }
        let here = here(cx).await?;
        if !route.is_back && cx.definition.input.subscribes() {
            // Nobody here would process it, and the subscribers at the old broker have their copies.
            requests.retain(|(_, it)| {
                let queues = here.queues(&Destination::new(&it.exchange, &it.routing_key));
                !queues.into_iter().all(is_buffer)
            });
        }
        let (indexes, addresses): (Vec<_>, Vec<_>) = (requests.into_iter())
            .filter_map(|(at, it)| Some((at, here.reply_address(&it.properties)?)))
            .unzip();
        let harms = self.harms(cx, route, &here, &addresses).await;
        let harms =
            harms.map_err(|it| it.at("looking up reply queues").caused_by(Cause::Outage))?;
        Ok(indexes.into_iter().zip(harms).filter_map(|(at, harm)| Some((at, harm?))).collect())
    }
}

async fn here(cx: &Context) -> Result<Here<'_>, Failure> {
    Ok(Here { topology: topology(&cx.shared).await?, vhost: &cx.vhost })
}

/// A failure refuses nothing, because the running move checks again.
async fn first_harm(
    cx: &Context,
    route: Route<'_>,
    here: &Here<'_>,
    addresses: &[Destination],
) -> Option<String> {
    let harms = ReplyQueues::default().harms(cx, route, here, addresses).await.ok()?;
    harms.into_iter().flatten().next()
}

/// Looking at a message uses up a delivery. A move that reads in both versions of AMQP does so
/// too, and is refused for a queue that would delay the message.
fn may_look(cx: &Context) -> bool {
    let reading = cx.definition.migration.as_ref().and_then(|it| it.reading.as_ref());
    reading.is_some_and(|it| {
        it.published == Published::Auto
            && it.delivery_limit.is_none_or(|limit| limit >= rabbitmq::DEFAULT_DELIVERY_LIMIT)
    })
}

/// The harm to the caller of the first request that waits at RabbitMQ for the move `cx`.
pub(super) async fn harm_to_first(cx: &Context, is_preview: bool) -> Option<String> {
    let (route, here) = (Route::of(cx)?, &here(cx).await.ok()?);
    let known = &cx.shared.surveys.reply_addresses;
    // Repeated refusals must not take a request to its delivery limit.
    let mut address = known.lock().remove(&cx.key());
    let mut harm = first_harm(cx, route, here, address.as_slice()).await;
    if harm.is_none() && !is_preview && may_look(cx) {
        address = here.reply_address(&rabbitmq::first_properties(cx).await.ok()??);
        harm = first_harm(cx, route, here, address.as_slice()).await;
    }
    // Only a queue shows when its caller has gone.
    if let Some(address) = address.filter(|it| harm.is_some() && it.is_queue()) {
        known.lock().insert(cx.key(), address);
    }
    harm
}

/// The properties of the first messages in the local queue of the move `cx`.
async fn browse(cx: &Context) -> Option<Vec<Properties>> {
    let Output::Local(place, Some(queue)) = &cx.definition.output else { return None };
    let look =
        Receive { max: BROWSED_MAX, wait: Duration::ZERO, mode: AttachMode::Browse, lease: None };
    let messages = cx.client(place).await.ok()?.receive(&queue.name, look).await.ok()?;
    let encodings = cx.shared.broker.encodings();
    let properties = messages.iter().filter_map(|message| {
        let (batch, at) = (&message.delivery().batch, message.delivery().record as usize);
        Some(encodings.get(batch.encoding)?.properties(batch.head(&batch.records[at])))
    });
    Some(properties.collect())
}

/// The harm to the callers whose requests wait here, if the move with the bridge forward `cx` sends
/// them back.
pub(super) async fn harm_to_callers_here(cx: &Context) -> Option<String> {
    let (route, here) = (Route { is_back: true, ..Route::of(cx)? }, &here(cx).await.ok()?);
    let waiting = browse(cx).await?;
    let addresses: Vec<_> = waiting.iter().filter_map(|it| here.reply_address(it)).collect();
    first_harm(cx, route, here, &addresses).await
}
