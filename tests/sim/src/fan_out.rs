//! Two connections that publish to a fanout exchange at the same time. Nodes place one copy per log
//! entry, so faults hit unfinished fan-outs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{
    BatchBuilder, BindingDef, Command, Destination, EncodingId, Event, Publish, RecordFlags, Reply,
    Table, TopologyChange,
};
use isthmus_storage::fs::Rng;
use tokio::time::sleep;

use crate::client::{Client, Disconnected, TIMEOUT, body};
use crate::oracle::Violation;
use crate::two_phase::fetch;
use crate::workload::ClientContext;

const EXCHANGE: &str = "amq.fanout";
const QUEUES: [&str; 4] = ["fan-out-0", "fan-out-1", "fan-out-2", "fan-out-3"];

/// The messages that were sent, numbered from 1.
#[derive(Default)]
pub(crate) struct Broadcasts {
    last: u64,
    is_bound: bool,
    /// Sent to the last queue alone, where they must not overtake a fan-out.
    direct: BTreeSet<u64>,
    /// The confirmed messages of each connection, in order.
    confirmed: [Vec<u64>; 2],
}

async fn bind(client: &mut Client) -> Result<(), Disconnected> {
    for queue in QUEUES {
        client.declare(queue).await?;
        let change = TopologyChange::Bind(BindingDef {
            source: EXCHANGE.into(),
            destination: Destination::Queue(queue.into()),
            routing_key: "".into(),
            arguments: Table::default(),
        });
        client.ask(|token| Command::Topology { token, change }).await?;
    }
    Ok(())
}

async fn confirm(client: &mut Client) -> Result<(), Disconnected> {
    loop {
        match client.event(TIMEOUT).await?.ok_or(Disconnected)? {
            Event::Done { result: Ok(Reply::Published { exceptions }), .. }
                if exceptions.is_empty() =>
            {
                return Ok(());
            }
            Event::Done { .. } => return Err(Disconnected),
            _ => {}
        }
    }
}

async fn contents(mut client: Client) -> Result<Vec<Vec<u64>>, Disconnected> {
    let mut all = Vec::new();
    for queue in QUEUES {
        all.push(fetch(&mut client, queue, u32::MAX).await?.0);
    }
    Ok(all)
}

impl Broadcasts {
    /// Publishes until the run ends.
    pub(crate) async fn run(context: ClientContext, mut rng: Rng) -> Broadcasts {
        let mut broadcasts = Broadcasts::default();
        while let Some(first) = context.connect(&mut rng).await
            && let Some(second) = context.connect(&mut rng).await
        {
            let mut clients = [first, second];
            while !context.stops() && broadcasts.publish(&mut clients, &mut rng).await.is_ok() {
                sleep(Duration::from_millis(rng.below(100))).await;
            }
            sleep(Duration::from_millis(20)).await;
        }
        broadcasts
    }

    async fn publish(
        &mut self,
        clients: &mut [Client; 2],
        rng: &mut Rng,
    ) -> Result<(), Disconnected> {
        if !self.is_bound {
            bind(&mut clients[0]).await?;
            self.is_bound = true;
        }
        let mut sent = Vec::new();
        for client in &mut *clients {
            let ids = self.last + 1..=self.last + 1 + rng.below(2);
            self.last = *ids.end();
            let mut batch = BatchBuilder::new(EncodingId::AMQP_0_9_1);
            for id in ids.clone() {
                let is_direct = rng.chance(30);
                self.direct.extend(is_direct.then_some(id));
                let address = batch.address(if is_direct { "" } else { EXCHANGE }, QUEUES[3]);
                batch.add(address, b"", &body(id), RecordFlags::DURABLE.into());
            }
            let (token, batch) = (client.token(), Arc::new(batch.finish()));
            let publish = Publish { token, batch, transaction: None, independent: false };
            client.send(Command::Publish(publish)).await;
            sent.push(ids);
        }
        for ((client, ids), confirmed) in clients.iter_mut().zip(sent).zip(&mut self.confirmed) {
            confirm(client).await?;
            confirmed.extend(ids);
        }
        Ok(())
    }

    /// Compares the queues of the healed cluster with each other, and with the confirms.
    pub(crate) async fn check(
        self,
        context: &ClientContext,
        rng: &mut Rng,
    ) -> Result<(), Violation> {
        if !self.is_bound {
            return Ok(());
        }
        let mut problem = "the queues of fan-outs are not usable".to_owned();
        // An unconfirmed fan-out may still be running.
        for _ in 0..10 {
            let Some(client) = context.connect(rng).await else { break };
            if let Ok(mut all) = contents(client).await {
                QUEUES
                    .iter()
                    .zip(&all)
                    .try_for_each(|(queue, ids)| self.check_queue(queue, ids))?;
                all[3].retain(|id| !self.direct.contains(id));
                if all.iter().all(|ids| *ids == all[0]) {
                    return Ok(());
                }
                problem = format!("the queues of a fan-out differ: {all:?}");
            }
            sleep(Duration::from_millis(500)).await;
        }
        Err(problem)
    }

    fn check_queue(&self, queue: &str, ids: &[u64]) -> Result<(), Violation> {
        if ids.iter().collect::<BTreeSet<_>>().len() < ids.len() {
            return Err(format!("{queue} has duplicates: {ids:?}"));
        }
        for confirmed in &self.confirmed {
            let mut rest = ids.iter();
            let mut due =
                confirmed.iter().filter(|id| queue == QUEUES[3] || !self.direct.contains(id));
            if let Some(id) = due.find(|id| !rest.any(|held| held == *id)) {
                return Err(format!("{queue} has lost or reordered message {id}: {ids:?}"));
            }
        }
        Ok(())
    }
}
