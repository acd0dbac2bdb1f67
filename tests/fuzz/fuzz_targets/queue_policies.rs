//! Policies that redirect messages: the permissions of the author cover every queue that matches.

#![no_main]

use std::sync::Arc;

use isthmus_core::policy::{Names, Policies, Policy, Subject};
use isthmus_model::{Action, SettingKey, SettingKind, Table, Value};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let mut lines = text.lines();
    let [pattern, queue, template, prefix] = [(); 4].map(|()| lines.next().unwrap_or_default());
    let field = |name: &str, text: &str| (name.to_owned(), Value::String(text.to_owned()));
    let mut definition = vec![field("dead-letter-queue", template)];
    definition.extend((!prefix.is_empty()).then(|| field("virtual-topic-prefix", prefix)));
    let definition = ("definition".to_owned(), Value::Map(Table(definition)));
    let table = Arc::new(Table(vec![field("pattern", pattern), definition]));
    let Ok(policy) = Policy::parse(SettingKind::Policy, &table) else { return };
    let mut policies = Policies::default();
    policies.set(&SettingKey::of_vhost(SettingKind::Policy, "/", "p"), Some(&table));
    let needs = policy.needs().into_iter();
    let reads = needs.filter(|n| n.action == Action::Read && n.subject == Subject::Queues);
    let is_covered = reads.map(|need| need.names).any(|names| match names {
        Names::Exactly(name) => name == queue,
        Names::StartingWith(prefix) => queue.starts_with(&prefix),
    });
    assert!(is_covered || !policies.of_new_queue("/", queue).are_any());
});
