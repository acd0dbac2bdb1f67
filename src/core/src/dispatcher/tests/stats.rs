//! Statistics for operators: counters of queues, and which queues have changed.

use std::collections::BTreeMap;

use isthmus_model::{ExchangeKind, Outcome, QueueId, Time, TopologyChange, Value};

use super::rig::*;
use crate::dispatcher::{ExchangeCounters, Links, QueueCounters, QueueStats, Stop, Watch};

/// An observer that takes a few changes at a time.
#[derive(Default)]
struct Observer {
    watch: Watch,
    known: BTreeMap<QueueId, QueueStats>,
    /// How often it had to begin anew.
    begun: usize,
}

impl Observer {
    /// Takes everything that has changed; returns how many queues that were.
    fn look(&mut self, rig: &mut Rig) -> usize {
        let mut count = 0;
        loop {
            let changes = rig.dispatcher.take_queue_changes(self.watch, 2);
            if changes.begins {
                self.begun += 1;
                let ids: Vec<_> = rig.dispatcher.queue_statuses().iter().map(|s| s.id).collect();
                self.known = rig.dispatcher.stats_of(&ids).into_iter().collect();
                self.known.retain(|_, stats| *stats != QueueStats::default());
                count += self.known.len();
            }
            self.watch = changes.watch;
            count += changes.queues.len();
            for (id, stats) in changes.queues {
                match stats {
                    Some(stats) => drop(self.known.insert(id, stats)),
                    None => drop(self.known.remove(&id)),
                }
            }
            if !changes.are_more {
                return count;
            }
        }
    }

    /// Whether it knows what there is, without having been told of unused queues.
    fn assert_right(&self, rig: &Rig) {
        for status in rig.dispatcher.queue_statuses() {
            let known = self.known.get(&status.id).copied().unwrap_or_default();
            let amounts = (known.ready, known.ready_bytes, known.unacked, known.consumers as usize);
            let (ready, ready_bytes) = (status.ready, status.ready_bytes);
            assert_eq!(amounts, (ready, ready_bytes, status.unacked, status.consumers));
        }
    }
}

fn counters(rig: &Rig, queue: &str) -> QueueCounters {
    rig.dispatcher.queue_status(VHOST, queue).unwrap().1.counters
}

#[test]
fn each_queue_counts_what_happens_to_its_messages() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("dead"));
    rig.declare("anna", queue_with("q", |options| dead_letters_to(options, "dead")));
    rig.publish("anna", numbered("q", 6));
    rig.attach("anna", prefetching(1, "q", 4));
    rig.run();
    let got = rig.got("anna");
    rig.settle("anna", Outcome::Accept, &got[..2]);
    rig.settle("anna", Outcome::Reject, [&got[2]]);
    rig.detach("anna", 1);
    rig.settle("anna", Outcome::Requeue, [&got[3]]);
    rig.run();
    rig.attach("anna", getting(2, "q"));
    rig.run();
    let expected = QueueCounters {
        published: 6,
        delivered: 4,
        fetched: 1,
        redelivered: 1,
        acknowledged: 2,
        dead_lettered: 1,
        ..QueueCounters::default()
    };
    assert_eq!(counters(&rig, "q"), expected);
    assert_eq!(counters(&rig, "dead").published, 1);
    rig.attach("anna", taking(3, "q"));
    rig.run();
    assert_eq!(counters(&rig, "q"), QueueCounters { delivered_settled: 2, ..expected });
}

#[test]
fn observers_are_told_of_what_has_changed_and_nothing_else() {
    let mut rig = Rig::new();
    rig.open("anna");
    for name in ["a", "b", "c", "d", "e"] {
        rig.declare("anna", queue(name));
        rig.publish("anna", numbered(name, 1));
    }
    rig.declare("anna", queue("unused"));
    rig.run();
    let mut observer = Observer::default();
    assert_eq!(observer.look(&mut rig), 5);
    observer.assert_right(&rig);
    assert_eq!(observer.look(&mut rig), 0);
    rig.advance_ms(1000);
    rig.publish("anna", numbered("b", 3));
    rig.run();
    rig.publish("anna", numbered("b", 3));
    rig.run();
    assert_eq!(observer.look(&mut rig), 1, "however often it changed");
    observer.assert_right(&rig);
    let changed_at: Vec<Time> = observer.known.values().map(|known| known.changed_at).collect();
    assert_eq!(changed_at.iter().filter(|at| **at > changed_at[0]).count(), 1);
    rig.delete("anna", "c");
    rig.run();
    assert_eq!(observer.look(&mut rig), 1);
    assert_eq!(observer.known.len(), 4);
    assert_eq!(observer.begun, 1);
}

#[test]
fn a_new_term_or_another_observer_begins_anew() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("q"));
    rig.publish("anna", numbered("q", 2));
    rig.run();
    let (mut one, mut other) = (Observer::default(), Observer::default());
    one.look(&mut rig);
    other.look(&mut rig);
    one.look(&mut rig);
    assert_eq!((one.begun, other.begun), (2, 1));
    rig.crash();
    rig.run();
    one.look(&mut rig);
    assert_eq!(one.begun, 3);
    one.assert_right(&rig);
}

