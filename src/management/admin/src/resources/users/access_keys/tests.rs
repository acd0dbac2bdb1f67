#![allow(clippy::unwrap_used)] // a failed test may panic

use std::sync::Arc;

use axum::http::{HeaderMap, Method, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_auth::{AccessKeys, KeyRing, SharedDirectory};
use serde_json::{Value, json};

use crate::api::tests::{Answer, World};

impl World {
    /// Asks as one of the users, whose password is the user name.
    async fn ask_by(&self, user: &str, method: Method, path: &str, body: Value) -> Answer {
        let login = format!("Basic {}", STANDARD.encode(format!("{user}:{user}")));
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, login.parse().unwrap());
        self.ask_as(method, path, headers, body.to_string().into_bytes()).await
    }

    async fn add_operator(&self, name: &str) {
        let user = json!({ "password": name, "tags": "management" });
        assert_eq!(self.put(&format!("users/{name}"), &user).await, 201);
    }

    fn secret_of(&self, id: &str) -> Option<String> {
        self.api.access_keys.find(id).map(|key| key.secret().to_owned())
    }

    async fn ids(&self) -> Vec<String> {
        let keys = self.get("access-keys").await.json;
        let ids = keys.as_array().unwrap().iter().map(|key| key["id"].as_str().unwrap().to_owned());
        ids.collect()
    }

    async fn rotate(&self, body: Value) -> u16 {
        self.ask(Method::POST, "keys/rotate", &body).await.status
    }
}

#[tokio::test]
async fn everybody_has_keys_of_his_own() {
    let world = World::with_users();
    world.add_operator("anna").await;
    world.add_operator("bert").await;
    let made = world.ask_by("anna", Method::POST, "access-keys", json!({})).await;
    assert_eq!((made.status, &made.json["user"]), (201, &json!("anna")), "{}", made.json);
    let (id, secret) = (made.json["id"].as_str().unwrap(), made.json["secret"].as_str().unwrap());
    assert_eq!((id.len(), secret.len()), (20, 40));
    assert_eq!(world.secret_of(id).as_deref(), Some(secret));
    let path = format!("access-keys/{id}");
    let own = world.ask_by("anna", Method::GET, &path, Value::Null).await.json;
    assert_eq!((&own["active"], &own["usable"]), (&json!(true), &json!(true)));
    let everything = world.get("definitions").await.json.to_string();
    for shown in [own.to_string(), everything.clone(), world.get("activity").await.json.to_string()]
    {
        assert!(!shown.contains(secret), "{shown}");
    }
    assert!(!everything.contains(id));

    assert_eq!(world.ask_by("bert", Method::GET, "access-keys", Value::Null).await.json, json!([]));
    for (method, body) in [
        (Method::GET, Value::Null),
        (Method::PUT, json!({ "active": false })),
        (Method::DELETE, Value::Null),
    ] {
        assert_eq!(world.ask_by("bert", method, &path, body).await.status, 404);
    }
    for (body, expected) in [
        (json!({ "user": "anna" }), 403),
        (json!({ "id": "AKIAX", "secret": "hush" }), 403),
        (json!({ "id": "AKIAX" }), 400),
    ] {
        let refused = world.ask_by("bert", Method::POST, "access-keys", body).await;
        assert_eq!(refused.status, expected, "{}", refused.json);
    }
    assert_eq!(world.ids().await, [id]);

    // It may stop for a while, and ends when it is revoked.
    for (active, expected) in [(false, None), (true, Some(secret))] {
        let body = json!({ "active": active });
        assert_eq!(world.ask_by("anna", Method::PUT, &path, body).await.status, 204);
        assert_eq!(world.secret_of(id).as_deref(), expected);
    }
    assert_eq!(world.ask_by("anna", Method::DELETE, &path, Value::Null).await.status, 204);
    assert_eq!((world.secret_of(id), world.ids().await.len()), (None, 0));
}

#[tokio::test]
async fn administrators_bring_keys_that_programs_have_already() {
    let world = World::with_users();
    world.add_operator("anna").await;
    let post = async |body: Value| {
        let answer = world.ask(Method::POST, "access-keys", &body).await;
        (answer.status, answer.json["reason"].as_str().unwrap_or_default().to_owned())
    };
    let key = json!({ "user": "anna", "id": "AKIAIOSFODNN7EXAMPLE", "secret": "a/b+c" });
    assert_eq!(post(key.clone()).await.0, 201);
    assert_eq!(world.secret_of("AKIAIOSFODNN7EXAMPLE").as_deref(), Some("a/b+c"));
    let (status, reason) = post(key).await;
    assert!(status == 400 && reason.contains("revoke it first"), "{reason}");
    let (status, reason) = post(json!({ "user": "zoe" })).await;
    assert!(status == 400 && reason.contains("'zoe'"), "{reason}");
    // The administrator of this world is not among the broker's own users.
    assert_eq!(post(json!({})).await.0, 400);
    for id in ["", "a/b", "ä", &"x".repeat(129)] {
        assert_eq!(post(json!({ "user": "anna", "id": id, "secret": "s" })).await.0, 400, "{id}");
    }
}

