//! Selectors: nothing breaks the parser, and what it takes can be evaluated.

#![no_main]

use std::collections::HashMap;

use isthmus_model::Value as Header;
use isthmus_selector::{CompiledSelector, Selector, Value};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    if let Ok(compiled) = CompiledSelector::parse(text) {
        let headers = [("n", Header::Int(i64::MIN)), ("s", Header::String("%_a".into()))];
        compiled.matches(&HashMap::from(headers.map(|(name, value)| (name.to_owned(), value))));
    }
    let Ok(selector) = Selector::parse(text) else { return };
    selector.matches(&|_| None);
    for value in [
        Value::Int(i64::MIN),
        Value::Float(f64::NAN),
        Value::Bool(true),
        Value::String("%_a".into()),
        Value::Untyped("9".into()),
    ] {
        selector.matches(&|_| Some(value.clone()));
    }
});
