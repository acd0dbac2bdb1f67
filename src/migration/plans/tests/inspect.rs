//! Looks into the plans of RabbitMQ and Mosquitto.

use std::path::Path;

use isthmus_definitions::{Document, preview};
use isthmus_migrate::{Files, Item, MemoryDisk, Plan, plan_path};
use serde_json::{Value, json};

pub(crate) fn with_variables(contents: &[(&str, &str)], variables: &[(&str, &str)]) -> Plan {
    let folder = Path::new("conf");
    let contents =
        contents.iter().map(|(name, text)| (folder.join(name), text.as_bytes().to_vec()));
    let variables =
        variables.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    plan_path(folder, None, &Files { disk: &MemoryDisk(contents.collect()), variables })
        .expect("a plan")
}

/// The last item about `subject`.
pub(crate) fn item<'p>(plan: &'p Plan, subject: &str) -> &'p Item {
    let found = plan.items.iter().rfind(|item| item.subject == subject);
    found.unwrap_or_else(|| panic!("no item '{subject}' in {:#?}", plan.items))
}

/// Null if it is not set.
pub(crate) fn setting(plan: &Plan, key: &str) -> Value {
    key.split('.').fold(json!(plan.settings), |value, name| value[name].clone())
}

pub(crate) fn defined<'p>(plan: &'p Plan, section: &str) -> &'p [Value] {
    plan.definitions.get(section).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// An import leaves nothing out; it only reports the bridges that it pauses.
pub(crate) fn assert_imports(plan: &Plan) {
    let document = Document::parse(json!(plan.definitions).to_string().as_bytes()).expect("JSON");
    let mut left_out = preview(document, "/", &|_| Default::default()).expect("a preview");
    left_out.retain(|one| !one.reason.ends_with("and paused"));
    assert_eq!(left_out, []);
}

/// The tests' secrets are all `HUNTER2`.
pub(crate) fn assert_no_secret(plan: &Plan) {
    let shown = json!([plan.items, defined(plan, "users")]).to_string();
    assert!(!shown.contains("HUNTER2"), "{shown}");
}
