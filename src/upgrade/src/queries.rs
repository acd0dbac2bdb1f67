//! Converts queries with the legacy semantics to Flink's.
//!
//! Only the definition changes here. The checkpoint keeps its positions, and still says that its state
//! is legacy: a worker converts that when the query next runs.

mod differences;
mod plain;
mod tokens;

use isthmus_model::{SettingKey, Table, Value};

use crate::conversion::Origin;
use crate::{Action, Conversion, Notice};

/// The field with the reason for a pause. It is stored beside the value. In a document it is in the
/// value, and the import decides whether to pause, because the query may have been reviewed already.
const REVIEW: &str = "review";

/// A parameter with any other field belongs to a tool that has used the component's name first.
const FIELDS: [&str; 6] =
    ["sql", "semantics", "owner", "owner_is_external", "paused", "memory_limit_bytes"];

/// No release has accepted longer SQL, and the time to check it grows faster than its length.
const SQL_BYTES_MAX: usize = 64 << 10;

pub(crate) fn convert(conversion: &mut Conversion) {
    for (key, stored) in conversion.parameters("query") {
        let Some(Value::Map(query)) = stored.get("value") else { continue };
        let sql = query.get("sql").and_then(Value::as_str).filter(|it| it.len() <= SQL_BYTES_MAX);
        let Some(sql) = sql.filter(|_| is_legacy(query, conversion.origin)) else { continue };
        let (mut query, mut stored) = (query.clone(), Table::clone(&stored));
        set(&mut query, "semantics", Value::String("flink".to_owned()));
        let (action, detail) = match differences::of(sql) {
            None => {
                let detail = "It gets Flink's semantics instead of the legacy ones, which does not \
                              change its results.";
                (Action::Convert, detail.to_owned())
            }
            Some(constructs) => {
                let why = format!(
                    "The upgrade pauses this query, because it gets Flink's semantics instead of \
                     the legacy ones. That can change the results of {constructs}. It keeps its \
                     positions, open windows and unread input. Check its SQL with `isthmus queries \
                     preview`, and then resume it."
                );
                if conversion.keeps_format_6 {
                    // The reason alone pauses it in this release. Release 0.5 would not keep a paused
                    // query's input, so it continues the query as it was.
                    // Its default is the legacy semantics. This release cannot read that name, and
                    // would delete the state of a query that has it.
                    query.0.retain(|(field, _)| field != "semantics");
                    let value = Value::Map(query);
                    if stored.get(REVIEW).is_none() || stored.get("value") != Some(&value) {
                        set(&mut stored, "value", value);
                        set(&mut stored, REVIEW, Value::String(why.clone()));
                        store(conversion, key, stored, Action::Pause, why);
                    }
                    continue;
                } else if conversion.origin == Origin::Stored {
                    set(&mut query, "paused", Value::Bool(true));
                    set(&mut stored, REVIEW, Value::String(why.clone()));
                    (Action::Pause, why)
                } else {
                    set(&mut query, REVIEW, Value::String(why.clone()));
                    (Action::Pause, why + " A query that already has this SQL is not paused again.")
                }
            }
        };
        set(&mut stored, "value", Value::Map(query));
        store(conversion, key, stored, action, detail);
    }
}

fn store(
    conversion: &mut Conversion,
    key: SettingKey,
    stored: Table,
    action: Action,
    detail: String,
) {
    let name = key.component_and_name().map_or("", |(_, name)| name);
    conversion.notify(Notice::new(action, "query", &key.vhost, name, detail));
    conversion.set(key, stored);
}

fn is_legacy(query: &Table, origin: Origin) -> bool {
    // The export of one virtual host names no release. However, the API stores every query with
    // these fields, and since 0.6 also with its semantics.
    let is_exported = query.get("owner").is_some() && query.get("paused").is_some();
    let has_legacy_semantics = match query.get("semantics") {
        Some(semantics) => semantics.as_str() == Some("legacy"),
        None => origin != Origin::Document || is_exported,
    };
    has_legacy_semantics && query.0.iter().all(|(field, _)| FIELDS.contains(&field.as_str()))
}

