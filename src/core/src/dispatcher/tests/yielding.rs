//! Consumers that yield to applications.

use isthmus_model::{Attach, Value};

use super::rig::*;
use crate::YIELDING_CONSUMER;

fn yielding(consumer: u64) -> Attach {
    Attach {
        arguments: table(&[(YIELDING_CONSUMER, Value::Bool(true))]),
        ..consuming(consumer, "q")
    }
}

#[test]
fn an_exclusive_consumer_displaces_one_that_yields() {
    let mut rig = Rig::new();
    rig.open("bridge");
    rig.open("anna");
    rig.declare("anna", queue("q"));
    rig.run();
    let first = rig.attach("bridge", yielding(1));
    rig.attach("anna", Attach { exclusive: true, ..consuming(1, "q") });
    rig.publish("anna", numbered("q", 3));
    rig.run();
    assert_eq!(rig.heard("bridge"), [done(first), "consumer 1: Reclaimed".to_owned()]);
    assert_eq!(bodies(&rig.got("anna")), ["1", "2", "3"]);

    let refused = rig.attach("bridge", yielding(2));
    rig.run();
    assert!(rig.heard("bridge")[0].starts_with(&format!("refused {refused}")));
    rig.detach("anna", 1);
    let accepted = rig.attach("bridge", yielding(3));
    rig.run();
    assert_eq!(rig.heard("bridge"), [done(accepted)]);
}
