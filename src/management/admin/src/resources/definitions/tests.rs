//! Imports and exports over a broker whose disk is simulated.
#![allow(clippy::unwrap_used)] // a failed test may panic

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use axum::http::Method;
use serde_json::{Value, json};

use crate::api::tests::{Answer, World};

async fn import(world: &World, path: &str, document: &Value) -> Answer {
    world.ask(Method::POST, path, document).await
}

/// What was left out, as `section/name/field/code`.
fn left_out(answer: &Answer) -> BTreeSet<String> {
    assert_eq!(answer.status, 200, "{}", answer.json);
    let described = |one: &Value| {
        let text = |field: &str| one[field].as_str().unwrap_or_default().to_owned();
        assert!(!text("reason").is_empty() && !text("action").is_empty(), "{one}");
        let names = ["name", "destination", "user"].map(|field| one["object"][field].as_str());
        let name = names.into_iter().flatten().next().unwrap_or_default();
        format!("{}/{name}/{}/{}", text("section"), text("field"), text("code"))
    };
    answer.json["left_out"].as_array().unwrap().iter().map(described).collect()
}

fn set(expected: &[&str]) -> BTreeSet<String> {
    expected.iter().map(|one| (*one).to_owned()).collect()
}

/// Everything that exists, without what only the exporting broker says of itself.
async fn export(world: &World) -> Value {
    let answer = world.get("definitions").await;
    assert_eq!(answer.status, 200);
    answer.json
}

/// As `rabbitmqctl export_definitions` writes it.
fn of_rabbitmq_3() -> Value {
    json!({
        "rabbit_version": "3.8.35", "rabbitmq_version": "3.8.35",
        "bindings": [
            { "arguments": {}, "destination": "jobs", "destination_type": "queue",
              "routing_key": "jobs.#", "source": "events", "vhost": "shop" },
        ],
        "exchanges": [
            { "arguments": {}, "auto_delete": false, "durable": true, "name": "events",
              "type": "topic", "vhost": "shop" },
        ],
        "global_parameters": [
            { "name": "cluster_name", "value": "rabbit@old" },
            { "name": "internal_cluster_id", "value": "rabbitmq-cluster-id-x" },
            { "name": "cluster_tags", "value": [["region", "eu"]] },
        ],
        "parameters": [
            { "component": "vhost-limits", "name": "limits", "value": [["max-queues", 100]],
              "vhost": "shop" },
            { "component": "operator_policy", "name": "cap", "vhost": "shop",
              "value": { "pattern": ".*", "apply-to": "queues", "priority": 0,
                         "definition": [["max-length", 1000]] } },
        ],
        "permissions": [
            { "configure": ".*", "read": ".*", "user": "anna", "vhost": "shop", "write": "" },
        ],
        "policies": [
            { "apply-to": "all", "definition": { "ha-mode": "all", "message-ttl": 60000 },
              "name": "ttl", "pattern": "^jobs", "priority": 0, "vhost": "shop" },
        ],
        "queues": [
            { "arguments": { "x-queue-type": "classic" }, "auto_delete": false, "durable": true,
              "name": "jobs", "type": "classic", "vhost": "shop" },
        ],
        "topic_permissions": [
            { "exchange": "events", "read": "a", "user": "anna", "vhost": "shop", "write": "b" },
            { "exchange": "amq.topic", "read": "c", "user": "anna", "vhost": "shop", "write": "d" },
        ],
        "users": [
            { "hashing_algorithm": "rabbit_password_hashing_sha256", "limits": {}, "name": "anna",
              "password_hash": "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR",
              "tags": "administrator" },
        ],
        "vhosts": [
            { "limits": [], "metadata": { "description": "Default virtual host", "tags": [] },
              "name": "/" },
            { "limits": { "max-queues": 100 }, "metadata": { "description": "", "tags": [] },
              "name": "shop" },
        ],
    })
}

