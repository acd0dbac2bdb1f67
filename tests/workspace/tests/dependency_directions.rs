//! Dependencies between the crates of the workspace point one way.

use std::collections::BTreeMap;

use cargo_metadata::camino::Utf8Path;
use cargo_metadata::{DependencyKind, MetadataCommand};

/// Each crate, and which of the others its code may use. The server puts everything together.
const MAY_USE: &[(&str, &[&str])] = &[
    ("isthmus-allocator", &[]),
    ("isthmus-api", &["isthmus-model", "isthmus-broker"]),
    ("isthmus-backoff", &[]),
    ("isthmus-ciphers", &[]),
    ("isthmus-console", &[]),
    ("isthmus-key-store", &[]),
    ("isthmus-model", &[]),
    ("isthmus-platform", &[]),
    ("isthmus-rate", &[]),
    ("isthmus-text", &[]),
    ("isthmus-tasks", &["isthmus-backoff"]),
    ("isthmus-contract", &["isthmus-model"]),
    ("isthmus-selector", &["isthmus-model", "isthmus-pattern"]),
    ("isthmus-filter-policy", &[]),
    ("isthmus-notify", &["isthmus-ciphers", "isthmus-outbound"]),
    ("isthmus-firehose", &["isthmus-backoff", "isthmus-notify", "isthmus-outbound"]),
    ("isthmus-front", &[]),
    ("isthmus-outbound", &["isthmus-ciphers", "isthmus-text"]),
    ("isthmus-pattern", &[]),
    ("isthmus-iam", &[]),
    ("isthmus-core", &["isthmus-model", "isthmus-pattern", "isthmus-rate"]),
    ("isthmus-links", &["isthmus-model"]),
    ("isthmus-upgrade", &["isthmus-model", "isthmus-contract", "isthmus-core", "isthmus-links"]),
    ("isthmus-storage", &["isthmus-ciphers"]),
    ("isthmus-auth-http", &["isthmus-outbound"]),
    ("isthmus-oauth2", &["isthmus-outbound", "isthmus-text"]),
    ("isthmus-ldap", &["isthmus-ciphers", "isthmus-pattern", "isthmus-text"]),
    (
        "isthmus-cluster",
        &[
            "isthmus-backoff",
            "isthmus-tasks",
            "isthmus-ciphers",
            "isthmus-platform",
            "isthmus-storage",
        ],
    ),
    (
        "isthmus-broker",
        &[
            "isthmus-backoff",
            "isthmus-tasks",
            "isthmus-model",
            "isthmus-contract",
            "isthmus-core",
            "isthmus-upgrade",
            "isthmus-storage",
            "isthmus-cluster",
            "isthmus-platform",
        ],
    ),
    (
        "isthmus-auth",
        &[
            "isthmus-model",
            "isthmus-contract",
            "isthmus-broker",
            "isthmus-pattern",
            "isthmus-iam",
            "isthmus-oauth2",
            "isthmus-ldap",
            "isthmus-auth-http",
        ],
    ),
    (
        "isthmus-definitions",
        &[
            "isthmus-api",
            "isthmus-model",
            "isthmus-contract",
            "isthmus-auth",
            "isthmus-broker",
            "isthmus-upgrade",
            "isthmus-text",
        ],
    ),
    ("isthmus-query-protocol", &[]),
    (
        "isthmus-queries",
        &[
            "isthmus-backoff",
            "isthmus-tasks",
            "isthmus-api",
            "isthmus-model",
            "isthmus-broker",
            "isthmus-definitions",
            "isthmus-outbound",
            "isthmus-query-protocol",
        ],
    ),
    (
        "isthmus-admin",
        &[
            "isthmus-backoff",
            "isthmus-tasks",
            "isthmus-api",
            "isthmus-queries",
            "isthmus-definitions",
            "isthmus-model",
            "isthmus-contract",
            "isthmus-auth",
            "isthmus-broker",
            "isthmus-front",
            "isthmus-outbound",
            "isthmus-platform",
            "isthmus-selector",
        ],
    ),
    // Its ActiveMQ dialect translates to OpenWire.
    (
        "isthmus-stomp",
        &["isthmus-model", "isthmus-contract", "isthmus-selector", "isthmus-openwire"],
    ),
    // Its entries are AMQP 1.0 messages.
    ("isthmus-stream", &["isthmus-model", "isthmus-contract", "isthmus-amqp10"]),
    ("isthmus-aws-mapping", &["isthmus-model", "isthmus-contract"]),
    (
        "isthmus-aws",
        &[
            "isthmus-backoff",
            "isthmus-tasks",
            "isthmus-api",
            "isthmus-aws-mapping",
            "isthmus-filter-policy",
            "isthmus-firehose",
            "isthmus-notify",
            "isthmus-iam",
            "isthmus-outbound",
            "isthmus-model",
            "isthmus-contract",
            "isthmus-broker",
            "isthmus-front",
        ],
    ),
    // A bridge is a client of other brokers, with the codecs and conversions of the server side.
    (
        "isthmus-bridge",
        &[
            "isthmus-links",
            "isthmus-rate",
            "isthmus-backoff",
            "isthmus-tasks",
            "isthmus-api",
            "isthmus-model",
            "isthmus-contract",
            "isthmus-broker",
            "isthmus-pattern",
            "isthmus-selector",
            "isthmus-notify",
            "isthmus-outbound",
            "isthmus-aws-mapping",
            "isthmus-amqp091",
            "isthmus-amqp10",
            "isthmus-mqtt",
            "isthmus-openwire",
            "isthmus-stream",
            "isthmus-text",
        ],
    ),
    // Links connect under the rules of bridges.
    (
        "isthmus-federation",
        &[
            "isthmus-backoff",
            "isthmus-tasks",
            "isthmus-api",
            "isthmus-model",
            "isthmus-contract",
            "isthmus-broker",
            "isthmus-bridge",
            "isthmus-amqp091",
            "isthmus-pattern",
            "isthmus-selector",
        ],
    ),
    (
        "isthmus-coordinator",
        &[
            "isthmus-api",
            "isthmus-backoff",
            "isthmus-bridge",
            "isthmus-broker",
            "isthmus-contract",
            "isthmus-model",
            "isthmus-relay",
        ],
    ),
    // The demo is a client of the protocols.
    (
        "isthmus-cli",
        &[
            "isthmus-amqp091",
            "isthmus-amqp10",
            "isthmus-api",
            "isthmus-auth",
            "isthmus-broker",
            "isthmus-contract",
            "isthmus-definitions",
            "isthmus-migrate",
            "isthmus-model",
            "isthmus-mqtt",
            "isthmus-notify",
            "isthmus-outbound",
            "isthmus-stomp",
            "isthmus-text",
        ],
    ),
    (
        "isthmus-migrate",
        &[
            "isthmus-api",
            "isthmus-auth",
            "isthmus-definitions",
            "isthmus-key-store",
            "isthmus-links",
            "isthmus-model",
            "isthmus-text",
        ],
    ),
    // The relay reads logins with the codecs of the protocols.
    (
        "isthmus-relay",
        &[
            "isthmus-amqp091",
            "isthmus-amqp10",
            "isthmus-api",
            "isthmus-broker",
            "isthmus-contract",
            "isthmus-front",
            "isthmus-mqtt",
            "isthmus-openwire",
            "isthmus-outbound",
            "isthmus-stomp",
            "isthmus-stream",
        ],
    ),
    (
        "isthmus-bench",
        &["isthmus-allocator", "isthmus-ciphers", "isthmus-platform", "isthmus-text"],
    ),
    ("isthmus-test-cluster", &[]),
    ("isthmus-test-simulation", &["isthmus-storage"]),
    ("isthmus-test-support", &[]),
    ("isthmus-test-users", &["isthmus-model", "isthmus-contract", "isthmus-broker"]),
];
const PROTOCOL_MAY_USE: &[&str] = &["isthmus-model", "isthmus-contract", "isthmus-selector"];
const MAY_USE_EVERYTHING: &[&str] = &[
    "isthmus",
    "isthmus-fuzz",
    "isthmus-sim",
    "isthmus-test-lapin",
    "isthmus-test-rumqttc",
    "isthmus-test-workspace",
];

