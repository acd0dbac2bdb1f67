//! Evaluates property filters and SQL filters against the messages of a stream. Messages that were
//! published in the format of AMQP 1.0 are read in place.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use isthmus_model::{Candidate, Encodings, Filter};
use isthmus_selector::Selected;
use isthmus_selector::sql::{FIELDS, Scalar, SqlFilter, Variable};

use crate::codec::{Encoded, Item, Sections, code};
use crate::convert::entry::sections_of;
use crate::convert::value::to_value;
use crate::convert::{DEFAULT_PRIORITY, filtered_head};
use crate::session::filters::{PROPERTIES_MAX, describe};

/// Larger application properties are indexed, so that each name in a filter does not scan them again.
const SCANNED_BYTES_MAX: usize = 4096;

/// What a consumer wants of a stream: messages that pass all of its filters.
#[derive(Debug)]
pub(super) struct Condition {
    encodings: Encodings,
    pub(super) selector: Option<Selected>,
    pub(super) sql: Option<SqlFilter>,
    comparisons: Vec<Comparison>,
}

/// An entry of a property filter.
#[derive(Debug)]
struct Comparison {
    variable: Variable,
    test: Test,
    /// As operators see it.
    text: String,
}

#[derive(Debug)]
enum Test {
    /// The property exists, with any value.
    Exists,
    Prefix(String),
    Suffix(String),
    Equal(Encoded),
}

impl Test {
    /// Reads a reference value. Only strings have modifiers.
    fn of(wanted: Item<'_>) -> Result<Test, String> {
        let is_string = matches!(wanted.code, code::STRING8 | code::STRING32);
        let Some(modified) =
            wanted.as_str().filter(|_| is_string).and_then(|t| t.strip_prefix('&'))
        else {
            return Ok(if wanted.is_null() {
                Test::Exists
            } else {
                Test::Equal(Encoded::of(&wanted))
            });
        };
        match modified.split_at_checked(2) {
            Some(("p:", prefix)) => Ok(Test::Prefix(prefix.to_owned())),
            Some(("s:", suffix)) => Ok(Test::Suffix(suffix.to_owned())),
            _ if modified.starts_with('&') => Ok(Test::Equal(Encoded::of(&modified))),
            _ => Err(format!("unknown modifier in '&{modified}': use &p:, &s:, or && for &")),
        }
    }

    fn passes(&self, found: Item<'_>) -> bool {
        match (self, scalar(found)) {
            (Test::Exists, _) => true,
            (Test::Prefix(start), Some(Scalar::Bytes(all))) => all.starts_with(start.as_bytes()),
            (Test::Suffix(end), Some(Scalar::Bytes(all))) => all.ends_with(end.as_bytes()),
            (Test::Equal(wanted), Some(found)) => scalar(wanted.item()) == Some(found),
            _ => false,
        }
    }
}

/// The value as filters compare it; `None` for null, decimals and compound values.
fn scalar(item: Item<'_>) -> Option<Scalar<'_>> {
    match item.code {
        code::FLOAT => item.fixed().map(|bytes| Scalar::Float(f32::from_be_bytes(bytes).into())),
        code::DOUBLE => item.fixed().map(|bytes| Scalar::Float(f64::from_be_bytes(bytes))),
        code::CHAR => item.fixed().map(|bytes| Scalar::Int(u32::from_be_bytes(bytes).into())),
        code::UUID | code::BINARY8..=code::SYMBOL32 => Some(Scalar::Bytes(item.data)),
        _ => {
            let int = item.as_i64().map(i128::from).or_else(|| item.as_u64().map(i128::from));
            int.map(Scalar::Int).or_else(|| item.as_bool().map(Scalar::Bool))
        }
    }
}

/// The sections of a message that filters read.
struct Message<'a> {
    sections: Sections<'a>,
    index: Option<HashMap<&'a [u8], Item<'a>>>,
}

