//! The alert rules and the dashboard in `config/monitoring` ask for metrics and labels that exist.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::program::{GUEST, Program, isthmus};

/// What Grafana's public dashboard for RabbitMQ (10991) and common alerts ask for.
const OF_RABBITMQ: [&str; 37] = [
    "rabbitmq_build_info",
    "rabbitmq_channels",
    "rabbitmq_channels_closed_total",
    "rabbitmq_channels_opened_total",
    "rabbitmq_connections",
    "rabbitmq_connections_closed_total",
    "rabbitmq_connections_opened_total",
    "rabbitmq_consumers",
    "rabbitmq_disk_space_available_bytes",
    "rabbitmq_disk_space_available_limit_bytes",
    "rabbitmq_global_messages_acknowledged_total",
    "rabbitmq_global_messages_confirmed_total",
    "rabbitmq_global_messages_delivered_consume_auto_ack_total",
    "rabbitmq_global_messages_delivered_consume_manual_ack_total",
    "rabbitmq_global_messages_delivered_get_auto_ack_total",
    "rabbitmq_global_messages_delivered_get_manual_ack_total",
    "rabbitmq_global_messages_get_empty_total",
    "rabbitmq_global_messages_received_confirm_total",
    "rabbitmq_global_messages_received_total",
    "rabbitmq_global_messages_redelivered_total",
    "rabbitmq_global_messages_routed_total",
    "rabbitmq_global_messages_unroutable_dropped_total",
    "rabbitmq_global_messages_unroutable_returned_total",
    "rabbitmq_global_publishers",
    "rabbitmq_identity_info",
    "rabbitmq_process_max_fds",
    "rabbitmq_process_max_tcp_sockets",
    "rabbitmq_process_open_fds",
    "rabbitmq_process_open_tcp_sockets",
    "rabbitmq_process_resident_memory_bytes",
    "rabbitmq_queue_messages_ready",
    "rabbitmq_queue_messages_unacked",
    "rabbitmq_queues",
    "rabbitmq_queues_created_total",
    "rabbitmq_queues_declared_total",
    "rabbitmq_queues_deleted_total",
    "rabbitmq_resident_memory_limit_bytes",
];

/// Each metric of a page, with its labels.
fn served(page: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut served: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        let Some((sample, value)) = line.rsplit_once(' ') else { continue };
        assert!(value.parse::<f64>().is_ok(), "{line}");
        let (name, labels) = sample.split_once('{').unwrap_or((sample, ""));
        let labels = labels.trim_end_matches('}').split(',');
        let labels = labels.filter_map(|label| Some(label.split_once('=')?.0.to_owned()));
        served.entry(name.to_owned()).or_default().extend(labels);
    }
    served
}

/// The metrics that an expression asks for, with the labels that it selects by.
fn asked(expression: &str) -> Vec<(String, Vec<String>)> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut asked = Vec::new();
    for (at, _) in expression.match_indices("isthmus_") {
        let rest = &expression[at..];
        let end = rest.find(|c| !is_name(c)).unwrap_or(rest.len());
        let selector = rest[end..].strip_prefix('{').and_then(|s| s.split_once('}'));
        let labels = selector.map_or("", |(labels, _)| labels).split(',');
        let label = |label: &str| {
            let end = label.trim().find(|c| !is_name(c))?;
            Some(label.trim()[..end].to_owned())
        };
        asked.push((rest[..end].to_owned(), labels.filter_map(label).collect()));
    }
    asked
}

/// Every string at a key called `expr`.
fn expressions(value: &serde_json::Value, found: &mut Vec<String>) {
    match value {
        serde_json::Value::Object(fields) => {
            for (name, value) in fields {
                match value.as_str() {
                    Some(text) if name == "expr" => found.push(text.to_owned()),
                    _ => expressions(value, found),
                }
            }
        }
        serde_json::Value::Array(items) => items.iter().for_each(|item| expressions(item, found)),
        _ => {}
    }
}

