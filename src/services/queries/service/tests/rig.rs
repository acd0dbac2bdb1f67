//! A broker with the service, and a worker whose every request the test makes.

use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp091::Amqp091Encoding;
use isthmus_api::queries::{PutQuery, QueryStatus};
use isthmus_broker::storage::SimStorage;
use isthmus_broker::{
    Broker, BrokerOptions, Client, Combining, Environment, ServiceRunner, Unrestricted,
};
use isthmus_model::stream::Start as From;
use isthmus_model::{
    BatchBuilder, Command, EncodingId, Encodings, QueueDef, RecordFlags, TopologyChange,
};
use isthmus_queries::protocol::frame::{Record, decode, encode};
use isthmus_queries::protocol::*;
use isthmus_queries::{Action, Config, Error, Queries};
use isthmus_test_users::{AcceptAll, broker_options};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

pub(crate) const MEMORY_LIMIT: usize = 16 << 20;

pub(crate) fn stream(name: &str) -> Endpoint {
    Endpoint::Stream { name: name.into() }
}

pub(crate) fn plan(source: Endpoint, targets: &[Endpoint]) -> Plan {
    let output = |target: &Endpoint| Output {
        table: "o".into(),
        target: Some(target.clone()),
        format: Format::Json,
        columns: Vec::new(),
        has_key: Some(true),
        inputs: None,
    };
    Plan {
        inputs: vec![Input { table: "i".into(), source, start: Start::Earliest }],
        outputs: targets.iter().map(output).collect(),
        is_stateful: true,
        ..Plan::default()
    }
}

pub(crate) struct Rig {
    pub(crate) broker: Broker,
    pub(crate) client: Client,
    pub(crate) queries: Queries,
    is_ready: watch::Sender<bool>,
    _runner: ServiceRunner,
}

impl Rig {
    /// It has the streams `in` and `out`.
    pub(crate) async fn start() -> Rig {
        let encodings = Encodings(&[(EncodingId::AMQP_0_9_1, &Amqp091Encoding)]);
        let mut options = BrokerOptions { encodings, ..broker_options(SimStorage::new(1)) };
        options.node.log.entry_bytes_max = 8 << 20;
        let broker = Broker::start(options, Combining::start).unwrap();
        let config = Config {
            memory_limit_bytes: MEMORY_LIMIT as u64,
            memory_limit_bytes_max: MEMORY_LIMIT as u64,
            local_queries_max: 0,
            firehose_backlog_bytes: 1 << 30,
            topic_exchange: "amq.topic".into(),
            swap_topic: |topic| topic.replace('/', "."),
            is_topic_filter: |_| true,
        };
        let users = Box::new(|name: &str| AcceptAll::default().user(name));
        let queries = Queries::new(broker.clone(), Environment::system(), config, users);
        let mut runner = ServiceRunner::new(broker.leads(), Environment::system());
        let is_ready = watch::Sender::new(true);
        runner.start_when(is_ready.subscribe(), queries.clone());
        let client = broker.client("/".into(), Box::new(Unrestricted)).await.unwrap();
        let rig = Rig { broker, client, queries, is_ready, _runner: runner };
        for name in ["in", "out"] {
            rig.change(TopologyChange::DeclareQueue(QueueDef::stream(name.into()))).await;
        }
        rig
    }

    /// Ends the term, so that the service forgets all but what is stored.
    pub(crate) async fn fail_over(&self) {
        self.is_ready.send_replace(true);
        while !self.queries.workers().await.is_ok_and(|workers| workers.is_empty()) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    pub(crate) async fn change(&self, change: TopologyChange) {
        self.client.ask(|token| Command::Topology { token, change }).await.unwrap();
    }

    pub(crate) async fn delete(&self, name: &str) {
        let name = name.into();
        self.change(TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false }).await;
    }

    pub(crate) async fn publish(&self, exchange: &str, key: &str, bodies: &[&str]) {
        let mut batch = BatchBuilder::new(EncodingId::AMQP_0_9_1);
        let address = batch.address(exchange, key);
        for body in bodies {
            batch.add(address, &[0, 0], body.as_bytes(), RecordFlags::DURABLE.into());
        }
        assert!(self.client.publish(Arc::new(batch.finish())).await.unwrap().is_empty());
    }

    /// The keys and bodies in a stream, as `KEY=BODY`.
    pub(crate) async fn records(&self, stream: &str) -> Vec<String> {
        let mut consumer = self.client.browse_stream(stream, From::First, 99, None).await.unwrap();
        let mut all = Vec::new();
        while let Some(message) = consumer.next_if_any().await.unwrap() {
            let body = String::from_utf8_lossy(message.body());
            all.push(format!("{}={body}", message.routing_key()));
        }
        all
    }

    /// The hidden streams, and their total size.
    pub(crate) async fn hidden(&self) -> (usize, u64) {
        let sizes = self.broker.inspect(|leader| {
            let (dispatcher, ledger) = (leader.dispatcher(), leader.ledger());
            let mut all = dispatcher.topology().queues("/").unwrap();
            all.retain(|queue| queue.def.name.starts_with("amq.stream."));
            let size = |id| dispatcher.stream_status(ledger, id).unwrap().description.bytes;
            (all.len(), all.iter().map(|queue| size(queue.id)).sum())
        });
        sizes.await.unwrap()
    }

    pub(crate) async fn act(&self, action: Action) -> Result<bool, Error> {
        let user = AcceptAll { tags: &["administrator"], ..AcceptAll::default() }.user("anna");
        let operator = self.broker.operator().await.unwrap();
        self.queries.act(user, operator, ("/", "q"), action).await
    }