#[tokio::test]
async fn ordinary_exports_are_imported_completely() {
    let world = World::start();
    let answer = import(&world, "definitions", &of_rabbitmq_3()).await;
    assert_eq!((answer.status, &answer.json), (204, &Value::Null), "{}", answer.json);
    let permissions = world.get("users/anna/topic-permissions").await.json;
    assert_eq!(permissions.as_array().unwrap().len(), 2, "{permissions}");
    assert_eq!(world.get("users/anna").await.json["tags"], json!(["administrator"]));
    let bindings = world.get("queues/shop/jobs/bindings").await.json;
    assert_eq!(bindings[1]["source"], "events", "{bindings}");
    let limits = world.get("vhost-limits/shop").await.json;
    assert_eq!(limits[0]["value"], json!({ "max-queues": 100 }), "{limits}");
    let cap = world.get("operator-policies/shop/cap").await.json;
    assert_eq!(cap["definition"], json!({ "max-length": 1000 }), "{cap}");
    let tags = world.get("global-parameters/cluster_tags").await.json;
    assert_eq!(tags["value"], json!({ "region": "eu" }), "{tags}");

    // What is exported here is imported elsewhere, and again here, without a loss.
    let exported = export(&world).await;
    for target in [&World::start(), &world] {
        assert_eq!(import(target, "definitions", &exported).await.status, 204);
        assert_eq!(export(target).await, exported);
    }
}

#[tokio::test]
async fn server_named_queues_are_neither_exported_nor_imported() {
    let world = World::start();
    let queue = |name: &str| json!({ "name": name, "vhost": "/" });
    let binding = json!({ "source": "amq.topic", "vhost": "/", "destination": "amq.gen-1",
                          "destination_type": "queue", "routing_key": "a" });
    let document = json!({ "queues": [queue("amq.gen-1"), queue("jobs")], "bindings": [binding] });
    let answer = import(&world, "definitions", &document).await;
    let expected = ["queues/amq.gen-1//reserved", "bindings/amq.gen-1//not_found"];
    assert_eq!(left_out(&answer), set(&expected));
    assert_eq!(world.get("queues/%2F/jobs").await.status, 200);
}

#[tokio::test]
async fn what_has_no_counterpart_is_named_and_the_rest_imported() {
    let world = World::start();
    let parameter = |component: &str, value: Value| json!({ "component": component, "vhost": "v", "name": component, "value": value });
    let policy = |name: &str, definition: Value| json!({ "vhost": "v", "name": name, "pattern": "x", "definition": definition });
    let queue = |name: &str, arguments: Value| json!({ "vhost": "v", "name": name, "durable": true, "arguments": arguments });
    let metadata = json!({ "description": "of the shop", "default_queue_type": "quorum" });
    let document = json!({
        "vhosts": [{ "name": "v", "metadata": metadata, "tracing": true }],
        "global_parameters": [{ "name": "mqtt_port_to_vhost_mapping", "value": {} }],
        "parameters": [
            parameter("shovel", json!({})),
            parameter("federation-upstream", json!({ "uri": "amqp://other" })),
            parameter("federation-upstream-set", json!([{ "upstream": "other" }])),
        ],
        "policies": [
            policy("sharded", json!({ "shards-per-node": 2 })),
            policy("both", json!({ "shards-per-node": 2, "max-length": 5 })),
        ],
        "exchanges": [{ "vhost": "v", "name": "dice", "type": "x-recent-history" }],
        "queues": [queue("log", json!({ "x-max-age": "7D", "x-queue-type": "stream" })), queue("jobs", json!([]))],
        "qeues": [{}],
        "remark": "nothing",
    });
    let expected = [
        "vhosts/v/tracing/unsupported",
        "global_parameters/mqtt_port_to_vhost_mapping/value/unsupported",
        "parameters/shovel/value/unsupported",
        "parameters/federation-upstream/value/unsupported",
        "policies/sharded//unsupported",
        "policies/both/definition.shards-per-node/unsupported",
        "exchanges/dice//unsupported",
        "qeues///invalid",
    ];
    assert_eq!(left_out(&import(&world, "definitions", &document).await), set(&expected));
    assert_eq!(world.get("queues/v/jobs").await.status, 200);
    assert_eq!(world.get("streams/v/log").await.json["max_age_seconds"], 7 * 86_400);
    let policies = world.get("policies/v").await.json;
    assert_eq!(policies[0]["definition"], json!({ "max-length": 5 }), "{policies}");
    let upstreams = world.get("parameters/federation-upstream-set/v").await.json;
    assert_eq!(upstreams[0]["value"], json!([{ "upstream": "other" }]), "{upstreams}");
}

