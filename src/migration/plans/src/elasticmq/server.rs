//! Everything but the queues: listeners, addresses, storage.

use super::hocon::Entry;
use super::{invalid, note, unknown};
use crate::Outcome::{Changed, Manual, Same, Unsupported};
use crate::aws::VHOST;
use crate::{Outcome, Plan};

const PORT: u16 = 9324;
const ACCOUNT: &str = "000000000000";
const REGION: &str = "elasticmq";

const STORAGE: [&str; 9] = [
    "enabled",
    "type",
    "path",
    "uri",
    "driver-class",
    "username",
    "password",
    "prune-data-on-init",
    "prune-on-init",
];

/// The sections and their keys.
const SECTIONS: [(&str, &[&str]); 10] = [
    ("rest-sqs", &["enabled", "bind-port", "bind-hostname", "sqs-limits"]),
    ("rest-stats", &["enabled", "bind-port", "bind-hostname"]),
    ("node-address", &["protocol", "host", "port", "context-path"]),
    ("aws", &["region", "accountId", "account-id"]),
    ("auto-create-queues", &["enabled", "template"]),
    ("storage", &STORAGE),
    ("queues-storage", &STORAGE),
    ("persisted-queues-storage", &STORAGE),
    ("messages-storage", &STORAGE),
    ("message-persistence", &STORAGE),
];

pub(super) fn is_enabled(section: &Entry<'_>) -> Option<bool> {
    section.get("enabled")?.flag()
}

pub(super) fn plan(root: &Entry<'_>, plan: &mut Plan) {
    listener(root, plan);
    let has_url = url(root, plan);
    plan.for_start.region = Some(text(root, "aws", "region").unwrap_or(REGION).to_owned());
    for section in root.children() {
        let keys = SECTIONS.iter().find(|(name, _)| *name == section.key());
        match (section.key(), keys) {
            ("queues", _) => {}
            ("generate-node-address", _) => {
                note(plan, &section, Same, "queue URLs have the address that each client uses");
            }
            ("akka" | "pekko", _) => {
                note(plan, &section, Changed, "not needed: it tunes ElasticMQ's runtime and log");
            }
            (_, Some(_)) if !section.is_object() => invalid(plan, &section, "a section in braces"),
            (_, Some((_, keys))) => {
                for entry in section.children() {
                    match keys.contains(&entry.key()) {
                        true => setting(&section, &entry, has_url, plan),
                        false => unknown(plan, &entry, keys.iter().copied()),
                    }
                }
            }
            (_, None) => {
                let names = SECTIONS.iter().map(|(name, _)| *name);
                unknown(plan, &section, names.chain(["queues", "generate-node-address"]));
            }
        }
    }
}

fn text<'d>(root: &Entry<'d>, section: &str, key: &str) -> Option<&'d str> {
    root.get(section)?.get(key)?.text()
}

fn port(root: &Entry<'_>, section: &str, key: &str) -> u16 {
    text(root, section, key).and_then(|text| text.parse().ok()).unwrap_or(PORT)
}

fn address(host: &str, port: u16) -> String {
    match host.contains(':') && !host.starts_with('[') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

fn listener(root: &Entry<'_>, plan: &mut Plan) {
    let section = root.get("rest-sqs");
    let host = text(root, "rest-sqs", "bind-hostname").filter(|host| !host.is_empty());
    let address = match section.as_ref().and_then(is_enabled) {
        Some(false) => "off".to_owned(),
        _ => address(host.unwrap_or("0.0.0.0"), port(root, "rest-sqs", "bind-port")),
    };
    let origin = section.as_ref().unwrap_or(root).origin();
    plan.note(Same, origin, "SQS listener", format!("listeners.aws = {address}"));
    plan.set("listeners.aws", address);
}

/// Sets `aws.url`, unless the address that each client uses is as good.
fn url(root: &Entry<'_>, plan: &mut Plan) -> bool {
    let protocol = text(root, "node-address", "protocol").unwrap_or("http");
    let host = text(root, "node-address", "host").unwrap_or("localhost");
    let is_generated = root.get("generate-node-address").and_then(|entry| entry.flag());
    if is_generated == Some(true) || host == "*" || (protocol, host) == ("http", "localhost") {
        return false;
    }
    let address = address(host, port(root, "node-address", "port"));
    plan.set("aws.url", format!("{protocol}://{address}"));
    true
}

fn setting(section: &Entry<'_>, entry: &Entry<'_>, has_url: bool, plan: &mut Plan) {
    let value = entry.text().unwrap_or_default();
    let (outcome, detail): (Outcome, &str) = match (section.key(), entry.key()) {
        (_, "enabled") if entry.flag().is_none() => return invalid(plan, entry, "true or false"),
        (_, "port" | "bind-port") if value.parse::<u16>().is_err() => {
            return invalid(plan, entry, "a port number");
        }
        ("auto-create-queues", _) if is_enabled(section) == Some(true) => (
            Unsupported,
            "as at AWS, a queue must exist before it is used; create it with CreateQueue or \
             `isthmus queues create`",
        ),
        ("auto-create-queues", _) => (Same, "queues are not created on first use"),
        _ if entry.text().is_none() => return invalid(plan, entry, "a single value"),
        (_, "sqs-limits") if value.eq_ignore_ascii_case("strict") => (Same, "SQS's limits apply"),
        (_, "sqs-limits") => (
            Unsupported,
            "SQS's limits always apply; check that clients stay within those on names, batches and \
             message sizes",
        ),
        ("rest-sqs", _) => (Same, "listeners.aws"),
        ("rest-stats", _) => (Changed, "Isthmus's console is at listeners.http, on port 15672"),
        (_, "context-path") if !value.trim_matches('/').is_empty() => {
            (Manual, "queue URLs have no prefix; remove it from the clients' endpoints and URLs")
        }
        ("node-address", _) if has_url => (Same, "aws.url"),
        ("node-address", _) => (Same, "queue URLs have the address that each client uses"),
        ("aws", "region") => {
            (Same, "every region is accepted; ARNs have the client's, or this one in test mode")
        }
        ("aws", _) if value == ACCOUNT => (Same, "the default account"),
        ("aws", _) if value.len() == 12 && value.bytes().all(|byte| byte.is_ascii_digit()) => {
            plan.set("aws.accounts", vec![format!("{value}={VHOST}")]);
            (Same, "aws.accounts")
        }
        ("aws", _) => (
            Manual,
            "an account has 12 digits, so it becomes 000000000000; update the clients' queue URLs \
             and ARNs",
        ),
        _ => (
            Changed,
            "Isthmus always stores queues and messages, in data_dir. Stored messages are not copied",
        ),
    };
    if outcome >= Manual && section.key() != "auto-create-queues" {
        plan.for_start.advisory_in_tests.push(plan.items.len());
    }
    note(plan, entry, outcome, detail);
}
