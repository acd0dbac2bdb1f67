//! Connections that leave much behind, and queues that are deleted: others need not wait for them.

use isthmus_model::jms::DEAD_LETTER_QUEUE;
use isthmus_model::{
    Attach, ExchangeDef, ExchangeKind, Lifetime, Outcome, QueueDef, TopologyChange,
};

use super::clients::{passing, persistent, with_will};
use super::rig::*;

const MANY: u64 = 5000;

/// Lets a turn pass in which "bert" publishes to himself, and checks that he gets it.
fn others_are_served(rig: &mut Rig) {
    rig.publish("bert", [transient("own", "news")]);
    rig.dispatch();
    assert_eq!(bodies(&rig.got("bert")), ["news"]);
}

fn with_bert() -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.open("bert");
    rig.declare("bert", volatile_queue("own"));
    rig.attach("bert", taking(9, "own"));
    rig.run();
    rig
}

fn exclusive(rig: &Rig, owner: &str, name: &str) -> QueueDef {
    QueueDef { lifetime: Lifetime::Exclusive(rig.session(owner)), ..queue(name) }
}

#[test]
fn connection_with_many_consumers_and_queues_is_cleared_away_in_several_turns() {
    let mut rig = with_bert();
    for n in 0..MANY {
        let name = format!("e{n}");
        let def = exclusive(&rig, "anna", &name);
        rig.declare("anna", def);
        rig.attach("anna", consuming(n, &name));
    }
    rig.run();
    let queues = |rig: &Rig| rig.dispatcher.queue_totals().queues;
    assert_eq!(queues(&rig), MANY + 1);
    rig.close("anna");
    let mut turns = 0;
    while queues(&rig) > 1 {
        others_are_served(&mut rig);
        turns += 1;
    }
    assert!(turns > 5, "{turns} turns");
    rig.run();
    assert_eq!((rig.dispatcher.consumers.len(), rig.dispatcher.sessions.len()), (1, 1));
}

#[test]
fn deliveries_of_a_lost_connection_return_in_several_turns() {
    let mut rig = with_bert();
    rig.open("cleo");
    rig.declare("anna", volatile_queue("q"));
    // In turns, so that neighbours belong to different connections.
    rig.attach("anna", consuming(1, "q"));
    rig.attach("cleo", consuming(1, "q"));
    rig.run();
    for n in 0..2 * MANY {
        rig.publish("bert", [transient("q", n.to_string())]);
        rig.dispatch();
    }
    let got = rig.got("cleo");
    assert_eq!(got.len() as u64, MANY);
    rig.detach("cleo", 1);
    rig.close("anna");
    others_are_served(&mut rig);
    assert!(rig.counts("q").0 > 0 && rig.counts("q").1 > MANY, "a part is back");
    assert_eq!(rig.timeout_ms(), Some(0));
    rig.run();
    assert_eq!(rig.counts("q"), (MANY, MANY));
    rig.settle("cleo", Outcome::Accept, &got);
    rig.run();
    assert_eq!(rig.counts("q"), (MANY, 0));
}

#[test]
fn next_consumer_gets_all_that_a_lost_connection_had_in_order() {
    for is_single in [true, false] {
        let mut rig = with_bert();
        rig.open("cleo");
        rig.declare("anna", queue_with("q", |o| o.single_active_consumer = is_single));
        rig.run();
        rig.attach("anna", consuming(1, "q"));
        if is_single {
            rig.attach("cleo", consuming(1, "q"));
        }
        for n in 0..MANY {
            rig.publish("bert", [transient("q", n.to_string())]);
            rig.dispatch();
        }
        rig.close("anna");
        if !is_single {
            rig.attach("cleo", consuming(1, "q"));
        }
        // It comes while only a part of the others is back.
        rig.publish("bert", [transient("q", MANY.to_string())]);
        assert!(rig.counts("q").1 > 0);
        rig.run();
        let in_order: Vec<String> = (0..=MANY).map(|n| n.to_string()).collect();
        assert_eq!(bodies(&rig.got("cleo")), in_order);
    }
}

