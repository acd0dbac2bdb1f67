//! The clients of a run, which publish and consume.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_contract::{CommandError, Credit, Event, Token};
use isthmus_model::{Delivery, Outcome, Time};
use isthmus_storage::fs::Rng;
use tokio::sync::watch;

use crate::client::{Client, Disconnected, ids, settlement, window};
use crate::cluster::Running;
use crate::node::Node;
use crate::oracle::Oracle;
use crate::protocols::{ClientEvent, Protocol, ProtocolClient};

/// The queues of all clients.
pub(crate) const QUEUES: [&str; 3] = ["work", "plain", "other"];

/// MQTT topics count as one more queue.
pub(crate) const MQTT: usize = QUEUES.len();

/// How many publishes may be unanswered on one connection.
pub(crate) const WINDOW: usize = 6;

/// The environment of a client.
#[derive(Clone)]
pub(crate) struct ClientContext {
    pub(crate) running: Running,
    pub(crate) oracle: Oracle,
    pub(crate) stop: watch::Receiver<bool>,
    /// Whether clients use real protocols; otherwise they send commands directly.
    pub(crate) uses_protocols: bool,
}

impl ClientContext {
    pub(crate) fn stops(&self) -> bool {
        *self.stop.borrow()
    }

    /// A random running node.
    pub(crate) fn some_node(&self, rng: &mut Rng) -> Option<Arc<Node>> {
        let mut running = self.running.all();
        if running.is_empty() {
            return None;
        }
        let chosen = rng.below(running.len() as u64) as usize;
        Some(running.swap_remove(chosen).1)
    }

    /// Connects to any node over AMQP, STOMP or OpenWire; `None` when the run ends.
    async fn connect_protocol_client(&self, rng: &mut Rng) -> Option<ProtocolClient> {
        let protocols = [Protocol::Amqp, Protocol::Amqp10, Protocol::Stomp, Protocol::OpenWire];
        let protocol = protocols[rng.below(protocols.len() as u64) as usize];
        while !self.stops() {
            if let Some(node) = self.some_node(rng) {
                let connected = ProtocolClient::connect(&node, protocol, rng, &self.oracle).await;
                if let Ok(client) = connected {
                    return Some(client);
                }
            }
            tokio::time::sleep(Duration::from_millis(20 + rng.below(60))).await;
        }
        None
    }

    /// Connects to the leader; `None` when the run ends.
    pub(crate) async fn connect(&self, rng: &mut Rng) -> Option<Client> {
        while !self.stops() {
            if let Some(node) = self.some_node(rng) {
                let serving = |task| node.serves(task);
                if let Ok(mut client) = Client::connect(&node.broker, serving).await
                    && declare(&mut client).await.is_ok()
                {
                    return Some(client);
                }
            }
            tokio::time::sleep(Duration::from_millis(20 + rng.below(60))).await;
        }
        None
    }
}

async fn declare(client: &mut Client) -> Result<(), Disconnected> {
    for queue in QUEUES {
        client.declare(queue).await?;
    }
    Ok(())
}

/// Publishes until the run ends.
pub(crate) async fn publisher(number: usize, context: ClientContext, mut rng: Rng) {
    while context.uses_protocols && !context.stops() {
        let Some(client) = context.connect_protocol_client(&mut rng).await else { return };
        publish_by_protocol(number, &context, &mut rng, client).await.unwrap_or_default();
    }
    while let Some(mut client) = context.connect(&mut rng).await {
        let mut asked: BTreeMap<Token, Vec<u64>> = BTreeMap::new();
        // The outcome of unanswered publishes is unknown.
        publish(number, &context, &mut rng, &mut client, &mut asked).await.unwrap_or_default();
    }
}