#[test]
fn a_list_that_nobody_takes_does_not_grow_for_ever() {
    let mut rig = Rig::new();
    rig.open("anna");
    let mut observer = Observer::default();
    observer.look(&mut rig);
    for _ in 0..12_000 {
        rig.declare("anna", volatile_queue("q"));
        rig.publish("anna", [transient("q", "1")]);
        rig.dispatch();
        rig.delete("anna", "q");
    }
    observer.look(&mut rig);
    assert_eq!(observer.begun, 2);
}

#[test]
fn exchanges_count_what_comes_in_and_what_goes_out() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare_exchange("anna", exchange("e", ExchangeKind::Fanout));
    for name in ["a", "b"] {
        rig.declare("anna", queue(name));
        rig.bind("anna", "e", "", name);
    }
    rig.run();
    let counted = |rig: &Rig, name: &str| {
        let exchange = (VHOST.into(), name.into());
        rig.dispatcher.exchange_counters(&[exchange]).remove(0)
    };
    rig.publish("anna", numbered("x", 3).into_iter().map(|message| message.through("e")));
    rig.publish("anna", [durable("a", "1"), durable("nowhere", "2")]);
    let expected = ExchangeCounters { published_in: 3, published_out: 6, unroutable: 0 };
    assert_eq!(counted(&rig, "e"), expected);
    let expected = ExchangeCounters { published_in: 2, published_out: 1, unroutable: 1 };
    assert_eq!(counted(&rig, ""), expected);
    rig.topology("anna", TopologyChange::DeleteExchange { name: "e".into(), if_unused: false });
    rig.declare_exchange("anna", exchange("e", ExchangeKind::Fanout));
    assert_eq!(counted(&rig, "e"), ExchangeCounters::default());
}

fn names(queues: Vec<(std::sync::Arc<str>, std::sync::Arc<str>)>) -> Vec<String> {
    queues.into_iter().map(|(_, name)| name.to_string()).collect()
}

#[test]
fn only_the_queue_that_was_redefined_is_reported() {
    let mut rig = Rig::new();
    rig.open("anna");
    for def in [queue("a"), queue("b"), queue("a"), volatile_queue("transient")] {
        rig.declare("anna", def);
    }
    rig.run();
    assert_eq!(names(rig.dispatcher.take_redefined_queues()), ["a", "b"]);
    let attributes = table(&[("Policy", Value::String("{}".to_owned()))]);
    rig.topology("anna", TopologyChange::SetQueueAttributes { name: "b".into(), attributes });
    rig.publish("anna", numbered("a", 1));
    rig.run();
    assert_eq!(names(rig.dispatcher.take_redefined_queues()), ["b"]);
    rig.delete("anna", "a");
    rig.run();
    assert_eq!(names(rig.dispatcher.take_redefined_queues()), ["a"]);
}

#[test]
fn an_outbox_is_reported_whenever_its_messages_need_a_taker() {
    const OUTBOX: &str = "amq.sns.1";
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("q"));
    rig.topology("anna", TopologyChange::DeclareOwnQueue(queue(OUTBOX)));
    rig.publish("anna", [durable("q", "1"), durable(OUTBOX, "1")]);
    let mut reported = |step: &dyn Fn(&mut Rig)| {
        step(&mut rig);
        rig.run();
        names(rig.dispatcher.take_unattended_queues())
    };
    assert_eq!(reported(&|_| {}), [OUTBOX]);
    assert_eq!(reported(&|rig| drop(rig.taken_now("anna", ten(OUTBOX)))), [""; 0]);
    assert_eq!(reported(&Rig::crash), [""; 0], "its message is still leased");
    assert_eq!(reported(&|rig| rig.advance_ms(10_001)), [OUTBOX]);
    assert_eq!(reported(&Rig::crash), [OUTBOX], "a new leader reports it again");
}

#[test]
fn links_and_protocols_are_counted_and_outlast_their_session() {
    let mut rig = Rig::new();
    let session = rig.open("anna");
    rig.dispatcher.set_protocol(session, "test");
    rig.declare_exchange("anna", exchange("e", ExchangeKind::Fanout));
    rig.declare("anna", queue("q"));
    rig.bind("anna", "e", "", "q");
    rig.run();
    rig.publish("anna", numbered("x", 3).into_iter().map(|message| message.through("e")));
    rig.publish("anna", [durable("q", "direct")]);
    rig.run();
    assert_eq!(rig.dispatcher.protocol_counters()[1].sessions, 1);
    rig.close("anna");
    rig.run();
    let protocol = rig.dispatcher.protocol_counters()[1];
    assert_eq!((protocol.protocol, protocol.sessions, protocol.published), ("test", 0, 4));

    let changed = rig.dispatcher.take_routing_changes(10).exchanges;
    let exchange = Stop::Exchange(changed.iter().find(|one| &*one.name == "e").unwrap().id);
    let queue = Stop::Queue(rig.dispatcher.queue_status(VHOST, "q").unwrap().0.id);
    let links = rig.dispatcher.take_links(Links::default()).counts;
    let counts: BTreeMap<_, _> =
        links.iter().map(|(link, count)| (*link, count.messages)).collect();
    let sender = Stop::Session(session);
    let expected = [((sender, exchange), 3), ((exchange, queue), 3), ((sender, queue), 1)];
    assert_eq!(counts, BTreeMap::from(expected));
    assert!(rig.dispatcher.take_routing_changes(10).exchanges.is_empty());
}
