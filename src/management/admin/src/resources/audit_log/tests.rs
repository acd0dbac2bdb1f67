#![allow(clippy::unwrap_used)] // a failed test may panic

use axum::http::Method;
use isthmus_model::SettingKey;
use serde_json::{Value, json};

use super::*;
use crate::api::tests::World;
use crate::traffic::HTTP;

impl World {
    /// The entries, newest first, as `ACTION KIND VHOST NAME, …`.
    async fn entries(&self) -> Vec<String> {
        let all = self.get("activity").await.json;
        let described = |entry: &Value| {
            let changes = entry["changes"].as_array().unwrap().iter().map(|change| {
                let field = |name: &str| change[name].as_str().unwrap().to_owned();
                [field("action"), field("kind"), field("vhost"), field("name")].join(" ")
            });
            changes.collect::<Vec<_>>().join(", ")
        };
        all.as_array().unwrap().iter().map(described).collect()
    }

    async fn delete(&self, path: &str) -> u16 {
        self.ask(Method::DELETE, path, &Value::Null).await.status
    }

    /// Undoes the last entry.
    async fn undo_last(&self) -> (u16, Value) {
        let id = self.get("activity").await.json[0]["id"].clone();
        let answer = self.ask(Method::POST, &format!("activity/{id}/undo"), &Value::Null).await;
        (answer.status, answer.json)
    }
}

#[tokio::test]
async fn changes_are_recorded_once_with_their_author() {
    let world = World::start();
    world.create_queue("queues/%2F/jobs").await;
    // Nothing changes by these.
    assert_eq!(world.put("queues/%2F/jobs", &Value::Null).await, 204);
    assert_eq!(world.put("queues/%2F/passing", &json!({ "durable": false })).await, 201);
    assert_eq!(world.delete("queues/%2F/passing").await, 204);
    let policy = json!({ "pattern": "x", "definition": { "max-length": 1 } });
    for status in [201, 204] {
        assert_eq!(world.put("policies/%2F/short", &policy).await, status);
    }
    let other = json!({ "pattern": "y", "definition": { "max-length": 1 } });
    assert_eq!(world.put("policies/%2F/short", &other).await, 204);
    let user = json!({ "password": "top secret", "tags": "" });
    assert_eq!(world.put("users/anna", &user).await, 201);
    let expected = [
        "created user  anna",
        "changed policy / short",
        "created policy / short",
        "created queue / jobs",
    ];
    assert_eq!(world.entries().await, expected);
    let all = world.get("activity").await.json;
    assert_eq!((&all[0]["user"], &all[0]["address"]), (&json!("root"), &json!("127.0.0.1")));
    assert_eq!((&all[0]["protocol"], &all[0]["can_undo"]), (&json!("HTTP"), &json!(false)));
    assert!(!all.to_string().contains("argon2"), "{all}");
}

#[tokio::test]
async fn deleted_definitions_are_brought_back_once() {
    let world = World::start();
    let limited = json!({ "durable": true, "arguments": { "x-max-length": 7 } });
    assert_eq!(world.put("queues/%2F/jobs", &limited).await, 201);
    let topic = json!({ "type": "topic", "durable": true });
    assert_eq!(world.put("exchanges/%2F/events", &topic).await, 201);
    let bind = json!({ "routing_key": "a.#" });
    let between = "bindings/%2F/e/events/q/jobs";
    assert_eq!(world.ask(Method::POST, between, &bind).await.status, 201);

    assert_eq!(world.delete("queues/%2F/jobs").await, 204);
    assert_eq!(world.entries().await[0], "deleted queue / jobs");
    assert_eq!(world.undo_last().await, (204, Value::Null));
    let restored = world.get("queues/%2F/jobs").await.json;
    assert_eq!(restored["arguments"], limited["arguments"]);
    assert_eq!(world.get(between).await.json[0]["routing_key"], "a.#");
    let entries = world.entries().await;
    assert_eq!(entries[0], "created queue / jobs, created binding / events -> jobs (a.#)");
    let id = world.get("activity").await.json[1]["id"].clone();
    let again = world.ask(Method::POST, &format!("activity/{id}/undo"), &Value::Null).await;
    assert_eq!(again.status, 400, "{}", again.json);
    assert_eq!(world.undo_last().await.0, 400, "this has created something");
    assert_eq!(world.ask(Method::POST, "activity/99/undo", &Value::Null).await.status, 404);

    assert_eq!(world.delete("exchanges/%2F/events").await, 204);
    assert_eq!(world.undo_last().await, (204, Value::Null));
    assert_eq!(world.get(between).await.json[0]["routing_key"], "a.#");
    assert_eq!(world.delete(&format!("{between}/a.%23")).await, 204);
    assert_eq!(world.entries().await[0], "deleted binding / events -> jobs (a.#)");
    assert_eq!(world.undo_last().await, (204, Value::Null));
    assert_eq!(world.get(between).await.json[0]["routing_key"], "a.#");
}

