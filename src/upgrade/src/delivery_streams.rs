//! Pauses the PostgreSQL delivery streams that have the legacy mapping.
//!
//! Each of them could load other rows now, because that depends on its table and its records. Only
//! the destination's settings change, so its positions stay. Release 0.5 has no pause and ignores
//! this one: while it leads, it goes on loading with the legacy mapping from the same positions.

use std::ops::Range;

use isthmus_model::{SettingKind, Table, Value};
use serde_json::{Map, Value as Json};

use crate::conversion::Origin;
use crate::{Action, Conversion, Flag, Notice};

const KIND: &str = "delivery stream";

/// The field of a setting that has its JSON.
pub(crate) const JSON: &str = "json";

/// Members of a destination.
const MAPPING: &str = "PostgreSqlMapping";
const PAUSED: &str = "Paused";

const URL: &str = "/RedshiftDestinationConfiguration/ClusterJDBCURL";
const OPTIONS: &str = "/RedshiftDestinationConfiguration/CopyCommand/CopyOptions";

const REASON: &str = "It had PostgreSQL's legacy mapping, which no longer exists, so its rows can \
    change. Times without a zone are now UTC unless CopyOptions has TIMEZONE 'NAME', missing fields \
    get the column's default, fields also match columns in lower case, and values for identity \
    columns are stored unless DataTableColumns omits them.";

const ADVICE: &str = "It is paused and keeps its input, but direct puts are throttled at \
    aws.firehose.backlog_bytes. Check its table, then run `isthmus delivery-streams resume`.";

const BACKLOG_LIMIT: &str = "Puts are now throttled while its undelivered records reach \
    aws.firehose.backlog_bytes, which defaults to 1 GiB instead of no limit. Raise it if an outage \
    of the destination would produce more.";

pub(crate) fn convert(conversion: &mut Conversion) {
    for (key, table) in conversion.settings(SettingKind::DeliveryStream) {
        let Some(mut stream) = parse(table.get(JSON).and_then(Value::as_str)) else { continue };
        let notice = |action, detail| Notice::new(action, KIND, &key.vhost, &key.name, detail);
        if conversion.was_disabled(Flag::PipelineDefaults) && stream["source"].is_null() {
            conversion.notify(notice(Action::Review, BACKLOG_LIMIT.to_owned()));
        }
        let Some(mut destination) = parse(stream["destination"].as_str()) else { continue };
        if pause_legacy(&mut destination, conversion.origin) {
            conversion.notify(notice(Action::Pause, format!("{REASON} {ADVICE}")));
            stream["destination"] = destination.to_string().into();
            conversion.set(key, Table(vec![(JSON.to_owned(), Value::String(stream.to_string()))]));
        }
    }
}

pub(crate) fn convert_document(conversion: &mut Conversion, document: &mut Map<String, Json>) {
    let streams = document.get_mut("delivery_streams").and_then(Json::as_array_mut);
    for stream in streams.into_iter().flatten() {
        if stream.get_mut("destination").is_some_and(|it| pause_legacy(it, conversion.origin)) {
            let [vhost, name] = ["vhost", "name"].map(|it| stream[it].as_str().unwrap_or_default());
            let detail = format!(
                "{REASON} {ADVICE} If it already exists with this destination, it keeps its state."
            );
            conversion.notify(Notice::new(Action::Pause, KIND, vhost, name, detail));
        }
    }
}

fn parse(text: Option<&str>) -> Option<Json> {
    serde_json::from_str(text?).ok().filter(Json::is_object)
}

