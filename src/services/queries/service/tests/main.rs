//! The service with a scripted worker.
#![allow(clippy::unwrap_used)] // a failed test may panic

mod converted;
mod rig;

use std::sync::Arc;

use futures_util::FutureExt;
use isthmus_api::queries::{PutQuery, QueryState};
use isthmus_model::shards::{NewSuperStream, Shard, ShardMap, even_ranges};
use isthmus_model::stream::StreamOp;
use isthmus_model::{
    BatchBuilder, EncodingId, Lifetime, Overflow, QueueDef, QueueOptions, RecordFlags, SettingKey,
    SettingKind, Table, TopologyChange,
};
use isthmus_queries::protocol::{Endpoint, JobKind, PART_BYTES_MAX};
use isthmus_queries::{Action, Error};

use crate::rig::{MEMORY_LIMIT, Rig, plan, stream};

fn queue_of_one() -> TopologyChange {
    let options = QueueOptions {
        length_max: Some(1),
        overflow: Overflow::RejectPublish,
        ..Default::default()
    };
    TopologyChange::DeclareQueue(QueueDef {
        name: "small".into(),
        lifetime: Lifetime::Durable,
        auto_delete: false,
        options: options.into(),
        arguments: Table::default(),
    })
}

#[tokio::test]
async fn the_next_leader_continues_from_the_last_commit() {
    let (rig, plan) = (Rig::start().await, plan(stream("in"), &[stream("out")]));
    rig.publish("", "in", &["1", "2"]).await;
    let (mut job, _) = rig.create(&plan).await;
    assert_eq!(job.read().await.unwrap(), ["in=1", "in=2"]);
    job.commit(&[(Some(0), "k=3"), (None, "=bad")], b"ab", false).await.unwrap();
    job.stage(b"cd").await.unwrap();
    job.commit(&[], b"ef", false).await.unwrap();
    job.stage(b"never committed").await.unwrap();
    rig.publish("", "in", &["4"]).await;

    rig.fail_over().await;
    assert!(matches!(job.commit(&[(Some(0), "=5")], b"", false).await, Err(Error::Void)));
    let status = rig.status().await;
    assert_eq!((status.lag, status.counts.written, status.state_bytes), (1, 2, 6));
    let (mut job, _) = rig.open(&plan).await;
    assert_eq!(job.restore().await, b"abcdef");
    assert_eq!(job.read().await.unwrap(), ["in=4"]);
    assert_eq!(rig.records("out").await, ["k=3"]);
    assert_eq!(rig.records("q.rejected").await, ["q.rejected=bad"]);
}

#[tokio::test]
async fn a_successor_sees_a_dropped_commit_completely_or_not_at_all() {
    let (rig, plan) = (Rig::start().await, plan(stream("in"), &[stream("out")]));
    let (mut job, _) = rig.create(&plan).await;
    for head_start in 0..20 {
        assert!(job.commit(&[(Some(0), "=r")], b"s", false).now_or_never().is_none());
        for _ in 0..head_start {
            tokio::task::yield_now().await;
        }
        rig.poll("w", true).await;
        let (successor, opened) = rig.open(&plan).await;
        assert!(matches!(job.commit(&[(Some(0), "=r")], b"s", false).await, Err(Error::Void)));
        assert!(matches!(job.read().await, Err(Error::Void)));
        assert_eq!(rig.records("out").await.len() as u64, opened.state_bytes);
        job = successor;
    }
    assert!((1..20).contains(&job.restore().await.len()), "both outcomes occur");
}

#[tokio::test]
async fn a_full_or_missing_target_undoes_the_whole_commit() {
    let rig = Rig::start().await;
    rig.change(queue_of_one()).await;
    let plan = plan(stream("in"), &[stream("out"), Endpoint::Queue { name: "small".into() }]);
    let (job, _) = rig.create(&plan).await;
    let too_many = [(Some(0), "=a"), (Some(1), "=b"), (Some(1), "=c"), (None, "=d")];
    job.stage(b"staged").await.unwrap();
    assert!(matches!(job.commit(&too_many, b"x", false).await, Err(Error::Busy(_))));
    let status = rig.status().await;
    assert_eq!(
        (status.state, status.state_bytes, status.counts.written),
        (QueryState::Failed, 0, 0)
    );
    assert_eq!(rig.client.describe_queue("small").await.unwrap().ready, 0);
    job.commit(&too_many[..2], b"y", false).await.unwrap();
    assert_eq!(rig.status().await.state, QueryState::Running);

    rig.delete("small").await;
    let error = job.commit(&too_many, b"z", false).await.unwrap_err().to_string();
    assert!(error.contains("small"), "{error}");
    assert_eq!(rig.status().await.error.unwrap().message, error);
    rig.change(queue_of_one()).await;
    rig.act(Action::Resume).await.unwrap();
    assert_eq!(rig.open(&plan).await.0.restore().await, b"stagedy");
    assert_eq!(rig.records("out").await, ["out=a"]);
    assert!(rig.records("q.rejected").await.is_empty());
}