#[tokio::test]
async fn deleted_users_come_back_with_their_permissions() {
    let world = World::start();
    let user = json!({ "password": "secret", "tags": "monitoring" });
    assert_eq!(world.put("users/anna", &user).await, 201);
    let all = json!({ "configure": "a", "write": "b", "read": "c" });
    assert_eq!(world.put("permissions/%2F/anna", &all).await, 201);
    let before = world.get("users/anna").await.json;
    assert_eq!(world.delete("users/anna").await, 204);
    assert_eq!(world.entries().await[0], "deleted permission / anna, deleted user  anna");
    assert_eq!(world.undo_last().await, (204, Value::Null));
    assert_eq!(world.get("users/anna").await.json, before);
    assert_eq!(world.get("permissions/%2F/anna").await.json["write"], "b");

    // An undo that was interrupted after the user was back goes on from there.
    assert_eq!(world.delete("users/anna").await, 204);
    let id = world.get("activity").await.json[0]["id"].clone();
    assert_eq!(world.put("users/anna", &before).await, 201);
    let undone = world.ask(Method::POST, &format!("activity/{id}/undo"), &Value::Null).await;
    assert_eq!(undone.status, 204, "{}", undone.json);
    assert_eq!(world.get("users/anna").await.json, before);
    assert_eq!(world.get("permissions/%2F/anna").await.json["write"], "b");

    // Somebody who has the name by now stays.
    assert_eq!(world.delete("users/anna").await, 204);
    let id = world.get("activity").await.json[0]["id"].clone();
    assert_eq!(world.put("users/anna", &json!({ "password": "other" })).await, 201);
    let undone = world.ask(Method::POST, &format!("activity/{id}/undo"), &Value::Null).await;
    assert_eq!(undone.status, 200);
    assert_eq!(undone.json["left_out"].as_array().map(Vec::len), Some(2), "{}", undone.json);
    assert_eq!(world.get("users/anna/permissions").await.json, json!([]));
    assert_eq!(world.get("users/anna").await.json["tags"], json!([]));
}

#[tokio::test]
async fn deleted_queues_come_back_with_their_type() {
    let world = World::start();
    assert_eq!(world.put("vhosts/v", &Value::Null).await, 201);
    world.create_queue("queues/v/jobs").await;
    assert_eq!(world.delete("queues/v/jobs").await, 204);
    let id = world.get("activity").await.json[0]["id"].clone();
    assert_eq!(world.put("vhosts/v", &json!({ "default_queue_type": "quorum" })).await, 204);
    let undone = world.ask(Method::POST, &format!("activity/{id}/undo"), &Value::Null).await;
    assert_eq!(undone.status, 204, "{}", undone.json);
    assert_eq!(world.get("queues/v/jobs").await.json["type"], "classic");
}

#[tokio::test]
async fn permissions_do_not_come_back_to_another_user_of_the_name() {
    let world = World::start();
    let user = json!({ "password": "secret", "tags": "" });
    assert_eq!(world.put("users/anna", &user).await, 201);
    let all = json!({ "configure": "a", "write": "b", "read": "c" });
    assert_eq!(world.put("permissions/%2F/anna", &all).await, 201);
    assert_eq!(world.delete("permissions/%2F/anna").await, 204);
    let entry = world.get("activity").await.json[0].clone();
    assert_eq!(entry["can_undo"], json!(true));
    assert_eq!(world.delete("users/anna").await, 204);
    assert_eq!(world.put("users/anna", &user).await, 201);
    let path = format!("activity/{}/undo", entry["id"]);
    let undone = world.ask(Method::POST, &path, &Value::Null).await;
    assert_eq!(undone.status, 400, "{}", undone.json);
    assert_eq!(world.get("users/anna/permissions").await.json, json!([]));
}

#[tokio::test]
async fn changes_are_stored_without_the_writer() {
    let world = World::start();
    let queues: Vec<_> =
        (0..300).map(|n| json!({ "name": format!("q{n}"), "vhost": "v" })).collect();
    let document = json!({ "vhosts": [{ "name": "v" }], "queues": queues });
    assert_eq!(world.ask(Method::POST, "definitions", &document).await.status, 204);
    assert_eq!(world.delete("vhosts/v").await, 204);
    let mut stored = store::read(&world.api.settings().await.unwrap());
    stored.reverse();
    assert_eq!((stored.len(), json!(stored)), (2, world.get("activity").await.json));
}

