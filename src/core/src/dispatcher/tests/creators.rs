//! Who has created an exchange, a queue or a binding.

use isthmus_model::Creator::{self, Client, Operator, Unknown};
use isthmus_model::{ExchangeKind, ManageOp, QueueDef, QueueId, TopologyObject};

use super::rig::*;
use crate::Fact;

fn open_operator(rig: &mut Rig, adopts: bool) {
    rig.open("operator");
    rig.manage("operator", ManageOp::DeclareAs { creator: Operator, adopts });
}

/// Declares a queue, and an exchange of its name with a binding to it.
fn declare(rig: &mut Rig, session: &str, def: QueueDef) {
    let name = def.name.to_string();
    rig.declare(session, def);
    rig.declare_exchange(session, exchange(&name, ExchangeKind::Direct));
    rig.bind(session, &name, "key", &name);
    rig.run();
}

/// The creators of the queue, the exchange and the binding.
fn creators(rig: &Rig, name: &str) -> [Creator; 3] {
    let objects = [
        TopologyObject::Queue(name.into()),
        TopologyObject::Exchange(name.into()),
        TopologyObject::Binding(binding(name, "key", name)),
    ];
    objects.map(|it| rig.dispatcher.topology().creator(VHOST, &it).expect("it exists"))
}

#[test]
fn the_first_declaration_decides_until_the_object_is_deleted() {
    let mut rig = Rig::new();
    open_operator(&mut rig, true);
    rig.open("client");
    for (name, first, second) in [("a", "operator", "client"), ("b", "client", "operator")] {
        declare(&mut rig, first, queue(name));
        declare(&mut rig, second, queue(name));
    }
    declare(&mut rig, "operator", queue("c"));
    rig.delete("client", "c");
    declare(&mut rig, "client", queue("c"));
    declare(&mut rig, "operator", volatile_queue("d"));
    let expected = [[Operator; 3], [Client; 3], [Client, Operator, Client], [Operator; 3]];
    assert_eq!(["a", "b", "c", "d"].map(|name| creators(&rig, name)), expected);
    rig.hand_over();
    assert_eq!(["a", "b", "c", "d"].map(|name| creators(&rig, name)), expected);
}

#[test]
fn objects_of_an_earlier_release_are_unknown_until_an_import_names_them() {
    let old = |(id, name): (u64, &str)| {
        let def = exchange(name, ExchangeKind::Direct);
        [
            Fact::DeclareQueue { vhost: VHOST.into(), id: QueueId(id), def: queue(name).into() },
            Fact::DeclareExchange { vhost: VHOST.into(), def },
            Fact::Bind { vhost: VHOST.into(), def: binding(name, "key", name) },
        ]
    };
    let mut rig = Rig::upgraded([(1, "named"), (2, "other")].into_iter().flat_map(old));
    open_operator(&mut rig, false);
    declare(&mut rig, "operator", queue("other"));
    rig.manage("operator", ManageOp::DeclareAs { creator: Operator, adopts: true });
    declare(&mut rig, "operator", queue("named"));
    rig.crash();
    assert_eq!([creators(&rig, "named"), creators(&rig, "other")], [[Operator; 3], [Unknown; 3]]);
}
