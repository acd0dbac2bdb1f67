//! IAM policies: nothing breaks the parser, and what it accepts can be evaluated.

#![no_main]

use isthmus_iam::{Context, Key, Kind, Policies, Policy, Principal, Request, TagChange};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &str| {
    let (name, text) = input.split_once('\n').unwrap_or(("orders", input));
    let account = "000000000000";
    let set = [(name.to_owned(), name.to_owned())].into();
    let change = TagChange { set, removed: vec!["a".to_owned()] };
    for kind in [Kind::Identity, Kind::Resource, Kind::Trust] {
        let Ok(policy) = Policy::parse(text, kind) else { continue };
        Policies { resource: Some(&policy), ..Policies::default() }.decide(&Request {
            principal: Principal::User { account, name },
            service: "sqs",
            action: "SendMessage",
            account,
            resource: name,
            now_s: 0,
            issued_s: None,
            address: name.parse().ok(),
            is_secure: false,
            keys: &[(Key::SourceArn, name)],
            context: Context {
                principal_tags: Some(&change.set),
                resource_tags: Some(&change.set),
                tag_change: Some(&change),
                ..Context::default()
            },
        });
    }
});