#[test]
fn crates_use_only_allowed_dependencies() {
    let metadata = MetadataCommand::new().no_deps().exec().expect("cargo metadata answers");
    let rules: BTreeMap<&str, &[&str]> = MAY_USE.iter().copied().collect();
    let mut violations = Vec::new();
    for package in &metadata.packages {
        let name = package.name.as_str();
        if MAY_USE_EVERYTHING.contains(&name) {
            continue;
        }
        let is_protocol =
            package.manifest_path.components().any(|part| part.as_str() == "protocols");
        let allowed = rules.get(name).or(is_protocol.then_some(&PROTOCOL_MAY_USE));
        let Some(allowed) = allowed else {
            violations.push(format!("{name} has no rule: say what it may use"));
            continue;
        };
        for dependency in &package.dependencies {
            let is_ours = dependency.path.is_some();
            let is_in_the_build = dependency.kind != DependencyKind::Development;
            if is_ours && is_in_the_build && !allowed.contains(&dependency.name.as_str()) {
                violations.push(format!("{name} must not use {}", dependency.name));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

/// The top folders, in the order of the code map.
fn layers(root: &Utf8Path) -> Vec<String> {
    let page = std::fs::read_to_string(root.join("docs/ARCHITECTURE.md")).expect("it is readable");
    let (_, section) = page.split_once("## Code map").expect("there is a code map");
    let map = section.split("```").nth(1).expect("the map is a code block");
    let first_words = map.lines().filter_map(|line| line.split(' ').next());
    first_words.filter(|word| word.ends_with('/')).map(str::to_owned).collect()
}

#[test]
fn folders_use_only_those_above_them_in_the_code_map() {
    let metadata = MetadataCommand::new().no_deps().exec().expect("cargo metadata answers");
    let (root, layers) = (&metadata.workspace_root, layers(&metadata.workspace_root));
    let layer_of = |path: &Utf8Path| {
        let layer = layers.iter().position(|folder| path.starts_with(root.join(folder)));
        layer.unwrap_or_else(|| panic!("the code map has no folder for {path}"))
    };
    let mut violations = Vec::new();
    for package in &metadata.packages {
        let own = layer_of(&package.manifest_path);
        let built = package.dependencies.iter().filter(|it| it.kind != DependencyKind::Development);
        for path in built.filter_map(|it| it.path.as_deref()).filter(|it| layer_of(it) > own) {
            violations.push(format!("{} in {} must not use {path}", package.name, layers[own]));
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}
