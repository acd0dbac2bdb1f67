//! Every behaviour flag has a test.

use std::fs;
use std::path::Path;

/// Appends the text of all tests below `path`.
fn read_tests(path: &Path, is_test: bool, text: &mut String) {
    for entry in fs::read_dir(path).expect("a directory").flatten() {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        let is_test = is_test || name.starts_with("test");
        if path.is_dir() && !name.starts_with('.') && name != "target" && name != "node_modules" {
            read_tests(&path, is_test, text);
        } else if is_test && (name.ends_with(".rs") || name.ends_with(".py")) {
            text.push_str(&fs::read_to_string(path).expect("text"));
        }
    }
}

#[test]
fn a_test_names_each_flag() {
    let (root, mut tests) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), String::new());
    read_tests(&root, false, &mut tests);
    let table = fs::read_to_string(root.join("src/model/src/behaviour.rs")).expect("the table");
    let flags = table.lines().filter_map(|line| {
        let (variant, rest) = line.strip_suffix("):")?.trim().split_once("(\"")?;
        Some((variant, rest.split_once('"')?.0))
    });
    let (named, untested): (Vec<_>, Vec<_>) = flags.partition(|(variant, name)| {
        tests.contains(&format!("Behaviour::{variant}")) || tests.contains(name)
    });
    assert!(named.len() > 25 && untested.is_empty(), "no test names {untested:?}");
}
