//! What policies, operator policies and declarations come to together.

use isthmus_model::internal::{BRIDGE_BUFFER, BRIDGE_BUFFER_BYTES};
use isthmus_model::{
    ManageOp, Overflow, QueueDef, QueueOptions, SettingKey, SettingKind, Table, Value,
};

use super::rig::*;

fn policy(pattern: &str, definition: Table) -> Table {
    table(&[("pattern", Value::String(pattern.into())), ("definition", Value::Map(definition))])
}

fn text(text: &str) -> Value {
    Value::String(text.into())
}

/// A quorum queue with the default delivery limit, and a classic one; with more arguments.
fn declared(arguments: &[(&str, Value)], options: &QueueOptions) -> [QueueDef; 2] {
    ["quorum", "classic"].map(|kind| {
        let mut def = queue_with(kind, |o| *o = options.clone());
        if kind == "quorum" && !arguments.iter().any(|(name, _)| *name == "x-delivery-limit") {
            def.options.delivery_limit = Some(20);
        }
        def.arguments = table(&[("x-queue-type", text(kind))]);
        def.arguments.0.extend(table(arguments).0);
        def
    })
}

/// The options in effect of the two queues, with these policies.
fn in_effect(
    defs: [QueueDef; 2],
    own: Option<Table>,
    operator: Option<Table>,
) -> [QueueOptions; 2] {
    let mut rig = Rig::new();
    rig.open("anna");
    for def in defs {
        rig.declare("anna", def);
    }
    for (kind, definition) in [(SettingKind::Policy, own), (SettingKind::OperatorPolicy, operator)]
    {
        if let Some(definition) = definition {
            rig.set("anna", kind, "p", Some(policy(".*", definition)));
        }
    }
    rig.run();
    assert!(!rig.heard("anna").iter().any(|heard| heard.starts_with("refused")));
    ["quorum", "classic"].map(|name| {
        let id = rig.status(name).id;
        rig.dispatcher.queues.get(id).unwrap().options().clone()
    })
}

#[test]
fn delivery_limit_is_the_smallest_that_is_given() {
    let limit = |n: i64| Some(table(&[("delivery-limit", Value::Int(n))]));
    let cases = [
        // Argument, policy, operator policy; what holds for a quorum queue.
        (None, None, None, Some(20)),
        (None, Some(50), None, Some(50)),
        (None, Some(5), None, Some(5)),
        (None, Some(-1), None, None),
        (None, Some(-1), Some(30), Some(30)),
        (None, Some(50), Some(-1), Some(50)),
        (Some(7), Some(50), None, Some(7)),
        (Some(7), Some(3), None, Some(3)),
        (Some(-1), Some(50), None, Some(50)),
        (Some(-1), None, None, None),
    ];
    for (argument, own, operator, expected) in cases {
        let declares: Vec<_> =
            argument.iter().map(|n| ("x-delivery-limit", Value::Int(*n))).collect();
        let delivery_limit = argument.and_then(|n| u64::try_from(n).ok());
        let options = QueueOptions { delivery_limit, ..QueueOptions::default() };
        let defs = declared(&declares, &options);
        let [quorum, _] = in_effect(defs, own.and_then(limit), operator.and_then(limit));
        assert_eq!(quorum.delivery_limit, expected, "{argument:?}, {own:?}, {operator:?}");
    }
}

#[test]
fn policy_decides_on_the_overflow_of_quorum_queues() {
    let says = |what: Option<&str>| what.map(|what| table(&[("overflow", text(what))]));
    let (drop_head, reject) = (Overflow::DropHead, Overflow::RejectPublish);
    let cases = [
        // Argument, policy, operator policy; what holds for a quorum and for a classic queue.
        (None, Some("reject-publish"), None, [reject, reject]),
        (Some(drop_head), Some("reject-publish"), None, [reject, drop_head]),
        (Some(reject), Some("drop-head"), None, [drop_head, reject]),
        (Some(reject), None, None, [reject, reject]),
        (None, Some("reject-publish"), Some("drop-head"), [drop_head, drop_head]),
        (Some(drop_head), None, Some("reject-publish"), [reject, drop_head]),
    ];
    for (argument, own, operator, expected) in cases {
        let declares: Vec<_> = argument.iter().map(|_| ("x-overflow", text("as given"))).collect();
        let overflow = argument.unwrap_or_default();
        let defs = declared(&declares, &QueueOptions { overflow, ..QueueOptions::default() });
        let found = in_effect(defs, says(own), says(operator)).map(|options| options.overflow);
        assert_eq!(found, expected, "{argument:?}, {own:?}, {operator:?}");
    }
}

#[test]
fn policy_for_many_queues_takes_several_turns() {
    const QUEUES: usize = 5000;
    let mut rig = Rig::new();
    rig.open("anna");
    for n in 0..QUEUES {
        rig.declare("anna", volatile_queue(&format!("q{n}")));
    }
    rig.run();
    let length = |n| Some(policy("^q", table(&[("max-length", Value::Int(n))])));
    rig.set("anna", SettingKind::Policy, "p", length(1));
    rig.propose();
    rig.commit();
    rig.dispatch();
    let with_policy = |rig: &Rig| {
        let statuses = rig.dispatcher.queue_statuses();
        statuses.iter().filter(|status| status.policy.is_some()).count()
    };
    let first = with_policy(&rig);
    assert!(first > 0 && first < QUEUES && rig.timeout_ms() == Some(0), "{first} in one turn");
    // One that comes meanwhile holds for all, too, and one that is gone for none.
    rig.set("anna", SettingKind::Policy, "p", length(2));
    rig.run();
    assert_eq!(with_policy(&rig), QUEUES);
    let ids: Vec<_> = rig.dispatcher.queues.ids().collect();
    assert!(
        ids.iter()
            .all(|id| rig.dispatcher.queues.get(*id).unwrap().options().length_max == Some(2))
    );
    rig.set("anna", SettingKind::Policy, "p", None);
    rig.run();
    assert_eq!(with_policy(&rig), 0);
}

