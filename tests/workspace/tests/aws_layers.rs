//! Imports within `protocols/aws` point one way.

use std::fs;
use std::path::{Path, PathBuf};

/// Each module, and which of the others it may use.
const MAY_USE: &[(&str, &[&str])] = &[
    ("common", &[]),
    ("sts", &["common"]),
    ("kinesis", &["common"]),
    ("firehose", &["common", "kinesis"]),
    ("sns", &["common", "firehose"]),
    ("sqs", &["common", "sns"]),
];
const MAY_USE_EVERYTHING: &[&str] = &[
    "definitions",
    "encryption_requests",
    "endpoint",
    "fuzzing",
    "handler",
    "lib",
    "management",
    "services",
    "test_mode",
];

fn files(path: PathBuf) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path];
    }
    let entries = fs::read_dir(path).expect("a directory");
    entries.flat_map(|entry| files(entry.expect("an entry").path())).collect()
}

/// What follows each `crate::` outside of comments. It is empty for `crate::{a, b}`, which is
/// therefore refused.
fn imports(source: &str) -> impl Iterator<Item = &str> {
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    let paths = code.flat_map(|line| line.split("crate::").skip(1));
    paths.filter_map(|path| path.split(|c: char| !c.is_alphanumeric() && c != '_').next())
}

#[test]
fn aws_modules_use_only_lower_layers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../protocols/aws/src");
    let mut violations = Vec::new();
    for path in files(root.clone()) {
        let file = path.strip_prefix(&root).expect("below the root").to_string_lossy();
        let module = file.split(['/', '.']).next().expect("a name");
        let is_test = path.ends_with("tests.rs");
        if !file.ends_with(".rs") || is_test || MAY_USE_EVERYTHING.contains(&module) {
            continue;
        }
        let rule = MAY_USE.iter().find(|(name, _)| *name == module);
        let (_, allowed) = rule.unwrap_or_else(|| panic!("{module} has no rule in MAY_USE"));
        let source = fs::read_to_string(&path).expect("a source file");
        for used in imports(&source).filter(|used| *used != module && !allowed.contains(used)) {
            violations.push(format!("{file} must not use crate::{used}"));
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}
