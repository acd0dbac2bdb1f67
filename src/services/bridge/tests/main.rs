//! Bridges with a kind of end that this crate does not know: lists in memory.
#![allow(clippy::unwrap_used)] // a failed test may panic

mod memory;

use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp091::Amqp091Encoding;
use isthmus_bridge::{Bridges, Config, Configured};
use isthmus_broker::storage::SimStorage;
use isthmus_broker::{Broker, BrokerOptions, Combining, Environment, ServiceRunner};
use isthmus_model::{EncodingId, Encodings, json};
use isthmus_test_users::{AcceptAll, broker_options};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::memory::{Memory, POISON};

/// A configuration with these `[[bridges]]`, in which `memory` is a kind of end.
fn config(memory: &Memory, bridges: &[Value]) -> Config {
    let table = |bridge: &Value| json::table(bridge.as_object().unwrap().clone());
    let bridges = bridges.iter().map(|bridge| Configured::new(&table(bridge)).unwrap()).collect();
    let mut config = Config { bridges, ..Config::default() };
    config.kinds.register("memory", memory.clone());
    config
}

/// Runs the bridges on a new broker, until the runner is dropped.
fn start(config: Config) -> (Arc<Bridges>, ServiceRunner) {
    assert_eq!(config.check(), []);
    let encodings = Encodings(&[(EncodingId::AMQP_0_9_1, &Amqp091Encoding)]);
    let options = BrokerOptions { encodings, ..broker_options(SimStorage::new(1)) };
    let broker = Broker::start(options, Combining::start).unwrap();
    let mut runner = ServiceRunner::new(broker.leads(), Environment::system());
    let users = Box::new(|name: &str| AcceptAll::default().user(name));
    let bridges = Arc::new(Bridges::new(
        broker,
        Environment::system(),
        config,
        Default::default(),
        users,
        1 << 20,
    ));
    Arc::clone(&bridges).start(&mut runner, watch::channel(true).1);
    (bridges, runner)
}

fn list(name: &str) -> Value {
    json!({ "protocol": "memory", "list": name })
}

async fn eventually(condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting).await.expect("it happens in time");
}

#[tokio::test]
async fn messages_pass_from_a_registered_source_through_a_queue_to_a_registered_destination() {
    let bodies: Vec<String> = (0..50).map(|n| format!("message {n}")).collect();
    let memory = Memory::with("in", &bodies);
    let (bridges, _runner) = start(config(
        &memory,
        &[
            json!({ "name": "import", "from": list("in"), "to": { "queue": "jobs" } }),
            json!({ "name": "export", "from": { "queue": "jobs" }, "to": list("out") }),
        ],
    ));
    eventually(|| memory.bodies("in").is_empty() && memory.bodies("out").len() >= 50).await;
    assert_eq!(memory.bodies("out"), bodies);

    let status = bridges.list(Some("/"), Some("import")).await.remove(0);
    assert_eq!([status.from.unwrap(), status.to.unwrap()], ["memory", "queue jobs"]);
    assert_eq!(status.counts.forwarded, 50);
}

#[tokio::test]
async fn the_pump_retries_and_dead_letters_for_registered_ends() {
    let memory = Memory::with("in", &["first", POISON, "last"]);
    memory.fail_next_sends(2);
    let dead_letters = json!({ "queue": "bridge.copy.dead-letters" });
    let _running = start(config(
        &memory,
        &[
            json!({ "name": "copy", "from": list("in"), "to": list("out") }),
            json!({ "name": "rescue", "from": dead_letters, "to": list("rescued"),
                    "set_headers": { "rescued": true } }),
        ],
    ));
    eventually(|| memory.bodies("in").is_empty() && !memory.bodies("rescued").is_empty()).await;
    assert_eq!(memory.bodies("out"), ["first", "last"]);
    assert_eq!(memory.bodies("rescued"), [POISON]);
}

#[test]
fn the_keys_of_a_registered_kind_are_checked() {
    for (to, expected) in [
        (json!({ "protocol": "memory" }), "to.list: is required"),
        (
            json!({ "protocol": "memory", "list": "a", "lists": "b" }),
            "to.lists: unknown key; did you mean to.list?",
        ),
        (
            json!({ "protocol": "disk" }),
            "to.protocol: must be one of amqp091, amqp10, local, mqtt, openwire, sqs, sns, kinesis, lambda, http, memory",
        ),
    ] {
        let bridge = json!({ "name": "b", "from": { "queue": "q" }, "to": to });
        let problems = config(&Memory::default(), &[bridge]).check();
        assert_eq!(problems, [("bridges", format!("b: {expected}"))]);
    }
}

#[test]
#[should_panic(expected = "'mqtt' is registered twice")]
fn a_built_in_kind_cannot_be_replaced() {
    Config::default().kinds.register("mqtt", Memory::default());
}