#[tokio::test]
async fn a_full_copy_removes_the_older_state() {
    let (rig, plan) = (Rig::start().await, plan(stream("in"), &[stream("out")]));
    let (job, _) = rig.create(&plan).await;
    for round in 0..4 {
        job.stage(&vec![round; PART_BYTES_MAX]).await.unwrap();
        job.commit(&[], b"end", true).await.unwrap();
        job.commit(&[], b"more", false).await.unwrap();
        assert!(rig.hidden().await.1 < 2 * PART_BYTES_MAX as u64);
    }
    rig.fail_over().await;
    let (job, _) = rig.open(&plan).await;
    assert!(job.restore().await == [&vec![3; PART_BYTES_MAX][..], b"endmore"].concat());
    for _ in 0..12 {
        job.commit(&[], &vec![9; PART_BYTES_MAX / 2], true).await.unwrap();
    }
    assert!(rig.hidden().await.1 < 4 * PART_BYTES_MAX as u64);
    assert!(job.restore().await == vec![9; PART_BYTES_MAX / 2]);
}

#[tokio::test]
async fn staged_state_is_bounded_by_the_memory_limit() {
    let (rig, plan) = (Rig::start().await, plan(stream("in"), &[stream("out")]));
    let (job, _) = rig.create(&plan).await;
    for _ in 0..MEMORY_LIMIT / PART_BYTES_MAX {
        job.stage(&vec![0; PART_BYTES_MAX]).await.unwrap();
    }
    assert!(job.stage(b"!").await.unwrap_err().to_string().contains("memory limit"));
    rig.act(Action::Resume).await.unwrap();
    rig.open(&plan).await;
    assert!(rig.hidden().await.1 < 1_000);
}

#[tokio::test]
async fn changed_sql_keeps_positions_and_discards_state_only_if_allowed() {
    let (rig, mut plan) = (Rig::start().await, plan(stream("in"), &[stream("out")]));
    (plan.fingerprint, plan.state_fingerprint) = (Some("first".into()), Some("first".into()));
    rig.publish("", "in", &["1"]).await;
    let (mut job, _) = rig.create(&plan).await;
    job.read().await.unwrap();
    job.commit(&[], b"state", false).await.unwrap();
    (plan.fingerprint, plan.state_fingerprint) = (Some("second".into()), Some("second".into()));
    let change =
        |discard_state| PutQuery { sql: "second".into(), discard_state, ..PutQuery::default() };
    assert!(matches!(rig.put(change(false), &plan).await, Err(Error::Conflict(_))));
    job.commit(&[], b"state", false).await.unwrap();
    assert!(rig.put(change(true), &plan).await.unwrap());
    assert!(matches!(job.commit(&[], b"state", false).await, Err(Error::Void)));
    let (_, opened) = rig.open(&plan).await;
    assert_eq!((opened.positions, opened.state_bytes), (job.positions, 0));
}

#[tokio::test]
async fn a_worker_cannot_name_other_tables_than_were_checked() {
    let rig = Rig::start().await;
    let change = PutQuery { sql: "sql".into(), ..PutQuery::default() };
    rig.put(change, &plan(stream("in"), &[stream("out")])).await.unwrap();
    let job = rig.job("w", JobKind::Query).await;
    let error = job.open(&plan(stream("out"), &[stream("in")])).await.unwrap_err();
    assert!(error.to_string().contains("other tables"), "{error}");
}

