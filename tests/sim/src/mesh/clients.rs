//! The publishers and consumers of a mesh.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use isthmus_contract::{Command, Event, Publish, Reply, TopologyChange};
use isthmus_model::{
    BatchBuilder, BindingDef, Delivery, Destination, EncodingId, Outcome, RecordFlags, Table,
};
use isthmus_storage::fs::Rng;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::history::{Audience, Got, History};
use super::site::MEMBERS;
use crate::client::{Client, Disconnected, body, ids, settlement, window};
use crate::cluster::Running;

const EXCHANGE: &str = "amq.topic";

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What the clients of a run share.
pub(super) struct Clients {
    /// By member.
    running: Vec<Running>,
    pub(super) history: Mutex<History>,
    is_draining: AtomicBool,
}

impl Clients {
    pub(super) fn new(running: Vec<Running>) -> Clients {
        Clients { running, history: Mutex::default(), is_draining: AtomicBool::new(false) }
    }

    /// Publishers end, and consumers stay where they are.
    pub(super) fn drain(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
    }

    fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    async fn connect(&self, member: usize) -> Result<Client, Disconnected> {
        let running = &self.running[member];
        let leader = running.acting().first().and_then(|node| running.get(*node));
        let leader = leader.ok_or(Disconnected)?;
        Client::connect(&leader.broker, |task| leader.serves(task)).await
    }

    /// Declares the queue of `audience` at `member`, with its binding.
    pub(super) async fn declare(&self, member: usize, audience: Audience) {
        let declare = async || {
            let mut client = self.connect(member).await?;
            client.declare(audience.queue()).await?;
            if audience != Audience::Jobs {
                let change = TopologyChange::Bind(BindingDef {
                    source: EXCHANGE.into(),
                    destination: Destination::Queue(audience.queue().into()),
                    routing_key: "events.#".into(),
                    arguments: Table::default(),
                });
                client.ask(|token| Command::Topology { token, change }).await?;
            }
            Ok::<(), Disconnected>(())
        };
        while declare().await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    }

    /// How many messages a queue has, delivered or not.
    pub(super) async fn length(&self, member: usize, queue: &str) -> Option<u64> {
        let mut client = self.connect(member).await.ok()?;
        let change = TopologyChange::DescribeQueue { name: queue.into() };
        match client.ask(|token| Command::Topology { token, change }).await {
            Ok(Reply::QueueDescription(queue)) => Some(queue.ready + queue.taken),
            _ => None,
        }
    }

    pub(super) async fn publisher(self: Arc<Self>, member: usize, mut rng: Rng) {
        while !self.is_draining() {
            self.publish(member, &mut rng).await.unwrap_or_default();
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn publish(&self, member: usize, rng: &mut Rng) -> Result<(), Disconnected> {
        let mut client = self.connect(member).await?;
        while !self.is_draining() {
            let is_job = rng.chance(40);
            let ids = self.history.lock().publishing(member, is_job, 1 + rng.below(5));
            let mut batch = BatchBuilder::new(EncodingId::AMQP_0_9_1);
            let address = match is_job {
                true => batch.address("", Audience::Jobs.queue()),
                false => batch.address(EXCHANGE, "events.order"),
            };
            for id in &ids {
                // The head has only the delivery mode 2. Links check it.
                batch.add(address, b"\x10\x00\x02", &body(*id), RecordFlags::DURABLE.into());
            }
            let (batch, transaction, independent) = (Arc::new(batch.finish()), None, false);
            client
                .ask(|token| Command::Publish(Publish { token, batch, transaction, independent }))
                .await?;
            self.history.lock().confirmed(&ids);
            sleep(Duration::from_millis(rng.below(250))).await;
        }
        Ok(())
    }

    /// Consumes until it is aborted. The consumer of a mesh queue hops between the members.
    pub(super) async fn consumer(self: Arc<Self>, audience: Audience, mut rng: Rng) {
        loop {
            let (member, leaves_at) = match audience {
                Audience::Subscriber(member) => (member, None),
                _ => {
                    let stay = Duration::from_millis(100 + rng.below(1500));
                    (rng.below(MEMBERS.len() as u64) as usize, Some(Instant::now() + stay))
                }
            };
            self.consume(audience, member, leaves_at, &mut rng).await.unwrap_or_default();
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn consume(
        &self,
        audience: Audience,
        member: usize,
        leaves_at: Option<Instant>,
        rng: &mut Rng,
    ) -> Result<(), Disconnected> {
        let mut client = self.connect(member).await?;
        client.consume(audience.queue(), 0, window(1 + rng.below(16) as u32)).await;
        let leaves = || !self.is_draining() && leaves_at.is_some_and(|at| at <= Instant::now());
        while !leaves() {
            match client.event(Duration::from_millis(200)).await? {
                Some(Event::Deliveries(deliveries)) => {
                    for delivery in deliveries {
                        self.record(audience, member, &delivery);
                        // One that leaves does not acknowledge its last messages.
                        if !leaves() {
                            let mut all = settlement(&delivery, 0, Outcome::Accept);
                            all.len = delivery.len;
                            let token = client.token();
                            client.settle(token, all).await;
                        }
                    }
                }
                Some(Event::Done { result: Err(_), .. }) => return Err(Disconnected),
                _ => {}
            }
        }
        Ok(())
    }

    fn record(&self, audience: Audience, member: usize, delivery: &Delivery) {
        let redelivered = delivery.redelivered;
        let is_marked = delivery.annotations.as_ref().is_some_and(|it| it.is_possible_duplicate());
        for (sequence, id) in (delivery.first..).zip(ids(delivery)) {
            let got = Got { member, sequence, redelivered, is_marked };
            self.history.lock().delivered(audience, id, got);
        }
    }
}
