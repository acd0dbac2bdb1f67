//! Streams: their publishers and consumers, and what every node must hold of them in the end.

mod consumers;
mod history;
mod ledgers;
mod publishers;
mod shards;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_broker::Engine;
use isthmus_contract::{Command, Reply, TopologyChange, declare};
use isthmus_model::stream::{self, StreamCommand, StreamOp};
use isthmus_model::{BindingDef, Destination, Lifetime, Table, Value};
use isthmus_storage::fs::Rng;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use self::history::History;
use self::shards::ShardHistory;
use crate::client::{Client, Disconnected};
use crate::cluster::Cluster;
use crate::oracle::{Oracle, Violation};
use crate::workload::ClientContext;

/// About how long a new cluster needs until it has streams with segments.
pub(crate) const WARMING_UP: Duration = Duration::from_millis(700);

/// Gets the messages of the named publisher, and those of [`EXCHANGE`].
const EVENTS: &str = "events";
/// Gets the messages of [`EXCHANGE`], and keeps [`RECENT_BYTES`] of them.
const RECENT: &str = "recent";
/// Gets few messages, so its segments share files and are merged.
const QUIET: &str = "quiet";
const STREAMS: [&str; 3] = [EVENTS, RECENT, QUIET];

const RECENT_BYTES: u64 = 3000;

const EXCHANGE: &str = "amq.fanout";

/// The named consumer of [`EVENTS`].
const CONSUMER: &str = "billing";

/// What the clients of the streams did and were told. Clones share it.
#[derive(Clone)]
pub(crate) struct Streams {
    history: Arc<Mutex<History>>,
    shards: Arc<Mutex<ShardHistory>>,
    oracle: Oracle,
}

impl Streams {
    /// Starts the clients, and adds them to `tasks`. They end with the run.
    pub(crate) fn start(
        context: &ClientContext,
        mut rng: Rng,
        tasks: &mut Vec<JoinHandle<()>>,
    ) -> Streams {
        let this = Streams {
            history: Arc::default(),
            shards: Arc::default(),
            oracle: context.oracle.clone(),
        };
        let mut user = || User {
            streams: this.clone(),
            context: context.clone(),
            rng: Rng::new(rng.next_u64()),
        };
        tasks.extend([
            tokio::spawn(user().repeat(User::append)),
            tokio::spawn(user().repeat(User::publish)),
            tokio::spawn(user().repeat(User::replay)),
            tokio::spawn(user().repeat(User::consume)),
            tokio::spawn(user().repeat(User::put)),
            tokio::spawn(ledgers::watch(this.clone(), context.clone())),
        ]);
        this
    }

    /// Changes the history, and reports what `change` finds wrong.
    fn record(&self, change: impl FnOnce(&mut History) -> Result<(), Violation>) {
        if let Err(violation) = change(&mut self.history.lock()) {
            self.oracle.report_violation(violation);
        }
    }

    /// Replays the streams of a healed cluster.
    pub(crate) async fn replay(
        &self,
        context: &ClientContext,
        rng: &mut Rng,
    ) -> Result<(), Violation> {
        let rng = Rng::new(rng.next_u64());
        User { streams: self.clone(), context: context.clone(), rng }.replay_all().await
    }

    /// Compares every node with what clients were told, once all have applied the same entries.
    pub(crate) async fn check(&self, cluster: &Cluster<'_>) -> Result<(), Violation> {
        for (number, node) in cluster.running.all() {
            let contents = ledgers::contents(&node, cluster.reader(number)).await;
            let checked = contents.and_then(|contents| self.history.lock().check(&contents));
            checked.map_err(|what| format!("node {number}: {what}"))?;
            let (shards, disk) = (self.shards.lock().clone(), cluster.reader(number));
            let checked =
                node.look(move |engine: &mut Engine| shards.check(engine.ledger(), &*disk.copy()?));
            let checked = checked.await.unwrap_or(Err("it has ended".to_owned()));
            checked.map_err(|what| format!("node {number}: {what}"))?;
        }
        let mut history = self.history.lock();
        history.tally.resharded = self.shards.lock().version.saturating_sub(1);
        self.oracle.streamed(history.tally, history.digest());
        Ok(())
    }
}

/// One client.
struct User {
    streams: Streams,
    context: ClientContext,
    rng: Rng,
}

/// What a client does with one connection.
type Job = for<'a> fn(&'a mut User, Client) -> BoxFuture<'a, Result<(), Disconnected>>;

impl User {
    /// Does `job` with one connection after the other, until the run ends.
    async fn repeat(mut self, job: Job) {
        while let Some(client) = self.connect().await {
            job(&mut self, client).await.unwrap_or_default();
            self.pause(100).await;
        }
    }

    /// Connects to the leader and declares the streams; `None` when the run ends.
    async fn connect(&mut self) -> Option<Client> {
        loop {
            let mut client = self.context.connect(&mut self.rng).await?;
            if declare_all(&mut client).await.is_ok() {
                return Some(client);
            }
            self.pause(200).await;
        }
    }

    async fn pause(&mut self, ms_max: u64) {
        tokio::time::sleep(Duration::from_millis(1 + self.rng.below(ms_max))).await;
    }
}

/// The argument that declares a stream.
pub(crate) fn stream_type() -> (String, Value) {
    ("x-queue-type".to_owned(), Value::String("stream".to_owned()))
}

/// Declares a stream with `arguments` beside its type.
pub(crate) async fn declare_stream(
    client: &mut Client,
    name: &str,
    mut arguments: Vec<(String, Value)>,
) -> Result<(), Disconnected> {
    arguments.push(stream_type());
    let def = declare::queue(name.into(), Lifetime::Durable, false, Table(arguments), "/");
    let change = TopologyChange::DeclareQueue(def.expect("the arguments are valid"));
    client.ask(|token| Command::Topology { token, change }).await.map(drop)
}

async fn declare_all(client: &mut Client) -> Result<(), Disconnected> {
    let number = |name: &str, value: u64| (name.to_owned(), Value::Int(value.cast_signed()));
    declare_stream(client, EVENTS, vec![number(stream::SEGMENT_BYTES, 6000)]).await?;
    declare_stream(client, RECENT, vec![number("x-max-length-bytes", RECENT_BYTES)]).await?;
    declare_stream(client, QUIET, Vec::new()).await?;
    for stream in [EVENTS, RECENT] {
        let change = TopologyChange::Bind(BindingDef {
            source: EXCHANGE.into(),
            destination: Destination::Queue(stream.into()),
            routing_key: "".into(),
            arguments: Table::default(),
        });
        client.ask(|token| Command::Topology { token, change }).await?;
    }
    Ok(())
}

async fn ask(client: &mut Client, stream: &str, op: StreamOp) -> Result<Reply, Disconnected> {
    client.ask(|token| Command::Stream(StreamCommand { token, stream: stream.into(), op })).await
}