    /// Creates or replaces the query `q`, and answers its check with `plan`.
    pub(crate) async fn put(&self, change: PutQuery, plan: &Plan) -> Result<bool, Error> {
        let answer = async { self.job("w", JobKind::Check).await.open(plan).await.unwrap() };
        tokio::join!(self.act(Action::Put(change)), answer).0
    }

    /// Creates the query `q`, and opens its job.
    pub(crate) async fn create(&self, plan: &Plan) -> (Script, Opened) {
        self.put(PutQuery { sql: "first".into(), ..PutQuery::default() }, plan).await.unwrap();
        self.open(plan).await
    }

    pub(crate) async fn open(&self, plan: &Plan) -> (Script, Opened) {
        let mut job = self.job("w", JobKind::Query).await;
        let opened = job.ask::<Opened>("open", plan, &[]).await.unwrap().0;
        job.positions = opened.positions.clone();
        (job, opened)
    }

    pub(crate) async fn poll(&self, worker: &str, is_leaving: bool) -> Vec<Job> {
        let (id, name) = (worker.to_owned(), worker.to_owned());
        // A job that is not the worker's makes the poll return at once.
        let running = vec!["none".to_owned()];
        let poll = Poll {
            version: VERSION,
            id,
            name,
            queries_max: 1,
            converts_state: worker != "old",
            running,
            is_leaving,
            ..Poll::default()
        };
        self.queries.poll(Some("worker".into()), poll).await.unwrap().jobs
    }

    /// Waits until `worker` has a job of this kind.
    pub(crate) async fn job(&self, worker: &str, kind: JobKind) -> Script {
        for _ in 0..5_000 {
            if let Some(job) = self.poll(worker, false).await.into_iter().find(|it| it.kind == kind)
            {
                return Script {
                    queries: self.queries.clone(),
                    token: job.token,
                    positions: vec![],
                    complete_ms: None,
                };
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("no job: {:?}", self.queries.list(None, None).await);
    }

    pub(crate) async fn status(&self) -> QueryStatus {
        self.queries.list(Some("/"), Some("q")).await.unwrap().remove(0)
    }
}

/// The process of a job.
pub(crate) struct Script {
    queries: Queries,
    token: String,
    pub(crate) positions: Vec<Position>,
    pub(crate) complete_ms: Option<u64>,
}

impl Script {
    async fn ask<T: DeserializeOwned>(
        &self,
        operation: &str,
        head: &impl Serialize,
        tail: &[u8],
    ) -> Result<(T, Vec<u8>), Error> {
        let frame = [&encode(head), tail].concat().into();
        let answer = self.queries.job_request(self.token.clone(), operation.into(), frame).await?;
        Ok(decode(&answer).map(|(head, tail)| (head, tail.to_vec())).unwrap())
    }

    pub(crate) async fn open(&self, plan: &Plan) -> Result<Opened, Error> {
        Ok(self.ask("open", plan, &[]).await?.0)
    }

    pub(crate) async fn restore(&self) -> Vec<u8> {
        let (mut state, mut cursor) = (Vec::new(), None);
        loop {
            let (Restored { next }, part) =
                self.ask("restore", &Restore { cursor }, &[]).await.unwrap();
            assert!(part.len() <= PART_BYTES_MAX);
            state.extend(part);
            cursor = next;
            if cursor.is_none() {
                return state;
            }
        }
    }

    /// The next records, as `KEY=BODY`.
    pub(crate) async fn read(&mut self) -> Result<Vec<String>, Error> {
        let wanted = |it: &Position| Wanted { position: it.clone(), is_paused: false };
        let partitions = self.positions.iter().map(wanted).collect();
        let read = Read { partitions, bytes_max: 1 << 20, ..Read::default() };
        let (Fetched { partitions, .. }, tail) = self.ask("read", &read, &[]).await?;
        let position = |it: Partition| Position {
            input: it.input,
            partition: it.id,
            offset: it.first + it.count,
        };
        self.positions = partitions.into_iter().map(position).collect();
        let (mut tail, mut records) = (&tail[..], Vec::new());
        while !tail.is_empty() {
            let Record { key, body, .. } = Record::read(&mut tail).unwrap();
            records.push(format!("{key}={}", String::from_utf8_lossy(body)));
        }
        Ok(records)
    }

    pub(crate) async fn stage(&self, part: &[u8]) -> Result<(), Error> {
        self.ask::<()>("stage", &(), part).await.map(drop)
    }

    /// Commits its positions. `results` are outputs with `KEY=BODY`.
    pub(crate) async fn commit(
        &self,
        results: &[(Option<usize>, &str)],
        state: &[u8],
        replaces_state: bool,
    ) -> Result<(), Error> {
        let (mut tail, mut sections) = (Vec::new(), Vec::new());
        for (output, result) in results {
            let ((key, body), before) = (result.split_once('=').unwrap(), tail.len());
            Record { time_ms: 0, key, body: body.as_bytes() }.write(&mut tail);
            sections.push(Section { output: *output, bytes: tail.len() - before });
        }
        tail.extend(state);
        let counts = Counts { written: results.len() as u64, ..Counts::default() };
        let positions = self.positions.clone();
        let complete_ms = self.complete_ms;
        let commit = Commit {
            positions,
            sections,
            replaces_state,
            counts,
            complete_ms,
            ..Commit::default()
        };
        self.ask::<()>("commit", &commit, &tail).await.map(drop)
    }
}
