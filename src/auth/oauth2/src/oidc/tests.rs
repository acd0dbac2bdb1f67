//! What a conforming provider never sends. The browser tests run the flow against a real one.

use serde_json::{Value, json};

use super::*;
use crate::{Permission, Scopes};

const ISSUER: &str = "https://id.example.com";
const NOW_S: u64 = 1_000;

fn config() -> Config {
    let group = |name: &str, scopes: &str| (name.to_owned(), Scopes::Text(scopes.to_owned()));
    Config {
        issuer: ISSUER.to_owned(),
        client_id: "console".to_owned(),
        groups_claims: ["groups", "realm_access.roles", "https://example.com/roles"]
            .map(str::to_owned)
            .into(),
        groups: [
            group("Broker Admins", "tag:administrator"),
            group("developers", "tag:management read:*/{team}-*"),
        ]
        .into(),
        ..Config::default()
    }
}

/// `base` with `changes`, where `null` removes a field.
fn changed(base: Value, changes: &Value) -> Claims {
    let mut claims: Claims = serde_json::from_value(base).expect("an object");
    claims.extend(changes.as_object().expect("an object").clone());
    claims.retain(|_, value| !value.is_null());
    claims
}

#[test]
fn id_tokens_are_validated() {
    let validate = |changes: &Value| {
        let valid = json!({
            "iss": ISSUER, "aud": "console", "sub": "7", "nonce": "n", "iat": 990, "exp": 1_300,
        });
        let claims = changed(valid, changes);
        identity::validate(&config(), &claims, Some("n"), NOW_S).map(|(_, expiry)| expiry)
    };
    assert_eq!(validate(&json!({})), Ok(1_300));
    assert_eq!(validate(&json!({ "aud": ["api", "console"], "azp": "console" })), Ok(1_300));
    for (changes, expected) in [
        (json!({ "iss": "https://id.example.com/" }), "issuer"),
        (json!({ "aud": "console other" }), "audience"),
        (json!({ "aud": null }), "audience"),
        (json!({ "aud": ["api", "console"] }), "authorized party"),
        (json!({ "azp": "other" }), "authorized party"),
        (json!({ "nonce": "other" }), "nonce"),
        (json!({ "nonce": null }), "nonce"),
        (json!({ "exp": 1_000 }), "expired"),
        (json!({ "exp": null }), "no expiry"),
        (json!({ "exp": "soon" }), "malformed"),
        (json!({ "iat": 1_200 }), "not valid yet"),
        (json!({ "nbf": 1_200 }), "not valid yet"),
        (json!({ "sub": "" }), "subject"),
    ] {
        let error = validate(&changes).expect_err(expected).to_string();
        assert!(error.contains(expected), "{changes}: {error}");
    }
}

#[test]
fn groups_grant_tags_and_permissions() {
    let grant = |claims: Value| {
        let scopes = identity::scopes(&config(), &[changed(claims, &json!({}))]).expect("scopes");
        Grant::new(String::new(), UNIX_EPOCH, scopes, &Claims::new())
    };
    for claims in [
        json!({ "groups": "Broker Admins" }),
        json!({ "realm_access": { "roles": ["other", "Broker Admins"] } }),
        json!({ "https://example.com/roles": ["Broker Admins"] }),
    ] {
        assert_eq!(grant(claims).tags, ["administrator"]);
    }
    assert!(
        grant(json!({ "scope": "developers", "groups": ["tag:administrator"] })).tags.is_empty()
    );
    let reads = |team: &str| {
        let grant = grant(json!({ "groups": ["developers"], "team": team }));
        grant.allows(Permission::Read, "/", "shop-orders")
    };
    assert!(reads("shop") && !reads("billing") && !reads("*"));
}

#[test]
fn metadata_must_match_the_issuer_and_use_tls() {
    let parse = |changes: Value| {
        let valid = json!({
            "issuer": ISSUER, "authorization_endpoint": "https://id.example.com/auth",
            "token_endpoint": "https://id.example.com/token", "jwks_uri": "https://id.example.com/keys",
        });
        Metadata::parse(Value::Object(changed(valid, &changes)).to_string().as_bytes(), ISSUER)
    };
    assert!(parse(json!({})).is_ok_and(|metadata| !metadata.wants_secret_in_body));
    let by_post = parse(json!({ "token_endpoint_auth_methods_supported": ["client_secret_post"] }));
    assert!(by_post.is_ok_and(|metadata| metadata.wants_secret_in_body));
    assert!(parse(json!({ "issuer": "https://other.example.com" })).is_err());
    assert!(parse(json!({ "token_endpoint": "http://id.example.com/token" })).is_err());
    assert!(parse(json!({ "authorization_endpoint": "javascript:alert(1)" })).is_err());
}
