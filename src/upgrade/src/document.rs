//! Converts a document of definitions.

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_contract::declare;
use isthmus_model::{Lifetime, SettingKey, SettingKind, Table, json};
use serde_json::{Map, Value as Json, json};

use crate::conversion::Origin;
use crate::{Conversion, Flag, Notice, delivery_streams, subscriptions};

type Object = Map<String, Json>;

const POLICIES: &str = "policies";
const PARAMETERS: &str = "parameters";
/// The component of the parameters that are operator policies.
const OPERATOR_POLICY: &str = "operator_policy";

/// Converts `document` in place. Entries that are not valid stay as they are, for the import to
/// report.
pub fn convert_document(document: &mut Object) -> Vec<Notice> {
    let mut conversion = take_origin(document);
    conversion.is_from_rabbitmq = document.contains_key("rabbit_version")
        && document.get("product_name").is_none_or(|name| name != "Isthmus");
    let default_vhost = document.get("original_vhost_name").and_then(Json::as_str);
    let default_vhost = default_vhost.unwrap_or_default().to_owned();
    let mut positions = HashMap::new();
    for section in [POLICIES, PARAMETERS] {
        for (position, entry) in entries(document, section).iter().enumerate() {
            if let Some((key, value)) = setting(section, entry, &default_vhost) {
                positions.insert(key.clone(), position);
                conversion.add_setting(key, Arc::new(value));
            }
        }
    }
    if conversion.origin == Origin::OldExport {
        for entry in entries(document, "queues") {
            add_queue(&mut conversion, entry, &default_vhost);
        }
    }
    conversion.run();
    for (key, value) in conversion.changes() {
        let (section, entry) = entry(key, value);
        let Json::Array(entries) = document.entry(section).or_insert_with(|| json!([])) else {
            continue;
        };
        match positions.get(key) {
            Some(position) => entries[*position] = entry,
            None => entries.push(entry),
        }
    }
    delivery_streams::convert_document(&mut conversion, document);
    subscriptions::convert_document(&mut conversion, document);
    conversion.notices().to_vec()
}

/// Reads which release exported the document, and removes its list of disabled flags.
fn take_origin(document: &mut Object) -> Conversion {
    let listed = document.remove("behaviours");
    let release = old_release(document);
    let entries = listed.as_ref().and_then(Json::as_array).map_or(&[][..], Vec::as_slice);
    let is_disabled = |flag: &Flag| {
        // The last entry of a flag applies.
        match entries.iter().rfind(|entry| entry["name"] == flag.name()) {
            Some(entry) => entry["enabled"] == false,
            None => release.is_some_and(|release| release < flag.release()),
        }
    };
    let is_old = release.is_some() || !entries.is_empty();
    let origin = if is_old { Origin::OldExport } else { Origin::Document };
    Conversion::new(origin, Flag::ALL.iter().copied().filter(is_disabled).collect())
}

/// The minor version of the release that exported the document, if that is before 0.6.
fn old_release(document: &Object) -> Option<u32> {
    document.get("product_name").filter(|name| *name == "Isthmus")?;
    let version = document.get("product_version")?.as_str()?;
    let (minor, _) = version.strip_prefix("0.")?.split_once('.')?;
    minor.parse().ok().filter(|minor| *minor < 6)
}

fn entries<'d>(document: &'d Object, section: &str) -> &'d [Json] {
    document.get(section).and_then(Json::as_array).map_or(&[], Vec::as_slice)
}

/// An entry as the broker stores it.
fn setting(section: &str, entry: &Json, default_vhost: &str) -> Option<(SettingKey, Table)> {
    let (vhost, name) = (entry["vhost"].as_str().unwrap_or(default_vhost), entry["name"].as_str()?);
    if section == POLICIES {
        let mut fields = entry.as_object()?.clone();
        fields.retain(|field, _| field != "vhost" && field != "name");
        return Some((SettingKey::of_vhost(SettingKind::Policy, vhost, name), json::table(fields)));
    }
    let value = entry["value"].as_object()?.clone();
    Some(match entry["component"].as_str()? {
        OPERATOR_POLICY => {
            (SettingKey::of_vhost(SettingKind::OperatorPolicy, vhost, name), json::table(value))
        }
        component => {
            let stored = Table(vec![("value".to_owned(), json::value(value.into()))]);
            (SettingKey::parameter(vhost, component, name), stored)
        }
    })
}

