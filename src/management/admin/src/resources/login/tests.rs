#![allow(clippy::unwrap_used)] // a failed test may panic

use axum::http::{HeaderMap, Method, header};
use serde_json::{Value, json};

use crate::api::tests::{Answer, World};

/// Knows anna's password; the world of the tests takes any.
const RIGHT: &str = "right";

impl World {
    /// Asks as a browser does, with the cookies of an earlier answer.
    async fn browse(&self, method: Method, path: &str, cookies: &[String], body: Value) -> Answer {
        let mut headers = HeaderMap::new();
        headers.insert("x-isthmus-console", "1".parse().unwrap());
        if !cookies.is_empty() {
            headers.insert(header::COOKIE, cookies.join("; ").parse().unwrap());
        }
        self.ask_as(method, path, headers, body.to_string().into_bytes()).await
    }

    async fn log_in(&self, user: &str, password: &str) -> (u16, Vec<String>) {
        let form = json!({ "username": user, "password": password });
        let answer = self.browse(Method::POST, "login", &[], form).await;
        (answer.status, cookies(&answer))
    }
}

/// The cookies that an answer sets, as a browser sends them.
fn cookies(answer: &Answer) -> Vec<String> {
    let set = answer.headers.get_all(header::SET_COOKIE).iter();
    set.map(|cookie| cookie.to_str().unwrap().split(';').next().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn a_cookie_logs_in_until_the_user_is_gone_or_has_another_password() {
    let world = World::with_users();
    let user = json!({ "password": RIGHT, "tags": "monitoring" });
    assert_eq!(world.put("users/anna", &user).await, 201);
    let (status, login) = world.log_in("anna", RIGHT).await;
    assert_eq!((status, login.len()), (200, 1));
    let ask = async |cookies: &[String]| {
        let answer = world.browse(Method::GET, "whoami", cookies, Value::Null).await;
        assert!(!answer.headers.contains_key(header::WWW_AUTHENTICATE));
        (answer.status, answer.json["name"].clone())
    };
    assert_eq!(ask(&login).await, (200, json!("anna")));
    assert_eq!(ask(&[]).await.0, 401);
    let (_, second) = world.log_in("anna", RIGHT).await;
    let out = world.browse(Method::DELETE, "login", &second, Value::Null).await;
    assert_eq!((ask(&second).await.0, ask(&login).await.0), (401, 200), "only its copies end");
    assert_eq!(out.status, 204);
    assert!(cookies(&out).iter().all(|cookie| cookie.ends_with('=')) && !cookies(&out).is_empty());
    assert_eq!(ask(&cookies(&out)).await.0, 401);

    let other = json!({ "password": "other", "tags": "monitoring" });
    assert_eq!(world.put("users/anna", &other).await, 204);
    assert_eq!(ask(&login).await.0, 401, "the password has changed");
    let (_, login) = world.log_in("anna", "other").await;
    assert_eq!(ask(&login).await.0, 200);
    assert_eq!(world.ask(Method::DELETE, "users/anna", &Value::Null).await.status, 204);
    assert_eq!(ask(&login).await.0, 401, "the user is gone");
    assert_eq!(world.put("users/anna", &other).await, 201);
    assert_eq!(ask(&login).await.0, 401, "this is another user");
}

#[tokio::test]
async fn passwords_cannot_be_guessed_by_trying() {
    let world = World::with_users();
    for (name, tags) in [("anna", "management"), ("bert", "management"), ("carl", "")] {
        let user = json!({ "password": RIGHT, "tags": tags });
        assert_eq!(world.put(&format!("users/{name}"), &user).await, 201);
    }
    assert_eq!(world.log_in("carl", RIGHT).await.0, 403, "he may not use the API");
    let mut refused = 0;
    let blocked = loop {
        match world.log_in("anna", "wrong").await.0 {
            401 => refused += 1,
            status => break status,
        }
    };
    assert_eq!((refused, blocked), (11, 429));
    assert_eq!(world.log_in("anna", RIGHT).await.0, 429);
    assert_eq!(world.log_in("bert", RIGHT).await.0, 200);
    let sources = world.get("auth/attempts/here/source").await.json;
    let (name, failed) = (&sources[0]["username"], &sources[0]["auth_attempts_failed"]);
    assert_eq!((name, failed), (&json!("anna"), &json!(11)), "{sources}");
    let all = world.get("auth/attempts/here").await.json;
    assert_eq!(
        (&all[0]["protocol"], &all[0]["auth_attempts_failed"]),
        (&json!("http"), &json!(11))
    );
    assert_eq!(world.ask(Method::DELETE, "auth/attempts/here", &Value::Null).await.status, 204);
    assert_eq!(world.get("auth/attempts/here/source").await.json, json!([]));
}

#[tokio::test]
async fn an_expired_access_token_does_not_keep_others_out() {
    let world = World::with_users();
    let ask = async |token: &str| {
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
        world.ask_as(Method::GET, "whoami", headers, Vec::new()).await.status
    };
    let blocked = loop {
        match ask("expired").await {
            401 => {}
            status => break status,
        }
    };
    assert_eq!((blocked, ask("other").await), (429, 401));
}
