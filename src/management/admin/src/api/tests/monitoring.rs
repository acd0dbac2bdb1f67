//! Statistics and messages over the API, and the fields that tools insist on.

use std::sync::Arc;
use std::time::Duration;

use axum::http::Method;
use futures_util::FutureExt;
use isthmus_contract::Command;
use isthmus_model::{
    Encoding, EncodingId, Encodings, EnqueueOptions, Properties, Table, Take, TopologyChange,
    Value as ModelValue,
};
use serde_json::{Value, json};

use super::World;

/// Heads without properties.
struct Bare;

impl Encoding for Bare {
    fn headers(&self, _: &[u8]) -> Table {
        Table::default()
    }

    fn more_routing_keys(&self, _: &[u8]) -> Vec<String> {
        Vec::new()
    }

    fn property(&self, _: &[u8], _: &str) -> Option<String> {
        None
    }

    fn head_of(&self, _: &Properties) -> Option<Vec<u8>> {
        Some(Vec::new())
    }
}

pub(super) const ENCODINGS: Encodings = Encodings(&[(EncodingId::AMQP_0_9_1, &Bare)]);

impl World {
    async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        let answer = self.ask(Method::POST, path, &body).await;
        (answer.status, answer.json)
    }

    async fn publish(&self, queue: &str, payload: &str) -> Value {
        let properties = json!({ "delivery_mode": 2 });
        let body = json!({ "routing_key": queue, "payload": payload, "properties": properties });
        let (status, answer) = self.post("exchanges/%2F/amq.default/publish", body).await;
        assert_eq!(status, 200, "{answer}");
        answer
    }

    async fn fetch(&self, queue: &str, count: u32, ackmode: &str) -> Vec<Value> {
        let body = json!({ "count": count, "ackmode": ackmode, "encoding": "auto" });
        let (status, answer) = self.post(&format!("queues/%2F/{queue}/get"), body).await;
        assert_eq!(status, 200, "{answer}");
        answer.as_array().unwrap().clone()
    }
}

