//! A client that measures service, and notices early expiry.

use std::sync::Arc;
use std::time::Duration;

use isthmus_contract::{Command, Publish};
use isthmus_model::{BatchBuilder, EncodingId, RecordFlags, RecordOptions, TtlMs};
use isthmus_storage::fs::Rng;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{HOUR_MS, readiness};
use crate::client::{Client, Disconnected, body};
use crate::cluster::Running;
use crate::oracle::Oracle;
use crate::workload::{ClientContext, contents};

const QUEUE: &str = "probe";

/// Messages with multiples of this number do not fit into a small packet.
const LARGE: u64 = 17;

/// In each round it publishes a message that expires in an hour, and reads all earlier ones.
pub(super) struct Probe {
    state: Arc<Mutex<State>>,
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct State {
    published: u64,
    confirmed: Vec<u64>,
    confirmed_at: Option<Instant>,
    longest_outage: Duration,
    rounds: u64,
}

impl Probe {
    /// Also starts the checks of readiness, which need its traffic.
    pub(super) fn start(running: &Running, oracle: &Oracle, mut rng: Rng) -> Probe {
        let (running, oracle) = (running.clone(), oracle.clone());
        let (state, mut tasks) = (Arc::<Mutex<State>>::default(), JoinSet::new());
        tasks.spawn(readiness::watch(running.clone(), oracle.clone()));
        let context =
            ClientContext { running, oracle, stop: watch::channel(false).1, uses_protocols: false };
        let shared = Arc::clone(&state);
        tasks.spawn(async move {
            while let Some(client) = context.connect(&mut rng).await {
                round(client, &shared, &context.oracle).await.unwrap_or_default();
                sleep(Duration::from_millis(500)).await;
            }
        });
        Probe { state, _tasks: tasks }
    }

    pub(super) fn rounds(&self) -> u64 {
        self.state.lock().rounds
    }

    /// The longest time between two confirms.
    pub(super) fn longest_outage(&self) -> Duration {
        self.state.lock().longest_outage
    }

    /// Forgets outages that a fault of all nodes has caused.
    pub(super) fn excuse_outage(&self) {
        let mut state = self.state.lock();
        (state.confirmed_at, state.longest_outage) = (Some(Instant::now()), Duration::ZERO);
    }
}

async fn round(
    mut client: Client,
    state: &Mutex<State>,
    oracle: &Oracle,
) -> Result<(), Disconnected> {
    client.declare(QUEUE).await?;
    state.lock().published += 1;
    let id = state.lock().published * LARGE;
    let mut batch = BatchBuilder::new(EncodingId::AMQP_0_9_1);
    let options = RecordOptions { ttl_ms: TtlMs::new(HOUR_MS as _), ..RecordFlags::DURABLE.into() };
    let address = batch.address("", QUEUE);
    batch.add(address, b"", &body(id), options);
    let (batch, transaction, independent) = (Arc::new(batch.finish()), None, false);
    client
        .ask(|token| Command::Publish(Publish { token, batch, transaction, independent }))
        .await?;
    {
        let mut state = state.lock();
        let outage = state.confirmed_at.replace(Instant::now()).map(|at| at.elapsed());
        state.longest_outage = state.longest_outage.max(outage.unwrap_or_default());
        state.confirmed.push(id);
    }
    let found = contents(&mut client, QUEUE, 1).await?;
    let mut state = state.lock();
    if let Some(id) = state.confirmed.iter().find(|id| !found.contains(id)) {
        oracle.report_violation(format!("message {id} of the probe is lost, or has expired early"));
    }
    state.rounds += 1;
    Ok(())
}
