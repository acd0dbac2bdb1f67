//! The keys for fields, from a definition to the filtered text.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use serde_json::{Value as Json, json};

use super::reference::{Paths, compare};
use crate::Config;
use crate::definition::Definition;
use crate::message::Message;
use isthmus_model::{Table, Value};

fn value_of(json: &Json) -> Value {
    match json {
        Json::Array(items) => Value::List(items.iter().map(value_of).collect()),
        Json::Object(keys) => {
            Value::Map(Table(keys.iter().map(|(key, it)| (key.clone(), value_of(it))).collect()))
        }
        other => Value::String(other.as_str().expect("a string").to_owned()),
    }
}

fn read(keys: &Json) -> Result<Definition, String> {
    let mut keys = keys.clone();
    keys["src-queue"] = "q".into();
    Config::default().read("/", "name", &value_of(&keys))
}

/// The new body, and the routing key if the definition has one.
fn run(Definition { changes, .. }: &Definition, body: &str) -> Result<(String, String), String> {
    let filtered =
        super::filter(body.as_bytes(), changes.fields.as_ref(), changes.wanted.as_ref())?;
    let message = Message { body_values: filtered.values, ..Message::default() };
    let key = changes.routing_key.as_ref().map(|key| key.render(&message)).unwrap_or_default();
    Ok((filtered.body.map_or(body.to_owned(), |out| String::from_utf8(out).expect("UTF-8")), key))
}

fn filtered(keys: &Json, body: &str) -> Result<String, String> {
    Ok(run(&read(keys).expect("a valid definition"), body)?.0)
}

