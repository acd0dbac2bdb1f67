//! Queries that an upgrade has converted.

use std::sync::Arc;
use std::time::Duration;

use isthmus_api::queries::{PutQuery, QueryState};
use isthmus_definitions::objects::query;
use isthmus_model::shards::{NewSuperStream, Shard, ShardMap};
use isthmus_model::stream::{Start, StreamOp};
use isthmus_model::{BatchBuilder, EncodingId, RecordFlags, SettingKey, SettingKind};
use isthmus_queries::Action;
use isthmus_queries::protocol::{Endpoint, Input, JobKind, Plan};
use serde_json::{Value, json};

use crate::rig::{Rig, plan, stream};

impl Rig {
    /// Stores the query as a conversion does.
    async fn await_review(&self) {
        let value = json!({"sql": "first", "owner": "anna", "review": "why"});
        let table = query::import("q", value, None).unwrap();
        let key = SettingKey::parameter("/", "query", "q");
        self.broker.operator().await.unwrap().set(key, table).await.unwrap();
    }

    /// Creates a query whose last checkpoint names no semantics, and converts it.
    async fn upgrade(&self, plan: &Plan) {
        self.publish("", "in", &["1"]).await;
        let (mut job, _) = self.create(plan).await;
        job.read().await.unwrap();
        job.commit(&[], b"legacy", true).await.unwrap();
        self.act(Action::Pause).await.unwrap();
        let (state, mut last) = ("amq.stream.query.state.1.q", Value::Null);
        let mut records = self.client.browse_stream(state, Start::First, 99, None).await.unwrap();
        while let Some(record) = records.next_if_any().await.unwrap() {
            last = serde_json::from_slice(record.body()).unwrap_or_default();
        }
        last.as_object_mut().unwrap().remove("semantics").unwrap();
        let mut batch = BatchBuilder::new(EncodingId::KINESIS);
        let address = batch.address("", state);
        batch.add(address, b"", last.to_string().as_bytes(), RecordFlags::DURABLE.into());
        let append = StreamOp::Append { batch: Arc::new(batch.finish()), publisher: None };
        self.client.ask_stream(state, append).await.unwrap();
        self.await_review().await;
        self.fail_over().await;
        assert_eq!(self.status().await.error.unwrap().message, "why");
    }

    fn keeps_input(&self) -> bool {
        let key = SettingKey::of_vhost(SettingKind::Progress, "/", "query\nq");
        self.broker.settings().borrow().get(&key).is_some_and(|it| it.get("kept-streams").is_some())
    }
}

#[tokio::test]
async fn legacy_state_stays_legacy_until_a_worker_replaces_it() {
    let (rig, plan) = (Rig::start().await, plan(stream("in"), &[stream("out")]));
    rig.upgrade(&plan).await;
    rig.publish("", "in", &["2"]).await;
    rig.act(Action::Resume).await.unwrap();
    rig.status().await;
    assert!(rig.poll("old", false).await.is_empty());
    for (replaces_state, state) in [(false, &b"legacy"[..]), (true, b"legacy+")] {
        let (job, opened) = rig.open(&plan).await;
        assert!(opened.has_legacy_state && job.restore().await == state);
        job.commit(&[], b"+", replaces_state).await.unwrap();
        rig.fail_over().await;
    }
    let (mut job, opened) = rig.open(&plan).await;
    assert!(!opened.has_legacy_state);
    assert_eq!(job.read().await.unwrap(), ["in=2"]);

    rig.publish("", "in", &["3"]).await;
    job.commit(&[], b"", false).await.unwrap();
    assert!(rig.keeps_input());
    job.complete_ms = Some(u64::MAX);
    job.commit(&[], b"", false).await.unwrap();
    assert!(!rig.keeps_input());
}

#[tokio::test]
async fn retention_applies_again_when_nothing_is_left_to_read() {
    let (rig, plan) = (Rig::start().await, plan(stream("in"), &[stream("out")]));
    rig.upgrade(&plan).await;
    rig.publish("", "in", &["2"]).await;
    rig.act(Action::Resume).await.unwrap();
    let (mut job, _) = rig.open(&plan).await;
    assert_eq!(job.read().await.unwrap(), ["in=2"]);
    assert!(rig.keeps_input());
    job.commit(&[], b"", true).await.unwrap();
    assert!(!rig.keeps_input());
}

#[tokio::test]
async fn legacy_state_is_discarded_only_with_a_confirmation() {
    let (rig, plan) = (Rig::start().await, plan(stream("in"), &[stream("out")]));
    rig.upgrade(&plan).await;
    for (discard_state, state_bytes) in [(false, 6), (true, 0)] {
        let change = PutQuery { sql: "first".into(), discard_state, ..PutQuery::default() };
        rig.put(change, &plan).await.unwrap();
        let status = rig.status().await;
        assert_eq!(
            (status.state, status.state_bytes, status.lag),
            (QueryState::Paused, state_bytes, 0)
        );
    }
    assert!(rig.keeps_input());
}

#[tokio::test]
async fn an_imported_query_buffers_its_topic_while_it_awaits_a_review() {
    let topic = Endpoint::Topic { name: "t".into() };
    let (rig, plan) = (Rig::start().await, plan(topic, &[stream("out")]));
    rig.await_review().await;
    assert!(rig.job("w", JobKind::Query).await.open(&plan).await.is_err());
    rig.publish("amq.topic", "t", &["1"]).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(rig.poll("w", false).await.is_empty() && rig.keeps_input());
    assert_eq!(rig.status().await.state, QueryState::Paused);
    rig.act(Action::Resume).await.unwrap();
    assert_eq!(rig.open(&plan).await.0.read().await.unwrap(), ["t=1"]);
}

#[tokio::test]
async fn retention_waits_for_a_query_that_awaits_a_review() {
    let rig = Rig::start().await;
    let shards = vec![Shard::new("k", 0, 0..=u128::MAX, 0)];
    let new = NewSuperStream::of_shards(ShardMap { shards, ..ShardMap::default() });
    rig.client.ask_stream("k", StreamOp::CreateSuperStream(Box::new(new))).await.unwrap();
    let mut plan = plan(stream("in"), &[stream("out")]);
    plan.inputs.push(Input { table: "k".into(), source: stream("k"), ..plan.inputs[0].clone() });
    rig.upgrade(&plan).await;
    let names = ["out", "in", "k-0"];
    for name in names {
        rig.publish("", name, &["2"]).await;
        rig.client.ask_stream(name, StreamOp::SetMaxAge(Some(1))).await.unwrap();
    }
    let is_trimmed = async |name| rig.client.describe_stream(name).await.unwrap().first > 0;
    let wait_for_trim = async |name| {
        while !is_trimmed(name).await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    wait_for_trim("out").await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(!is_trimmed("in").await && !is_trimmed("k-0").await);
    rig.act(Action::Delete).await.unwrap();
    for name in names {
        tokio::time::timeout(Duration::from_secs(30), wait_for_trim(name)).await.unwrap();
    }
}