#[test]
fn leases_that_end_together_do_so_in_several_turns() {
    let mut rig = with_bert();
    rig.declare("anna", volatile_queue("q"));
    rig.attach("anna", Attach { lease_ms: Some(10), ..consuming(1, "q") });
    rig.run();
    for n in 0..MANY {
        rig.publish("bert", [transient("q", n.to_string())]);
        rig.dispatch();
    }
    rig.detach("anna", 1);
    rig.advance_ms(10);
    others_are_served(&mut rig);
    let (ready, unacked) = rig.counts("q");
    assert!(ready > 0 && unacked > 0, "{ready} of {MANY} are back");
    assert_eq!(rig.timeout_ms(), Some(0));
    rig.run();
    assert_eq!(rig.counts("q"), (MANY, 0));
}

#[test]
fn consumers_of_a_deleted_queue_are_told_in_several_turns() {
    let mut rig = with_bert();
    rig.declare("bert", volatile_queue("q"));
    for n in 0..MANY {
        rig.attach("anna", consuming(n, "q"));
    }
    rig.run();
    rig.heard("anna");
    rig.delete("bert", "q");
    others_are_served(&mut rig);
    // A new consumer may get the place of one that is not told yet and has left.
    rig.detach("anna", MANY - 1);
    rig.declare("anna", volatile_queue("r"));
    rig.attach("anna", consuming(MANY, "r"));
    rig.run();
    let told = rig.heard("anna").iter().filter(|heard| heard.ends_with("QueueDeleted")).count();
    assert_eq!(told as u64, MANY - 1);
    rig.publish("bert", [transient("r", "a")]);
    rig.run();
    assert_eq!(bodies(&rig.got("anna")), ["a"]);
}

#[test]
fn many_bindings_are_removed_before_what_they_lead_to() {
    let mut rig = with_bert();
    rig.declare_exchange("anna", exchange("e", ExchangeKind::Direct));
    for name in ["q", "r"] {
        rig.declare("anna", queue(name));
        for n in 0..MANY {
            rig.bind("anna", "e", &n.to_string(), name);
        }
    }
    rig.run();
    rig.heard("anna");
    let deleted = rig.delete("anna", "q");
    others_are_served(&mut rig);
    assert!(rig.find_status("q").is_some());
    rig.run();
    assert_eq!(rig.heard("anna"), [format!("done {deleted}: 0 messages")]);
    assert_eq!(rig.dispatcher.topology().binding_count(VHOST, "e") as u64, MANY);

    let change = TopologyChange::DeleteExchange { name: "e".into(), if_unused: false };
    rig.topology("anna", change);
    others_are_served(&mut rig);
    assert!(rig.dispatcher.topology().exchange(VHOST, "e").is_ok());
    rig.run();
    rig.crash();
    assert!(rig.dispatcher.topology().exchange(VHOST, "e").is_err());
    assert_eq!(rig.dispatcher.topology().bindings(VHOST).unwrap().count(), 0);
}

#[test]
fn bindings_of_an_exclusive_queue_are_removed_in_several_turns() {
    let mut rig = with_bert();
    rig.declare_exchange("bert", exchange("e", ExchangeKind::Direct));
    let def = exclusive(&rig, "anna", "q");
    rig.declare("anna", def);
    for n in 0..MANY {
        rig.bind("anna", "e", &n.to_string(), "q");
    }
    rig.run();
    rig.close("anna");
    others_are_served(&mut rig);
    let left = rig.dispatcher.topology().binding_count(VHOST, "e") as u64;
    assert!(left > 0 && left < MANY, "{left} are left");
    assert_eq!(rig.timeout_ms(), Some(0));
    rig.run();
    assert_eq!(rig.dispatcher.topology().binding_count(VHOST, "e"), 0);
    assert!(rig.find_status("q").is_none());
    assert_eq!(rig.dispatcher.sessions.len(), 1);
}