impl<'a> Message<'a> {
    fn read(head: &'a [u8]) -> Message<'a> {
        let sections = Sections::read(head).unwrap_or_default();
        let index = (sections.application.data.len() > SCANNED_BYTES_MAX).then(|| {
            sections.application.entries().map(|(name, value)| (name.data, value)).collect()
        });
        Message { sections, index }
    }

    /// The field or application property, if the message has it.
    fn item(&self, variable: &Variable) -> Option<Item<'a>> {
        match (variable, &self.index) {
            (Variable::Field(at), _) => {
                let field = self.sections.properties.items().ok()?.nth(*at)?.ok();
                field.filter(|field| !field.is_null())
            }
            (Variable::Property(name), Some(index)) => index.get(name.as_bytes()).copied(),
            (Variable::Property(name), None) => {
                let mut entries = self.sections.application.entries();
                entries.find_map(|(key, value)| key.is(name).then_some(value))
            }
            (Variable::Priority | Variable::Now, _) => None,
        }
    }

    fn value(&self, variable: &Variable) -> Option<Scalar<'a>> {
        match variable {
            Variable::Priority => {
                Some(Scalar::Int(self.sections.header.priority.unwrap_or(DEFAULT_PRIORITY).into()))
            }
            // Filters of streams run on reader threads, which have no access to the session's clock.
            Variable::Now => {
                SystemTime::UNIX_EPOCH.elapsed().ok()?.as_millis().try_into().ok().map(Scalar::Int)
            }
            _ => scalar(self.item(variable)?),
        }
    }
}

impl Condition {
    pub(super) fn new(encodings: Encodings) -> Condition {
        Condition { encodings, selector: None, sql: None, comparisons: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.selector.is_none() && self.sql.is_none() && self.comparisons.is_empty()
    }

    /// Adds a properties filter or an application-properties filter, unless any part is invalid.
    pub(super) fn add_properties(&mut self, map: Item<'_>, are_fields: bool) -> Result<(), String> {
        if !(1..=PROPERTIES_MAX).contains(&map.entries().count()) {
            return Err(format!("expected a map with 1 to {PROPERTIES_MAX} entries"));
        }
        let read = |(name, wanted): (Item<'_>, Item<'_>)| -> Result<Comparison, String> {
            let name = name.as_str().ok_or("a key must be a string or a symbol")?;
            let variable = match FIELDS.iter().position(|field| *field == name) {
                _ if !are_fields => Variable::Property(name.to_owned()),
                Some(at) if !wanted.is_null() => Variable::Field(at),
                Some(_) => return Err(format!("the value of '{name}' must not be null")),
                None => return Err(format!("a message has no field '{name}'")),
            };
            let text = describe(are_fields, name, &to_value(wanted));
            Ok(Comparison { variable, test: Test::of(wanted)?, text })
        };
        self.comparisons.extend(map.entries().map(read).collect::<Result<Vec<_>, _>>()?);
        Ok(())
    }

    fn passes_expressions(&self, Candidate { batch, record, .. }: &Candidate<'_>) -> bool {
        if self.sql.is_none() && self.comparisons.is_empty() {
            return true;
        }
        let converted;
        let message =
            Message::read(if let Some(head) = sections_of(batch.encoding, batch.head(record)) {
                head
            } else {
                converted = filtered_head(self.encodings, batch.encoding, batch.head(record));
                &converted
            });
        let passes = |Comparison { variable, test, .. }: &Comparison| {
            message.item(variable).is_some_and(|found| test.passes(found))
        };
        self.comparisons.iter().all(passes)
            && self.sql.as_ref().is_none_or(|sql| sql.matches(&|variable| message.value(variable)))
    }
}

impl Filter for Condition {
    fn wants(&self, candidate: &Candidate<'_>) -> bool {
        self.passes_expressions(candidate)
            && self.selector.as_ref().is_none_or(|selector| selector.wants(candidate))
    }

    fn text(&self) -> Option<Arc<str>> {
        let selector = self.selector.as_ref().and_then(Filter::text);
        let comparisons = self.comparisons.iter().map(|comparison| &*comparison.text);
        let sql = self.sql.as_ref().map(SqlFilter::text);
        Some(match &comparisons.chain(sql).chain(selector.as_deref()).collect::<Vec<_>>()[..] {
            [one] => (*one).into(),
            several => format!("({})", several.join(") AND (")).into(),
        })
    }
}
