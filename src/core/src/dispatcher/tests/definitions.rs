//! Which changes of definitions are reported, and when.

use isthmus_model::{
    ExchangeKind, Lifetime, QueueDef, SettingKey, SettingKind, TopologyChange, Value,
};

use super::rig::*;
use crate::Fact;
use crate::dispatcher::Definition;

/// The changes reported by now: `+` for what is defined, `-` for what was.
fn changes(rig: &mut Rig) -> Vec<String> {
    let name = |definition: &Definition| match definition {
        Definition::Vhost(name) => format!("vhost {name}"),
        Definition::Exchange { def, .. } => format!("exchange {}", def.name),
        Definition::Queue { def, .. } => format!("queue {}", def.name),
        Definition::Binding { def, .. } => format!("binding {}", def.source),
        Definition::Setting { key, .. } => format!("setting {}", key.name),
    };
    let changes = rig.dispatcher.take_changes();
    let all = changes.iter().map(|change| {
        let added = change.added.iter().map(|definition| format!("+{}", name(definition)));
        let removed = change.removed.iter().map(|definition| format!("-{}", name(definition)));
        added.chain(removed).collect::<Vec<_>>().join(" ")
    });
    all.collect()
}

#[test]
fn durable_definitions_of_clients_are_reported_once_committed() {
    let mut rig = Rig::new();
    let anna = rig.open("anna");
    rig.declare("anna", queue("q"));
    rig.propose();
    assert!(changes(&mut rig).is_empty(), "it is not committed");
    rig.run();
    assert_eq!(rig.dispatcher.take_changes()[0].session, anna);

    // None of these is a definition, or a change of one.
    rig.declare("anna", queue("q"));
    rig.declare("anna", queue(""));
    rig.declare("anna", volatile_queue("volatile"));
    rig.declare("anna", QueueDef { lifetime: Lifetime::Exclusive(anna), ..queue("own") });
    rig.topology("anna", TopologyChange::DeclareOwnQueue(queue("mine")));
    rig.delete("anna", "volatile");
    rig.delete("anna", "nothing");
    rig.run();
    assert!(changes(&mut rig).is_empty());

    rig.declare_exchange("anna", exchange("e", ExchangeKind::Fanout));
    rig.bind("anna", "e", "", "q");
    rig.bind("anna", "e", "", "q");
    rig.delete("anna", "q");
    rig.run();
    let expected = ["+exchange e", "+binding e", "-queue q -binding e"];
    assert_eq!(changes(&mut rig), expected);
    rig.close("anna");
    rig.run();
    assert!(changes(&mut rig).is_empty());
}

#[test]
fn settings_are_reported_with_their_old_value() {
    let mut rig = Rig::new();
    rig.open("anna");
    let value = |max| Some(table(&[("max-queues", Value::Int(max))]));
    for (max, expected) in
        [(value(1), "+setting "), (value(2), "+setting  -setting "), (None, "-setting ")]
    {
        rig.set("anna", SettingKind::VhostLimit, "", max);
        rig.run();
        assert_eq!(changes(&mut rig), [expected]);
    }
    rig.delete_vhost("anna", VHOST);
    rig.delete_vhost("anna", "unknown");
    rig.run();
    assert_eq!(changes(&mut rig), [format!("-vhost {VHOST}")]);
}

#[test]
fn a_deletion_in_steps_is_recorded_in_its_first_entry() {
    for name in ["q", "e", VHOST] {
        let mut rig = Rig::new();
        rig.open("anna");
        rig.declare("anna", queue("q"));
        rig.declare_exchange("anna", exchange("e", ExchangeKind::Direct));
        for number in 0..5000 {
            rig.bind("anna", "e", &number.to_string(), "q");
            rig.run();
        }
        let exchange = TopologyChange::DeleteExchange { name: name.into(), if_unused: false };
        match name {
            "q" => rig.delete("anna", name),
            "e" => rig.topology("anna", exchange),
            _ => rig.delete_vhost("anna", name),
        };
        let key = SettingKey::global(SettingKind::Parameter, "record");
        rig.dispatcher.record_changes(|changes| {
            assert!(changes[0].deleting.is_some(), "{name}");
            vec![(key.clone(), Default::default())]
        });
        let entry = rig.dispatcher.take_entry().expect("the first step");
        assert!(matches!(entry.facts.last(), Some(Fact::Setting { key: it, .. }) if *it == key));
    }
}
