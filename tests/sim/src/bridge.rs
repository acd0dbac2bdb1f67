//! A bridge from a queue or a stream to a queue, and a client that feeds it. The bridge runs on whichever
//! node leads. Each message must arrive once, and in order.

use std::sync::Arc;
use std::time::Duration;

use isthmus_bridge::{Bridges, Config, Configured};
use isthmus_broker::{Broker, Environment, ServiceRunner};
use isthmus_contract::{Command, Publish};
use isthmus_model::{Table, Value};
use isthmus_storage::fs::Rng;
use isthmus_test_users::AcceptAll;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::client::{Client, Disconnected, batch};
use crate::oracle::Violation;
use crate::streams::{declare_stream, stream_type};
use crate::workload::{ClientContext, contents};

const SOURCE: &str = "bridge source";
const DESTINATION: &str = "bridge destination";

/// Above the longest pause of a bridge that was refused.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the bridge whenever `broker` leads.
pub(crate) fn start(
    broker: &Broker,
    env: Environment,
    runner: &mut ServiceRunner,
    is_stream: bool,
) {
    let text = |text: &str| Value::String(text.to_owned());
    let keys = [
        ("name", text("sim")),
        ("src-queue", text(SOURCE)),
        ("src-queue-args", Value::Map(Table(is_stream.then(stream_type).into_iter().collect()))),
        ("dest-queue", text(DESTINATION)),
        // Few, so that a change of leader often finds some under way and others waiting.
        ("src-prefetch-count", Value::Int(4)),
    ];
    let table = Table(keys.into_iter().map(|(key, value)| (key.to_owned(), value)).collect());
    let bridges = vec![Configured::new(&table).expect("it has a name")];
    let users = Box::new(|name: &str| AcceptAll::default().user(name));
    let bridges = Bridges::new(
        broker.clone(),
        env,
        Config { bridges, ..Config::default() },
        Default::default(),
        users,
        1 << 20,
    );
    Arc::new(bridges).start(runner, watch::channel(true).1);
}

/// Publishes numbered messages to the bridge's source.
#[derive(Default)]
pub(crate) struct Feeder {
    is_stream: bool,
    last: u64,
    /// The messages that the broker has confirmed, in order.
    confirmed: Vec<u64>,
}

impl Feeder {
    /// Publishes until the run ends.
    pub(crate) async fn run(context: ClientContext, mut rng: Rng, is_stream: bool) -> Feeder {
        let mut feeder = Feeder { is_stream, ..Feeder::default() };
        while let Some(mut client) = context.connect(&mut rng).await {
            feeder.feed(&context, &mut rng, &mut client).await.unwrap_or_default();
        }
        feeder
    }

    async fn feed(
        &mut self,
        context: &ClientContext,
        rng: &mut Rng,
        client: &mut Client,
    ) -> Result<(), Disconnected> {
        if !self.is_stream {
            client.declare(SOURCE).await?;
        } else {
            declare_stream(client, SOURCE, Vec::new()).await?;
        }
        while !context.stops() {
            let first = self.last + 1;
            self.last += 1 + rng.below(6);
            let ids: Vec<u64> = (first..=self.last).collect();
            let (batch, transaction, independent) = (batch(SOURCE, &ids), None, false);
            client
                .ask(|token| Command::Publish(Publish { token, batch, transaction, independent }))
                .await?;
            self.confirmed.extend(ids);
            sleep(Duration::from_millis(rng.below(200))).await;
        }
        Ok(())
    }

    /// Waits until all confirmed messages have arrived, and checks what else has.
    pub(crate) async fn check(
        &self,
        context: &ClientContext,
        rng: &mut Rng,
    ) -> Result<(), Violation> {
        let began = Instant::now();
        loop {
            let arrived = arrived(context, rng).await.unwrap_or_default();
            let mut sorted = arrived.clone();
            sorted.sort_unstable();
            if let Some(twice) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
                return Err(format!("the bridge has stored message {} twice", twice[0]));
            }
            // A publish without an answer may take effect after later ones of the next connection.
            let is_confirmed = |id: &u64| self.confirmed.binary_search(id).is_ok();
            let known: Vec<u64> = arrived.into_iter().filter(is_confirmed).collect();
            if !self.confirmed.starts_with(&known) {
                return Err(format!("the bridge has moved {known:?} of {:?}", self.confirmed));
            }
            if known.len() == self.confirmed.len() {
                context.oracle.bridged(known.len());
                return Ok(());
            }
            if began.elapsed() > TIMEOUT {
                return Err(format!("the bridge stays at message {}", self.confirmed[known.len()]));
            }
            sleep(Duration::from_millis(500)).await;
        }
    }
}

/// What is in the destination, in order.
async fn arrived(context: &ClientContext, rng: &mut Rng) -> Result<Vec<u64>, Disconnected> {
    let mut client = context.connect(rng).await.ok_or(Disconnected)?;
    client.declare(DESTINATION).await?;
    contents(&mut client, DESTINATION, 0).await
}
