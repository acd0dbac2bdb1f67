//! Runs the applications until the demo is stopped.

use std::f64::consts::TAU;
use std::future::pending;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use rand::random_range;
use tokio::sync::{Barrier, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Outcome;
use super::clients::{Amqp10, Amqp091, AwsClient, Client, Kinesis, Mqtt, Stomp};
use super::company::{App, Message, Protocol, Role};
use super::setup::Site;
use crate::complain;
use crate::say;
use tokio::signal::unix::{SignalKind, signal};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const RECONNECT_DELAY: Duration = Duration::from_secs(3);

/// How much longer the consumers run than the producers, so that the queues end up empty.
const DRAIN_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Phase {
    Running,
    Draining,
    Stopped,
}

struct Run<'a> {
    site: &'a Site,
    /// Opens when every application has connected, so that no message misses a subscriber.
    connected: Barrier,
    phase: watch::Sender<Phase>,
}

/// Fails if an application cannot connect at the start. Later it reconnects, because people close
/// connections and restart the broker to see what happens.
pub(super) async fn run(apps: &[App], site: &Site, duration: Option<Duration>) -> Outcome {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let phase = watch::Sender::new(Phase::Running);
    let run = Run { site, connected: Barrier::new(apps.len() + 1), phase };
    let clock = async {
        run.connected.wait().await;
        say(&format!("{} clients are connected. Press Ctrl-C to stop.", apps.len()));
        match duration {
            Some(duration) => sleep(duration).await,
            None => pending().await,
        }
    };
    let director = async {
        tokio::select! {
            () = clock => {}
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        run.phase.send_replace(Phase::Draining);
        sleep(DRAIN_TIME).await;
        run.phase.send_replace(Phase::Stopped);
        Ok(())
    };
    let tasks = apps.iter().map(|app| match app.protocol {
        Protocol::Amqp091 => run.app::<Amqp091>(app).boxed_local(),
        Protocol::Amqp10 => run.app::<Amqp10>(app).boxed_local(),
        Protocol::Mqtt => run.app::<Mqtt>(app).boxed_local(),
        Protocol::Stomp => run.app::<Stomp>(app).boxed_local(),
        Protocol::Sqs | Protocol::Sns => run.app::<AwsClient>(app).boxed_local(),
        Protocol::Kinesis => run.app::<Kinesis>(app).boxed_local(),
    });
    try_join_all(tasks.chain([director.boxed_local()])).await.map(drop)
}

impl Run<'_> {
    async fn app<C: Client>(&self, app: &App) -> Outcome {
        let last = if app.is_consumer() { Phase::Stopped } else { Phase::Draining };
        let (mut phase, mut client) = (self.phase.subscribe(), None);
        tokio::select! {
            Err(error) = self.stay_connected::<C>(app, &mut client) => {
                return Err(format!("{} cannot connect: {error}", app.name).into());
            }
            _ = phase.wait_for(|phase| *phase >= last) => {}
        }
        if let Some(client) = client {
            client.close().await;
        }
        Ok(())
    }

    /// Keeps the connection in `slot`, where the caller finds it after cancelling this.
    async fn stay_connected<C: Client>(&self, app: &App, slot: &mut Option<C>) -> Outcome<!> {
        let connect = || async { timeout(CONNECT_TIMEOUT, C::connect(self.site, app)).await? };
        let mut client = slot.insert(connect().await?);
        self.connected.wait().await;
        let mut next_id = first_id();
        loop {
            let Err(error) = match app.role {
                Role::Producer { rate, message } => {
                    produce(client, app, rate, message, &mut next_id).await
                }
                Role::Consumer { work, rejects } => consume(client, work, rejects).await,
            };
            complain(&format_args!("{}: {error}; reconnecting", app.name));
            *slot = None;
            client = loop {
                sleep(RECONNECT_DELAY).await;
                if let Ok(new) = connect().await {
                    break slot.insert(new);
                }
            };
        }
    }
}

/// Random, so that FIFO queues do not take the messages of a second run for duplicates.
fn first_id() -> u64 {
    random_range(1_000..9_000_u64) * 100
}

async fn produce(
    client: &mut impl Client,
    app: &App,
    rate: f64,
    message: fn(&App, u64) -> Message,
    next_id: &mut u64,
) -> Outcome<!> {
    let (mut due, offset) = (Instant::now(), random_range(0.0..TAU));
    loop {
        client.publish(&app.address, &message(app, *next_id)).await?;
        *next_id += 1;
        // All producers share the slow wave, so that it shows in the totals too.
        let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        let load = 1.0 + 0.25 * (now_s / 30.0).sin() + 0.15 * (now_s / 8.0 + offset).sin();
        let pause = Duration::from_secs_f64(random_range(0.7..1.3) / (rate * load));
        due = (due + pause).max(Instant::now());
        sleep_until(due).await;
    }
}

async fn consume(client: &mut impl Client, work: Duration, rejects: Option<&str>) -> Outcome<!> {
    loop {
        let body = client.receive().await?;
        sleep(work.mul_f64(random_range(0.5..1.5))).await;
        let is_bad = rejects.is_some_and(|text| String::from_utf8_lossy(&body).contains(text));
        client.settle(!is_bad).await?;
    }
}
