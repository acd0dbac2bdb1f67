//! The fields `attributes` and `tags` of a queue in definitions.
//!
//! Attributes have SQS's names. An import also takes the names under which the broker stores them:
//! exports before release 0.6 have these, and an export needs them for a value that SQS cannot
//! express, such as sticky groups.

use std::borrow::Cow;

use isthmus_api::common::Object;
use isthmus_iam::Tags;
use isthmus_model::attributes::{DEAD_LETTER_QUEUE, DELIVERY_LIMIT, GROUPS, RETENTION_MS};
use isthmus_model::{CommandError, Table, Value as Stored, json as convert};
use serde_json::{Value, json};

use super::management::{check_can_be_fifo, command_error, text, with_arns};
use super::tags;
use crate::common::address::arn;
use crate::common::error::{Code, Error};
use crate::common::managed::REGION;
use crate::common::protocol::{Names, Protocol, read_json};
use crate::common::queue::settings::{
    BY_GROUP, CREATED, Given, KMS_KEY, MODIFIED, REDRIVE, REDRIVE_ALLOW, RETENTION, SQS_SSE,
    default_of, is_fifo, settable,
};
use crate::common::queue::{TAG_PREFIX, is_same_json, tags_among};
use crate::common::value::Fields;

const FIFO_QUEUE: &str = "FifoQueue";
const SCOPE: &str = "DeduplicationScope";
const SCOPE_OF_GROUP: &str = "messageGroup";

/// The broker's names, each with the attribute of SQS that sets it.
const STORED: [(&str, &str); 5] = [
    (GROUPS, FIFO_QUEUE),
    (BY_GROUP, SCOPE),
    (RETENTION_MS, RETENTION),
    (DEAD_LETTER_QUEUE, REDRIVE),
    (DELIVERY_LIMIT, REDRIVE),
];

fn invalid(text: impl Into<Cow<'static, str>>) -> Error {
    Error::new(Code::InvalidAttributeValue, text)
}

fn has_strict_groups(stored: &Table) -> bool {
    stored.get(GROUPS).and_then(Stored::as_str) == Some("strict")
}

/// Sets an attribute; [`Stored::Null`] removes it.
fn set(table: &mut Table, name: &str, value: Stored) {
    table.0.retain(|(other, _)| other != name);
    table.0.extend((value != Stored::Null).then(|| (name.to_owned(), value)));
}

/// The value of one of SQS's attributes, if it is set.
fn shown(account: &str, stored: &Table, name: &str) -> Option<String> {
    let own = || stored.get(name)?.as_str().map(str::to_owned);
    match name {
        FIFO_QUEUE => Some(true.to_string()),
        // Without it, messages are kept for ever, although SQS reports its longest period.
        RETENTION => {
            let ms = stored.get(RETENTION_MS)?.as_i64().filter(|ms| ms % 1_000 == 0)?;
            Some((ms / 1_000).to_string())
        }
        REDRIVE => {
            let target = arn(REGION, account, stored.get(DEAD_LETTER_QUEUE)?.as_str()?);
            let count = stored.get(DELIVERY_LIMIT)?.as_i64()?.checked_add(1)?;
            Some(json!({ "deadLetterTargetArn": target, "maxReceiveCount": count }).to_string())
        }
        SCOPE if own().is_none() => {
            (stored.get(BY_GROUP) == Some(&Stored::Bool(true))).then(|| SCOPE_OF_GROUP.to_owned())
        }
        _ => own().filter(|value| default_of(name).as_ref() != Some(value)),
    }
}

/// The attributes that differ from their defaults, without timestamps.
fn attributes(account: &str, queue: &str, stored: &Table) -> Object {
    let mut all = Object::new();
    for name in settable(has_strict_groups(stored)) {
        let is_expressible = |value: &String| match name {
            FIFO_QUEUE => is_fifo(queue),
            RETENTION | REDRIVE => Given::read(false, vec![(name.into(), value.into())]).is_ok(),
            _ => true,
        };
        let value = shown(account, stored, name).filter(is_expressible);
        all.extend(value.map(|value| (name.to_owned(), value.into())));
    }
    for (name, of_sqs) in STORED {
        let value = stored.get(name).filter(|_| name != BY_GROUP && !all.contains_key(of_sqs));
        all.extend(value.map(|value| (name.to_owned(), convert::json(value))));
    }
    all
}

