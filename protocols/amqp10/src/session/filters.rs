//! The filters of a source (3.5.8): JMS selectors, no-local, and the filter expressions that
//! RabbitMQ's clients send. Those of streams are in [`super::streams`].

use std::sync::Arc;

use isthmus_model::{Candidate, Encodings, Filter, Properties, SharedFilter, Table, Value};
use isthmus_selector::sql::FIELDS;
use isthmus_selector::{Selected, Selector};

use crate::codec::{Compound, Encoded, Item, descriptor};
use crate::convert::value::to_table;
use crate::convert::{ABSOLUTE_EXPIRY, GROUP_SEQUENCE, REPLY_TO_GROUP, TO};
use crate::fault::{Fault, INVALID_FIELD};

/// The most properties that filters compare, as in RabbitMQ.
pub(super) const PROPERTIES_MAX: usize = 16;

/// The filters that the broker applies.
#[derive(Default)]
pub(super) struct Filters<'a> {
    /// For a subscription: the selector of its bindings.
    pub(super) selector: Option<&'a str>,
    pub(super) no_local: bool,
    /// For a queue: what its consumer wants.
    pub(super) of_queue: Option<SharedFilter>,
    /// The filter set for the answer. Clients see by it which filters were ignored.
    pub(super) in_force: Encoded,
}

pub(super) fn parse(text: &str) -> Result<Selector, Fault> {
    Selector::parse(text)
        .map_err(|error| Fault::new(INVALID_FIELD, format!("invalid selector: {error}")))
}

impl<'a> Filters<'a> {
    /// Reads a filter set. Filters are known by their descriptors, since clients choose the keys.
    pub(super) fn read(
        set: Item<'a>,
        is_queue: bool,
        encodings: Encodings,
    ) -> Result<Filters<'a>, Fault> {
        let mut filters = Filters::default();
        if set.is_null() {
            return Ok(filters);
        }
        let mut wanted = Wanted { encodings, selected: None, is_sql: false, equal: Vec::new() };
        let mut in_force = Compound::map(&mut filters.in_force.0);
        for (key, filter) in set.entries() {
            let Some((kind, value)) = filter.described() else { continue };
            match (kind, value.as_str().map(str::trim)) {
                (descriptor::SELECTOR_FILTER, Some("")) => {}
                (descriptor::SQL_FILTER, _) if !is_queue => continue,
                (descriptor::SELECTOR_FILTER | descriptor::SQL_FILTER, text) => {
                    let Some(text) = text.filter(|_| wanted.selected.is_none()) else {
                        let text = "a source may have one selector or SQL filter, as a string";
                        return Err(Fault::new(INVALID_FIELD, text));
                    };
                    wanted.selected = Some(Selected { selector: parse(text)?, encodings });
                    wanted.is_sql = kind == descriptor::SQL_FILTER;
                    filters.selector = Some(text);
                }
                // JMS gives it no meaning for queues; ActiveMQ returns it for them too.
                (descriptor::NO_LOCAL_FILTER, _) => filters.no_local = !is_queue,
                (descriptor::PROPERTIES_FILTER, _) if is_queue => {
                    wanted.add(to_table(value), true)?
                }
                (descriptor::APPLICATION_PROPERTIES_FILTER, _) if is_queue => {
                    wanted.add(to_table(value), false)?;
                }
                _ => continue,
            }
            in_force.insert(&key, &filter);
        }
        in_force.end();
        if is_queue && (wanted.selected.is_some() || !wanted.equal.is_empty()) {
            filters.of_queue = Some(SharedFilter(Arc::new(wanted)));
        }
        Ok(filters)
    }
}

/// What a consumer wants of a queue: messages that pass all of its filters.
#[derive(Debug)]
struct Wanted {
    encodings: Encodings,
    selected: Option<Selected>,
    /// Whether the selector names fields as `properties.subject`.
    is_sql: bool,
    /// Whether it is a field or an application property, its name, and the value to match.
    equal: Vec<(bool, String, Value)>,
}

impl Wanted {
    fn add(&mut self, properties: Table, are_fields: bool) -> Result<(), Fault> {
        for (name, value) in properties.0 {
            if are_fields && !FIELDS.contains(&&*name) {
                let text = format!("properties-filter: a message has no field '{name}'");
                return Err(Fault::new(INVALID_FIELD, text));
            }
            if self.equal.len() == PROPERTIES_MAX {
                let text = format!("filters may compare at most {PROPERTIES_MAX} properties");
                return Err(Fault::new(INVALID_FIELD, text));
            }
            self.equal.push((are_fields, name, value));
        }
        Ok(())
    }
}

