//! Definitions, requests, verdicts and tokens, without a server.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use hyper::{Request, Response};
use isthmus_model::Value;
use tokio::time::{Instant, advance};

use super::oauth::{Token, Tokens};
use super::request::{Secrets, build};
use super::response::{Answer, Judge};
use super::session::only_public;
use crate::definition::Output;
use crate::definition::http::Api;
use crate::end::{Failure, Verdict};
use crate::fuzzing::definition;
use crate::message::Message;

fn api(keys: &str) -> Result<Api, String> {
    match definition(&format!("src-queue=q\ndest-protocol=http\n{keys}"))?.output {
        Output::Http(api) => Ok(*api),
        _ => unreachable!("the protocol is http"),
    }
}

fn request(keys: &str, routing_key: &str) -> Result<Request<Bytes>, String> {
    let message = Message { routing_key: routing_key.to_owned(), ..Message::default() };
    build(&api(keys)?, &Secrets::new(), "mark", &message)
}

fn answer(status: u16, headers: &[(&str, &str)], body: &'static str) -> Answer {
    let response = Response::builder().status(status);
    let response = headers.iter().fold(response, |it, (name, value)| it.header(*name, *value));
    Answer::of(&response.body(body.into()).expect("it is valid"), &["hunter2"], UNIX_EPOCH)
}

#[test]
fn definitions_that_cannot_work_are_refused() {
    for (keys, problem) in [
        ("dest-uri=https://${header.a}/x", "must not choose"),
        ("dest-uri=https://a.example${header.a}/x", "must not choose"),
        ("dest-uri=https://a.example:${header.a}", "must not choose"),
        ("dest-uri=${header.a}", "must not choose"),
        ("dest-uri=https://a.example/a/%2e%2E/b", "segments"),
        ("dest-uri=https://a.example/a#b", "percent-encode"),
        ("dest-uri=http://a.example/", "not encrypted"),
        ("dest-uri=https://a.example\ndest-method=GET", "dest-method"),
        ("dest-uri=https://a.example\ndest-batch-size=2", "dest-batch-size"),
        ("dest-uri=https://a.example\nunroutable=drop", "does not apply"),
        ("dest-uri=https://a.example\ndest-oauth-scope=a", "dest-oauth-token-uri"),
        ("dest-uri=https://a.example\ndest-headers={\"Host\":\"b\"}", "cannot be set"),
        ("dest-uri=https://u:p@a.example\ndest-headers={\"Authorization\":\"b\"}", "only one"),
    ] {
        let error = api(keys).err().unwrap_or_default();
        assert!(error.contains(problem), "{keys}: {error}");
    }
}

#[test]
fn values_cannot_change_the_structure_of_a_request() {
    let keys = "dest-uri=https://a.example/c/${routing_key}?q=${routing_key}\n\
                dest-headers={\"X-Key\":\"${routing_key}\"}";
    let sent = request(keys, "a/b?c&ü\r\n%").expect("it can be sent");
    let escaped = "a%2Fb%3Fc%26%C3%BC%0D%0A%25";
    assert_eq!(sent.uri().to_string(), format!("https://a.example/c/{escaped}?q={escaped}"));
    assert_eq!(sent.headers()["x-key"], "a/b?c&%C3%BC%0D%0A%25");
    for value in ["", ".", "..", "../admin", "a\\..\\b"] {
        assert!(request(keys, value).is_err(), "{value}");
    }
}

#[test]
fn the_idempotency_key_depends_only_on_the_bridge_and_the_message() {
    let api = api("dest-uri=https://a.example").expect("it is valid");
    let key = |mark, retry_id, is_repeated| {
        let mut message = Message { retry_id, ..Message::default() };
        if is_repeated {
            message.set_header("attempt", Value::Int(2));
        }
        let request = build(&api, &Secrets::new(), mark, &message).expect("it can be sent");
        request.headers()["idempotency-key"].clone()
    };
    assert_eq!(key("a", 1, false), key("a", 1, true));
    assert_ne!(key("a", 1, false), key("a", 2, false));
    assert_ne!(key("a", 1, false), key("b", 1, false));
}

#[test]
fn a_policymaker_reaches_only_public_addresses() {
    let is_allowed = |text: &str| only_public("api", text.parse().expect("an address")).is_ok();
    assert!(is_allowed("[2600::1]:8443"));
    assert!(!["10.1.1.1:443", "127.0.0.1:80", "[fd00::1]:443"].into_iter().any(is_allowed));
}

#[test]
fn a_response_is_quoted_without_secrets() {
    let text = answer(400, &[], "bad\r\n key hunter2").text;
    assert_eq!(text, "HTTP 400 Bad Request: bad key ********");
}

