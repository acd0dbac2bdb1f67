//! Filter policies of SNS: the first line is a policy, and the rest is a body.

#![no_main]

use isthmus_filter_policy::{Document, FilterPolicy, Scope};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let (policy, body) = text.split_once('\n').unwrap_or((text, text));
    let Ok(policy) = FilterPolicy::parse(policy, Scope::Body) else { return };
    let document = Document::of_body(body.as_bytes());
    assert_eq!(policy.matches(&document), policy.mismatch(&document).is_none());
});
