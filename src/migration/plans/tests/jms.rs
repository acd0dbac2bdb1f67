//! Helpers for the plans of ActiveMQ and Artemis.

use isthmus_definitions::{Document, preview};
use isthmus_migrate::{Item, Plan};
use regex::Regex;
use serde_json::Value;

/// Plans the files, and checks that an import would leave nothing out and no item has a secret.
pub(crate) fn checked(contents: &[(&str, &str)]) -> Plan {
    let plan = crate::plan(contents).expect("is valid");
    let json = serde_json::to_string(&plan.definitions).expect("is JSON");
    assert!(!format!("{:?}{json}{}", plan.items, plan.settings).contains("s3cret"), "{plan:#?}");
    let document = Document::parse(json.as_bytes()).expect("is a document");
    let left_out = preview(document, "/", &|_| Default::default()).expect("has a preview");
    assert!(left_out.is_empty(), "{left_out:#?}");
    plan
}

#[track_caller]
pub(crate) fn item<'a>(plan: &'a Plan, subject: &str) -> &'a Item {
    let found = plan.items.iter().find(|item| item.subject == subject);
    found.unwrap_or_else(|| panic!("no item '{subject}' in {:#?}", plan.items))
}

pub(crate) fn section<'a>(plan: &'a Plan, name: &str) -> &'a [Value] {
    plan.definitions.get(name).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The definition of the policy that applies to a queue.
pub(crate) fn policy<'a>(plan: &'a Plan, queue: &str) -> &'a Value {
    let applies = |policy: &&Value| {
        let pattern = Regex::new(policy["pattern"].as_str().expect("is text")).expect("is valid");
        policy["apply-to"] == "queues" && pattern.is_match(queue)
    };
    let mut matching = Vec::from_iter(section(plan, "policies").iter().filter(applies));
    matching.sort_by_key(|policy| policy["priority"].as_u64());
    if let [.., second, first] = matching[..] {
        assert_ne!(second["priority"], first["priority"], "two policies apply to {queue}");
    }
    matching.last().map_or(&Value::Null, |policy| &policy["definition"])
}

/// Whether `user` may `create`, `send` to or `consume` a queue, or `publish` or `subscribe` to a key.
pub(crate) fn may(plan: &Plan, user: &str, action: &str, name: &str) -> bool {
    let matches = |object: &Value, field: &str, name| {
        let pattern = object[field].as_str().expect("is text");
        let table = isthmus_auth::Permission::table(pattern, "", "");
        isthmus_auth::Permission::read(&table).expect("is valid").configure.matches(name)
    };
    let of = |name| section(plan, name).iter().filter(|object| object["user"] == user);
    let has = |field, name| of("permissions").any(|object| matches(object, field, name));
    let has_key = |field, exchange: &str| {
        let mut limits = of("topic_permissions").filter(|object| object["exchange"] == exchange);
        limits.all(|object| matches(object, field, name))
    };
    match action {
        "create" => has("configure", name),
        "consume" => has("read", name),
        "send" => has("write", "amq.default") && has_key("write", ""),
        "publish" => has("write", "amq.topic") && has_key("write", "amq.topic"),
        "subscribe" => has("read", "amq.topic") && has_key("read", "amq.topic"),
        _ => panic!("unknown action {action}"),
    }
}

/// Checks lines of `+` or `-`, a user, an action and names.
#[track_caller]
pub(crate) fn assert_access(plan: &Plan, lines: &str) {
    for line in lines.lines() {
        let [sign, user, action, names @ ..] = &Vec::from_iter(line.split_whitespace())[..] else {
            panic!("malformed line: {line}");
        };
        for name in names {
            assert_eq!(may(plan, user, action, name), *sign == "+", "{user} {action} {name}");
        }
    }
}
