//! The demand of federated queues, and what mesh links get.

use isthmus_model::federation::{Demand, MESH_CONSUMER};
use isthmus_model::{Attach, Outcome, QueueId, SettingKind, Value};

use super::rig::*;
use crate::Federated;

fn federated() -> (Rig, QueueId) {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.open("link");
    rig.declare("anna", queue("q"));
    rig.run();
    let id = rig.dispatcher.topology().queue("/", "q").unwrap().id;
    rig.dispatcher.set_federated(id, Some(Federated::InMesh));
    (rig, id)
}

fn link() -> Attach {
    let arguments = table(&[(MESH_CONSUMER, Value::Bool(true)), ("x-priority", Value::Int(-1))]);
    Attach { arguments, ..consuming(1, "q") }
}

fn waiting(credit: u32) -> Demand {
    Demand::Waiting { credit, selectors: None, is_empty: true }
}

#[test]
fn demand_follows_credit_and_ignores_links() {
    let (mut rig, id) = federated();
    let reported = |rig: &mut Rig| {
        rig.run();
        rig.dispatcher.take_demands(9)
    };
    rig.attach("link", link());
    assert_eq!(reported(&mut rig), [(id, Demand::Absent)]);
    rig.attach("anna", prefetching(1, "q", 2));
    assert_eq!(reported(&mut rig), [(id, waiting(2))]);
    rig.publish("anna", numbered("q", 2));
    assert_eq!(reported(&mut rig), [(id, Demand::Busy)]);
    rig.detach("anna", 1);
    assert_eq!(reported(&mut rig), [(id, Demand::Absent)]);
    assert_eq!(reported(&mut rig), []);
}

#[test]
fn a_broken_link_does_not_drop_messages_at_the_delivery_limit() {
    let (mut rig, _) = federated();
    let definition = Value::Map(table(&[("delivery-limit", Value::Int(0))]));
    let policy = table(&[("pattern", Value::String(".*".into())), ("definition", definition)]);
    rig.set("anna", SettingKind::Policy, "strict", Some(policy));
    rig.attach("link", link());
    rig.publish("anna", numbered("q", 2));
    rig.run();
    assert_eq!(rig.got("link").len(), 2);
    rig.close("link");
    rig.attach("anna", consuming(1, "q"));
    rig.run();
    assert_eq!(bodies(&rig.got("anna")), ["1", "2"]);
}

#[test]
fn a_poll_is_demand_for_some_seconds() {
    let (mut rig, id) = federated();
    rig.attach("anna", getting(1, "q"));
    rig.run();
    rig.detach("anna", 1);
    rig.run();
    assert_eq!(rig.dispatcher.take_demands(9), [(id, waiting(1))]);
    rig.advance_ms(3_000);
    rig.run();
    assert_eq!(rig.dispatcher.take_demands(9), [(id, Demand::Absent)]);
}

#[test]
fn links_get_only_what_local_consumers_leave_for_a_while() {
    let (mut rig, _) = federated();
    rig.attach("link", link());
    rig.attach("anna", prefetching(1, "q", 1));
    rig.publish("anna", numbered("q", 3));
    rig.run();
    let got = rig.got("anna");
    rig.advance_ms(100);
    rig.settle("anna", Outcome::Accept, &got);
    rig.run();
    assert_eq!(bodies(&rig.got("anna")), ["2"]);
    assert!(rig.got("link").is_empty());
    assert_eq!(rig.timeout_ms(), Some(100));
    rig.advance_ms(100);
    rig.run();
    assert_eq!(bodies(&rig.got("link")), ["3"]);

    rig.detach("anna", 1);
    rig.publish("anna", [durable("q", "4")]);
    rig.run();
    assert_eq!(bodies(&rig.got("link")), ["4"], "without local consumers nothing waits");
}
