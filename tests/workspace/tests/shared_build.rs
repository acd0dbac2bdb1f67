//! `make test` reuses the build of `cargo run`. One differing feature would recompile most of it.

use std::collections::BTreeSet;
use std::process::Command;

/// Each package with its features.
fn packages(selection: &[&str]) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--locked", "--prefix", "none", "--format", "{p} {f}"]).args(selection);
    let output = tree.output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn tests_add_no_features_to_the_dependencies_of_the_broker() {
    let broker = packages(&["--package", "isthmus", "--edges", "normal,build"]);
    let tests = packages(&["--workspace"]);
    let recompiled = Vec::from_iter(broker.difference(&tests));
    assert!(recompiled.is_empty(), "enable the tests' features in Cargo.toml: {recompiled:#?}");
}
