use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;

fn parsed(policy: &str) -> FilterPolicy {
    FilterPolicy::parse(policy, Scope::Body).expect(policy)
}

fn matches(policy: &str, body: &str) -> bool {
    parsed(policy).matches(&Document::of_body(body.as_bytes()))
}

fn refusal(policy: &str) -> String {
    FilterPolicy::parse(policy, Scope::Body).expect_err(policy).to_string()
}

#[test]
fn rules_match_values() {
    // The rules of a key, values that match, and values that do not.
    for row in [
        json!([["a", "b"], ["a", "b", ["c", "b"], [["a"]]], ["A", "ab", 1, null, [], { "a": "a" }]]),
        json!([[5, 0], [5, 5.0, -0.0], ["5", 6, false]]),
        json!([[true, null], [true, null], [false, "true", 1, []]]),
        json!([[{ "prefix": "a*" }], ["a*", "a*b"], ["ab", 1]]),
        json!([[{ "suffix": ".png" }], [".png", "a.png"], ["a.PNG", "a.png "]]),
        json!([[{ "equals-ignore-case": "Äb" }], ["äB"], ["ab", "äbc"]]),
        json!([[{ "wildcard": "ab*b*ba" }], ["abbba", "ab-b-ba"], ["abba", "aba"]]),
        json!([[{ "wildcard": "a\\*" }], ["a*"], ["a", "a*b"]]),
        json!([[{ "anything-but": ["z", "a", 1] }], ["b", 2, ["a", "b"]], ["a", 1.0, ["a"], []]]),
        json!([[{ "anything-but": { "prefix": "a" } }], ["ba"], ["ab"]]),
        json!([[{ "anything-but": { "suffix": "a" } }], ["ab"], ["ba"]]),
        json!([[{ "numeric": ["=", 301.5] }], [3.015e2], [301, "301.5"]]),
        json!([[{ "numeric": ["<", 0] }], [-0.1], [0]]),
        json!([[{ "numeric": [">=", 0] }], [0, 1e12], [-1]]),
        json!([[{ "numeric": [">", 0, "<=", 150] }], [0.1, 150], [0, 150.1, [-1, 151]]]),
        json!([[{ "cidr": "10.0.0.0/24" }], ["10.0.0.255"], ["10.0.1.0", "::1", "x", 10]]),
        json!([[{ "cidr": "2001:db8::/32" }], ["2001:db8::1"], ["2001:db9::1"]]),
        json!([[{ "exists": true }], ["", 0, null], [[], { "a": 1 }]]),
        json!([[{ "exists": false }], [[], { "a": 1 }], ["", null]]),
    ] {
        let policy = json!({ "k": row[0] }).to_string();
        for (values, expected) in [(&row[1], true), (&row[2], false)] {
            for value in values.as_array().expect("a list") {
                let body = json!({ "k": value }).to_string();
                assert_eq!(matches(&policy, &body), expected, "{policy} {body}");
            }
        }
        assert_eq!(matches(&policy, "{}"), policy.contains(r#""exists":false"#), "{policy}");
    }
}

#[test]
fn dots_and_arrays_lead_to_the_same_key() {
    for policy in [r#"{"a":{"b":{"c":[1]}}}"#, r#"{"a.b":{"c":[1]}}"#, r#"{"a.b.c":[1]}"#] {
        for body in [r#"{"a":{"b.c":1}}"#, r#"{"a.b.c":1}"#, r#"{"a":[0,[{"b":[{"c":1}]}]]}"#] {
            assert!(matches(policy, body), "{policy} {body}");
        }
        assert!(!matches(policy, r#"{"a":{"b":1},"a.":{"b.c":1},"c":1}"#), "{policy}");
    }
}

#[test]
fn mismatches_are_explained() {
    let policy = parsed(r#"{"a":[1],"n":{"$or":[{"b":[1]},{"c":[1],"d":[1]}]}}"#);
    for (body, why) in [
        (r#"{"a":1,"n":{"b":1}}"#, None),
        (r#"{"a":1,"n":{"c":1,"d":1}}"#, None),
        (r#"{"a":1,"n":{"c":1}}"#, Some("no branch of \"$or\" matches")),
        (r#"{"a":2}"#, Some("no rule for \"a\" matches its value")),
        ("{}", Some("the message has no \"a\"")),
        (r#"[{"a":1,"n":{"b":1}}]"#, Some("the body is not a JSON object of up to 1 MiB")),
    ] {
        assert_eq!(policy.mismatch(&Document::of_body(body.as_bytes())).as_deref(), why);
    }
    assert!(matches(r#"{"$or":[{"prefix":"a"},{"suffix":"b"}]}"#, r#"{"$or":"ax"}"#));
    assert!(matches("{}", "text") && !matches(r#"{"a":[{"exists":false}]}"#, "text"));
}

#[test]
fn a_missing_key_matches_only_beside_another_attribute() {
    let policy = FilterPolicy::parse(r#"{"a":[{"exists":false}]}"#, Scope::Attributes);
    let policy = policy.expect("a policy");
    let other = Map::from_iter([("b".to_owned(), json!(1))]);
    assert!(policy.matches(&Document::of_attributes(other, false)));
    let why = policy.mismatch(&Document::of_attributes(Map::new(), false));
    assert_eq!(why.as_deref(), Some("the message has no attributes"));
}

#[test]
fn untyped_strings_count_as_what_they_spell() {
    let policy = parsed(r#"{"n":[{"numeric":[">",5]}],"b":[true],"s":["7"]}"#);
    let attributes = [("n", "7"), ("b", "true"), ("s", "7")].map(|(k, v)| (k.to_owned(), json!(v)));
    for is_untyped in [true, false] {
        let document = Document::of_attributes(Map::from_iter(attributes.clone()), is_untyped);
        assert_eq!(policy.matches(&document), is_untyped);
    }
}

#[test]
fn malformed_rules_are_refused_with_their_key() {
    for (rule, why) in [
        ("[1]", "Match value must be"),
        (r#"{"prefix":"a","suffix":"b"}"#, "Only one key"),
        (r#"{"begins":"a"}"#, "Unrecognized match type begins"),
        (r#"{"suffix":1}"#, "suffix match pattern must be a string"),
        (r#"{"wildcard":"*a*b*c*"}"#, "more than 3 wildcards"),
        (r#"{"exists":"no"}"#, "either true or false"),
        (r#"{"anything-but":{"exists":true}}"#, "Unsupported anything-but pattern: exists"),
        (r#"{"cidr":"10.0.0.0"}"#, "one '/' required"),
        (r#"{"cidr":"10.0.0.0/33"}"#, "too many mask bits"),
        (r#"{"numeric":["=","1"]}"#, "Value of equals must be numeric"),
        (r#"{"numeric":["<",1,"<",2]}"#, "Too many elements"),
        (r#"{"numeric":[">",1,">",2]}"#, "Bad numeric range operator: >"),
        (r#"{"numeric":[">",2,"<",2]}"#, "Bottom must be less than top"),
    ] {
        let error = refusal(&format!(r#"{{"a":{{"b":[{rule}]}}}}"#));
        assert!(error.contains(why) && error.ends_with("\"a.b\""), "{error}");
    }
}

#[test]
fn limits_are_those_of_sns() {
    let rules = |count: usize| (0..count).collect::<Vec<_>>();
    let with_or = |first: usize| {
        let nested = json!({ "c": rules(4), "d": { "e": rules(2) } });
        json!({ "a": rules(4), "$or": [{ "b": rules(first) }, nested, nested] }).to_string()
    };
    assert!(!parsed(&with_or(5)).is_empty(), "148 combinations");
    assert!(refusal(&with_or(6)).ends_with("too complex"), "152 combinations");
    assert!(refusal(r#"{"a":[1],"b":[1],"c":[1],"d":[1],"e":[1],"f":[1]}"#).ends_with("5 keys"));
    assert!(refusal(&r#"{"a":"#.repeat(10_000)).contains("recursion limit"));
    let nested = FilterPolicy::parse(r#"{"a":{"b":[1]}}"#, Scope::Attributes);
    assert_eq!(nested.err(), Some(ParseError::Nested));
}

#[test]
fn the_work_for_one_message_is_bounded() {
    let policy = parsed(&json!({ "a": (1..=150).collect::<Vec<_>>() }).to_string());
    let behind = |zeros: usize| {
        let body = format!(r#"{{"a":[{}1]}}"#, "0,".repeat(zeros));
        policy.mismatch(&Document::of_body(body.as_bytes()))
    };
    assert_eq!(behind(600), None);
    assert_eq!(behind(700).as_deref(), Some("matching takes more than 100000 steps"));
    assert!(refusal(&json!({ "a".repeat(1_025): [1] }).to_string()).ends_with("1024 bytes"));
}

fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![(0..3).prop_map(Value::from), "[ab*<>=\\\\]{0,2}".prop_map(Value::from)];
    leaf.prop_recursive(4, 16, 3, |inner| {
        let key = "a|a\\.a|\\$or|numeric|anything-but|wildcard|prefix|cidr|exists";
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::vec((key, inner), 1..3).prop_map(Value::from_iter),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn another_rule_never_narrows_a_policy(rule in any_json(), value in any_json()) {
        let (one, two) = (json!({ "a": [rule] }), json!({ "a": [rule, "b"] }));
        let body = json!({ "a": value }).to_string();
        if FilterPolicy::parse(&one.to_string(), Scope::Body).is_ok() {
            prop_assert!(matches(&one.to_string(), &body) <= matches(&two.to_string(), &body));
        }
    }
}
