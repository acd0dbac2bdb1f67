//! Filter policies as filters of bindings.

use std::sync::Arc;

use isthmus_aws_mapping::{Attribute, unpack_in};
use isthmus_contract::typed;
use isthmus_filter_policy::{Document, FilterPolicy, Scope};
use isthmus_model::{
    Batch, BindingFilter, EncodingId, Encodings, Filtered, Record, Table, Value, binding,
};
use serde_json::{Map, Value as Json};

use crate::common::head::{Field, Head};

/// The argument of a binding with the `FilterPolicyScope`.
pub(super) const SCOPE: &str = "x-sns-filter-scope";

/// Compiles the filter policy among the arguments of a binding.
///
/// # Errors
/// What is wrong with the policy or its scope.
pub fn compile_filter_policy(arguments: &Table) -> Result<Arc<dyn BindingFilter>, String> {
    let scope = match arguments.get(SCOPE) {
        Some(name) => name.as_str().and_then(Scope::from_name),
        None => Some(Scope::default()),
    };
    let scope = scope.ok_or_else(|| format!("{SCOPE} must be MessageAttributes or MessageBody"))?;
    let text = arguments.get(binding::FILTER_POLICY).and_then(Value::as_str);
    let policy = FilterPolicy::parse(text.ok_or("a filter policy must be a string")?, scope);
    Ok(Arc::new(PolicyFilter(policy.map_err(|error| error.to_string())?)))
}

#[derive(Debug)]
pub(super) struct PolicyFilter(pub(super) FilterPolicy);

// A message caches what is parsed of it by type.
struct ParsedBody(Document);
struct ParsedAttributes(Document);

impl BindingFilter for PolicyFilter {
    fn passes(&self, message: &mut Filtered<'_>) -> bool {
        self.0.matches(match self.0.scope() {
            Scope::Body => &message.parsed(parse_body).0,
            Scope::Attributes => &message.parsed(parse_attributes).0,
        })
    }
}

fn parse_body(_: Encodings, batch: &Batch, record: &Record) -> ParsedBody {
    ParsedBody(Document::of_body(batch.body(record)))
}

fn parse_attributes(encodings: Encodings, batch: &Batch, record: &Record) -> ParsedAttributes {
    if let Some(head) = Head::of(batch, record) {
        let mut attributes: Vec<_> = head.attributes().collect();
        // Policies see what a bridge had to pack on the way.
        if head.field(Field::Bridged).is_some() {
            unpack_in(&mut attributes);
        }
        let attributes = attributes.iter().filter_map(of_attribute);
        return ParsedAttributes(Document::of_attributes(attributes.collect(), false));
    }
    let properties = encodings.get(batch.encoding).map(|e| e.properties(batch.head(record)));
    let mut attributes = Map::new();
    for (name, value) in properties.unwrap_or_default().headers.0 {
        // A header may repeat, so each is an array. An empty one counts as missing.
        if let Json::Array(all) = attributes.entry(name).or_insert(Json::Array(Vec::new())) {
            match &value {
                Value::List(items) => all.extend(items.iter().filter_map(of_scalar)),
                scalar => all.extend(of_scalar(scalar)),
            }
        }
    }
    let is_untyped = matches!(batch.encoding, EncodingId::MQTT | EncodingId::STOMP);
    ParsedAttributes(Document::of_attributes(attributes, is_untyped))
}

/// Policies do not see binary attributes, nor arrays that are not valid JSON.
fn of_attribute(attribute: &Attribute<'_>) -> Option<(String, Json)> {
    let text = attribute.text()?;
    let value = match &*attribute.kind {
        "String.Array" => Json::Array(serde_json::from_str(text).ok()?),
        kind if kind.starts_with("Number") => text.trim().parse::<f64>().ok()?.into(),
        _ => text.into(),
    };
    Some((attribute.name.to_string(), value))
}

fn of_scalar(value: &Value) -> Option<Json> {
    match value {
        Value::Null => Some(Json::Null),
        Value::Bool(flag) => Some((*flag).into()),
        Value::String(_) | Value::Binary(_) => value.as_str().map(Json::from),
        Value::List(_) | Value::Map(_) => None,
        // By way of its text, so that the single-precision 0.1 equals a policy's 0.1.
        number => typed::as_text(number)?.0.parse::<f64>().ok().map(Json::from),
    }
}