#[tokio::test]
async fn applications_get_quorum_queues_without_naming_the_type() {
    let world = World::start();
    let quorum = json!({ "x-queue-type": "quorum" });
    let document = json!({
        "vhosts": [{ "name": "v", "default_queue_type": "quorum", "description": "of the shop",
                     "tags": ["a"], "protected_from_deletion": true }],
        "queues": [{ "name": "q", "vhost": "v", "durable": true, "arguments": quorum }],
        "global_parameters": [{ "name": "g", "value": { "a": [1, null, 0.5, "x"] } }],
        "parameters": [{ "component": "c/d", "name": "n\nm", "vhost": "v", "value": true }],
    });
    assert_eq!(import(&world, "definitions", &document).await.status, 204);
    let untyped = json!({ "durable": true, "arguments": {} });
    assert_eq!(world.put("queues/v/q", &untyped).await, 204, "the queue that is there");
    assert_eq!(world.put("queues/v/new", &untyped).await, 201);
    assert_eq!(world.get("queues/v/new").await.json["arguments"], quorum);
    let vhost = world.get("vhosts/v").await.json;
    assert_eq!((&vhost["description"], &vhost["tags"][0]), (&"of the shop".into(), &"a".into()));

    let exported = export(&world).await;
    assert_eq!(exported["global_parameters"], document["global_parameters"]);
    assert_eq!(exported["parameters"], document["parameters"]);
    let target = World::start();
    assert_eq!(import(&target, "definitions", &exported).await.status, 204);
    assert_eq!(export(&target).await, exported);
}

#[tokio::test]
async fn existing_objects_stay_as_they_are() {
    let world = World::start();
    let limited = json!({ "durable": true, "arguments": { "x-max-length": 1000 } });
    assert_eq!(world.put("queues/%2F/jobs", &limited).await, 201);
    let topic = json!({ "type": "topic", "durable": true });
    assert_eq!(world.put("exchanges/%2F/events", &topic).await, 201);
    let document = json!({
        "queues": [{ "name": "jobs", "vhost": "/" }, { "name": "new", "vhost": "/" }],
        "exchanges": [{ "name": "events", "vhost": "/", "type": "fanout" }],
    });
    let answer = import(&world, "definitions", &document).await;
    assert_eq!(left_out(&answer), set(&["queues/jobs//exists", "exchanges/events//exists"]));
    assert_eq!(world.get("queues/%2F/jobs").await.json["arguments"], limited["arguments"]);
    assert_eq!(world.get("queues/%2F/new").await.status, 200);
}

#[tokio::test]
async fn users_are_imported_without_passwords_and_permissions_only_for_users() {
    let world = World::start();
    let long = format!("CN={}", "x".repeat(300));
    let permission = |user: &str, vhost: &str| json!({ "user": user, "vhost": vhost, "configure": "", "write": "", "read": "" });
    let old = json!({ "name": "old", "password_hash": "aGFzaA==",
                      "hashing_algorithm": "rabbit_password_hashing_md5", "tags": [] });
    let document = json!({
        "users": [{ "name": "plain", "tags": "" }, { "name": long, "password_hash": "" }, old,
                  { "name": "limited", "limits": { "max-connections": 2, "max-fun": 1 } }],
        "permissions": [permission("plain", "/"), permission(&long, "/"), permission("old", "/"),
                        permission("nobody", "/"), permission("plain", "nowhere")],
        "topic_permissions": [
            { "user": "nobody", "vhost": "/", "exchange": "e", "write": "", "read": "" },
        ],
    });
    let expected = [
        "users/old/password_hash/unsupported",
        "users/limited/max-fun/unsupported",
        "permissions/nobody//not_found",
        "permissions/plain//not_found",
        "topic_permissions/nobody//not_found",
    ];
    assert_eq!(left_out(&import(&world, "definitions", &document).await), set(&expected));
    let permissions = world.get("permissions").await.json;
    assert_eq!(permissions.as_array().unwrap().len(), 3, "{permissions}");
    assert_eq!(world.get("user-limits/limited").await.json[0]["value"]["max-connections"], 2);
    // Somebody who gets the name later has no permissions.
    assert_eq!(world.put("users/nobody", &json!({})).await, 201);
    assert_eq!(world.get("users/nobody/permissions").await.json, json!([]));
}