/// The reverse of [`setting`], with the section.
fn entry(key: &SettingKey, value: &Table) -> (&'static str, Json) {
    let mut stored = json::object(value);
    let (section, mut entry) = match (key.kind, key.component_and_name()) {
        (_, Some((component, name))) => {
            (PARAMETERS, json!({ "component": component, "name": name, "value": stored["value"] }))
        }
        (SettingKind::OperatorPolicy, _) => (
            PARAMETERS,
            json!({ "component": OPERATOR_POLICY, "name": &*key.name, "value": stored }),
        ),
        _ => {
            stored["name"] = (*key.name).into();
            (POLICIES, stored)
        }
    };
    // In the export of one virtual host, entries need not name it.
    if !key.vhost.is_empty() {
        entry["vhost"] = (*key.vhost).into();
    }
    (section, entry)
}

fn add_queue(conversion: &mut Conversion, entry: &Json, default_vhost: &str) {
    let table = |field| json::table(entry[field].as_object().cloned().unwrap_or_default());
    let vhost = entry["vhost"].as_str().unwrap_or(default_vhost);
    let Some(name) = entry["name"].as_str() else { return };
    let lifetime = if entry["durable"] == false { Lifetime::Volatile } else { Lifetime::Durable };
    let auto_delete = entry["auto_delete"] == true;
    if let Ok(def) = declare::queue(name.into(), lifetime, auto_delete, table("arguments"), vhost) {
        conversion.add_queue(vhost, Arc::new(def), Arc::new(table("attributes")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(document: Json) -> Object {
        serde_json::from_value(document).expect("an object")
    }

    fn disabled(document: Json) -> (Origin, usize) {
        let mut document = object(document);
        let conversion = take_origin(&mut document);
        assert!(!document.contains_key("behaviours"));
        (conversion.origin, Flag::ALL.iter().filter(|it| conversion.was_disabled(**it)).count())
    }

    #[test]
    fn flags_that_the_exporting_release_lacked_count_as_disabled() {
        let of =
            |name, version| disabled(json!({"product_name": name, "product_version": version}));
        assert_eq!(of("Isthmus", "0.1.0"), (Origin::OldExport, Flag::ALL.len()));
        assert_eq!(of("Isthmus", "0.4.0"), (Origin::OldExport, 8));
        assert_eq!(of("Isthmus", "0.5.0"), (Origin::OldExport, 0));
        assert_eq!(of("Isthmus", "0.6.0-dev"), (Origin::Document, 0));
        assert_eq!(of("Isthmus", "0.10.0"), (Origin::Document, 0));
        assert_eq!(of("RabbitMQ", "3.13.7"), (Origin::Document, 0));
    }

    #[test]
    fn the_last_entry_of_a_flag_applies() {
        let entry = |name, enabled| json!({ "name": name, "enabled": enabled });
        let listed =
            [entry("shard-end", false), entry("queue-trash", false), entry("shard-end", true)];
        assert_eq!(disabled(json!({ "behaviours": listed })), (Origin::OldExport, 1));
    }

    #[test]
    fn entries_are_written_back_as_they_were_read() {
        let policy = json!({ "pattern": "^a", "definition": { "max-length": 1 } });
        let mut own = policy.clone();
        own["name"] = "p".into();
        let parameter = |component, value: &Json| json!({ "vhost": "v", "component": component, "name": "p", "value": value });
        for (section, given) in [
            (POLICIES, own),
            (PARAMETERS, parameter(OPERATOR_POLICY, &policy)),
            (PARAMETERS, parameter("shovel", &json!({ "src-queue": "q" }))),
        ] {
            let (key, value) = setting(section, &given, "").expect("valid");
            assert_eq!(entry(&key, &value), (section, given));
        }
    }
}
