//! Sessions that nobody reads end before they set off the disk alarm.

use isthmus_model::{Outcome, Overflow, TopologyChange};

use super::clients::persistent;
use super::rig::*;
use crate::Warning;

const MIB: u64 = 1 << 20;

fn queue_of(client: &str) -> String {
    format!("mqtt-subscription-{client}qos1")
}

/// A broker that has been running for a while with plenty of space, and a connected session of each
/// client.
fn rig_with(clients: &[&str], overflow: Overflow) -> Rig {
    let mut rig = Rig::new();
    rig.open("app");
    for client in clients {
        rig.open(client);
        rig.open_client(client, persistent(client));
        let mut def = queue(&queue_of(client));
        def.options.overflow = overflow;
        rig.topology(client, TopologyChange::DeclareOwnQueue(def));
    }
    for _ in 0..2 {
        report(&mut rig, 100, 10_000);
    }
    rig
}

fn fill(rig: &mut Rig, queue: &str, mib: u64) {
    for _ in 0..mib {
        rig.publish("app", [durable(queue, "x".repeat(MIB as usize))]);
    }
    rig.run();
}

/// Reports the headroom, and lets time pass.
fn report(rig: &mut Rig, headroom_mib: u64, ms: u64) {
    rig.dispatcher.set_disk_headroom(Some(headroom_mib * MIB));
    rig.advance_ms(ms);
    rig.run();
}

fn evicted(rig: &mut Rig) -> Vec<String> {
    let client_of = |warning| match warning {
        Warning::SessionEvicted { client, .. } => Some(client.client.to_string()),
        _ => None,
    };
    rig.dispatcher.take_warnings().into_iter().filter_map(client_of).collect()
}

#[test]
fn only_the_largest_offline_session_ends() {
    let mut rig = rig_with(&["large", "small"], Overflow::DropHead);
    report(&mut rig, 15, 100);
    for (client, mib) in [("large", 8), ("small", 4)] {
        rig.close(client);
        fill(&mut rig, &queue_of(client), mib);
    }
    report(&mut rig, 7, 100);
    assert_eq!(evicted(&mut rig), [""; 0]);
    // The disk has yet to reclaim the space, which must not end the next session too.
    for _ in 0..3 {
        report(&mut rig, 0, 100);
    }
    assert_eq!(evicted(&mut rig), ["large"]);
    assert_eq!(rig.discarded(), [("session_evicted", 8)]);
    rig.crash();
    let sessions = Vec::from_iter(rig.dispatcher.clients().iter().map(|(key, _)| &*key.client));
    assert_eq!(sessions, ["small"]);
    assert_eq!(rig.counts(&queue_of("small")).0, 4);
}

#[test]
fn a_connected_session_ends_only_once_it_stops_reading() {
    let mut rig = rig_with(&["device"], Overflow::DropHead);
    report(&mut rig, 10, 100);
    rig.attach("device", prefetching(1, &queue_of("device"), 1));
    fill(&mut rig, &queue_of("device"), 9);
    report(&mut rig, 0, 50_000);
    let got = rig.got("device");
    rig.settle("device", Outcome::Accept, &got);
    rig.run();
    report(&mut rig, 0, 50_000);
    assert_eq!(evicted(&mut rig), [""; 0]);
    report(&mut rig, 0, 10_000);
    assert_eq!(evicted(&mut rig), ["device"]);
    assert_eq!(rig.discarded(), [("session_evicted", 8)]);
}

#[test]
fn a_session_stays_if_it_is_not_the_cause_or_rejects_publishes() {
    for (overflow, is_cause) in [(Overflow::DropHead, false), (Overflow::RejectPublish, true)] {
        let mut rig = rig_with(&["device"], overflow);
        rig.close("device");
        report(&mut rig, 10, 100);
        fill(&mut rig, &queue_of("device"), 8);
        if !is_cause {
            report(&mut rig, 50, 100);
            fill(&mut rig, &queue_of("device"), 1);
        }
        report(&mut rig, 0, 100_000);
        assert_eq!(rig.discarded(), [], "{overflow:?}");
    }
}

#[test]
fn clients_have_time_to_reconnect_after_a_failover() {
    let mut rig = rig_with(&["device"], Overflow::DropHead);
    fill(&mut rig, &queue_of("device"), 8);
    rig.crash();
    rig.run();
    report(&mut rig, 0, 5000);
    assert_eq!(evicted(&mut rig), [""; 0]);
    report(&mut rig, 0, 5000);
    assert_eq!(evicted(&mut rig), ["device"]);
}
