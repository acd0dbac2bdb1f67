//! The client that exhausts a shared resource is limited first.

use isthmus_model::{ClientProblem, Lifetime, QueueDef};

use super::rig::*;
use crate::MemoryLevel;

/// A sixteenth of it is the budget for backlogs.
const MEMORY_BYTES: u64 = 16 * 100_000;

fn rig() -> Rig {
    let mut rig = Rig::new();
    rig.limit_memory(MEMORY_BYTES);
    rig.open("app");
    rig
}

fn fill(rig: &mut Rig, queue: &str, count: usize, message: impl Fn(&str, String) -> Message) {
    for n in 0..count {
        rig.publish("app", [message(queue, "x".repeat([10, 1000, 1990][n % 3]))]);
    }
    rig.run();
}

fn set_memory(rig: &mut Rig, level: MemoryLevel) {
    rig.advance_ms(3000);
    rig.dispatcher.set_memory_level(level);
    rig.run();
}

#[test]
fn low_memory_drops_only_qos_0_of_only_the_largest_backlog() {
    for count in [300, 3000] {
        let mut rig = rig();
        let (deaf, healthy) = ("mqtt-subscription-deafqos1", "mqtt-subscription-healthyqos1");
        for name in [deaf, healthy, "work"] {
            rig.declare("app", queue(name));
        }
        fill(&mut rig, deaf, 5, durable);
        for (queue, count) in [(deaf, count), (healthy, 10), ("work", 300)] {
            fill(&mut rig, queue, count, transient);
        }
        assert_eq!(rig.discarded(), []);
        set_memory(&mut rig, MemoryLevel::Low);
        let left = rig.counts(deaf).0;
        assert!((50..100).contains(&left), "{left}");
        assert_eq!((rig.counts(healthy).0, rig.counts("work").0), (10, 300));
        let dropped = 5 + count as u64 - left;
        assert_eq!(rig.discarded(), [("maxlen", dropped)]);
        let [culprit] = &rig.dispatcher.culprits()[..] else { panic!("one culprit") };
        assert_eq!((&*culprit.subject, culprit.count), (deaf, dropped));
        rig.crash();
        assert_eq!(rig.counts(deaf).0, 5);
    }
}

#[test]
fn a_burst_for_a_healthy_subscriber_outlasts_smaller_stalled_backlogs() {
    let mut rig = rig();
    let deaf = Vec::from_iter((0..20).map(|n| format!("mqtt-subscription-{n}qos1")));
    let dashboard = "mqtt-subscription-dashboardqos1";
    rig.declare("app", queue(dashboard));
    for name in &deaf {
        rig.declare("app", queue(name));
        fill(&mut rig, name, 9, transient);
    }
    set_memory(&mut rig, MemoryLevel::Low);
    fill(&mut rig, dashboard, 60, transient);
    assert_eq!(rig.counts(dashboard).0, 60);
    assert!(deaf.iter().map(|name| rig.counts(name).0).sum::<u64>() < 100);
    set_memory(&mut rig, MemoryLevel::Low);
    assert!(rig.counts(dashboard).0 < 60, "it has not caught up");
}

#[test]
fn the_whole_queue_of_a_clean_session_goes_to_the_trash() {
    let mut rig = rig();
    let lifetime = Lifetime::Exclusive(rig.open("device"));
    let queues =
        ["large", "medium", "small", "least"].map(|it| format!("mqtt-subscription-{it}qos1"));
    for (name, count) in queues.iter().zip([300, 36, 33, 30]) {
        rig.declare("device", QueueDef { lifetime, ..queue(name) });
        fill(&mut rig, name, count, durable);
    }
    for (level, deleted) in [(MemoryLevel::Low, 1), (MemoryLevel::Alarm, 2)] {
        set_memory(&mut rig, level);
        let exists = queues.each_ref().map(|name| rig.find_status(name).is_some());
        assert_eq!(exists, [0, 1, 2, 3].map(|at| at >= deleted), "{level:?}");
    }
    rig.crash();
    let trash = rig.dispatcher.trash(&rig.ledger);
    let kept = Vec::from_iter(trash.iter().map(|item| (&*item.queue, item.messages)));
    assert_eq!(kept, [(&*queues[0], 300), (&*queues[1], 36)]);
}

#[test]
fn retained_shares_survive_a_failover_and_are_released() {
    let retain = |rig: &mut Rig, user: &str, key: &str, bytes: usize| {
        rig.open_as(user, VHOST, user);
        let token =
            rig.publish(user, [durable(key, "x".repeat(bytes)).through("amq.topic").retained()]);
        rig.run();
        let is_taken = rig.heard(user) == [done(token)];
        rig.close(user);
        is_taken
    };
    let mut rig = Rig::new();
    let taken = (0..10).filter(|n| retain(&mut rig, "camera", &format!("c{n}"), 9_700)).count();
    assert_eq!(taken, 8);
    let [culprit] = &rig.dispatcher.culprits()[..] else { panic!("one culprit") };
    assert_eq!((culprit.problem, &*culprit.name.user), (ClientProblem::RetainedLimit, "camera"));
    rig.crash();
    let [store] = &rig.dispatcher.nearly_full_retained_stores()[..] else { panic!("one store") };
    assert_eq!(store.largest.as_ref().map(|(name, _)| &*name.user), Some("camera"));
    assert!(!retain(&mut rig, "camera", "more", 9_700));
    assert!(retain(&mut rig, "camera", "c0", 9_700), "it replaces a value");
    assert!(retain(&mut rig, "pump", "p", 9_700));
    assert!(retain(&mut rig, "pump", "c1", 0) && retain(&mut rig, "pump", "c2", 0));
    assert!(retain(&mut rig, "camera", "more", 9_700));
}

#[test]
fn a_transaction_that_overfills_the_retained_store_has_no_effect() {
    let mut rig = rig();
    rig.begin("app", 1);
    let large = |key| durable(key, "x".repeat(30_000)).through("amq.topic").retained();
    rig.publish_in("app", 1, ["a", "b", "c"].map(large));
    let token = rig.commit_tx("app", 1);
    rig.run();
    assert_eq!(rig.heard("app").pop(), Some(format!("done {token} save 2 Full")));
    assert_eq!(rig.dispatcher.retained().size().messages, 0);
}