async fn publish(
    number: usize,
    context: &ClientContext,
    rng: &mut Rng,
    client: &mut Client,
    asked: &mut BTreeMap<Token, Vec<u64>>,
) -> Result<(), Disconnected> {
    // Reconnects from time to time.
    let mut left = 5 + rng.below(60);
    loop {
        let stops = context.stops() || left == 0;
        if stops && asked.is_empty() {
            return Ok(());
        }
        if !stops && asked.len() < WINDOW {
            left -= 1;
            let queue = rng.below(QUEUES.len() as u64) as usize;
            let token = client.token();
            let ids = context.oracle.publishing(number, queue, 1 + rng.below(4));
            asked.insert(token, ids.clone());
            client.publish(token, QUEUES[queue], &ids).await;
            if rng.chance(80) {
                tokio::time::sleep(Duration::from_millis(rng.below(120))).await;
            }
        }
        let time = Duration::from_millis(1 + rng.below(120));
        // Gives up a silent connection.
        let time = if asked.len() >= WINDOW || stops { Duration::from_secs(4) } else { time };
        match client.event(time).await? {
            Some(Event::Done { token, result }) => {
                let Some(ids) = asked.remove(&token) else { continue };
                match result {
                    Ok(_) => context.oracle.told(&ids, true),
                    Err(CommandError::NotLeader) => context.oracle.told(&ids, false),
                    Err(error) => {
                        context
                            .oracle
                            .report_violation(format!("a publish was answered with {error}"));
                    }
                }
            }
            Some(_) => {}
            None if time >= Duration::from_secs(4) => return Err(Disconnected),
            None => {}
        }
    }
}

async fn publish_by_protocol(
    number: usize,
    context: &ClientContext,
    rng: &mut Rng,
    mut client: ProtocolClient,
) -> Result<(), Disconnected> {
    client.publishes().await?;
    // Reconnects from time to time.
    let mut left = 5 + rng.below(60);
    let mut asked: BTreeSet<u64> = BTreeSet::new();
    loop {
        let stops = context.stops() || left == 0;
        if stops && asked.is_empty() {
            return Ok(());
        }
        if !stops && asked.len() < WINDOW {
            left -= 1;
            let queue = rng.below(QUEUES.len() as u64) as usize;
            for id in context.oracle.publishing(number, queue, 1 + rng.below(3)) {
                asked.insert(id);
                client.publish(queue, id).await?;
            }
            if rng.chance(80) {
                tokio::time::sleep(Duration::from_millis(rng.below(120))).await;
            }
        }
        // Gives up a silent connection.
        let waits = asked.len() >= WINDOW || stops;
        let time = Duration::from_millis(if waits { 4000 } else { 1 + rng.below(120) });
        let (ids, is_stored) = match client.hear(time).await? {
            Some(ClientEvent::Stored(ids)) => (ids, true),
            Some(ClientEvent::Refused(ids)) => (ids, false),
            Some(_) => continue,
            None if waits => return Err(Disconnected),
            None => continue,
        };
        asked.retain(|id| !ids.contains(id));
        if is_stored {
            context.oracle.confirmed_by_protocol(ids.len());
        }
        context.oracle.told(&ids, is_stored);
    }
}

async fn consume_by_protocol(
    context: &ClientContext,
    rng: &mut Rng,
    mut client: ProtocolClient,
) -> Result<(), Disconnected> {
    client.consume(rng).await?;
    let connection = context.oracle.connected();
    let mut has: Vec<(u64, u64)> = Vec::new();
    let mut left = 20 + rng.below(150);
    while left > 0 && !context.stops() {
        left -= 1;
        match client.hear(Duration::from_millis(1 + rng.below(120))).await? {
            Some(ClientEvent::Got { queue, id, redelivered, handle }) => {
                context.oracle.delivered(connection, id, queue, redelivered);
                has.push((handle, id));
            }
            Some(ClientEvent::Settled(ids)) => {
                ids.into_iter().for_each(|id| context.oracle.settled(id))
            }
            _ => {}
        }
        if !has.is_empty() && rng.chance(70) {
            let chosen = rng.below(has.len() as u64) as usize;
            let (handle, id) = has.swap_remove(chosen);
            let gives_back = rng.chance(15);
            if !gives_back {
                context.oracle.settling(id);
            }
            client.settle(handle, id, gives_back).await?;
        }
    }
    Ok(())
}

