//! `status`, without the parts that describe Erlang.

use isthmus_api::common::Object;
use serde_json::{Value, json};

use super::Context;
use super::failure::{Code, Failure};
use super::output::{join, text};
use crate::say;

pub(super) fn show(cx: &Context) -> Result<(), Failure> {
    cx.output.banner(&format!("Status of node {}", cx.node));
    let status = read(cx)?;
    say(&if cx.output.is_json() { status.to_string() } else { as_text(&status) });
    Ok(())
}

fn read(cx: &Context) -> Result<Value, Failure> {
    let overview = cx.broker.get::<Object>("/api/overview")?.json;
    let nodes = cx.broker.get::<Vec<Value>>("/api/nodes")?.body;
    let named = |name: &Value| nodes.iter().find(|node| node["name"] == *name);
    let node = named(&json!(cx.node)).or_else(|| named(&overview["node"]));
    let node = node.ok_or_else(|| Code::Unavailable.with("the node reports no status"))?;
    Ok(json!({
        "node": node["name"],
        "product_name": overview["product_name"],
        "product_version": overview["product_version"],
        "rabbitmq_version": overview["rabbitmq_version"],
        "uptime": node["uptime"].as_u64().map(|ms| ms / 1000),
        "is_under_maintenance": node["being_drained"],
        "alarms": Value::from_iter(alarms(node)),
        "memory": { "total": { "rss": node["mem_used"] } },
        "vm_memory_high_watermark_limit": node["mem_limit"],
        "disk_free": node["disk_free"],
        "disk_free_limit": node["disk_free_limit"],
        "totals": {
            "connection_count": overview["object_totals"]["connections"],
            "queue_count": overview["object_totals"]["queues"],
            "virtual_host_count": cx.broker.get::<Vec<Value>>("/api/vhosts")?.len(),
        },
        "listeners": listeners(&overview, &node["name"]),
    }))
}

pub(super) fn alarms(node: &Value) -> impl Iterator<Item = Value> {
    let kinds = [("mem_alarm", "memory"), ("disk_free_alarm", "disk")].into_iter();
    let raised = kinds.filter(|(field, _)| node[*field] == true);
    raised.map(|(_, resource)| json!({ "node": node["name"], "resource": resource }))
}

pub(super) fn alarm_line(alarm: &Value) -> String {
    let kind = if alarm["resource"] == "disk" { "Free disk space" } else { "Memory" };
    format!("{kind} alarm on node {}", text(&alarm["node"]))
}

pub(super) fn listeners(overview: &Value, node: &Value) -> Value {
    let own = items(&overview["listeners"]).filter(|each| each["node"] == *node);
    Value::from_iter(own.map(|each| {
        json!({
            "node": each["node"],
            "interface": each["ip_address"],
            "port": each["port"],
            "protocol": each["protocol"],
        })
    }))
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn as_text(status: &Value) -> String {
    let line = |label: &str, value: &Value| format!("{label}: {}", text(value));
    let size = |label: &str, value: &Value| match value.as_f64() {
        Some(bytes) => format!("{label}: {:.4} gb", bytes / 1e9),
        None => format!("{label}: unknown"),
    };
    let listeners = items(&status["listeners"]).map(|each| {
        let [interface, port, protocol] =
            ["interface", "port", "protocol"].map(|name| text(&each[name]));
        format!("Interface: {interface}, port: {port}, protocol: {protocol}")
    });
    let runtime = vec![
        line("Uptime (seconds)", &status["uptime"]),
        line("Is under maintenance?", &status["is_under_maintenance"]),
        line("Product name", &status["product_name"]),
        line("Product version", &status["product_version"]),
        line("RabbitMQ version", &status["rabbitmq_version"]),
        line("Node name", &status["node"]),
    ];
    let disk = vec![
        size("Low free disk space watermark", &status["disk_free_limit"]),
        size("Free disk space", &status["disk_free"]),
    ];
    let totals = vec![
        line("Connection count", &status["totals"]["connection_count"]),
        line("Queue count", &status["totals"]["queue_count"]),
        line("Virtual host count", &status["totals"]["virtual_host_count"]),
    ];
    sections([
        ("Runtime", runtime),
        ("Alarms", items(&status["alarms"]).map(alarm_line).collect()),
        ("Memory", vec![size("Total memory used", &status["memory"]["total"]["rss"])]),
        ("Free Disk Space", disk),
        ("Totals", totals),
        ("Listeners", listeners.collect()),
    ])
}

/// Titles with their lines.
pub(super) fn sections<const N: usize>(sections: [(&str, Vec<String>); N]) -> String {
    let sections = sections.into_iter().map(|(title, lines)| match lines.is_empty() {
        true => format!("{title}\n\n(none)"),
        false => format!("{title}\n\n{}", lines.join("\n")),
    });
    join(sections, "\n\n")
}
