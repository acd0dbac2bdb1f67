//! The link of an exchange: a durable queue upstream collects what is bound here.

use isthmus_bridge::Failure;
use isthmus_model::federation::{LINK_TAG, MESH_CONSUMER};
use isthmus_model::{ExchangeDef, ExchangeKind, Table, Value};

use super::backlog::BacklogWatch;
use super::bindings::{Bound, purpose, table_of, text};
use super::flow::{start_watcher, stop_watcher};
use super::forward::Forwarder;
use super::recent::Recent;
use super::record::Record;
use super::{Link, NOT_FOUND, PRECONDITION_FAILED};
use crate::amqp::{Calls, Channel};

const DURABLE: u8 = 2;
const AUTO_DELETE: u8 = 4;

/// Moves messages until the link is stopped.
pub(super) async fn run(
    link: &Link,
    def: &ExchangeDef,
    recent: &mut Recent,
) -> Result<(), Failure> {
    let record = Record::of(&link.shared, &link.plan).unwrap_or_else(|| Record::new(&link.plan));
    let set_up = async {
        let mut channel = link.channel().await?;
        let lock = link.shared.sharing.lock(&record, channel.server()).await;
        ensure_exchange(link, &mut channel, def).await?;
        let waiting = ensure_queue(link, &mut channel, &record.name).await?;
        if link.plan.upstream.is_mesh {
            start_watcher(link, &channel, &record.name, false);
        }
        let bound = Bound::replace(link, &mut channel, record.clone(), &record.name).await?;
        let forwarder = Forwarder::new(link, channel.server(), recent).await?;
        Ok((channel, lock, bound, forwarder, waiting))
    };
    let Some((mut channel, lock, bound, mut forwarder, waiting)) =
        link.unless_stopped(set_up).await?
    else {
        return Ok(());
    };
    let upstream = &link.plan.upstream;
    let tag = upstream
        .settings
        .consumer_tag
        .as_deref()
        .map_or_else(|| format!("{LINK_TAG}-{}", link.plan.cluster), str::to_owned);
    let arguments = if upstream.is_mesh {
        table_of([(MESH_CONSUMER, Value::Bool(true))])
    } else {
        Table::default()
    };
    channel.consume(&record.name, &tag, upstream.settings.prefetch, &arguments);
    if upstream.is_mesh {
        stop_watcher(link, &channel);
    }
    drop(lock);
    link.meter.update(|status| status.consuming = true);
    link.recover();
    let mut backlog = BacklogWatch::default();
    backlog.set(link, &channel, waiting);
    loop {
        tokio::select! {
            biased;
            () = link.stop.wait() => return forwarder.finish(&mut channel, &tag).await,
            () = link.inputs.bindings.changed() => bound.update(link, &channel),
            () = backlog.wait() => channel.ask_for_backlog(&record.name),
            ready = channel.ready() => {
                ready?;
                if forwarder.store(&mut channel).await? > 0 {
                    forwarder.acknowledge(&channel);
                    backlog.suspect(&channel);
                }
                backlog.follow(link, &mut channel);
            }
        }
    }
}

/// Declares the exchange upstream as it is here, unless it exists.
async fn ensure_exchange(
    link: &Link,
    channel: &mut Channel,
    def: &ExchangeDef,
) -> Result<(), Failure> {
    let name = link.plan.remote_name();
    let found = channel.look_up_exchange(name).await;
    if channel.unless(NOT_FOUND, found).await?.is_some() {
        return Ok(());
    }
    let bits =
        if def.durable { DURABLE } else { 0 } | if def.auto_delete { AUTO_DELETE } else { 0 };
    let (mut arguments, mut kind) = (def.arguments.clone(), def.kind.name());
    if def.delayed {
        arguments.merge(&table_of([("x-delayed-type", text(kind))]));
        kind = "x-delayed-message";
    }
    use ExchangeKind::{Direct, Fanout, Headers, Topic};
    if link.plan.upstream.is_mesh
        || !def.delayed && matches!(def.kind, Direct | Fanout | Headers | Topic)
    {
        return channel.declare_exchange(name, kind, bits, &arguments).await;
    }
    // RabbitMQ closes the connection if it lacks the plugin.
    link.spare_channel().await?.declare_exchange(name, kind, bits, &arguments).await
}

/// Declares the link's queue, and returns how many messages it has.
async fn ensure_queue(link: &Link, channel: &mut Channel, name: &str) -> Result<u32, Failure> {
    let mut arguments = link.plan.upstream.settings.queue_arguments.clone();
    arguments.merge(&purpose(link));
    if arguments.get("x-queue-type").and_then(Value::as_str) == Some("quorum") {
        // Lost connections would use up the default limit. RabbitMQ 3 refuses -1.
        arguments.merge(&table_of([("x-delivery-limit", Value::Int(i32::MAX.into()))]));
    }
    let declared = channel.declare_queue(name, DURABLE, &arguments).await;
    let refusal = declared.as_ref().err().cloned();
    let (messages, consumers) = match (
        channel.unless(PRECONDITION_FAILED, declared).await?,
        refusal,
    ) {
        (Some(counts), _) => counts,
        // Deleting it would lose messages.
        (None, refusal) => {
            let refusal = refusal.unwrap_or_else(|| Failure::temporary("the queue was refused"));
            let counts = channel.look_up_queue(name).await.map_err(|_| refusal.clone())?;
            tracing::warn!(
                queue = name, difference = %refusal.text(),
                "the link's queue upstream keeps its earlier arguments; to apply the new ones, delete it there when it is empty"
            );
            counts
        }
    };
    if consumers > 0 {
        // Each would get only a part of the messages.
        return Err(Failure::temporary(format!(
            "queue '{name}' upstream has another consumer: a lost connection that the upstream has not noticed yet, \
             a second upstream for the same broker, or another broker with this cluster's name"
        )));
    }
    Ok(messages)
}
