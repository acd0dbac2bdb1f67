//! What an OpenID provider sends: metadata, token responses and claims.

#![no_main]

use isthmus_oauth2::{Scopes, oidc};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|json: &[u8]| {
    let scopes = Scopes::Text("tag:management read:{sub}/{name}-*".to_owned());
    let config = oidc::Config {
        issuer: "https://i".to_owned(),
        client_id: "c".to_owned(),
        username_claims: vec!["name".to_owned()],
        groups_claims: vec!["groups".to_owned(), "a.b".to_owned()],
        groups: [("g".to_owned(), scopes)].into(),
        access_tokens: Some(isthmus_oauth2::Config::default()),
        ..oidc::Config::default()
    };
    oidc::fuzz(&config, json);
});
