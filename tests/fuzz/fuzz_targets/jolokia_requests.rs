//! Jolokia's paths and object names: nothing breaks the parsers, and what they write is read back.

#![no_main]

use isthmus_admin::jolokia_syntax::{ObjectName, join_path, request_of_path, split_path};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let parts = split_path(text);
    assert_eq!(split_path(&join_path(&parts)), parts);
    assert!(request_of_path(text)["type"].is_string());
    let names: Vec<_> =
        parts.iter().take(4).filter_map(|part| ObjectName::parse(part).ok()).collect();
    for name in &names {
        // Escapes can make the text longer than a name may be.
        if text.len() < 1000 {
            assert_eq!(ObjectName::parse(&name.text(false)).as_ref(), Ok(name));
        }
        for other in &names {
            let matches = other.matches(name);
            assert!(matches || other != name || name.is_pattern());
        }
    }
});