#[tokio::test]
async fn a_topic_is_buffered_from_the_creation_and_cleaned_up_after_a_crash() {
    let topic = |name: &str| Endpoint::Topic { name: name.into() };
    let (rig, plan) = (Rig::start().await, plan(topic("t"), &[topic("results")]));
    rig.publish("amq.topic", "t", &["before"]).await;
    let change = PutQuery { sql: "sql".into(), paused: Some(true), ..PutQuery::default() };
    rig.put(change, &plan).await.unwrap();
    rig.publish("amq.topic", "t", &["after"]).await;
    rig.act(Action::Resume).await.unwrap();
    let (mut job, _) = rig.open(&plan).await;
    assert_eq!(job.read().await.unwrap(), ["t=after"]);
    job.commit(&[(Some(0), "a/+=1"), (Some(0), "a/b=2")], b"", false).await.unwrap();
    let counts = rig.status().await.counts;
    assert_eq!((counts.written, counts.failed, rig.hidden().await.0), (1, 1, 2));

    // As if the leader had failed after the first step of a deletion.
    let key = isthmus_model::SettingKey::parameter("/", "query", "q");
    rig.broker.operator().await.unwrap().set(key, None).await.unwrap();
    rig.fail_over().await;
    while rig.hidden().await.0 > 0 {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    assert!(rig.records("q.rejected").await[0].contains("not a valid MQTT topic"));
}

#[tokio::test]
async fn a_buffer_is_trimmed_up_to_the_committed_position() {
    let plan = plan(Endpoint::Topic { name: "t".into() }, &[stream("out")]);
    let (rig, large) = (Rig::start().await, "x".repeat(100_000));
    let (mut job, _) = rig.create(&plan).await;
    rig.publish("amq.topic", "t", &[&large]).await;
    job.read().await.unwrap();
    rig.publish("amq.topic", "t", &["unread"]).await;
    assert!(rig.hidden().await.1 > 100_000);
    job.commit(&[], b"", false).await.unwrap();
    while rig.hidden().await.1 > 100_000 {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    rig.fail_over().await;
    assert_eq!(rig.open(&plan).await.0.read().await.unwrap(), ["t=unread"]);
}

#[tokio::test]
async fn results_are_routed_by_hash_key_and_children_are_read_after_their_parents() {
    let rig = Rig::start().await;
    let shards = vec![Shard::new("s", 0, 0..=u128::MAX, 0)];
    let new = NewSuperStream::of_shards(ShardMap { shards, ..ShardMap::default() });
    rig.client.ask_stream("s", StreamOp::CreateSuperStream(Box::new(new))).await.unwrap();
    let mut plan = plan(stream("s"), &[stream("s")]);
    // Otherwise it would be a feedback loop.
    plan.outputs[0].inputs = Some(Vec::new());
    let (mut job, _) = rig.create(&plan).await;
    job.commit(&[(Some(0), "a=1")], b"", false).await.unwrap();

    let mut map = rig.client.shards("s").await.unwrap().map.clone();
    map.shards[0].closed_ms = Some(1);
    let child = |(number, range)| Shard { parents: vec![0], ..Shard::new("s", number, range, 1) };
    map.shards.extend((1..).zip(even_ranges(2)).map(child));
    rig.client.ask_stream("s", StreamOp::SetShards(Box::new(map))).await.unwrap();
    job.commit(&[(Some(0), "a=2"), (Some(0), "b=3")], b"", false).await.unwrap();
    assert_eq!(rig.records("s-2").await, ["b=3"]);
    assert_eq!(job.read().await.unwrap(), ["a=1"]);
    assert_eq!(job.read().await.unwrap(), ["a=2", "b=3"]);
}

#[tokio::test]
async fn a_running_query_stays_with_its_worker_until_that_leaves() {
    let (rig, plan) = (Rig::start().await, plan(stream("in"), &[stream("out")]));
    let (job, _) = rig.create(&plan).await;
    assert!(rig.poll("idle", false).await.is_empty());
    job.commit(&[], b"", false).await.unwrap();
    rig.poll("w", true).await;
    rig.job("idle", JobKind::Query).await;
    let status = rig.status().await;
    assert_eq!((status.worker.as_deref(), status.restarts), (Some("idle"), 1));
}

#[tokio::test]
async fn a_query_holds_back_the_buffer_of_a_delivery_stream_until_it_is_deleted() {
    let (rig, buffer) = (Rig::start().await, isthmus_model::internal::firehose_buffer("d"));
    let key = SettingKey::of_vhost(SettingKind::DeliveryStream, "/", "d");
    rig.broker.operator().await.unwrap().set(key, Some(Table::default())).await.unwrap();
    rig.change(TopologyChange::DeclareOwnQueue(QueueDef::stream(Arc::clone(&buffer)))).await;
    let append = async |body: &str| {
        let mut batch = BatchBuilder::new(EncodingId::AMQP_0_9_1);
        let address = batch.address("", "");
        batch.add(address, &[0, 0], body.as_bytes(), RecordFlags::DURABLE.into());
        let op = StreamOp::Append { batch: Arc::new(batch.finish()), publisher: None };
        rig.client.ask_stream(&buffer, op).await.unwrap();
    };
    let wait_for_first = async |first| {
        while rig.client.describe_stream(&buffer).await.unwrap().first < first {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    let plan = plan(Endpoint::Firehose { name: "d".into() }, &[stream("out")]);
    let (mut job, _) = rig.create(&plan).await;
    append("read").await;
    job.read().await.unwrap();
    job.commit(&[], b"", false).await.unwrap();
    append("unread").await;
    // The delivery stream has delivered both, and they have expired.
    for op in [StreamOp::ResetOffset("firehose:d".into(), Some(2)), StreamOp::SetMaxAge(Some(1))] {
        rig.client.ask_stream(&buffer, op).await.unwrap();
    }
    wait_for_first(1).await;
    tokio::time::sleep(std::time::Duration::from_millis(1500)).await;
    assert_eq!(rig.records(&buffer).await, ["=unread"]);
    rig.act(Action::Delete).await.unwrap();
    wait_for_first(2).await;
}
