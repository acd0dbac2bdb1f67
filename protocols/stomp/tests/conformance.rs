//! The table of statements names tests that exist.

use std::fs;
use std::path::Path;

use isthmus_test_support::conformance;

#[test]
fn every_named_test_exists() {
    conformance::every_named_test_exists(env!("CARGO_MANIFEST_DIR"), 60);
}

#[test]
fn every_test_is_listed() {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let document = fs::read_to_string(here.join("tests/conformance.md")).unwrap();
    for file in ["session", "sending", "subscriptions", "codec"] {
        let source = fs::read_to_string(here.join(format!("tests/{file}.rs"))).unwrap();
        for line in source.lines() {
            let Some(name) = line.strip_prefix("fn ").and_then(|rest| rest.split_once("() {"))
            else {
                continue;
            };
            // Not asked for by any statement.
            let of_no_statement = [
                "close_reason_is_what_the_client_was_told",
                "frames_may_be_split_anywhere",
                "refusals_of_the_broker_are_sent_as_errors",
                "large_bodies_are_not_copied",
                "frames_before_a_hang_up_are_processed",
                "messages_can_be_acknowledged_after_unsubscribe",
            ];
            let name = name.0;
            let is_named = document.contains(&format!("`{file}::{name}`"));
            assert!(is_named || of_no_statement.contains(&name), "{file}::{name}");
        }
    }
}
