//! Checks a crate's `tests/conformance.md`, which names a test for each statement.

use std::fs;
use std::path::Path;

/// Checks that all tests exist that the page names, and that it names more than `least`.
///
/// Tests are written as `file::test`. `member` is the directory of a crate, and the file is one of
/// its tests. A path with slashes begins in `member` or in the workspace.
///
/// # Panics
/// If the page or a test is missing.
pub fn every_named_test_exists(member: &str, least: usize) {
    let member = Path::new(member);
    let workspace = member.join("../..");
    let page = fs::read_to_string(member.join("tests/conformance.md"));
    let page = page.expect("the page is there");
    let mut missing = Vec::new();
    let mut named = 0;
    // All code spans of the form `file::test`.
    for (file, test) in page.split('`').skip(1).step_by(2).filter_map(|t| t.split_once("::")) {
        if file == "file" {
            continue;
        }
        named += 1;
        let path = if file.contains('/') { file.to_owned() } else { format!("tests/{file}.rs") };
        let forms = if file.ends_with(".py") {
            vec![format!("\ndef {test}(")]
        } else {
            // A function, or a row in a table from which a macro makes tests.
            vec![format!("fn {test}("), format!("\n    {test}: V")]
        };
        let exists = [member, &workspace].iter().any(|base| {
            let source = fs::read_to_string(base.join(&path)).unwrap_or_default();
            forms.iter().any(|form| source.contains(form))
        });
        if !exists {
            missing.push(format!("{path}: {test}"));
        }
    }
    assert!(missing.is_empty(), "{missing:?}");
    assert!(named > least, "only {named} tests are named");
}