#[test]
fn no_spelling_of_a_field_slips_through() {
    let keys = json!({ "remove-fields": ["email", "$.to[*].tel", "['a.b']"] });
    for (body, expected) in [
        (r#"{"email":1}"#, "{}"),
        (r#"{ "email":1 , "email":2 , "n":1.50 , "email":3 }"#, r#"{ "n":1.50  }"#),
        (
            r#"{"\u0065mail":1,"n":12345678901234567890123e999}"#,
            r#"{"n":12345678901234567890123e999}"#,
        ),
        (r#"[{"email":1},[{"email":2}],null]"#, "[{},[{}],null]"),
        (
            r#"{"to":{"tel":1},"to":[[{"tel":2,"x":"\u00e9"}]]}"#,
            r#"{"to":{},"to":[[{"x":"\u00e9"}]]}"#,
        ),
        (r#"{"a.b":1,"a":{"b":2},"to":null}"#, r#"{"a":{"b":2},"to":null}"#),
        ("\u{feff}{\"email\":1}", "\u{feff}{}"),
    ] {
        assert_eq!(filtered(&keys, body).as_deref(), Ok(expected));
    }
}

#[test]
fn reasons_never_quote_the_body() {
    let keys = json!({ "remove-fields": "to.tel", "rename-fields": { "a": "b" } });
    let deep = format!(r#"{}{{"to":{{"tel":"hush"}}}}{}"#, "[".repeat(50_000), "]".repeat(50_000));
    for (body, expected) in [
        ("", "not a JSON object or array"),
        (r#""hush""#, "not a JSON object or array"),
        (r#"["hush"]"#, "an element of its body"),
        (r#"{"to":"{\"tel\":\"hush\"}"}"#, "its field 'to' is not a JSON object"),
        (r#"{} {"to":{"tel":"hush"}}"#, "not valid JSON"),
        (r#"{"x":hush}"#, "not valid JSON"),
        (r#"{"to":{"tel":"hush",}}"#, "not valid JSON"),
        (&deep, "nested too deeply"),
        (r#"{"b":"hush","a":1}"#, "'a' cannot be renamed, because 'b' exists"),
        (r#"{"Message":"hush","TopicArn":"t"}"#, "SNS envelope"),
    ] {
        let reason = filtered(&keys, body).expect_err(expected);
        assert!(reason.contains(expected) && !reason.contains("hush"), "{reason}");
    }
}

#[test]
fn templates_read_the_body_as_it_came() {
    let key = "${body.to.tel}|${body.items[1].n}|${body['a.b']}|${body.o}|${body.no.x}|${body.nil}";
    let keys = json!({ "dest-exchange-key": key, "remove-fields": ["to", "o.x"] });
    let bridge = read(&keys).expect("valid");
    let body = r#"{"to":{"tel":"\u0031"},"items":[7,{"n":1.50}],"a.b":true,"o":{"x":1},"no":1,"nil":null}"#;
    let (body, key) = run(&bridge, body).expect("valid");
    assert_eq!(key, r#"1|1.50|true|{"x":1}||"#);
    assert_eq!(body, r#"{"items":[7,{"n":1.50}],"a.b":true,"o":{},"no":1,"nil":null}"#);
    let long = json!({ "a.b": "x".repeat(5000) }).to_string();
    assert!(run(&bridge, &long).is_err_and(|reason| reason.contains("more than 4096 bytes")));
}

#[test]
fn malformed_and_contradictory_keys_are_refused() {
    for (keys, expected) in [
        (json!({ "keep-fields": [] }), "keep-fields: is empty"),
        (json!({ "remove-fields": "a, b" }), "remove-fields: 'a, b' is not a path"),
        (json!({ "remove-fields": "$..email" }), "is not a path"),
        (json!({ "remove-fields": "/a/b" }), "is not a path"),
        (json!({ "remove-fields": ["card*"] }), "is not a path"),
        (json!({ "remove-fields": "${body.email}" }), "is not a path"),
        (json!({ "remove-fields": "body.to.email" }), "write to.email, or $.body.to.email"),
        (json!({ "remove-fields": "items.0.note" }), "is not a path"),
        (json!({ "remove-fields": "customer->email" }), "is not a path"),
        (json!({ "remove-fields": [""] }), "is not a path"),
        (json!({ "remove-fields": "a[0].b" }), "write [*]"),
        (json!({ "remove-fields": "a[*]" }), "delete the last [*]"),
        (json!({ "keep-fields": ["a.b", "a"] }), "only a part"),
        (json!({ "keep-fields": ["a", "a.b"] }), "only a part"),
        (json!({ "keep-fields": "a.b", "remove-fields": "a" }), "also among the fields to keep"),
        (json!({ "keep-fields": "b", "rename-fields": { "a": "b" } }), "as they arrive"),
        (json!({ "remove-fields": "a", "rename-fields": { "a.b": "c" } }), "as they arrive"),
        (json!({ "rename-fields": { "a": "c", "b": "c" } }), "would both be 'c'"),
        (json!({ "rename-fields": { "a": "b", "$.a": "c" } }), "exactly one name"),
        (json!({ "rename-fields": { "a.b": "c.b" } }), "cannot move"),
        (json!({ "rename-fields": { "a": { "b": "c" } } }), "must be a string"),
        (json!({ "dest-exchange-key": "${body.a[*].b}" }), "one value"),
    ] {
        let error = read(&keys).err().unwrap_or_default();
        assert!(error.contains(expected), "{keys}: {error}");
    }
}

fn name() -> impl Strategy<Value = &'static str> {
    select(&["a", "b", "c"][..])
}

fn document() -> impl Strategy<Value = Json> {
    let leaf = select(vec![json!(null), json!({}), json!([]), json!(1.5), json!("\"a\":,}")]);
    leaf.prop_recursive(4, 32, 3, |inner| {
        let member = (name().prop_map(str::to_owned), inner.clone());
        prop_oneof![
            1 => prop::collection::vec(inner, 0..3).prop_map(Json::Array),
            3 => prop::collection::vec(member, 0..4).prop_map(Json::from_iter),
        ]
    })
}

fn paths() -> impl Strategy<Value = Paths> {
    let path = || prop::collection::vec(name(), 1..4);
    let list = || prop::collection::vec(path(), 0..3);
    (list(), list(), prop::collection::vec((path(), name()), 0..3))
        .prop_map(|(keep, remove, rename)| Paths { keep, remove, rename })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 4000,
        rng_seed: RngSeed::Fixed(122),
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_filter_agrees_with_the_reference(paths in paths(), body in document(), is_pretty: bool) {
        let text = if is_pretty { format!("{body:#}") } else { body.to_string() };
        compare(text.as_bytes());
        let (Ok(bridge), true) = (paths.definition("${body.a.b}"), text.starts_with(['{', '['])) else {
            return Ok(());
        };
        let result = run(&bridge, &text).ok();
        let tree = result.as_ref().map(|(out, _)| serde_json::from_str::<Json>(out).expect("JSON"));
        prop_assert_eq!(tree, paths.apply(&body, &[]));
        if let (Some((_, key)), Json::String(expected)) = (result, &body["a"]["b"]) {
            prop_assert_eq!(&key, expected);
        }
    }
}