fn payloads(messages: &[Value]) -> Vec<&str> {
    messages.iter().map(|message| message["payload"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn messages_can_be_published_looked_at_and_taken() {
    let world = World::start();
    world.create_queue("queues/%2F/q").await;
    assert_eq!(world.publish("nowhere", "lost").await, json!({ "routed": false }));
    for payload in ["1", "2", "3"] {
        assert_eq!(world.publish("q", payload).await, json!({ "routed": true }));
    }
    for mode in ["ack_requeue_true", "reject_requeue_true"] {
        let seen = world.fetch("q", 2, mode).await;
        assert_eq!(payloads(&seen), ["1", "2"]);
        assert_eq!(
            (&seen[0]["redelivered"], &seen[0]["message_count"]),
            (&json!(false), &json!(2))
        );
    }
    assert_eq!(payloads(&world.fetch("q", 1, "ack_requeue_false").await), ["1"]);
    assert_eq!(payloads(&world.fetch("q", 1, "reject_requeue_false").await), ["2"]);
    assert_eq!(payloads(&world.fetch("q", 9, "ack_requeue_false").await), ["3"]);
    assert_eq!(world.fetch("q", 9, "ack_requeue_false").await, [] as [Value; 0]);
    let wrong = json!({ "count": 1, "ackmode": "keep" });
    let (status, answer) = world.post("queues/%2F/q/get", wrong).await;
    assert_eq!(status, 400);
    assert!(answer["reason"].as_str().unwrap().contains("not 'keep'"), "{answer}");
}

#[tokio::test]
async fn alarms_hold_publishers_back_who_use_the_api() {
    let world = World::start();
    world.create_queue("queues/%2F/q").await;
    let body = json!({ "routing_key": "q", "payload": "x", "properties": {} });
    let publish = "exchanges/%2F/amq.default/publish";
    world.api.status.set_alarms(false, true);
    let (status, answer) = world.post(publish, body.clone()).await;
    assert_eq!(status, 503);
    assert!(answer["reason"].as_str().unwrap().contains("low on disk"), "{answer}");
    world.api.status.set_alarms(false, false);
    assert_eq!(world.post(publish, body).await, (200, json!({ "routed": true })));
}

#[tokio::test]
async fn as_many_messages_are_got_as_are_asked_for() {
    let world = World::start();
    world.create_queue("queues/%2F/q").await;
    // More than the broker sends to a client that has not read anything.
    let large = "x".repeat(4000);
    for _ in 0..30 {
        world.publish("q", &large).await;
    }
    assert_eq!(world.fetch("q", 30, "ack_requeue_true").await.len(), 30);
    assert_eq!(world.fetch("q", 29, "ack_requeue_false").await.len(), 29);
    let rest = world.fetch("q", 30, "ack_requeue_false").await;
    assert_eq!((rest.len(), &rest[0]["redelivered"]), (1, &json!(false)));
}

#[tokio::test]
async fn lists_show_at_once_what_was_declared_deleted_and_published() {
    let world = World::start();
    let names = async |path: &str| {
        let list = world.get(path).await.json;
        let names = list.as_array().unwrap().iter().map(|item| item["name"].clone());
        names.collect::<Vec<_>>()
    };
    assert_eq!(names("queues").await, [] as [Value; 0]);
    for name in ["b", "a", "c"] {
        world.create_queue(&format!("queues/%2F/{name}")).await;
    }
    assert_eq!(names("queues/%2F").await, ["a", "b", "c"]);
    world.publish("b", "1").await;
    let list = world.get("queues?columns=name,messages,message_stats.publish").await.json;
    let expected = json!([
        { "name": "a", "messages": 0 },
        { "name": "b", "messages": 1, "message_stats": { "publish": 1 } },
        { "name": "c", "messages": 0 },
    ]);
    assert_eq!(list, expected);
    let sorted = world.get("queues?sort=messages&sort_reverse=true&page=1&page_size=1").await.json;
    assert_eq!(sorted["items"][0]["name"], "b");
    assert_eq!(world.get("vhosts").await.json[0]["messages"], 1);
    assert_eq!(world.ask(Method::DELETE, "queues/%2F/a", &Value::Null).await.status, 204);
    assert_eq!(names("queues").await, ["b", "c"]);
    let overview = world.get("overview?columns=queue_totals.messages,object_totals.queues").await;
    let expected = json!({ "queue_totals": { "messages": 1 }, "object_totals": { "queues": 2 } });
    assert_eq!(overview.json, expected);
}

#[tokio::test]
async fn lists_of_connections_have_the_fields_of_a_single_one() {
    let world = World::start();
    let _client = world.connect("anna").await;
    let listed = world.get("connections").await.json[0].clone();
    let name = listed["name"].as_str().unwrap();
    let one = world.get(&format!("connections/{name}")).await.json;
    let fields = |row: &Value| row.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    assert_eq!(fields(&listed), fields(&one));
    for (columns, expected) in [
        ("user,channels", json!({ "user": "anna", "channels": one["channels"] })),
        ("recv_oct_details.nothing,type", json!({ "recv_oct_details": {}, "type": "network" })),
        ("nothing", json!({})),
    ] {
        let list = world.get(&format!("connections?columns={columns}")).await.json;
        assert_eq!(list, json!([expected]), "{columns}");
    }
}

#[tokio::test]
async fn lists_are_chosen_by_figures_that_must_be_asked_for() {
    let world = World::start();
    let _client = world.connect("anna").await;
    let publish = "exchanges/%2F/amq.topic/publish";
    let body = json!({ "routing_key": "x", "payload": "x", "properties": {} });
    assert_eq!(world.post(publish, body).await.0, 200);
    let exchanges = world.get("exchanges").await.json.as_array().unwrap().len();
    for (path, count) in [
        ("connections?having=channels", 1),
        ("connections?without=channels", 0),
        ("connections?sort=recv_oct_details.rate", 1),
        ("exchanges?having=message_stats", 1),
        ("exchanges?without=message_stats.publish_in", exchanges - 1),
        ("consumers?having=channel_details.name", 0),
        ("consumers?sort=consumer_tag", 0),
    ] {
        let list = world.get(path).await.json;
        assert_eq!(list.as_array().map(Vec::len), Some(count), "{path}: {list}");
    }
    let busiest = "exchanges?sort=message_stats.publish_in&sort_reverse=true&page=1&page_size=1";
    let page = world.get(busiest).await.json;
    assert_eq!(page["items"][0]["name"], "amq.topic");
    assert_eq!(page["items"][0]["message_stats"]["drop_unroutable"], 1);
}

#[tokio::test]
async fn figures_stay_right_when_a_client_disconnects() {
    let world = World::start();
    world.create_queue("queues/%2F/q").await;
    world.publish("q", "1").await;
    assert_eq!(world.get("vhosts").await.json[0]["messages"], 1);
    world.publish("q", "2").await;
    let broker = world.api.broker().unwrap();
    let asked = world.api.mirror.queues(broker).now_or_never();
    assert!(asked.is_none(), "it was given up before it had its answer");
    assert_eq!(world.get("vhosts").await.json[0]["messages"], 2);
}

#[tokio::test]
async fn rates_and_samples_follow_what_happens() {
    let world = World::start();
    world.create_queue("queues/%2F/q").await;
    let queue = world.get("queues/%2F/q").await.json;
    assert!(queue.get("message_stats").is_none(), "there were no messages: {queue}");
    for _ in 0..20 {
        world.publish("q", "x").await;
    }
    // As KEDA asks, again and again.
    let list = "queues/%2F?page=1&use_regex=true&pagination=false&name=%5Eq&page_size=100";
    let rate_in = |queue: &Value| queue["message_stats"]["publish_details"]["rate"].as_f64();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
    loop {
        let one = rate_in(&world.get("queues/%2F/q").await.json);
        let listed = rate_in(&world.get(list).await.json["items"][0]);
        let all = rate_in(&world.get("overview").await.json);
        if [one, listed, all].into_iter().all(|rate| rate.is_some_and(|rate| rate > 0.0)) {
            break;
        }
        assert!(tokio::time::Instant::now() < deadline, "{one:?}, {listed:?}, {all:?}");
        world.publish("q", "x").await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let asked = "queues/%2F/q?lengths_age=60&lengths_incr=1&msg_rates_age=60&msg_rates_incr=1";
    // The latest sample is that of the last full second.
    loop {
        let queue = world.get(asked).await.json;
        if queue["messages_details"]["samples"][0]["sample"].as_u64() >= Some(20) {
            break;
        }
        assert!(tokio::time::Instant::now() < deadline, "{queue}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let history = world.get("history?series=publish,messages").await.json;
    let points = history["timestamps"].as_array().unwrap().len();
    assert!(points > 0);
    assert_eq!(history["series"]["publish"].as_array().unwrap().len(), points);
    assert_eq!(world.get("queues/%2F/q/history").await.json["interval_s"], 5);
    assert_eq!(world.get("history?series=colour").await.status, 400);
    assert_eq!(world.get("overview?msg_rates_age=9999&msg_rates_incr=1").await.status, 400);
}

/// The fields that RabbitMQ's own client for Rust, on which `rabbitmqadmin` is built, cannot do
/// without; and those that checks for Nagios, Zabbix and Datadog read.
#[tokio::test]
async fn answers_have_the_fields_that_tools_insist_on() {
    let world = World::start();
    world.create_queue("queues/%2F/q").await;
    let _client = world.connect("anna").await;
    for (path, fields) in [
        (
            "overview",
            "cluster_name node rabbitmq_version product_name product_version listeners churn_rates queue_totals object_totals message_stats exchange_types management_version",
        ),
        (
            "nodes",
            "name running type uptime run_queue processors os_pid fd_total fd_used proc_total mem_used mem_limit mem_alarm disk_free_limit disk_free_alarm rates_mode enabled_plugins being_drained partitions sockets_total rabbitmq_version applications",
        ),
        (
            "connections",
            "name node state protocol user connected_at peer_host peer_port client_properties channels recv_oct_details",
        ),
        (
            "queues",
            "name vhost type durable auto_delete exclusive arguments node state messages_details consumers policy effective_policy_definition",
        ),
        ("queues/detailed", "name vhost type"),
        ("exchanges", "name vhost type durable auto_delete internal arguments"),
        ("feature-flags", "name state desc doc_url stability provided_by"),
    ] {
        let answer = world.get(path).await.json;
        let first = answer.get(0).unwrap_or(&answer);
        let missing: Vec<&str> =
            fields.split(' ').filter(|field| first.get(field).is_none()).collect();
        assert!(missing.is_empty(), "{path} lacks {missing:?}: {first}");
    }
    let node = world.get("overview").await.json["node"].as_str().unwrap().to_owned();
    assert_eq!(world.get(&format!("nodes/{node}")).await.json["running"], true);
    let rabbit = node.replace("isthmus", "rabbit");
    assert_eq!(world.get(&format!("nodes/{rabbit}")).await.json["name"], *node);
    assert_eq!(world.get("nodes/rabbit@elsewhere").await.status, 404);
    assert_eq!(world.get("cluster-name").await.json["name"], *node);
}

#[tokio::test]
async fn health_checks_say_what_is_wrong() {
    let world = World::start();
    let status = &world.api.status;
    let ready = "health/checks/ready-to-serve-clients";
    assert_eq!(world.get(ready).await.status, 503);
    status.set_up([("amqp", false, "127.0.0.1:5672")].into_iter(), 1);
    status.set_ready(true);
    for path in [
        ready,
        "health/checks/is-in-service",
        "health/checks/port-listener/5672",
        "health/checks/protocol-listener/amqp091",
        "health/checks/node-is-quorum-critical",
        "health/checks/below-node-connection-limit",
        "health/checks/virtual-hosts",
        "health/checks/certificate-expiration/2/weeks",
        "health/checks/metadata-store/initialized",
        "health/checks/quorum-queues-without-elected-leaders/all-vhosts",
        "healthchecks/node",
    ] {
        let answer = world.get(path).await;
        assert_eq!((answer.status, &answer.json["status"]), (200, &json!("ok")), "{path}");
    }
    let failed = world.get("health/checks/port-listener/1883").await;
    assert_eq!((failed.status, &failed.json["missing"]), (503, &json!(1883)));
    let failed = world.get("health/checks/protocol-listener/mqtt").await;
    assert_eq!((failed.status, &failed.json["protocols"]), (503, &json!(["amqp"])));
    let _client = world.connect("anna").await;
    let failed = world.get("health/checks/below-node-connection-limit").await;
    assert_eq!((failed.status, &failed.json["current"]), (503, &json!(1)));
}

#[tokio::test]
async fn queues_show_what_nobody_gets_yet_and_their_attributes() {
    let world = World::start();
    world.create_queue("queues/%2F/jobs").await;
    world.publish("jobs", "first").await;
    let access = Box::new(isthmus_broker::Unrestricted);
    let client = world.api.broker().unwrap().client("/".into(), access).await.unwrap();
    let take = |token| {
        let (queue, max, wait_ms, lease_ms, attempt) = ("jobs".into(), 1, 0, 60_000, 0);
        Take { token, queue, max, wait_ms, lease_ms, attempt }
    };
    let taken = client.take(take).await.unwrap();
    let batch = Arc::clone(&taken.deliveries[0].batch);
    let later = EnqueueOptions { delay_ms: 60_000, identity: None };
    client.enqueue("jobs", batch, vec![later]).await.unwrap();
    let attributes = Table(vec![("groups".to_owned(), ModelValue::String("strict".to_owned()))]);
    let change = TopologyChange::SetQueueAttributes { name: "jobs".into(), attributes };
    client.ask(|token| Command::Topology { token, change }).await.unwrap();
    let shown = world.get("queues/%2F/jobs").await.json;
    let counts = ["messages_ready", "messages_unacknowledged", "messages_delayed"];
    assert_eq!(counts.map(|count| shown[count].as_u64()), [Some(0), Some(1), Some(1)], "{shown}");
    assert_eq!(shown["messages"], 2);
    assert_eq!(shown["attributes"], json!({ "groups": "strict" }));
}
