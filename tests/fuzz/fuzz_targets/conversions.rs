//! Definitions of earlier releases: nothing breaks the conversions, each change has a notice, and a
//! second conversion changes nothing.
//!
//! Empty lines separate the parts of the input:
//! 1. the SQL of a query
//! 2. the `CopyOptions` of a delivery stream
//! 3. policies, a line each: `PATTERN APPLY-TO PRIORITY KEY=VALUE...`
//! 4. operator policies, in the same form
//! 5. queues, a line each: `NAME ARGUMENT=VALUE...`
//! 6. bridges, a line each: `KEY=VALUE...`

#![no_main]

use isthmus_upgrade::{Action, convert_document};
use libfuzzer_sys::fuzz_target;
use serde_json::{Map, Value, json};

/// Each of them lacks other flags.
const RELEASES: [&str; 5] = ["0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0"];

/// The conversions compare each policy with each queue.
const LINES_MAX: usize = 8;

/// A value that is not JSON is a text.
fn pairs<'w>(words: impl Iterator<Item = &'w str>) -> Value {
    let value = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_else(|_| text.into());
    words.filter_map(|word| word.split_once('=')).map(|(key, text)| (key, value(text))).collect()
}

fn policy(line: &str) -> Value {
    let mut words = line.split(' ');
    let [pattern, apply_to, priority] = [(); 3].map(|()| words.next().unwrap_or_default());
    let priority: i8 = priority.parse().unwrap_or_default();
    json!({ "pattern": pattern, "apply-to": apply_to, "priority": priority, "definition": pairs(words) })
}

fn queue(line: &str) -> Value {
    let mut words = line.split(' ');
    let name = words.next();
    json!({ "vhost": "/", "name": name, "arguments": pairs(words) })
}

fn parameter(component: &str, name: &str, value: &Value) -> Value {
    json!({ "vhost": "/", "component": component, "name": name, "value": value })
}

fn named_lines(text: &str) -> impl Iterator<Item = (String, &str)> {
    text.lines().take(LINES_MAX).enumerate().map(|(number, line)| (format!("n{number}"), line))
}

fn export(input: &str) -> Map<String, Value> {
    let mut parts = input.split("\n\n");
    let [sql, options, policies, operator_policies, queues, bridges] =
        [(); 6].map(|()| parts.next().unwrap_or_default());
    let mut parameters = vec![parameter("query", "q", &json!({ "sql": sql }))];
    for (name, line) in named_lines(operator_policies) {
        parameters.push(parameter("operator_policy", &name, &policy(line)));
    }
    for (name, line) in named_lines(bridges) {
        parameters.push(parameter("shovel", &name, &pairs(line.split(' '))));
    }
    let policies = named_lines(policies).map(|(name, line)| {
        let mut entry = policy(line);
        entry["vhost"] = "/".into();
        entry["name"] = name.into();
        entry
    });
    let destination = json!({ "RedshiftDestinationConfiguration": {
        "ClusterJDBCURL": "jdbc:postgresql://db.test/shop",
        "CopyCommand": { "DataTableName": "orders", "CopyOptions": options },
    }});
    let sections: [(&str, Value); 5] = [
        ("product_name", "Isthmus".into()),
        ("parameters", parameters.into()),
        ("policies", policies.collect()),
        ("queues", queues.lines().take(LINES_MAX).map(queue).collect()),
        ("delivery_streams", json!([{ "vhost": "/", "name": "d", "destination": destination }])),
    ];
    sections.into_iter().map(|(name, section)| (name.to_owned(), section)).collect()
}

/// Returns whether a notice reports a change.
fn convert(document: &mut Map<String, Value>) -> bool {
    convert_document(document).iter().any(|notice| notice.action != Action::Review)
}

fuzz_target!(|input: &str| {
    let mut given = export(input);
    for release in RELEASES {
        given.insert("product_version".to_owned(), release.into());
        let mut once = given.clone();
        let is_reported = convert(&mut once);
        assert_eq!(once != given, is_reported, "{release}: a change and its notice");
        assert_eq!(once["queues"], given["queues"]);
        assert_eq!(once["parameters"][0]["value"]["sql"], given["parameters"][0]["value"]["sql"]);
        let mut twice = once.clone();
        assert!(!convert(&mut twice), "{release}: a second notice");
        assert_eq!(twice, once, "{release}");
    }
});
