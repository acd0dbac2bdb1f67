//! Super streams: creating and deleting them, hash keys, resharding and retention.

use std::sync::Arc;

use isthmus_model::shards::{NewSuperStream, Placed, Shard, ShardMap, even_ranges, hash_key};
use isthmus_model::stream::{Partition, StreamCommand, StreamDescription, StreamOp};
use isthmus_model::{
    Command, CommandError, Event, QueueDef, Reply, SettingKey, SettingKind, Table, TopologyChange,
    Value,
};

use super::rig::*;
use crate::dispatcher::Output;

type Answer = Result<Reply, CommandError>;

const HALF: u128 = 1 << 127;

fn creation(count: usize) -> StreamOp {
    let shards = (0..).zip(even_ranges(count)).map(|(n, range)| Shard::new("s", n, range, 1));
    let map = ShardMap { shards: shards.collect(), ..ShardMap::default() };
    StreamOp::CreateSuperStream(Box::new(NewSuperStream::of_shards(map)))
}

/// A rig with the session `p`, and the super stream `s` with two shards.
fn with_shards() -> Rig {
    let mut rig = Rig::new();
    rig.open("p");
    rig.op("s", creation(2)).unwrap();
    rig
}

/// `map` with shard 0 split in the middle.
fn split(mut map: ShardMap) -> StreamOp {
    map.shards[0].closed_ms = Some(2);
    for (number, range) in [(2, 0..=HALF / 2 - 1), (3, HALF / 2..=HALF - 1)] {
        map.shards.push(Shard { parents: vec![0], ..Shard::new("s", number, range, 2) });
    }
    StreamOp::SetShards(Box::new(map))
}

impl Rig {
    fn answer(&mut self) -> Answer {
        self.run();
        match self.outputs("p").pop() {
            Some(Output::Event(Event::Done { result, .. })) => result,
            other => panic!("unexpected {other:?}"),
        }
    }

    fn send_op(&mut self, name: &str, op: StreamOp) {
        self.ask("p", |token| Command::Stream(StreamCommand { token, stream: name.into(), op }));
    }

    fn op(&mut self, name: &str, op: StreamOp) -> Answer {
        self.send_op(name, op);
        self.answer()
    }

    fn map(&self) -> ShardMap {
        self.dispatcher.shards(VHOST, "s").unwrap().map.clone()
    }

    /// The shard, first offset and length of each run.
    fn put(&mut self, hash_keys: &[u128]) -> Vec<(u32, u64, u32)> {
        let batch = batch(hash_keys.iter().map(|_| transient("key", "body")));
        let op = StreamOp::Put { batch, hash_keys: hash_keys.to_vec() };
        let Ok(Reply::Placed(runs)) = self.op("s", op) else { panic!("it was refused") };
        runs.iter().map(|Placed { shard, first, len, .. }| (*shard, *first, *len)).collect()
    }

    fn described(&self, name: &str) -> StreamDescription {
        self.dispatcher.stream_status(&self.ledger, self.status(name).id).unwrap().description
    }

    fn take_over(&mut self) {
        self.crash();
        self.open("p");
        self.run();
    }
}

#[test]
fn records_go_to_the_shard_of_their_hash_key_in_one_entry() {
    let mut rig = with_shards();
    let entries = rig.entries();
    assert_eq!(rig.put(&[0, HALF - 1, HALF, u128::MAX, 5]), [(0, 0, 2), (1, 0, 2), (0, 2, 1)]);
    assert_eq!(rig.entries(), entries + 1);
    assert_eq!((rig.described("s-0").next, rig.described("s-1").next), (3, 2));
}

#[test]
fn the_exchange_routes_by_md5_unless_the_key_names_a_shard() {
    let mut rig = with_shards();
    rig.take_over();
    assert!(hash_key("a") < HALF && hash_key("b") >= HALF && hash_key("0") >= HALF);
    let keys = ["a", "b", "0", "shardId-000000000000", "shardId-000000000001"];
    rig.publish("p", keys.map(|key| transient(key, key).through("s")));
    rig.run();
    assert_eq!((rig.described("s-0").next, rig.described("s-1").next), (2, 3));
}