#[test]
fn retry_after_is_a_number_or_a_date_by_the_clock_of_the_server() {
    let wait = |headers| answer(429, headers, "").retry_after.map(|wait| wait.as_secs());
    assert_eq!(wait(&[("retry-after", "7")]), Some(7));
    assert_eq!(wait(&[("retry-after", "999999")]), Some(3_600));
    assert_eq!(wait(&[("retry-after", "soon")]), None);
    let dates = [
        ("retry-after", "Sun, 06 Nov 1994 08:49:47 GMT"),
        ("date", "Sun, 06 Nov 1994 08:49:37 GMT"),
    ];
    assert_eq!(wait(&dates), Some(10));
}

/// How many of `tags` are dead-lettered or use an attempt if each gets `status` ten times.
fn blamed(judge: &mut Judge, tags: std::ops::Range<u64>, status: u16) -> usize {
    let mut waiting = Vec::from_iter(tags.clone());
    for _ in 0..10 {
        waiting.retain(|tag| {
            let (verdict, _) = judge.judge(judge.begin(*tag), &answer(status, &[], ""));
            !matches!(verdict, Verdict::Rejected(_) | Verdict::Failed(_))
        });
    }
    tags.count() - waiting.len()
}

#[tokio::test(start_paused = true)]
async fn an_ambiguous_status_blames_a_message_only_if_another_is_accepted() {
    for status in [301, 403, 404, 405] {
        let mut judge = Judge::new(Vec::new());
        assert_eq!(blamed(&mut judge, 0..20, status), 0, "{status}");
        advance(Duration::from_millis(1)).await;
        assert_eq!(judge.judge(judge.begin(99), &answer(204, &[], "")).0, Verdict::Accepted);
        assert_eq!(blamed(&mut judge, 0..20, status), 20, "{status}");
    }
    for (status, expected) in [(401, 0), (404, 0), (403, 0), (422, 1), (503, 0)] {
        let mut judge = Judge::new(Vec::new());
        assert_eq!(judge.judge(judge.begin(99), &answer(204, &[], "")).0, Verdict::Accepted);
        advance(Duration::from_millis(1)).await;
        assert_eq!(blamed(&mut judge, 0..1, status), expected, "{status}");
    }
    assert_eq!(blamed(&mut Judge::new(Vec::new()), 0..20, 500), 20);
    assert_eq!(blamed(&mut Judge::new(vec![404]), 0..20, 404), 20);
}

#[tokio::test(start_paused = true)]
async fn an_earlier_server_error_does_not_confirm_a_refusal() {
    let mut judge = Judge::new(Vec::new());
    assert_eq!(blamed(&mut judge, 0..1, 502), 0);
    advance(Duration::from_millis(1)).await;
    assert_eq!(judge.judge(judge.begin(99), &answer(204, &[], "")).0, Verdict::Accepted);
    advance(Duration::from_millis(1)).await;
    assert_eq!(blamed(&mut judge, 0..1, 403), 0);
}

#[tokio::test(start_paused = true)]
async fn a_401_for_one_message_stops_no_other_and_dead_letters_nothing() {
    let mut judge = Judge::new(Vec::new());
    assert!(judge.judge(judge.begin(0), &answer(401, &[], "")).1.is_err());
    advance(Duration::from_millis(1)).await;
    assert_eq!(judge.judge(judge.begin(99), &answer(204, &[], "")).0, Verdict::Accepted);
    assert!(judge.judge(judge.begin(0), &answer(401, &[], "")).1.is_ok());
    assert_eq!(blamed(&mut judge, 0..1, 401), 0);
}

#[tokio::test(start_paused = true)]
async fn a_token_is_renewed_early_and_used_until_it_expires() {
    let tokens = Tokens::default();
    let get = async |refused: Option<&Token>, issued: Option<&str>| {
        let request = async {
            let text = issued.ok_or_else(|| Failure::temporary("down"))?;
            let body = format!(r#"{{"access_token":"{text}","expires_in":"600"}}"#);
            Token::parse(body.as_bytes(), Instant::now()).map_err(Failure::refused)
        };
        tokens.get(refused, request).await
    };
    let first = get(None, Some("a")).await.expect("it is issued");
    assert_eq!(&*get(None, Some("b")).await.expect("it is cached").text, "a");
    let second = get(Some(&first), Some("b")).await.expect("it is renewed");
    assert_eq!(&*second.text, "b");
    assert!(get(Some(&second), Some("c")).await.expect("it is too new to replace").is(&second));
    assert_eq!(&*get(Some(&first), Some("c")).await.expect("it is cached").text, "b");
    advance(Duration::from_secs(550)).await;
    assert_eq!(&*get(None, Some("c")).await.expect("it is renewed").text, "c");
    advance(Duration::from_secs(550)).await;
    assert_eq!(&*get(None, None).await.expect("it is still valid").text, "c");
    advance(Duration::from_secs(50)).await;
    assert!(get(None, None).await.is_err());
}