/// Returns whether `destination` had the legacy mapping.
fn pause_legacy(destination: &mut Json, origin: Origin) -> bool {
    if !destination.pointer(URL).and_then(Json::as_str).is_some_and(is_postgresql) {
        return false;
    }
    let mut options = destination.pointer(OPTIONS).and_then(Json::as_str).unwrap_or("").to_owned();
    let recorded = destination[MAPPING].as_str();
    let is_recorded_legacy = recorded == Some("legacy");
    let is_legacy = match option(&options, "mapping") {
        Some((place, "legacy")) => {
            options.replace_range(place, "");
            // No release has accepted the option twice, so the import reports it.
            let None = option(&options, "mapping") else { return false };
            true
        }
        Some(_) => false,
        None if recorded.is_some() => is_recorded_legacy,
        None => {
            origin != Origin::Document && destination[PAUSED].is_null() && !needs_standard(&options)
        }
    };
    if let Some(members) = destination.as_object_mut().filter(|_| is_legacy || is_recorded_legacy) {
        members.remove(MAPPING);
    }
    if is_legacy {
        destination[PAUSED] = REASON.into();
        if let Some(place) = destination.pointer_mut(OPTIONS) {
            *place = options.trim().into();
        }
    }
    is_legacy
}

/// Redshift accepts PostgreSQL's scheme too.
fn is_postgresql(url: &str) -> bool {
    let Some(address) = url.strip_prefix("jdbc:postgresql://") else { return false };
    let host = address.split('/').next().unwrap_or_default().to_ascii_lowercase();
    ![".redshift.amazonaws.", ".redshift-serverless.amazonaws."].iter().any(|it| host.contains(it))
}

/// Whether `options` have one that the legacy mapping refused.
fn needs_standard(options: &str) -> bool {
    option(options, "timeformat").is_some_and(|(_, format)| format != "auto")
        || tokens(options).into_iter().any(|token| options[token].eq_ignore_ascii_case("on"))
}

/// Where `NAME [AS] 'VALUE'` stands in `options`, and the value.
fn option<'o>(options: &'o str, name: &str) -> Option<(Range<usize>, &'o str)> {
    let is = |token: &Range<usize>, word: &str| options[token.clone()].eq_ignore_ascii_case(word);
    let mut tokens = tokens(options);
    tokens.retain(|token| !is(token, "as"));
    tokens.windows(2).filter(|pair| is(&pair[0], name)).find_map(|pair| {
        let value = options[pair[1].clone()].strip_prefix('\'')?.strip_suffix('\'')?;
        Some((pair[0].start..pair[1].end, value))
    })
}