#[tokio::test]
async fn an_import_is_one_activity() {
    let world = World::start();
    let queues: Vec<_> =
        (0..300).map(|n| json!({ "name": format!("q{n}"), "vhost": "/" })).collect();
    let document = json!({ "vhosts": [{ "name": "v" }], "queues": queues });
    assert_eq!(world.ask(Method::POST, "definitions", &document).await.status, 204);
    let all = world.get("activity").await.json;
    assert_eq!(all.as_array().unwrap().len(), 1);
    assert_eq!(all[0]["changes_count"], 301);
    assert_eq!(all[0]["changes"].as_array().unwrap().len(), SHOWN_MAX);
    assert_eq!(world.delete("vhosts/v").await, 204);
    assert_eq!(world.undo_last().await.0, 400, "its content is lost");
}

#[test]
fn deleted_definitions_are_bounded() {
    let author = Author {
        user: "anna".into(),
        address: ([127, 0, 0, 1], 1).into(),
        protocol: "AMQP 0-9-1",
        request: 0,
    };
    let value = std::sync::Arc::default();
    let key = |n: usize| SettingKey::global(SettingKind::UserLimit, &n.to_string());
    let definition = |n| Definition::Setting { key: key(n), value: Arc::clone(&value) };
    let delete = |count| Change {
        author: author.clone(),
        added: Vec::new(),
        removed: (0..count).map(definition).collect(),
        is_complete: true,
        messages: None,
        audit: None,
    };
    let (mut last, now) = (Last::default(), SystemTime::now());
    for count in [DEFINITIONS_MAX, DEFINITIONS_MAX + 1, 1] {
        last.add(delete(count), now);
    }
    let can_undo = |last: &Last, at| {
        let can = |entry: &Entry| entry.why_final(at).is_none();
        last.entries.iter().map(can).collect::<Vec<_>>()
    };
    assert_eq!(can_undo(&last, now), [true, false, true]);
    (0..5).for_each(|_| last.add(delete(DEFINITIONS_MAX), now));
    assert_eq!(can_undo(&last, now)[..3], [false, false, false]);
    assert_eq!(can_undo(&last, now)[3..], [true; 5]);
    let later = now + KEPT + Duration::from_secs(1);
    assert!(!can_undo(&last, later).contains(&true));
    (0..REMEMBERED_MAX).for_each(|_| last.add(delete(1), later));
    assert_eq!(last.entries.len(), REMEMBERED_MAX);
}

#[tokio::test]
async fn nothing_can_be_undone_once_another_node_leads() {
    let audit_log = Arc::new(AuditLog::default());
    let (leads, led) = watch::channel(true);
    audit_log.follow(&Arc::default(), led);
    let author = Author {
        user: "anna".into(),
        address: ([127, 0, 0, 1], 1).into(),
        protocol: "AMQP 0-9-1",
        request: 0,
    };
    let (added, removed) = (vec![Definition::Vhost("v".into())], Vec::new());
    audit_log.last.lock().add(
        Change { author, added, removed, is_complete: true, messages: None, audit: None },
        SystemTime::now(),
    );
    assert_eq!(audit_log.last.lock().entries.len(), 1);
    leads.send(false).unwrap();
    while !audit_log.last.lock().entries.is_empty() {
        tokio::task::yield_now().await;
    }
}

fn create_vhost(last: &mut Last, user: &str, protocol: &'static str) {
    let author =
        Author { user: user.into(), address: ([127, 0, 0, 1], 1).into(), protocol, request: 0 };
    let (added, removed) = (vec![Definition::Vhost("v".into())], Vec::new());
    last.add(
        Change { author, added, removed, is_complete: true, messages: None, audit: None },
        SystemTime::now(),
    );
}

#[test]
fn floods_evict_their_own_entries() {
    let mut last = Last::default();
    last.history.retention = Some(AuditRetention { age: KEPT, bytes: 64 << 10 });
    (0..10).for_each(|_| create_vhost(&mut last, "admin", HTTP));
    for number in 0..1000 {
        create_vhost(&mut last, &format!("device-{number}"), "STOMP");
        create_vhost(&mut last, "script", HTTP);
    }
    let count = |user: &str| last.history.entries().filter(|entry| entry.user == user).count();
    assert_eq!([count("admin"), count("device-0"), count("device-999")], [10, 0, 1]);
    let status = last.history.status();
    assert!(status.bytes <= status.bytes_max);
    assert_eq!(status.entries as u64 + status.dropped, 2010);
}

#[test]
fn failed_writes_are_retried_and_counted_when_the_term_ends() {
    let mut last = Last::default();
    create_vhost(&mut last, "admin", HTTP);
    for (is_committed, pending) in [(false, 1), (true, 0)] {
        let batch = last.history.next_batch();
        assert_eq!(Vec::from_iter(batch.entries.iter().map(|entry| &*entry.user)), ["admin"]);
        last.history.finish(&batch, is_committed);
        assert_eq!(last.history.pending(), pending);
    }
    create_vhost(&mut last, "admin", HTTP);
    assert_eq!((last.history.unload(), last.history.status().dropped), (1, 1));
}