#[test]
fn alerts_and_dashboards_find_their_metrics() {
    let dir = tempfile::tempdir().expect("directory");
    let out = dir.path().display().to_string();
    let made = isthmus().args(["certs", "dev", "--force", "--out", &out]).output().expect("runs");
    assert!(made.status.success(), "{made:?}");
    // While this socket is bound, the system gives its port to no other test. It does not listen, so
    // the broker can bind the port, too.
    let reserved = tokio::net::TcpSocket::new_v4().expect("a socket");
    reserved.set_reuseaddr(true).expect("set");
    reserved.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let port = reserved.local_addr().expect("bound").port();
    let settings = [
        format!("cluster.nodes=1@127.0.0.1:{port}"),
        "cluster.node=1".to_owned(),
        "cluster.tls=off".to_owned(),
        format!("tls.certificate={out}/server.pem"),
        format!("tls.key={out}/server.key"),
        "tls.client_auth=wanted".to_owned(),
        format!("tls.client_ca={out}/ca.pem"),
        format!("tls.crls={out}/crl.pem"),
        "listeners.amqps=127.0.0.1:0".to_owned(),
        "listeners.https=127.0.0.1:0".to_owned(),
    ];
    let args: Vec<&str> = settings.iter().flat_map(|setting| ["--set", setting]).collect();
    let program = Program::start(&args, &[]);
    let begun = Instant::now();
    let served = loop {
        let answer = program.get("/metrics");
        let (_, page) = answer.split_once("\r\n\r\n").expect("a body");
        // A new leader knows no member's lag until its first entry is written.
        let has_lags = page.contains("\nisthmus_cluster_lag_entries{");
        let has_disk = page.contains("\nisthmus_disk_free_bytes ");
        if page.contains("\nisthmus_cluster_leader 1\n") && has_lags && has_disk {
            break served(page);
        }
        assert!(begun.elapsed() < Duration::from_secs(20), "{page}");
        std::thread::sleep(Duration::from_millis(50));
    };

    let config = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/monitoring/");
    let read = |name: &str| std::fs::read_to_string(format!("{config}{name}")).expect("readable");
    let alerts = read("alerts.yml");
    let mut all: Vec<String> =
        alerts.lines().filter_map(|l| l.trim().strip_prefix("expr: ")).map(str::to_owned).collect();
    let rules = all.len();
    let dashboard = serde_json::from_str(&read("grafana.json")).expect("JSON");
    expressions(&dashboard, &mut all);
    assert!(rules >= 10 && all.len() >= rules + 20, "{rules} rules, {} in all", all.len());
    for expression in &all {
        for pair in ["()", "{}", "[]"] {
            let count = |at| expression.matches(&pair[at..=at]).count();
            assert_eq!(count(0), count(1), "{expression}");
        }
        for (name, labels) in asked(expression) {
            let known = served.get(&name).unwrap_or_else(|| panic!("{name}: {expression}"));
            // Prometheus adds these.
            let is_known =
                |label: &String| ["job", "instance"].contains(&&**label) || known.contains(label);
            assert!(labels.iter().all(is_known), "{name} has {known:?}: {expression}");
        }
    }
    for name in OF_RABBITMQ {
        assert!(served.contains_key(name), "{name}");
    }
    for label in ["rabbitmq_node", "rabbitmq_cluster"] {
        assert!(served["rabbitmq_identity_info"].contains(label), "{label}");
    }
}

#[test]
fn single_queues_have_figures_for_those_who_log_in() {
    let program = Program::start(&[], &[]);
    let mut client =
        crate::program::amqp::Client::connect(program.port("amqp")).expect("connected");
    client.declare("jobs").expect("declared");
    client.send(&crate::program::amqp::publish("jobs", b"x")).expect("sent");
    // The answer comes after the message on the same channel.
    client.declare("behind").expect("declared");
    let refused = program.get("/metrics/per-object");
    assert!(refused.starts_with("HTTP/1.1 401"), "{refused}");
    let all = program.get_with("/metrics/per-object", GUEST);
    for line in [
        "rabbitmq_queue_messages_ready{vhost=\"/\",queue=\"jobs\"} 1",
        "rabbitmq_queue_messages_published_total{vhost=\"/\",queue=\"jobs\"} 1",
        "rabbitmq_queue_consumers{vhost=\"/\",queue=\"behind\"} 0",
        "# EOF",
    ] {
        assert!(all.contains(line), "{line}: {all}");
    }
    let chosen = "/metrics/detailed?family=queue_consumer_count&vhost=%2F";
    let some = program.get_with(chosen, GUEST);
    assert!(
        some.contains("rabbitmq_detailed_queue_consumers{vhost=\"/\",queue=\"jobs\"} 0"),
        "{some}"
    );
    assert!(some.contains("rabbitmq_identity_info{") && !some.contains("queue_messages"), "{some}");
    let none = program.get_with("/metrics/detailed?family=queue_metrics&vhost=other", GUEST);
    assert!(!none.contains("jobs"), "{none}");
}
