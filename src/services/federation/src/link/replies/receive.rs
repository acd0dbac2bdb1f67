//! A reply link: it consumes the replies that another member has for this one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use isthmus_bridge::Failure;
use isthmus_model::federation::{LINK_TAG, MESH_CONSUMER, Relay};
use isthmus_model::{RecordFlags, Value};

use super::address::{Address, Path};
use super::proxy::{batches_for, buffer_arguments};
use super::{prepare, routes};
use crate::amqp::{Calls, Delivery};
use crate::link::Link;
use crate::link::bindings::table_of;
use crate::link::convert::{Converter, Message};
use crate::link::forward::batches_of;
use crate::link::recent::Recent;

/// Moves replies until the link is stopped.
pub(in crate::link) async fn run(link: &Link, recent: &mut Recent) -> Result<(), Failure> {
    let (plan, queue) = (&link.plan, &link.plan.key.name);
    let set_up = async {
        let mut channel = link.channel().await?;
        channel.declare_queue(queue, 0, &buffer_arguments()).await?;
        Ok(channel)
    };
    let Some(mut channel) = link.unless_stopped(set_up).await? else { return Ok(()) };
    let converter =
        Converter::new(plan, channel.server(), link.shared.options.broker.encodings(), None);
    let arguments = table_of([(MESH_CONSUMER, Value::Bool(true))]);
    let tag = format!("{LINK_TAG}-{}", plan.cluster);
    channel.consume(queue, &tag, plan.upstream.settings.prefetch, &arguments);
    link.recover();
    while link.unless_stopped(channel.ready()).await?.is_some() {
        let (deliveries, _held) = channel.take();
        if let Some(last) = deliveries.last() {
            store(link, &converter, &deliveries, recent).await?;
            channel.acknowledge(last.tag);
        }
    }
    Ok(())
}

/// Publishes replies here, and passes on those that have a proxy here. One that is malformed,
/// unroutable or refused is dropped, because it must not hold up the replies of other clients.
async fn store(
    link: &Link,
    converter: &Converter,
    deliveries: &[Delivery],
    recent: &mut Recent,
) -> Result<(), Failure> {
    let (mut replies, mut paths) = (Vec::new(), Vec::new());
    let bytes_max = link.shared.options.message_bytes_max;
    let whole = deliveries
        .iter()
        .filter(|each| each.skipped_bytes.is_none() && each.body.len() as u64 <= bytes_max);
    let readable: Vec<_> = whole.filter_map(|each| converter.convert(each).ok()).collect();
    if let count @ 1.. = deliveries.len() - readable.len() {
        link.shared.dropped_replies.fetch_add(count as u64, Ordering::Relaxed);
        tracing::warn!(
            count,
            "dropped replies that are malformed or exceed limits.message_bytes_max"
        );
    }
    for mut reply in readable.into_iter().flatten() {
        let path = std::mem::take(&mut reply.exchange);
        let is_known = reply.redelivered && reply.id.is_some_and(|id| recent.contains(&id));
        let Some(Path { exchange, .. }) = Path::read(&path).filter(|_| !is_known) else { continue };
        reply.exchange = exchange.to_owned().into();
        // The first member has routed it by its other keys.
        reply.options.flags = reply.options.flags.without(RecordFlags::MORE_KEYS);
        replies.push(reply);
        paths.push(path);
    }
    // A reply may ask for a reply.
    prepare(link, &replies).await?;
    let all_routes = routes(link)?;
    let mut routes = all_routes.of(link).await?;
    let mut onward: BTreeMap<Arc<str>, Vec<Message<'_>>> = BTreeMap::new();
    for (reply, path) in replies.iter().zip(paths.iter().filter_map(|path| Path::read(path))) {
        let address = Address { exchange: path.exchange.into(), key: (*reply.routing_key).into() };
        match routes.use_proxy(&address) {
            None => {}
            // In a cycle, each proxy would confirm the next one for as long as requests arrive.
            Some(via) if path.has_left(&via.upstream.name) => routes.remove_proxy(&address),
            Some(via) => {
                let exchange = path.leaving(&via.cluster).into();
                let passed = Message { exchange, ..reply.clone() };
                onward.entry(Arc::clone(&via.upstream.name)).or_default().push(passed);
            }
        }
    }
    let client = routes.client.clone();
    drop(routes);
    // Relayed messages pass proxies by, like all queues of the mesh.
    let mut batches = batches_of(&Relay::MeshExchange, None, &replies);
    batches.extend(onward.iter().flat_map(|(member, replies)| batches_for(member, replies)));
    client.publish_all(&batches).await?;
    replies.iter().filter_map(|reply| reply.id).for_each(|id| recent.insert(id));
    Ok(())
}