/// The value of one of the [`FIELDS`].
fn field(message: &Properties, name: &str) -> Option<Value> {
    let text = |text: &Option<String>| text.clone().map(Value::String);
    let header = |name| message.headers.get(name).cloned();
    match name {
        "message-id" => message.message_id.clone(),
        "user-id" => text(&message.user_id),
        "to" => header(TO),
        "subject" => text(&message.subject),
        "reply-to" => text(&message.reply_to),
        "correlation-id" => message.correlation_id.clone(),
        "content-type" => text(&message.content_type),
        "content-encoding" => text(&message.content_encoding),
        "absolute-expiry-time" => header(ABSOLUTE_EXPIRY)?.as_i64().map(Value::Timestamp),
        "creation-time" => message.timestamp_ms.map(Value::Timestamp),
        "group-id" => text(&message.group_id),
        "group-sequence" => header(GROUP_SEQUENCE),
        _ => header(REPLY_TO_GROUP),
    }
}

/// Null matches anything; `&p:` and `&s:` ask for a prefix and a suffix; `&&` is a literal `&`.
fn is_match(wanted: &Value, found: Option<&Value>) -> bool {
    match (wanted.as_str(), found.and_then(Value::as_str)) {
        (Some(wanted), Some(found)) => match wanted.split_at_checked(3) {
            Some(("&p:", prefix)) => found.starts_with(prefix),
            Some(("&s:", suffix)) => found.ends_with(suffix),
            _ => found == &wanted[usize::from(wanted.starts_with("&&"))..],
        },
        _ if wanted.as_i64().is_some() => wanted.as_i64() == found.and_then(Value::as_i64),
        _ => *wanted == Value::Null || Some(wanted) == found,
    }
}

/// One comparison of a property filter, as operators see it.
pub(super) fn describe(is_field: bool, name: &str, wanted: &Value) -> String {
    let section = if is_field { "properties." } else { "" };
    format!("{section}{name} = {}", isthmus_model::json::json(wanted))
}

/// Adds headers under the qualified names of SQL filters, long and short.
fn qualify(message: &mut Properties) {
    let mut qualified = Vec::new();
    let mut add = |section: &str, name: &str, value: Value| {
        qualified.push((format!("{}.{name}", &section[..1]), value.clone()));
        qualified.push((format!("{section}.{name}"), value));
    };
    add("header", "priority", Value::Int(message.priority.map_or(4, i64::from)));
    for (name, value) in FIELDS.iter().filter_map(|name| Some((name, field(message, name)?))) {
        add("properties", &name.replace('-', "_"), value);
    }
    for (name, value) in &message.headers.0 {
        add("application_properties", name, value.clone());
    }
    message.headers.0.splice(..0, qualified);
}

impl Filter for Wanted {
    fn wants(&self, candidate: &Candidate<'_>) -> bool {
        let jms = self.selected.as_ref().filter(|_| !self.is_sql);
        if jms.is_some_and(|jms| !jms.wants(candidate)) {
            return false;
        }
        if !self.is_sql && self.equal.is_empty() {
            return true;
        }
        let head = candidate.batch.head(candidate.record);
        let encoding = self.encodings.get(candidate.batch.encoding);
        let mut message = encoding.map(|encoding| encoding.properties(head)).unwrap_or_default();
        let all_equal = self.equal.iter().all(|(is_field, name, wanted)| match is_field {
            true => is_match(wanted, field(&message, name).as_ref()),
            false => is_match(wanted, message.headers.get(name)),
        });
        all_equal
            && self.selected.as_ref().filter(|_| self.is_sql).is_none_or(|sql| {
                qualify(&mut message);
                isthmus_selector::matches(&sql.selector, &message, candidate.redelivered)
            })
    }

    fn looks(&self, candidate: &Candidate<'_>) -> u64 {
        let is_decoded = self.is_sql || !self.equal.is_empty();
        let decoding = if is_decoded { 1 + u64::from(candidate.record.head.len) / 200 } else { 0 };
        decoding + self.selected.as_ref().map_or(0, |selected| selected.looks(candidate))
    }

    fn selector(&self) -> Option<Arc<str>> {
        self.selected.as_ref().filter(|_| !self.is_sql && self.equal.is_empty())?.selector()
    }

    fn text(&self) -> Option<Arc<str>> {
        let selector = self.selected.as_ref().and_then(Filter::text);
        if self.equal.is_empty() {
            return selector;
        }
        let compared =
            self.equal.iter().map(|(is_field, name, wanted)| describe(*is_field, name, wanted));
        let all: Vec<String> = compared.chain(selector.map(|text| format!("({text})"))).collect();
        Some(all.join(" AND ").into())
    }
}
