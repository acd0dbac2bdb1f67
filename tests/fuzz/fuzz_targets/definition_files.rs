//! Files of definitions with variables: nothing breaks the parser, a file without references is
//! read as plain JSON, and no value changes the structure.
//!
//! Empty lines separate the file of variables and the files of definitions.

#![no_main]

use isthmus_definitions::{Sources, Variables};
use libfuzzer_sys::fuzz_target;
use serde_json::{Value, json};

fuzz_target!(|text: &str| {
    let mut parts = text.split("\n\n");
    let mut variables = Variables::default();
    variables.set_all(parts.next().unwrap_or_default()).ok();
    variables.set(&format!("whole={text}")).expect("a valid name");
    let only = |file: &str| Sources::new(variables.clone()).only("file", file.as_bytes());
    assert_eq!(only(r#"{"a": "${var.whole}"}"#), Ok(json!({ "a": text })));
    let mut sources = Sources::new(variables.clone());
    for file in parts {
        sources.add("file", file.as_bytes()).ok();
        if let (Ok(read), Ok(plain)) = (only(file), serde_json::from_str::<Value>(file)) {
            assert!(read == plain || plain.to_string().contains("${var."));
        }
    }
    assert!(sources.merged().is_object());
});