#[test]
fn client_that_is_back_at_once_finds_its_last_connection_cleared_away() {
    for (open, expected) in
        [(passing("c"), "session is new:"), (persistent("c"), "session goes on:")]
    {
        let mut rig = super::clients::rig();
        rig.declare_exchange("anna", exchange("e", ExchangeKind::Direct));
        rig.connect("first", with_will(open.clone(), "lost", 0));
        let def = exclusive(&rig, "first", "q");
        rig.declare("first", def);
        for n in 0..MANY {
            rig.bind("first", "e", &n.to_string(), "q");
        }
        rig.run();
        rig.last_goodbye("first", None, false);
        rig.close("first");
        rig.dispatch();
        assert!(rig.exists("q"), "its bindings take several turns");
        rig.open("second");
        rig.open_client("second", open);
        let def = exclusive(&rig, "second", "q");
        rig.declare("second", def);
        rig.run();
        let heard = rig.heard("second");
        assert_eq!(heard[0], expected);
        assert!(heard.len() == 2 && !heard[1].starts_with("refused"), "{heard:?}");
        assert_eq!(rig.dispatcher.topology().binding_count(VHOST, "e"), 0);
        assert_eq!(rig.wills(), "", "it has said goodbye");
    }
}

/// Makes "anna" consume from "q" and from many other queues, and ends her connection.
fn leaving_with(def: impl Fn(&Rig) -> QueueDef) -> Rig {
    let mut rig = with_bert();
    rig.open("cleo");
    let def = def(&rig);
    rig.declare("anna", def);
    rig.attach("anna", Attach { exclusive: true, ..consuming(MANY / 2, "q") });
    for n in (0..MANY).filter(|n| *n != MANY / 2) {
        let name = format!("e{n}");
        rig.declare("anna", volatile_queue(&name));
        rig.attach("anna", consuming(n, &name));
    }
    rig.run();
    rig.close("anna");
    rig
}

#[test]
fn queues_of_an_ended_connection_can_be_used_in_any_turn_of_its_departure() {
    let defs: [fn(&Rig, &str) -> QueueDef; 3] = [
        |rig, owner| exclusive(rig, owner, "q"),
        |_, _| volatile_queue("q"),
        |_, _| QueueDef { auto_delete: true, ..volatile_queue("q") },
    ];
    for def in defs {
        for turns in 0.. {
            let mut rig = leaving_with(|rig| def(rig, "anna"));
            (0..turns).for_each(|_| others_are_served(&mut rig));
            if !rig.dispatcher.cleanup.has_departing() {
                assert!(turns > 2, "{turns} turns");
                break;
            }
            let def = def(&rig, "cleo");
            rig.declare("cleo", def);
            rig.run();
            rig.attach("cleo", Attach { exclusive: true, ..consuming(1, "q") });
            rig.publish("bert", [transient("q", "news")]);
            rig.run();
            assert_eq!(bodies(&rig.got("cleo")), ["news"], "after {turns} turns");
        }
    }
}

#[test]
fn auto_delete_exchange_that_is_declared_again_outlives_the_bindings_that_were_left() {
    let def = ExchangeDef { auto_delete: true, ..exchange("e", ExchangeKind::Direct) };
    for is_exclusive in [true, false] {
        let mut rig = with_bert();
        rig.declare_exchange("anna", def.clone());
        let auto_delete = QueueDef { auto_delete: true, ..volatile_queue("q") };
        let queue = if is_exclusive { exclusive(&rig, "anna", "q") } else { auto_delete };
        rig.declare("anna", queue);
        for n in 0..MANY {
            rig.bind("anna", "e", &n.to_string(), "q");
        }
        rig.attach("anna", consuming(1, "q"));
        rig.run();
        if is_exclusive {
            rig.close("anna");
        } else {
            rig.detach("anna", 1);
        }
        assert!(rig.dispatcher.topology().binding_count(VHOST, "e") > 0);
        rig.declare_exchange("bert", def.clone());
        rig.run();
        rig.bind("bert", "e", "key", "own");
        rig.run();
        assert_eq!(rig.dispatcher.topology().binding_count(VHOST, "e"), 1);
    }
}

#[test]
fn consumer_waits_for_the_exclusive_consumer_of_an_ended_connection() {
    let mut rig = leaving_with(|_| volatile_queue("q"));
    rig.attach("cleo", consuming(1, "q"));
    rig.publish("bert", [transient("q", "news")]);
    others_are_served(&mut rig);
    rig.run();
    assert_eq!(bodies(&rig.got("cleo")), ["news"]);
}

