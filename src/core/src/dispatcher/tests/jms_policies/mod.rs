//! The policy keys for what `activemq.xml` and `broker.xml` configure.

mod dead_letters;
mod delivery;
mod expiry;
mod forwarding;
mod last_values;
mod lifecycle;

use isthmus_model::{SettingKind, Table, Value};

use super::rig::*;
use crate::policy::Policy;

fn text(text: &str) -> Value {
    Value::String(text.into())
}

fn policy(pattern: &str, definition: &[(&str, Value)]) -> Table {
    table(&[("pattern", text(pattern)), ("definition", Value::Map(table(definition)))])
}

fn set(rig: &mut Rig, name: &str, policy: Table) {
    rig.set("anna", SettingKind::Policy, name, Some(policy));
    assert_eq!(rig.last_answer("anna"), "done");
}

/// A rig with one policy, and these queues.
fn with_policy(pattern: &str, definition: &[(&str, Value)], queues: &[&str]) -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    set(&mut rig, "p", policy(pattern, definition));
    for name in queues {
        rig.declare("anna", queue(name));
    }
    rig.run();
    rig
}

fn fail_over(rig: &mut Rig) {
    rig.crash();
    rig.open("anna");
    rig.run();
}

fn wait(rig: &mut Rig, ms: u64) {
    rig.advance_ms(ms);
    rig.run();
}

#[test]
fn wrong_values_are_refused_by_the_name_of_their_key() {
    let to = |fields: &[(&str, Value)]| Value::List(vec![Value::Map(table(fields))]);
    for (key, value) in [
        ("dead-letter-queue", text("{queue}")),
        ("dead-letter-queue", text("DLQ.{name}")),
        ("dead-letter-queue", text("{queue}.{queue}")),
        ("expiry-queue", text("amq.sns.{queue}")),
        ("dead-letter-expired", Value::Bool(false)),
        ("delayed-retry-poison", Value::Bool(true)),
        ("delayed-retry-multiplier", Value::Double(0.5)),
        ("expires-when-empty", Value::Int(999)),
        ("forward-to", Value::List(Vec::new())),
        ("forward-to", to(&[("queue", text("a")), ("topic", text("b"))])),
        ("forward-to", to(&[("queue", text("a")), ("filter", text("b"))])),
        ("forward-to", to(&[("topic", text("a.>"))])),
        ("forward-mode", text("only")),
        ("virtual-topic-prefix", text("Consumer.*")),
        ("last-value-key", text("")),
        ("consumer-prefetch", Value::Int(-1)),
        ("exclusive-consumers", text("yes")),
        ("expiry-scan-period", Value::Int(99)),
        ("pending-message-limit", Value::Int(1)),
    ] {
        let refused = Policy::parse(SettingKind::Policy, &policy("a", &[(key, value)]));
        let why = refused.expect_err(key).to_string();
        assert!(why.starts_with(&format!("'{key}' ")), "{why}");
    }
}