/// An unsettled message of a consumer.
struct Has {
    id: u64,
    delivery: Arc<Delivery>,
    offset: u64,
}

/// Consumes until the run ends.
pub(crate) async fn consumer(context: ClientContext, mut rng: Rng) {
    while context.uses_protocols && !context.stops() {
        let Some(client) = context.connect_protocol_client(&mut rng).await else { return };
        consume_by_protocol(&context, &mut rng, client).await.unwrap_or_default();
    }
    while let Some(mut client) = context.connect(&mut rng).await {
        consume(&context, &mut rng, &mut client).await.unwrap_or_default();
    }
}

async fn consume(
    context: &ClientContext,
    rng: &mut Rng,
    client: &mut Client,
) -> Result<(), Disconnected> {
    for (consumer, queue) in QUEUES.iter().enumerate() {
        client.consume(queue, consumer as u64, window(1 + rng.below(8) as u32)).await;
    }
    let connection = context.oracle.connected();
    let mut has: Vec<Has> = Vec::new();
    let mut asked: BTreeMap<Token, u64> = BTreeMap::new();
    let mut left = 20 + rng.below(150);
    while left > 0 && !context.stops() {
        left -= 1;
        match client.event(Duration::from_millis(1 + rng.below(120))).await? {
            Some(Event::Deliveries(deliveries)) => {
                for delivery in deliveries {
                    take(context, connection, &mut has, delivery);
                }
            }
            Some(Event::Done { token, result }) => {
                if let Some(id) = asked.remove(&token)
                    && result.is_ok()
                {
                    context.oracle.settled(id);
                }
            }
            _ => {}
        }
        if !has.is_empty() && rng.chance(70) {
            let chosen = rng.below(has.len() as u64) as usize;
            let Has { id, delivery, offset } = has.swap_remove(chosen);
            let outcome = if rng.chance(15) { Outcome::Requeue } else { Outcome::Accept };
            let token = client.token();
            if outcome == Outcome::Accept {
                context.oracle.settling(id);
                asked.insert(token, id);
            }
            client.settle(token, settlement(&delivery, offset, outcome)).await;
        }
    }
    Ok(())
}

fn take(context: &ClientContext, connection: u64, has: &mut Vec<Has>, delivery: Delivery) {
    let queue = delivery.consumer.0 as usize;
    let delivery = Arc::new(delivery);
    for (offset, id) in ids(&delivery).into_iter().enumerate() {
        context.oracle.delivered(connection, id, queue, delivery.redelivered);
        has.push(Has { id, delivery: Arc::clone(&delivery), offset: offset as u64 });
    }
}

/// Reads the content of each queue in order, without settling anything.
pub(crate) async fn queue_contents(
    context: &ClientContext,
    rng: &mut Rng,
) -> Result<Vec<Vec<u64>>, Disconnected> {
    let mut client = context.connect(rng).await.ok_or(Disconnected)?;
    let mut held = Vec::new();
    for (consumer, queue) in QUEUES.iter().enumerate() {
        held.push(contents(&mut client, queue, consumer as u64).await?);
    }
    Ok(held)
}

/// Reads the content of one queue in order. It goes back when the client disconnects.
pub(crate) async fn contents(
    client: &mut Client,
    queue: &str,
    consumer: u64,
) -> Result<Vec<u64>, Disconnected> {
    let credit = Credit::Explicit { credit: u32::MAX, drain: true, deadline: Time(0) };
    client.consume(queue, consumer, credit).await;
    let mut taken = Vec::new();
    loop {
        match client.event(Duration::from_secs(5)).await? {
            Some(Event::Deliveries(deliveries)) => {
                taken.extend(deliveries.iter().map(|delivery| (delivery.first, ids(delivery))));
            }
            Some(Event::CreditState { .. }) => break,
            Some(_) => {}
            None => return Err(Disconnected),
        }
    }
    taken.sort();
    Ok(taken.into_iter().flat_map(|(_, ids)| ids).collect())
}
