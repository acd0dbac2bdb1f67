//! What behaviour flags change, where no test of a feature shows it.

use isthmus_model::internal::{BRIDGE_BUFFER, BRIDGE_BUFFER_BYTES};
use isthmus_model::{Behaviour, ExchangeDef, ExchangeKind, QueueDef, SettingKind, Value};

use super::rig::*;

/// The results with the flag and without it.
pub(super) fn on_and_off<T>(flag: Behaviour, test: impl Fn(&mut Rig) -> T) -> [T; 2] {
    [true, false].map(|is_enabled| {
        let mut rig = Rig::new();
        if !is_enabled {
            rig.disable(flag);
        }
        rig.open("anna");
        test(&mut rig)
    })
}

/// Whether a catch-all policy with this key applies to a queue.
fn applies(rig: &mut Rig, key: &str, def: &QueueDef) -> bool {
    let definition = Value::Map(table(&[(key, Value::Int(5))]));
    let policy = table(&[("pattern", Value::String(".*".into())), ("definition", definition)]);
    rig.set("anna", SettingKind::Policy, "all", Some(policy));
    rig.declare("anna", def.clone());
    rig.run();
    rig.status(&def.name).policy.is_some()
}

#[test]
fn non_durable_exchanges_survive_a_restart() {
    let survives = on_and_off(Behaviour::NonDurableExchanges, |rig| {
        let def = ExchangeDef { durable: false, ..exchange("e", ExchangeKind::Fanout) };
        rig.declare_exchange("anna", def);
        rig.run();
        rig.crash();
        rig.dispatcher.topology().exchange(VHOST, "e").is_ok()
    });
    assert_eq!(survives, [true, false]);
}

#[test]
fn policies_skip_queue_types_without_their_keys() {
    let to =
        |def| on_and_off(Behaviour::PolicyQueueTypes, |rig| applies(rig, "delivery-limit", &def));
    assert_eq!([to(queue("q")), to(quorum_queue("q"))], [[false, true], [true, true]]);
}

#[test]
fn policies_skip_only_the_buffers_that_bridges_have_declared() {
    let to = |bytes, is_marked| {
        let arguments = table(&[
            ("x-max-length-bytes", Value::Int(bytes)),
            ("x-overflow", Value::String("reject-publish".into())),
            (BRIDGE_BUFFER, Value::Bool(is_marked)),
        ]);
        let def = QueueDef { arguments, ..queue("bridge.tolls") };
        on_and_off(Behaviour::BridgeBufferMarks, |rig| applies(rig, "message-ttl", &def))
    };
    assert_eq!(to(1000, false), [true, false]);
    assert_eq!(to(1000, true), [false, false]);
    assert_eq!(to(BRIDGE_BUFFER_BYTES, false), [false, false], "as earlier releases declare it");
}

#[test]
fn quorum_queues_treat_low_priorities_alike() {
    let order = on_and_off(Behaviour::QuorumPriorities, |rig| {
        rig.declare("anna", quorum_queue("q"));
        rig.publish("anna", [durable("q", "1").priority(1), durable("q", "4").priority(4)]);
        rig.run();
        rig.drain("q").concat()
    });
    assert_eq!(order, ["14", "41"]);
}
