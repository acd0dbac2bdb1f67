//! Selectors and SQL filters: nothing breaks the parser, and what it takes can be evaluated.

#![no_main]

use std::collections::HashMap;

use isthmus_model::{
    Annotations, Batch, Candidate, EncodingId, Encodings, FilterContext, NO_TTL, Record,
    RecordFlags, Span, Table, Value as Header,
};
use isthmus_selector::sql::{Scalar, SqlFilter};
use isthmus_selector::{CompiledSelector, Selector, Value};
use libfuzzer_sys::fuzz_target;

/// Evaluates with ActiveMQ's comparisons.
fn selects_typed(selector: &Selector, text: &str) -> bool {
    let (none, flags) = (Span::default(), RecordFlags::default());
    let record = Record {
        exchange: none,
        routing_key: none,
        head: none,
        body: none,
        ttl_ms: NO_TTL,
        priority: 0,
        flags,
    };
    let batch = Batch::new(EncodingId::OPENWIRE, Vec::new().into(), vec![record]);
    let headers = [("n", Header::Int(i64::MIN)), ("s", Header::String(text.into()))];
    let headers = Table(headers.map(|(name, value)| (name.to_owned(), value)).into());
    let annotations = Annotations { headers, ..Annotations::default() };
    let candidate = Candidate {
        batch: &batch,
        record: &record,
        redelivered: true,
        delivery_count: u32::MAX,
        annotations: Some(&annotations),
        context: FilterContext::default(),
    };
    selector.selects(Encodings(&[]), &candidate)
}

fuzz_target!(|text: &str| {
    if let Ok(compiled) = CompiledSelector::parse(text) {
        let headers = [("n", Header::Int(i64::MIN)), ("s", Header::String("%_a".into()))];
        compiled.matches(&HashMap::from(headers.map(|(name, value)| (name.to_owned(), value))));
    }
    // What follows the first NUL is the text of the header `s`.
    let (text, header) = text.split_once('\0').unwrap_or((text, "a,b"));
    if let Ok(sql) = SqlFilter::parse(text) {
        let numbers = [Scalar::Int(i128::MIN), Scalar::Int(-1), Scalar::Float(f64::MAX)];
        let others = [Scalar::Bool(true), Scalar::Bytes(header.as_bytes()), Scalar::Bytes(b"\xff")];
        for value in numbers.into_iter().chain(others).map(Some).chain([None]) {
            sql.matches(&|_| value);
        }
    }
    let Ok(selector) = Selector::parse(text) else { return };
    selects_typed(&selector, header);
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
