//! Presence events in a durable queue. A consumer must be able to tell who is connected, whatever fails.

use std::collections::BTreeSet;
use std::time::Duration;

use isthmus_model::presence::EXCHANGE;
use isthmus_model::{BindingDef, Command, Credit, Destination, Event, Table, Time, TopologyChange};
use isthmus_storage::fs::Rng;
use serde_json::Value;

use crate::client::{Client, Disconnected, TIMEOUT};
use crate::oracle::Violation;
use crate::workload::ClientContext;

const QUEUE: &str = "presence";

/// Returns whether the queue was bound before the run ended.
pub(crate) async fn subscribe(context: ClientContext, mut rng: Rng) -> bool {
    while let Some(mut client) = context.connect(&mut rng).await {
        let change = TopologyChange::Bind(BindingDef {
            source: EXCHANGE.into(),
            destination: Destination::Queue(QUEUE.into()),
            routing_key: "#".into(),
            arguments: Table::default(),
        });
        if client.declare(QUEUE).await.is_ok()
            && client.ask(|token| Command::Topology { token, change }).await.is_ok()
        {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    false
}

/// Call it when all other clients have ended.
pub(crate) async fn check(context: &ClientContext, rng: &mut Rng) -> Result<(), Violation> {
    let mut problem = "the queue of presence events is not usable".to_owned();
    for _ in 0..10 {
        let Some(client) = context.connect(rng).await else { break };
        // Until its own event is committed.
        tokio::time::sleep(Duration::from_millis(300)).await;
        let Ok(events) = read(client).await else { continue };
        match connected_after(&events)? {
            1 => return Ok(()),
            count => problem = format!("presence events show {count} connections, not 1"),
        }
    }
    Err(problem)
}

async fn read(mut client: Client) -> Result<Vec<Value>, Disconnected> {
    let credit = Credit::Explicit { credit: u32::MAX, drain: true, deadline: Time(0) };
    client.consume(QUEUE, 1, credit).await;
    let mut events = Vec::new();
    loop {
        match client.event(TIMEOUT).await?.ok_or(Disconnected)? {
            Event::Deliveries(runs) => {
                for run in &runs {
                    let records = &run.batch.records[run.record as usize..][..run.len as usize];
                    let bodies = records.iter().map(|record| run.batch.body(record));
                    events.extend(bodies.map(|it| serde_json::from_slice(it).unwrap_or_default()));
                }
            }
            Event::CreditState { .. } => return Ok(events),
            _ => {}
        }
    }
}

fn connected_after(events: &[Value]) -> Result<usize, Violation> {
    let first_term = events.first().and_then(|event| event["term"].as_u64());
    let (mut term, mut connected) = (first_term, BTreeSet::new());
    for event in events {
        let (its_term, connection) = (event["term"].as_u64(), event["connection"].as_u64());
        let is_consistent = match event["event"].as_str() {
            Some("reset") => {
                connected.clear();
                std::mem::replace(&mut term, its_term) <= its_term
            }
            Some("connected") => connected.insert(connection),
            // In the first term, it may have connected before the queue was bound.
            Some("disconnected") => connected.remove(&connection) || term == first_term,
            _ => false,
        };
        if !is_consistent || its_term != term {
            return Err(format!("a presence event contradicts the earlier ones: {event}"));
        }
    }
    Ok(connected.len())
}
