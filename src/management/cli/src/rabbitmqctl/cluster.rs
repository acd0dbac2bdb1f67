//! `cluster_status`, without the parts that describe Erlang.

use isthmus_api::common::Object;
use serde_json::{Value, json};

use super::Context;
use super::failure::Failure;
use super::output::text;
use super::status::{alarm_line, alarms, items, listeners, sections};
use crate::say;

pub(super) fn show(cx: &Context) -> Result<(), Failure> {
    cx.output.banner(&format!("Cluster status of node {}", cx.node));
    let status = read(cx)?;
    say(&if cx.output.is_json() { status.to_string() } else { as_text(&status) });
    Ok(())
}

fn read(cx: &Context) -> Result<Value, Failure> {
    let overview = cx.broker.get::<Object>("/api/overview")?.json;
    let nodes = cx.broker.get::<Vec<Value>>("/api/nodes")?.body;
    let running = || nodes.iter().filter(|node| node["running"] == true);
    let by_node = |value: fn(&Value) -> Value| {
        Value::from_iter(running().map(|node| (text(&node["name"]), value(node))))
    };
    let leader = &overview["node"];
    Ok(json!({
        "cluster_name": overview["cluster_name"],
        "cluster_tags": overview["cluster_tags"],
        "disk_nodes": Value::from_iter(nodes.iter().map(|node| node["name"].clone())),
        "ram_nodes": [],
        "running_nodes": Value::from_iter(running().map(|node| node["name"].clone())),
        "versions": by_node(|node| json!({
            "rabbitmq_name": "RabbitMQ",
            "rabbitmq_version": node["rabbitmq_version"],
            "product_name": "Isthmus",
            "product_version": node["version"],
        })),
        "cpu_cores": by_node(|node| node["processors"].clone()),
        "maintenance_status": by_node(|node| match node["being_drained"] == true {
            true => "marked for maintenance".into(),
            false => "not under maintenance".into(),
        }),
        "alarms": Value::from_iter(running().flat_map(alarms)),
        // Only a majority responds, and the nodes outside it are not running.
        "partitions": {},
        "listeners": { text(leader): listeners(&overview, leader) },
        "feature_flags": cx.broker.get::<Vec<Value>>("/api/feature-flags")?.body,
    }))
}

fn as_text(status: &Value) -> String {
    let entries = |field: &str| status[field].as_object().into_iter().flatten();
    let each = |field: &str, line: fn(&Value) -> String| items(&status[field]).map(line).collect();
    let by_key = |field: &str, line: fn(&str, &Value) -> String| {
        entries(field).map(|(key, value)| line(key, value)).collect()
    };
    let cores: u64 = entries("cpu_cores").filter_map(|(_, count)| count.as_u64()).sum();
    let basics = vec![
        format!("Cluster name: {}", text(&status["cluster_name"])),
        format!("Total CPU cores available cluster-wide: {cores}"),
    ];
    let listeners = entries("listeners").flat_map(|(_, all)| items(all)).map(|each| {
        let [node, interface, port, protocol] =
            ["node", "interface", "port", "protocol"].map(|name| text(&each[name]));
        format!("Node: {node}, interface: {interface}, port: {port}, protocol: {protocol}")
    });
    sections([
        ("Basics", basics),
        ("Cluster Tags", by_key("cluster_tags", |name, value| format!("{name}: {}", text(value)))),
        ("Disk Nodes", each("disk_nodes", text)),
        ("Running Nodes", each("running_nodes", text)),
        (
            "Versions",
            by_key("versions", |node, of| {
                let [claimed, own] =
                    ["rabbitmq_version", "product_version"].map(|name| text(&of[name]));
                format!("{node}: RabbitMQ {claimed} on Isthmus {own}")
            }),
        ),
        (
            "CPU Cores",
            by_key("cpu_cores", |node, count| {
                format!("Node: {node}, available CPU cores: {count}")
            }),
        ),
        (
            "Maintenance status",
            by_key("maintenance_status", |node, it| format!("Node: {node}, status: {}", text(it))),
        ),
        ("Alarms", each("alarms", alarm_line)),
        ("Network Partitions", Vec::new()),
        ("Listeners", listeners.collect()),
        (
            "Feature flags",
            each("feature_flags", |flag| {
                format!("Flag: {}, state: {}", text(&flag["name"]), text(&flag["state"]))
            }),
        ),
    ])
}