#[tokio::test]
async fn keys_go_with_their_user_and_come_back_with_him() {
    let world = World::with_users();
    world.add_operator("anna").await;
    let made = world.ask(Method::POST, "access-keys", &json!({ "user": "anna" })).await.json;
    let id = made["id"].as_str().unwrap();
    assert_eq!(world.ask(Method::DELETE, "users/anna", &Value::Null).await.status, 204);
    assert_eq!((world.secret_of(id), world.ids().await.len()), (None, 0));
    let last = world.get("activity").await.json[0]["id"].clone();
    world.add_operator("anna").await;
    assert_eq!(world.secret_of(id), None, "somebody else has the name");
    assert_eq!(world.ask(Method::DELETE, "users/anna", &Value::Null).await.status, 204);
    let undone = world.ask(Method::POST, &format!("activity/{last}/undo"), &Value::Null).await;
    assert_eq!(undone.status, 204, "{}", undone.json);
    assert_eq!(world.secret_of(id).as_deref(), made["secret"].as_str());

    // What nobody can decrypt any more does not come back.
    let path = format!("access-keys/{id}");
    assert_eq!(world.ask(Method::DELETE, &path, &Value::Null).await.status, 204);
    let last = world.get("activity").await.json[0]["id"].clone();
    for _ in 0..2 {
        assert_eq!(world.rotate(Value::Null).await, 204);
    }
    let undone = world.ask(Method::POST, &format!("activity/{last}/undo"), &Value::Null).await;
    assert_eq!(undone.status, 200, "{}", undone.json);
    assert_eq!(undone.json["left_out"][0]["object"], json!({ "id": id }));
    assert_eq!(world.ids().await.len(), 0);
}

#[tokio::test]
async fn keys_outlive_changes_of_the_ring() {
    let world = World::with_users();
    world.add_operator("anna").await;
    assert_eq!(world.get("keys").await.json["state"], "missing");
    let made = world.ask(Method::POST, "access-keys", &json!({ "user": "anna" })).await.json;
    let id = made["id"].as_str().unwrap();
    for expected in [vec![2, 1], vec![3, 2], vec![4, 3]] {
        assert_eq!(world.rotate(Value::Null).await, 204);
        let ring = world.get("keys").await.json;
        let numbers = ring["keys"].as_array().unwrap().iter().map(|key| key["number"].as_u64());
        assert_eq!(numbers.collect::<Option<Vec<_>>>(), Some(expected), "{ring}");
        assert_eq!(world.secret_of(id).as_deref(), made["secret"].as_str());
    }

    // A node with another secret, as after the restore of a backup.
    let settings = world.api.settings().await.unwrap();
    let lost = KeyRing::new(b"another", &[], true);
    lost.follow(settings.get(&KeyRing::setting()));
    let keys = AccessKeys::new(Arc::clone(&world.api.directory), lost, world.api.hashing.clone());
    let world = world.with_access_keys(keys);
    let ring = world.get("keys").await.json;
    assert_eq!(ring["state"], "locked");
    assert!(ring["reason"].as_str().unwrap().contains("auth.secret_file"), "{ring}");
    let refused = world.ask(Method::POST, "access-keys", &json!({ "user": "anna" })).await;
    assert_eq!((refused.status, world.rotate(Value::Null).await), (412, 412), "{}", refused.json);
    assert_eq!(world.rotate(json!({ "discard": true })).await, 204);
}

#[tokio::test]
async fn keys_need_a_broker_that_lets_its_own_users_in() {
    let world = World::with_users();
    world.add_operator("anna").await;
    let anna = json!({ "user": "anna" });
    assert_eq!(world.ask(Method::POST, "access-keys", &anna).await.status, 201);
    // As without `internal` in auth.backends.
    let (nobody, ring) = (SharedDirectory::default(), world.api.key_ring().clone());
    let keys = AccessKeys::new(nobody, ring, world.api.hashing.clone());
    let world = world.with_access_keys(keys);
    assert_eq!(world.get("access-keys").await.json[0]["usable"], json!(false));
    let refused = world.ask(Method::POST, "access-keys", &anna).await;
    let reason = refused.json["reason"].as_str().unwrap_or_default();
    assert!(refused.status == 412 && reason.contains("auth.backends"), "{reason}");
}

#[tokio::test]
async fn the_default_key_can_be_revoked() {
    let world = World::with_users();
    let guest = json!({ "password": "guest", "tags": "administrator" });
    assert_eq!(world.put("users/guest", &guest).await, 201);
    assert_eq!(world.ids().await, ["test"]);
    assert_eq!(world.secret_of("test").as_deref(), Some("test"));
    let off = json!({ "active": false });
    assert_eq!(world.put("access-keys/test", &off).await, 400);
    assert_eq!(world.ask(Method::DELETE, "access-keys/test", &Value::Null).await.status, 204);
    assert_eq!((world.secret_of("test"), world.ids().await.len()), (None, 0));
    assert_eq!(world.ask(Method::DELETE, "access-keys/test", &Value::Null).await.status, 404);

    // It stays revoked when its user is made again.
    assert_eq!(world.ask(Method::DELETE, "users/guest", &Value::Null).await.status, 204);
    assert_eq!(world.put("users/guest", &guest).await, 201);
    assert_eq!(world.secret_of("test"), None);
    assert_eq!(world.put("access-keys/test", &json!({ "active": true })).await, 204);
    assert_eq!(world.secret_of("test").as_deref(), Some("test"));
}