#[test]
fn patterns_that_backtrack_are_compared_with_few_queues_in_a_turn() {
    const QUEUES: usize = 500;
    let mut rig = Rig::new();
    rig.open("anna");
    for n in 0..QUEUES {
        rig.declare("anna", volatile_queue(&format!("q{n}")));
    }
    rig.run();
    let short = policy("^q(?!x)", table(&[("max-length", Value::Int(1))]));
    rig.set("anna", SettingKind::Policy, "p", Some(short));
    rig.propose();
    rig.commit();
    rig.dispatch();
    let with_policy = |rig: &Rig| {
        let statuses = rig.dispatcher.queue_statuses();
        statuses.iter().filter(|status| status.policy.is_some()).count()
    };
    let first = with_policy(&rig);
    assert!(first > 0 && first <= 200, "{first} in one turn");
    rig.run();
    assert_eq!(with_policy(&rig), QUEUES);
}

#[test]
fn a_new_leader_matches_queues_over_several_turns_and_each_before_its_use() {
    let mut rig = Rig::new();
    rig.open("anna");
    for n in 0..3000 {
        rig.declare("anna", queue(&format!("q{n}")));
    }
    let full = table(&[("max-length", Value::Int(1)), ("overflow", text("reject-publish"))]);
    rig.set("anna", SettingKind::Policy, "p", Some(policy("^q", full)));
    rig.run();
    rig.crash();
    let limited = |rig: &Rig| {
        rig.dispatcher.queues.iter().filter(|q| q.options().length_max.is_some()).count()
    };
    assert!(limited(&rig) < 1000);
    rig.open("anna");
    let token = rig.publish("anna", numbered("q2999", 2));
    rig.run();
    assert_eq!(rig.heard("anna"), [format!("done {token} save 1 Full")]);
    assert_eq!(limited(&rig), 3000);
}

#[test]
fn a_new_ttl_spares_the_backlog_of_a_queue_that_a_new_leader_has_not_matched() {
    let mut rig = Rig::new();
    rig.open("anna");
    for n in 0..3000 {
        rig.declare("anna", queue(&format!("q{n}")));
    }
    let ttl = |ms| Some(policy("^q", table(&[("message-ttl", Value::Int(ms))])));
    rig.set("anna", SettingKind::Policy, "p", ttl(60_000));
    rig.run();
    rig.publish("anna", numbered("q2999", 1));
    rig.run();
    rig.crash();
    rig.open("anna");
    rig.set("anna", SettingKind::Policy, "p", ttl(10));
    assert!(rig.propose() && rig.commit());
    rig.advance_ms(1000);
    rig.run();
    assert_eq!(rig.counts("q2999"), (1, 0));
}

#[test]
fn a_new_ttl_spares_the_backlog_if_the_leader_fails_right_after_its_commit() {
    let ttl = |ms| policy("^q", table(&[("message-ttl", Value::Int(ms))]));
    for before in [None, Some(60_000)] {
        let mut rig = Rig::new();
        rig.open("anna");
        rig.set("anna", SettingKind::Policy, "p", before.map(ttl));
        rig.run();
        for name in ["q", "q.empty"] {
            rig.declare("anna", queue(name));
        }
        rig.publish("anna", numbered("q", 1));
        rig.run();
        rig.advance_ms(1000);
        rig.set("anna", SettingKind::Policy, "p", Some(ttl(10)));
        assert!(rig.propose() && rig.commit());
        rig.crash();
        rig.open("anna");
        rig.publish("anna", numbered("q.empty", 1));
        rig.run();
        rig.advance_ms(1000);
        rig.run();
        assert_eq!((rig.counts("q"), rig.counts("q.empty")), ((1, 0), (0, 0)));
        rig.crash();
        rig.advance_ms(60_000);
        rig.run();
        assert_eq!(rig.counts("q"), if before.is_some() { (0, 0) } else { (1, 0) });
    }
}

/// Whether a catch-all policy with this key applies to a queue.
fn applies(key: &str, def: &QueueDef) -> bool {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.set("anna", SettingKind::Policy, "all", Some(policy(".*", table(&[(key, Value::Int(5))]))));
    rig.declare("anna", def.clone());
    rig.run();
    rig.status(&def.name).policy.is_some()
}

#[test]
fn policies_skip_queue_types_without_their_keys() {
    let defs = [queue("q"), quorum_queue("q")];
    assert_eq!(defs.map(|def| applies("delivery-limit", &def)), [false, true]);
}

#[test]
fn policies_skip_only_the_buffers_that_bridges_have_declared() {
    let applies_to = |bytes, is_marked| {
        let arguments = table(&[
            ("x-max-length-bytes", Value::Int(bytes)),
            ("x-overflow", text("reject-publish")),
            (BRIDGE_BUFFER, Value::Bool(is_marked)),
        ]);
        applies("message-ttl", &QueueDef { arguments, ..queue("bridge.tolls") })
    };
    assert!(applies_to(1000, false));
    assert!(!applies_to(1000, true));
    assert!(!applies_to(BRIDGE_BUFFER_BYTES, false), "as earlier releases declare it");
}

#[test]
fn clients_cannot_change_the_flags_of_earlier_releases() {
    let mut rig = Rig::new();
    rig.open("anna");
    for value in [Some(Table::default().into()), None] {
        let key = SettingKey::global(SettingKind::Behaviour, "queue-trash");
        rig.manage("anna", ManageOp::Set { key, value });
        assert_eq!(rig.last_answer("anna"), "not allowed");
    }
}