#[tokio::test]
async fn exports_of_one_vhost_need_no_vhost_in_their_objects() {
    let world = World::start();
    let document = json!({
        "rabbitmq_definition_format": "single_virtual_host",
        "metadata": { "description": "", "tags": [], "default_queue_type": "classic" },
        "limits": [],
        "parameters": [{ "component": "vhost-limits", "name": "limits",
                         "value": { "max-queues": 5 } }],
        "policies": [{ "vhost": "old", "name": "p", "pattern": "x",
                       "definition": { "max-length": 1 } }],
        "exchanges": [{ "name": "e", "type": "direct" }],
        "queues": [{ "name": "q" }],
        "bindings": [{ "source": "e", "destination": "q", "destination_type": "queue" }],
    });
    assert_eq!(world.put("vhosts/new", &Value::Null).await, 201);
    let answer = import(&world, "definitions/new", &document).await;
    assert_eq!((answer.status, &answer.json), (204, &Value::Null));
    assert_eq!(world.get("policies/new").await.json[0]["name"], "p");
    assert_eq!(world.get("vhost-limits/new").await.json[0]["value"]["max-queues"], 5);
    assert_eq!(world.get("queues/new/q/bindings").await.json[1]["source"], "e");

    // Elsewhere only the document can say which one it is.
    let answer = import(&world, "definitions", &json!({ "queues": [{ "name": "q" }] })).await;
    assert_eq!(left_out(&answer), set(&["queues/q//invalid"]));
    let mut named = document;
    named["original_vhost_name"] = "v".into();
    let answer = import(&world, "definitions", &named).await;
    assert_eq!(left_out(&answer), set(&["policies/p//not_found"]), "it names another one");
    assert_eq!(world.get("queues/v/q").await.status, 200);

    let users = json!({ "users": [{ "name": "anna" }], "queues": [{ "name": "r" }] });
    let answer = import(&world, "definitions/new", &users).await;
    assert_eq!(left_out(&answer), set(&["users///unsupported"]));
    assert_eq!(world.get("users/anna").await.status, 404);
}

#[tokio::test]
async fn malformed_objects_do_not_stop_an_import() {
    let world = World::start();
    let document = json!({
        "vhosts": { "name": "x" },
        "users": [7, { "name": "a\nb" }],
        "permissions": [{ "user": "x", "vhost": "/" }],
        "queues": [{ "vhost": "/" }, { "name": "q", "vhost": "/", "durable": "maybe" },
                   { "name": "good", "vhost": "/" }],
        "bindings": [{ "source": "amq.topic", "destination": "good", "destination_type": "topic",
                       "vhost": "/" }],
    });
    let expected = [
        "vhosts///invalid",
        "users///invalid",
        "users/a\nb//invalid",
        "permissions/x//invalid",
        "queues///invalid",
        "queues/q//invalid",
        "bindings/good//invalid",
    ];
    assert_eq!(left_out(&import(&world, "definitions", &document).await), set(&expected));
    assert_eq!(world.get("queues/%2F/good").await.status, 200);
    let form = "--b\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\n{]\r\n--b--";
    let kind = "multipart/form-data; boundary=b";
    let broken = world.ask_with(Method::POST, "definitions", kind, form.into()).await;
    assert_eq!(broken.status, 400);
    let reason = broken.json["reason"].as_str().unwrap();
    assert!(reason.contains("not valid JSON") && reason.contains("column 2"), "{reason}");
}

#[tokio::test]
async fn many_changes_share_a_sync_of_the_log() {
    let world = World::start();
    let many = |one: fn(usize) -> Value| (0..1000).map(one).collect::<Vec<_>>();
    let document = json!({
        "users": many(|n| json!({ "name": format!("u{n}"), "password_hash": "" })),
        "queues": many(|n| json!({ "name": format!("q{n}"), "vhost": "/" })),
        "bindings": many(|n| json!({ "source": "amq.direct", "vhost": "/", "routing_key": "k",
            "destination": format!("q{n}"), "destination_type": "queue" })),
    });
    let before = world.syncs.load(Ordering::Relaxed);
    assert_eq!(import(&world, "definitions", &document).await.status, 204);
    let syncs = world.syncs.load(Ordering::Relaxed) - before;
    assert!(syncs < 300, "{syncs} syncs for 3000 changes");
    assert_eq!(export(&world).await["bindings"].as_array().unwrap().len(), 1000);
}
