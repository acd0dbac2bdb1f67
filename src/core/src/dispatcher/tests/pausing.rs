//! Queues whose deliveries are paused.

use isthmus_model::{TopologyChange, Value};

use super::rig::*;
use crate::PAUSED;

fn set(rig: &mut Rig, value: Value) {
    let attributes = table(&[(PAUSED, value)]);
    rig.topology("anna", TopologyChange::SetQueueAttributes { name: "q".into(), attributes });
    rig.run();
}

#[test]
fn a_paused_queue_accepts_messages_and_delivers_them_once_it_is_resumed() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("q"));
    rig.attach("anna", consuming(1, "q"));
    set(&mut rig, Value::Uint(1));
    rig.publish("anna", numbered("q", 3));
    rig.run();
    assert!(rig.got("anna").is_empty());
    set(&mut rig, Value::Null);
    assert_eq!(bodies(&rig.got("anna")), ["1", "2", "3"]);
}