/// The places of the words, quoted texts and symbols of `CopyOptions`.
fn tokens(options: &str) -> Vec<Range<usize>> {
    let is_word = |char: char| char.is_alphanumeric() || matches!(char, '_' | '$');
    let (mut chars, mut tokens) = (options.char_indices().peekable(), Vec::new());
    while let Some((start, first)) = chars.next() {
        if matches!(first, '\'' | '"') {
            while let Some((_, char)) = chars.next().filter(|(_, char)| *char != first) {
                chars.next_if(|_| char == '\\' && first == '\'');
            }
        }
        while chars.next_if(|(_, next)| is_word(first) && is_word(*next)).is_some() {}
        if !first.is_whitespace() {
            tokens.push(start..chars.peek().map_or(options.len(), |(at, _)| *at));
        }
    }
    tokens
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use isthmus_model::SettingKey;
    use serde_json::json;

    use super::*;

    fn destination(options: &str, mapping: Option<&str>) -> Json {
        let mut destination = json!({ "RedshiftDestinationConfiguration": {
            "ClusterJDBCURL": "jdbc:postgresql://db.test/shop",
            "CopyCommand": { "DataTableName": "orders", "CopyOptions": options },
        }});
        if let Some(mapping) = mapping {
            destination[MAPPING] = mapping.into();
        }
        destination
    }

    fn paused(options: &str) -> Json {
        let mut destination = destination(options, None);
        destination[PAUSED] = REASON.into();
        destination
    }

    fn stream(destination: &Json) -> Json {
        json!({ "id": "7", "source": null, "sealed": [1, 2], "destination": destination.to_string() })
    }

    /// The stream after the conversion if that has changed it, and the actions of the notices.
    fn converted(stream: &Json, disabled: Vec<Flag>) -> (Option<Json>, Vec<Action>) {
        let mut conversion = Conversion::new(Origin::Stored, disabled);
        let table = Table(vec![(JSON.to_owned(), Value::String(stream.to_string()))]);
        let key = SettingKey::of_vhost(SettingKind::DeliveryStream, "/", "orders");
        conversion.add_setting(key, Arc::new(table));
        convert(&mut conversion);
        let changed = conversion.changes().find_map(|(_, table)| parse(table.get(JSON)?.as_str()));
        (changed, conversion.notices().iter().map(|notice| notice.action).collect())
    }

    #[test]
    fn a_stored_legacy_mapping_is_paused_once() {
        for (before, after) in [
            ("JSON 'auto'", "JSON 'auto'"),
            ("JSON 'auto' mapping AS 'legacy'", "JSON 'auto'"),
            (r"MAPPING'legacy' NULL 'x\' ON '", r"NULL 'x\' ON '"),
            ("NULL 'MAPPING ''standard'''", "NULL 'MAPPING ''standard'''"),
        ] {
            let expected = stream(&paused(after));
            let result = converted(&stream(&destination(before, None)), Vec::new());
            assert_eq!(result, (Some(expected.clone()), vec![Action::Pause]), "{before}");
            assert_eq!(converted(&expected, Vec::new()), (None, Vec::new()), "{before}");
        }
    }

    #[test]
    fn other_destinations_stay_as_they_are() {
        let at =
            |url: &str| json!({ "RedshiftDestinationConfiguration": { "ClusterJDBCURL": url } });
        for other in [
            destination("CSV", Some("standard")),
            at("jdbc:redshift://db.test/shop"),
            at("jdbc:postgresql://a.b.eu-west-1.redshift.amazonaws.com/shop"),
            json!({ "ExtendedS3DestinationConfiguration": {} }),
        ] {
            assert_eq!(converted(&stream(&other), Vec::new()), (None, Vec::new()), "{other}");
        }
    }

    #[test]
    fn direct_puts_that_had_no_limit_are_named() {
        let mut stream = stream(&destination("", Some("standard")));
        assert_eq!(converted(&stream, vec![Flag::PipelineDefaults]), (None, vec![Action::Review]));
        stream["source"] = json!({ "stream": "events" });
        assert_eq!(converted(&stream, vec![Flag::PipelineDefaults]), (None, Vec::new()));
    }

    #[test]
    fn only_an_old_export_implies_the_legacy_mapping() {
        let upsert = "JSON 'auto' ON CONFLICT (mapping) DO UPDATE";
        for (origin, options, mapping, expected) in [
            (Origin::OldExport, "CSV", None, Some("CSV")),
            (Origin::OldExport, "CSV", Some("standard"), None),
            (Origin::OldExport, "CSV MAPPING 'standard'", None, None),
            (Origin::OldExport, "CSV TIMEFORMAT 'epochsecs'", None, None),
            (Origin::OldExport, upsert, None, None),
            (Origin::OldExport, "MAPPING 'legacy' MAPPING 'legacy'", None, None),
            (Origin::Document, "CSV", None, None),
            (Origin::Document, "CSV", Some("legacy"), Some("CSV")),
            (Origin::Document, "CSV MAPPING 'legacy'", Some("standard"), Some("CSV")),
        ] {
            let given = destination(options, mapping);
            let entry = json!({ "vhost": "/", "name": "orders", "destination": given });
            let section = json!([entry, 1, { "destination": [] }]);
            let mut document = Map::from_iter([("delivery_streams".to_owned(), section)]);
            let mut conversion = Conversion::new(origin, Vec::new());
            convert_document(&mut conversion, &mut document);
            let result = &document["delivery_streams"][0]["destination"];
            assert_eq!(*result, expected.map_or(given, paused), "{options}");
            assert_eq!(conversion.notices().len(), usize::from(expected.is_some()), "{options}");
        }
    }
}