#[test]
fn a_split_redirects_the_parents_publishers_also_after_a_failover() {
    let mut rig = with_shards();
    rig.put(&[0]);
    let entries = rig.entries();
    rig.op("s", split(rig.map())).unwrap();
    assert_eq!(rig.entries(), entries + 1);
    for round in 0..2 {
        assert_eq!(rig.put(&[0, HALF / 2]), [(2, 3 * round, 1), (3, round, 1)]);
        let append = StreamOp::Append { batch: batch([durable("", "late")]), publisher: None };
        rig.op("s-0", append).unwrap();
        rig.publish("p", [durable("s-0", "late")]);
        rig.answer().unwrap();
        assert_eq!(rig.described("s-2").next, 3 * round + 3);
        let parent = rig.described("s-0");
        assert_eq!((parent.next, parent.end, rig.described("s-2").end), (1, Some(1), None));
        rig.take_over();
    }
}

#[test]
fn a_transaction_reaches_the_child_of_a_shard_that_closes_before_the_commit() {
    let mut rig = with_shards();
    rig.begin("p", 1);
    rig.publish_in("p", 1, [durable("s-1", "open"), durable("s-0", "closed")]);
    rig.op("s", split(rig.map())).unwrap();
    rig.commit_tx("p", 1);
    rig.answer().unwrap();
    assert_eq!(["s-0", "s-1", "s-2"].map(|name| rig.described(name).next), [0, 1, 1]);
}

#[test]
fn a_closed_shard_ends_behind_records_that_are_not_committed_yet() {
    let mut rig = with_shards();
    let map = rig.map();
    rig.open("q");
    rig.publish("q", [durable("s-0", "early")]);
    rig.ask("q", |token| {
        Command::Stream(StreamCommand { token, stream: "s".into(), op: split(map) })
    });
    let Ok(Reply::Stream(parent)) = rig.op("s-0", StreamOp::Describe) else { panic!("missing") };
    assert_eq!(parent.end, Some(1));
}

#[test]
fn stale_and_invalid_maps_change_nothing() {
    let mut rig = with_shards();
    let first = rig.map();
    let mut gap = first.clone();
    gap.shards[0].closed_ms = Some(2);
    let refused = rig.op("s", StreamOp::SetShards(Box::new(gap)));
    assert!(matches!(refused, Err(CommandError::Precondition(_))));
    rig.declare("p", queue("s-3"));
    assert!(matches!(rig.op("s", split(first.clone())), Err(CommandError::Locked(_))));
    assert!(rig.map() == first && rig.find_status("s-2").is_none());
    rig.delete("p", "s-3");
    rig.op("s", split(first.clone())).unwrap();
    assert!(matches!(rig.op("s", split(first)), Err(CommandError::Locked(_))));
    let mut reopened = rig.map();
    for (shard, closed_ms) in [(0, None), (2, Some(3)), (3, Some(3))] {
        reopened.shards[shard].closed_ms = closed_ms;
    }
    let refused = rig.op("s", StreamOp::SetShards(Box::new(reopened)));
    assert!(matches!(refused, Err(CommandError::Precondition(_))));
}