fn set(table: &mut Table, field: &str, value: Value) {
    table.0.retain(|(other, _)| other != field);
    table.0.push((field.to_owned(), value));
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use isthmus_model::json;
    use serde_json::{Value as Json, json};

    use super::*;

    const PLAIN: &str = "CREATE TABLE a (n INT) WITH ('connector' = 'stream', 'stream' = 'a');
        CREATE TABLE b (n INT) WITH ('connector' = 'queue', 'queue' = 'b');
        INSERT INTO b SELECT n FROM a";

    const AVERAGE: &str = "INSERT INTO b SELECT AVG(n) FROM a";

    fn run(origin: Origin, stored: &Json) -> (Json, Vec<Action>) {
        let (mut conversion, key) =
            (Conversion::new(origin, Vec::new()), SettingKey::parameter("/", "query", "q"));
        let stored = json::table(stored.as_object().expect("an object").clone());
        conversion.add_setting(key.clone(), Arc::new(stored));
        convert(&mut conversion);
        assert_eq!(conversion.changes().count(), conversion.notices().len());
        let actions = conversion.notices().iter().map(|notice| notice.action).collect();
        (json::object(conversion.setting(&key).expect("it stays")), actions)
    }

    /// Also checks that a second conversion changes nothing.
    fn converted(origin: Origin, value: &Json) -> (Json, Vec<Action>) {
        let (stored, actions) = run(origin, &json!({"value": value, "started": 7}));
        assert_eq!(run(origin, &stored), (stored.clone(), Vec::new()));
        (stored, actions)
    }

    #[test]
    fn a_query_with_the_same_results_keeps_running() {
        let (stored, actions) = converted(Origin::Stored, &json!({"sql": PLAIN, "paused": false}));
        let value = json!({"sql": PLAIN, "paused": false, "semantics": "flink"});
        assert_eq!(stored, json!({"value": value, "started": 7}));
        assert_eq!(actions, [Action::Convert]);
    }

    #[test]
    fn any_other_is_paused_with_a_value_that_release_0_5_reads() {
        let (stored, actions) =
            converted(Origin::Stored, &json!({"sql": AVERAGE, "paused": false}));
        assert_eq!(stored["value"], json!({"sql": AVERAGE, "paused": true, "semantics": "flink"}));
        assert!(stored[REVIEW].as_str().is_some_and(|why| why.contains("the function AVG")));
        assert_eq!(actions, [Action::Pause]);
    }

    #[test]
    fn a_leader_with_release_0_5_continues_a_paused_query_as_it_was() {
        let key = SettingKey::parameter("/", "query", "q");
        // An import of release 0.5 stores the value as it is given.
        let given = json!({"sql": AVERAGE, "paused": false, "semantics": "legacy"});
        let value = json!({"sql": AVERAGE, "paused": false});
        let mut stored = Arc::new(Table(vec![("value".to_owned(), json::value(given))]));
        for notices in [1, 0] {
            let mut conversion = Conversion::new(Origin::Stored, Vec::new());
            conversion.keeps_format_6 = true;
            conversion.add_setting(key.clone(), stored);
            convert(&mut conversion);
            stored = Arc::clone(conversion.setting(&key).expect("it stays"));
            assert_eq!(json::object(&stored)["value"], value);
            assert!(stored.get(REVIEW).is_some());
            assert_eq!(conversion.notices().len(), notices);
        }
    }

    #[test]
    fn sql_that_is_too_long_is_left_for_the_import_to_refuse() {
        let value = json!({"sql": PLAIN.to_owned() + &" ".repeat(SQL_BYTES_MAX)});
        let (stored, actions) = converted(Origin::OldExport, &value);
        assert_eq!((&stored["value"], actions), (&value, Vec::new()));
    }

    #[test]
    fn only_legacy_queries_are_converted() {
        for (origin, fields, is_legacy) in [
            (Origin::OldExport, json!({}), true),
            (Origin::Document, json!({}), false),
            (Origin::Document, json!({"owner": "guest"}), false),
            (Origin::Document, json!({"owner": "guest", "paused": false}), true),
            (Origin::Document, json!({"semantics": "legacy"}), true),
            (Origin::OldExport, json!({"semantics": "flink"}), false),
            (Origin::Stored, json!({"semantics": "flink"}), false),
            (Origin::Stored, json!({"database": "orders"}), false),
        ] {
            let mut value = fields.clone();
            value["sql"] = AVERAGE.into();
            let (stored, actions) = converted(origin, &value);
            let outcome = (actions == [Action::Pause], stored["value"][REVIEW].is_string());
            assert_eq!(outcome, (is_legacy, is_legacy), "{origin:?} {fields}");
        }
    }
}