/// The fields for a queue with the `stored` attributes.
pub(crate) fn export(account: &str, queue: &str, stored: &Table) -> Object {
    let mut attributes = attributes(account, queue, stored);
    // They also say that the queue stores every message.
    let timestamp = |name: &str| Some((name.to_owned(), convert::json(stored.get(name)?)));
    attributes.extend([CREATED, MODIFIED].into_iter().filter_map(timestamp));
    let fields = [("attributes", attributes.into()), ("tags", json!(tags_among(stored)))];
    let fields = fields.into_iter().filter(|(_, value)| *value != json!({}));
    fields.map(|(name, value)| (name.to_owned(), value)).collect()
}

/// A queue in definitions. A field that is `None` stays as it is; the others are complete.
struct Entry<'e> {
    name: &'e str,
    account: &'e str,
    now_s: u64,
    arguments: Table,
    attributes: Option<Object>,
    tags: Option<Object>,
}

impl<'e> Entry<'e> {
    fn read(entry: &'e Value, account: &'e str, now_s: u64) -> Result<Entry<'e>, Error> {
        let object = |field: &str| match &entry[field] {
            Value::Null => Ok(None),
            Value::Object(object) => Ok(Some(object.clone())),
            _ => Err(invalid(format!("{field} must be an object"))),
        };
        let (mut attributes, mut tags) = (object("attributes")?, object("tags")?);
        if let Some(attributes) = &mut attributes {
            attributes.retain(|name, value| {
                let Some(key) = name.strip_prefix(TAG_PREFIX) else { return !value.is_null() };
                tags.get_or_insert_default().entry(key).or_insert(value.take());
                false
            });
        }
        let arguments = convert::table(entry["arguments"].as_object().cloned().unwrap_or_default());
        let name = entry["name"].as_str().unwrap_or_default();
        Ok(Entry { name, account, now_s, arguments, attributes, tags })
    }

    /// What a new queue stores for `given`.
    fn stored(&self, mut given: Object) -> Result<Table, Error> {
        let (account, now_s, mut table) = (self.account, self.now_s, Table::default());
        for (name, of_sqs) in STORED {
            let Some(value) = given.remove(name) else { continue };
            if name != BY_GROUP && given.contains_key(of_sqs) {
                return Err(invalid(format!("{of_sqs} and {name} set the same; remove {name}")));
            }
            set(&mut table, name, convert::value(value));
        }
        let says_fifo = given.remove(FIFO_QUEUE).map(|it| text(&it).trim().to_ascii_lowercase());
        match says_fifo.as_deref() {
            None | Some("false") => {}
            Some("true") => {
                check_can_be_fifo(self.name, &self.arguments)?;
                set(&mut table, GROUPS, Stored::String("strict".to_owned()));
            }
            Some(_) => return Err(invalid("FifoQueue must be true or false")),
        }
        let is_fifo = has_strict_groups(&table);
        let needs_fifo = |name: &&str| !is_fifo && settable(false).all(|other| other != *name);
        // Emulators of SQS report these on standard queues, and both kinds of encryption at once.
        // Migration plans and earlier exports repeat that.
        given.retain(|name, value| {
            !needs_fifo(&name.as_str()) || default_of(name).is_none_or(|it| it != text(value))
        });
        if given.contains_key(CREATED)
            && given.get(KMS_KEY).is_some_and(|key| !text(key).is_empty())
        {
            given.remove(SQS_SSE);
        }
        if let Some(name) = settable(true).filter(needs_fifo).find(|it| given.contains_key(*it)) {
            return Err(invalid(format!(r#"{name} needs "FifoQueue": true"#)));
        }
        let timestamps = [CREATED, MODIFIED].map(|name| (name, given.remove(name)));
        let pair = |(name, value): (String, Value)| match name.as_str() {
            REDRIVE | REDRIVE_ALLOW => (name.into(), with_arns(account, text(&value)).into()),
            _ => (name.into(), text(&value).into()),
        };
        let given = Given::read(is_fifo, given.into_iter().map(pair).collect())?;
        for (name, value) in given.changes(now_s)?.0 {
            set(&mut table, &name, value);
        }
        if is_fifo {
            let scope = shown(account, &table, SCOPE);
            set(&mut table, BY_GROUP, Stored::Bool(scope.as_deref() == Some(SCOPE_OF_GROUP)));
        }
        let is_of_sqs = says_fifo.is_some() || !given.0.is_empty();
        let is_undated = timestamps.iter().all(|(_, value)| value.is_none());
        for (name, value) in timestamps {
            let now = (is_of_sqs && is_undated).then(|| now_s.to_string());
            let value = value.map(|value| text(&value)).or(now);
            set(&mut table, name, value.map_or(Stored::Null, Stored::String));
        }
        Ok(table)
    }

    /// `old` with the attributes of a new queue, and its own tags, timestamps and state.
    fn updated(&self, old: &Table, mut new: Table) -> Result<Table, Error> {
        if has_strict_groups(old) && !has_strict_groups(&new) {
            return Err(invalid(
                r#"the queue exists as a FIFO queue; add "FifoQueue": true, or delete it first"#,
            ));
        }
        // The broker makes groups sticky by itself.
        if let (None, Some(groups)) = (new.get(GROUPS), old.get(GROUPS)) {
            set(&mut new, GROUPS, groups.clone());
        }
        let [before, after] = [old, &new].map(|table| attributes(self.account, self.name, table));
        let is_same =
            |(old, new): (&Value, &Value)| old == new || is_same_json(&text(old), &text(new));
        if before.keys().eq(after.keys()) && before.values().zip(after.values()).all(is_same) {
            return Ok(old.clone());
        }
        let keeps_scope = has_strict_groups(old) && before.get(SCOPE) == after.get(SCOPE);
        let is_replaced = |name: &str| match name {
            BY_GROUP => !keeps_scope,
            _ => settable(true).chain(STORED.map(|(name, _)| name)).any(|it| it == name),
        };
        let kept = old.0.iter().filter(|(name, _)| !is_replaced(name)).cloned();
        let is_marked = old.get(CREATED).or(old.get(MODIFIED)).is_some();
        let marks = new.get(CREATED).or(new.get(MODIFIED)).is_some();
        let mut table = Table(kept.collect());
        table.0.extend(new.0.into_iter().filter(|(name, _)| is_replaced(name)));
        if is_marked || marks {
            set(&mut table, MODIFIED, Stored::String(self.now_s.to_string()));
        }
        Ok(table)
    }
}

fn with_tags(mut table: Table, given: &Object) -> Result<Table, Error> {
    let texts = Tags::from_iter(given.iter().map(|(key, value)| (key.clone(), text(value))));
    if texts == tags_among(&table) {
        return Ok(table);
    }
    let request = json!({ "Tags": texts }).to_string();
    let request = read_json(&request)?;
    let change = tags::read(Fields::of(&request, Protocol::Json), Names("Tags", "Tag"))?;
    table.0.retain(|(name, _)| !name.starts_with(TAG_PREFIX));
    table.0.extend(tags::as_attributes(&change));
    Ok(table)
}

/// The attributes that are stored for the queue of `entry`, which has `old` if it exists.
///
/// The dead-letter queue is in the queue's virtual host, whatever account its ARN names. So an export
/// can be imported into another one.
pub(crate) fn import(
    account: &str,
    entry: &Value,
    old: Option<&Table>,
    now_s: u64,
) -> Result<Table, CommandError> {
    let planned = || {
        let mut entry = Entry::read(entry, account, now_s)?;
        let table = match (entry.attributes.take().map(|it| entry.stored(it)).transpose()?, old) {
            (Some(new), Some(old)) => entry.updated(old, new)?,
            (new, old) => new.or(old.cloned()).unwrap_or_default(),
        };
        let table = entry.tags.iter().try_fold(table, with_tags)?;
        let is_stream =
            entry.arguments.get("x-queue-type").and_then(Stored::as_str) == Some("stream");
        if is_stream && table != old.cloned().unwrap_or_default() {
            return Err(invalid("a stream cannot have the attributes or tags of a queue"));
        }
        Ok(table)
    };
    planned().map_err(command_error)
}

/// Checks the attributes and tags of a queue's entry, as a broker without that queue would.
///
/// # Errors
/// If one is unknown or invalid.
pub fn preview_queue_definition(entry: &Value) -> Result<(), CommandError> {
    import("000000000000", entry, None, 0).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACCOUNT: &str = "123456789012";

    fn imported(attributes: Value, old: Option<&Table>) -> Result<Table, CommandError> {
        let entry = Value::from_iter([("name", "q.fifo".into()), ("attributes", attributes)]);
        import(ACCOUNT, &entry, old, 7)
    }

    fn exported(stored: &Table) -> Value {
        export(ACCOUNT, "q.fifo", stored).into()
    }

    #[test]
    fn an_earlier_export_gets_the_names_of_sqs() {
        let earlier = json!({
            "CreatedTimestamp": "1", "groups": "strict", "deduplicates_by_group": true,
            "retention_ms": 60_000, "dead_letter_queue": "dead.fifo", "delivery_limit": 2,
            "VisibilityTimeout": "5", "Tag.team": "shop",
        });
        let stored = imported(earlier, None).expect("valid");
        let target = arn(REGION, ACCOUNT, "dead.fifo");
        let mut expected = json!({ "tags": { "team": "shop" }, "attributes": {
            "CreatedTimestamp": "1", "FifoQueue": "true", "DeduplicationScope": "messageGroup",
            "MessageRetentionPeriod": "60", "VisibilityTimeout": "5",
            "RedrivePolicy": json!({ "deadLetterTargetArn": target, "maxReceiveCount": 3 }).to_string(),
        }});
        assert_eq!(exported(&stored), expected);
        expected["name"] = "q.fifo".into();
        assert_eq!(import(ACCOUNT, &expected, Some(&stored), 8), Ok(stored));
    }

    #[test]
    fn what_sqs_cannot_express_keeps_the_name_of_the_broker() {
        let own = json!({
            "groups": "sticky", "retention_ms": 1_500, "dead_letter_queue": "d", "delivery_limit": 5_000,
        });
        let stored = imported(own.clone(), None).expect("valid");
        assert_eq!(exported(&stored), json!({ "attributes": own }));
    }

    #[test]
    fn a_dropped_attribute_has_its_default_and_a_fifo_queue_stays_one() {
        let given = json!({ "FifoQueue": true, "DelaySeconds": 5, "MessageRetentionPeriod": 60 });
        let old = imported(given, None).expect("valid");
        let new = imported(json!({ "FifoQueue": true }), Some(&old)).expect("valid");
        assert_eq!(
            Value::from(attributes(ACCOUNT, "q.fifo", &new)),
            json!({ "FifoQueue": "true" })
        );
        imported(json!({}), Some(&old)).expect_err("FIFO");
    }

    #[test]
    fn what_an_emulator_has_reported_is_imported() {
        let given = json!({
            "CreatedTimestamp": "1", "ContentBasedDeduplication": "false",
            "KmsMasterKeyId": "key", "SqsManagedSseEnabled": "true",
        });
        let stored = imported(given, None).expect("valid");
        let expected = json!({ "KmsMasterKeyId": "key", "SqsManagedSseEnabled": "false" });
        assert_eq!(Value::from(attributes(ACCOUNT, "q.fifo", &stored)), expected);
    }

    #[test]
    fn mistakes_are_refused() {
        for (given, word) in [
            (json!({ "Colour": "red" }), "Colour"),
            (json!({ "VisibilityTimeout": -1 }), "VisibilityTimeout"),
            (json!({ "ContentBasedDeduplication": true }), "needs \"FifoQueue\""),
            (json!({ "retention_ms": 1, "MessageRetentionPeriod": 60 }), "remove retention_ms"),
            (json!([]), "must be an object"),
        ] {
            let error = imported(given, None).expect_err(word).to_string();
            assert!(error.contains(word), "{error}");
        }
    }
}