#[test]
fn only_closed_shards_can_be_deleted_singly() {
    let mut rig = with_shards();
    rig.op("s", split(rig.map())).unwrap();
    rig.take_over();
    rig.delete("p", "s-2");
    assert!(matches!(rig.answer(), Err(CommandError::Precondition(_))));
    rig.topology("p", TopologyChange::DeleteExchange { name: "s".into(), if_unused: false });
    assert!(matches!(rig.answer(), Err(CommandError::Precondition(_))));
    rig.delete("p", "s-0");
    rig.answer().unwrap();
    // A new stream of that name is not the shard.
    rig.declare("p", QueueDef::stream("s-0".into()));
    rig.answer().unwrap();
    rig.take_over();
    assert_eq!(rig.map().shards.iter().map(|s| s.number).collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(rig.described("s-0").end, None);
}

#[test]
fn a_super_stream_is_created_and_deleted_as_a_whole() {
    let mut rig = Rig::new();
    rig.open("p");
    rig.declare("p", queue("s-2"));
    assert!(matches!(rig.op("s", creation(3)), Err(CommandError::Locked(_))));
    assert!(rig.find_status("s-0").is_none() && rig.dispatcher.shards(VHOST, "s").is_err());
    let limit = table(&[("max-queues", Value::Int(2))]);
    rig.set("p", SettingKind::VhostLimit, "", Some(limit));
    rig.run();
    assert!(matches!(rig.op("s", creation(2)), Err(CommandError::Limit(_))));
    rig.delete("p", "s-2");
    rig.op("s", creation(2)).unwrap();
    rig.set("p", SettingKind::DataStream, "s", Some(Table::default()));
    rig.answer().unwrap();
    let delete = |names: &[&str]| {
        StreamOp::DeleteSuperStream(names.iter().copied().map(Arc::from).collect())
    };
    assert!(matches!(rig.op("s", delete(&["s-0"])), Err(CommandError::Locked(_))));
    let entries = rig.entries();
    rig.op("s", delete(&["s-0", "s-1"])).unwrap();
    assert_eq!(rig.entries(), entries + 1);
    assert!(rig.find_status("s-1").is_none());
    for kind in [SettingKind::ShardMap, SettingKind::DataStream] {
        assert!(rig.ledger.settings().get(&SettingKey::of_vhost(kind, VHOST, "s")).is_none());
    }
    rig.set("p", SettingKind::DataStream, "s", Some(Table::default()));
    assert!(matches!(rig.answer(), Err(CommandError::NotFound(_))));
}

#[test]
fn partitions_without_a_stored_map_share_the_hash_keys_and_keep_their_routing() {
    let mut rig = Rig::new();
    rig.open("p");
    let partition =
        |key: &str| Partition { stream: format!("s-{key}").into(), routing_key: key.into() };
    let partitions = ["west", "east"].map(partition).into();
    let new = NewSuperStream { def: QueueDef::stream("".into()), partitions, shards: None };
    rig.op("s", StreamOp::CreateSuperStream(Box::new(new))).unwrap();
    assert_eq!(rig.put(&[0, HALF, HALF]), [(0, 0, 1), (1, 0, 2)]);
    rig.publish("p", ["east", "a"].map(|key| transient(key, key).through("s")));
    rig.run();
    assert_eq!((rig.described("s-west").next, rig.described("s-east").next), (1, 3));
}

#[test]
fn the_retention_of_the_map_applies_to_old_and_new_shards() {
    let mut rig = with_shards();
    rig.put(&[0]);
    rig.op("s", split(ShardMap { retention_ms: Some(60_000), ..rig.map() })).unwrap();
    rig.put(&[0]);
    rig.take_over();
    rig.advance_ms(30_000);
    rig.run();
    assert_eq!((rig.described("s-0").first, rig.described("s-2").first), (0, 0));
    rig.advance_ms(40_000);
    rig.run();
    assert_eq!((rig.described("s-0").first, rig.described("s-2").first), (1, 1));
}

#[test]
fn the_stream_of_a_service_has_its_own_retention_and_no_default_binding() {
    let mut rig = Rig::new();
    rig.open("p");
    rig.topology("p", TopologyChange::DeclareOwnQueue(QueueDef::stream("amq.stream.x".into())));
    rig.op("amq.stream.x", StreamOp::SetMaxAge(Some(5000))).unwrap();
    rig.publish("p", [durable("amq.stream.x", "forged")]);
    rig.run();
    rig.take_over();
    let stream = rig.described("amq.stream.x");
    assert_eq!((stream.next, stream.options.age_ms_max), (0, Some(5000)));
}

#[test]
fn the_buffer_of_firehose_keeps_undelivered_records() {
    const BUFFER: &str = "amq.stream.firehose.x";
    for is_in_segments in [false, true] {
        let mut rig = Rig::new();
        rig.open("p");
        rig.topology("p", TopologyChange::DeclareOwnQueue(QueueDef::stream(BUFFER.into())));
        rig.op(BUFFER, StreamOp::SetMaxAge(Some(5000))).unwrap();
        let batch = batch(["a", "b", "c"].map(|body| durable("", body)));
        rig.op(BUFFER, StreamOp::Append { batch, publisher: None }).unwrap();
        if is_in_segments {
            rig.page_out(1000, 0, |_, _| false);
        }
        rig.take_over();
        for (op, first) in [
            (StreamOp::Describe, 0),
            (StreamOp::ResetOffset("firehose:x".into(), Some(2)), 2),
            (StreamOp::Release(3), 2),
            (StreamOp::ResetOffset("query:q".into(), Some(2)), 2),
            (StreamOp::ResetOffset("firehose:x".into(), Some(3)), 2),
            (StreamOp::ResetOffset("query:q".into(), None), 3),
        ] {
            rig.op(BUFFER, op).unwrap();
            rig.advance_ms(60_000);
            rig.run();
            assert_eq!(rig.described(BUFFER).first, first);
        }
    }
}

#[test]
fn the_buffer_of_a_query_keeps_unread_messages_beyond_the_limits_of_earlier_releases() {
    const BUFFER: &str = "amq.stream.query.input.1.q";
    let (mut rig, mut def) = (Rig::new(), QueueDef::stream(BUFFER.into()));
    def.arguments.0.push(("x-max-age".to_owned(), Value::String("1s".to_owned())));
    def.arguments.0.push(("x-max-length-bytes".to_owned(), Value::Int(1)));
    rig.open("p");
    rig.topology("p", TopologyChange::DeclareOwnQueue(def));
    let batch = batch(["a", "b", "c"].map(|body| durable("", body)));
    rig.op(BUFFER, StreamOp::Append { batch, publisher: None }).unwrap();
    rig.take_over();
    for (op, first) in [(StreamOp::Describe, 0), (StreamOp::Release(2), 2)] {
        rig.op(BUFFER, op).unwrap();
        rig.advance_ms(60_000);
        rig.run();
        assert_eq!(rig.described(BUFFER).first, first);
    }
}

#[test]
fn changes_report_the_settings_that_they_replace() {
    let mut rig = with_shards();
    rig.set("p", SettingKind::DataStream, "s", Some(Table::default()));
    rig.run();
    rig.dispatcher.take_changes();
    rig.op("s", split(rig.map())).unwrap();
    let shards = rig.map().shards.into_iter().map(|shard| shard.stream).collect();
    rig.op("s", StreamOp::DeleteSuperStream(shards)).unwrap();
    let removed = rig.dispatcher.take_changes().into_iter().flat_map(|change| change.removed);
    let kinds = removed.filter_map(|definition| match definition {
        crate::Definition::Setting { key, .. } => Some(key.kind),
        _ => None,
    });
    assert!(kinds.eq([SettingKind::ShardMap, SettingKind::ShardMap, SettingKind::DataStream]));
}

#[test]
fn a_jump_of_the_clock_restarts_the_age_of_records() {
    const HOUR_MS: u64 = 3_600_000;
    let (mut rig, mut def) = (Rig::new(), QueueDef::stream("events".into()));
    def.arguments.0.push(("x-max-age".to_owned(), Value::String("24h".to_owned())));
    rig.open("p");
    rig.declare("p", def);
    let batch = batch([durable("", "a")]);
    rig.op("events", StreamOp::Append { batch, publisher: None }).unwrap();
    rig.advance_ms(400 * 24 * HOUR_MS);
    rig.take_over();
    for (hours, first) in [(23, 0), (2, 1)] {
        rig.advance_ms(hours * HOUR_MS);
        rig.run();
        assert_eq!(rig.described("events").first, first);
    }
}