/// The end of a connection reaches the dispatcher after its last command, and others may come between.
#[test]
fn last_goodbye_frees_the_client_id_and_exclusive_queues() {
    let mut rig = Rig::new();
    rig.connect("first", passing("c"));
    let def = exclusive(&rig, "first", "q");
    rig.declare("first", def);
    rig.run();
    rig.last_goodbye("first", None, false);
    assert!(!rig.exists("q"));
    rig.connect("second", passing("c"));
    let def = exclusive(&rig, "second", "q");
    rig.declare("second", def);
    rig.disconnect("first");
    assert!(rig.exists("q"));
    assert_eq!(rig.dispatcher.open_clients(), 1);
}

#[test]
fn bindings_of_a_virtual_host_are_removed_in_several_turns() {
    let mut rig = with_bert();
    rig.dispatcher.declare_vhost("large");
    rig.run();
    rig.open_in("dora", "large");
    rig.declare_exchange("dora", exchange("e", ExchangeKind::Direct));
    rig.declare("dora", queue("q"));
    for n in 0..MANY {
        rig.bind("dora", "e", &n.to_string(), "q");
    }
    rig.run();
    rig.delete_vhost("anna", "large");
    others_are_served(&mut rig);
    let left = rig.dispatcher.topology().binding_count("large", "e") as u64;
    assert!(left > 0 && left < MANY, "{left} are left");
    rig.run();
    assert!(!rig.dispatcher.has_vhost("large"));
    rig.crash();
    assert!(!rig.dispatcher.has_vhost("large"));
}

#[test]
fn virtual_host_with_many_queues_is_deleted_in_several_turns() {
    let mut rig = with_bert();
    rig.dispatcher.declare_vhost("large");
    rig.run();
    rig.open_in("dora", "large");
    for n in 0..MANY {
        rig.declare("dora", queue(&format!("q{n}")));
    }
    rig.run();
    rig.heard("dora");
    let deleted = rig.delete_vhost("anna", "large");
    others_are_served(&mut rig);
    assert!(rig.dispatcher.has_vhost("large"));
    let late = rig.declare("dora", queue("late"));
    rig.run();
    assert!(!rig.dispatcher.has_vhost("large"));
    assert_eq!(rig.heard("anna"), [done(deleted)]);
    let heard = rig.heard("dora");
    assert!(heard.contains(&format!("refused {late}: not found")), "{heard:?}");
    assert!(heard.contains(&"closed: VhostDeleted".to_owned()), "{heard:?}");
    rig.crash();
    assert_eq!(rig.dispatcher.queue_totals().queues, 0);
}

#[test]
fn the_next_leader_finishes_a_deletion_that_has_removed_some_bindings() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("q"));
    for n in 0..1000 {
        rig.bind("anna", "amq.direct", &n.to_string(), "q");
    }
    rig.run();
    rig.delete("anna", "q");
    assert!(rig.propose() && rig.commit());
    assert!((1..1000).contains(&rig.ledger.topology().binding_count(VHOST, "amq.direct")));
    rig.crash();
    rig.run();
    assert!(rig.find_status("q").is_none());
}

#[test]
fn a_dead_letter_replaces_a_dying_fallback_queue_and_ends_its_consumers() {
    let mut rig = with_bert();
    rig.open("cleo");
    rig.declare("anna", queue(DEAD_LETTER_QUEUE));
    for n in 0..MANY {
        rig.bind("anna", "amq.direct", &n.to_string(), DEAD_LETTER_QUEUE);
    }
    rig.attach("cleo", consuming(1, DEAD_LETTER_QUEUE));
    rig.declare("bert", queue("q"));
    rig.publish("bert", [durable("q", "expired").head("jms").ttl_ms(10)]);
    rig.run();
    rig.heard("cleo");

    rig.delete("anna", DEAD_LETTER_QUEUE);
    rig.dispatch();
    assert!(rig.heard("cleo").is_empty());

    rig.advance_ms(20);
    rig.dispatch();
    assert_eq!(rig.dispatcher.counters().dead_lettered, 1);
    assert_eq!(rig.heard("cleo"), ["consumer 1: QueueDeleted"]);
}
