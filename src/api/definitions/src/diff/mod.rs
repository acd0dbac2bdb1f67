//! Compares a document with the broker: what an import would change, and what has drifted.

mod forms;
mod passwords;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use isthmus_api::aws::PreviewedEntry;
use isthmus_api::common::Object;
use isthmus_api::definitions::{identity, sections};
use isthmus_api::previews::{Difference, DifferenceKind, ValueChange};
use isthmus_broker::Settings;
use isthmus_model::{Table, VHOST_QUEUE_TYPE};
use serde_json::{Value, json};

use self::passwords::Passwords;
use crate::definitions::blocking;
use crate::export::{is_of_session, mask_url};
use crate::left_out::refused;
use crate::objects::parameter::{self, VALUE};
use crate::objects::vhost;
use crate::queue_attributes::{has_attributes, queue_name};
use crate::{AwsDefinitions, AwsSections, Definitions, Document, Error, LeftOut, aws};

/// The sections with one entry for a virtual host, which exports omit while it has the defaults.
const ACCOUNT_SETTINGS: [&str; 2] = ["sms", "kinesis_settings"];

/// How a document differs from the broker.
pub(crate) struct Comparison {
    /// Only of the sections that the document has. Sessions and the parts of data streams are never
    /// [`DifferenceKind::Extra`].
    pub(crate) differences: Vec<Difference>,
    /// The users whose hashes cannot be compared.
    pub(crate) unchecked_passwords: Vec<String>,
    /// The entries of the AWS sections that an import would refuse.
    pub(crate) refused: Vec<LeftOut>,
    pub(crate) document: Document,
    /// What it was compared with, including secrets.
    pub(crate) export: Document,
}

/// An entry of the document, as it would be after the import.
struct Wanted {
    entry: Value,
    replaces_secret: bool,
    /// The import would leave the object as it is.
    is_refused: bool,
}

impl Wanted {
    fn of(entry: Value) -> Wanted {
        Wanted { entry, replaces_secret: false, is_refused: false }
    }
}

/// What an entry has in common with the broker's entry of the same object.
fn key(section: &str, entry: &Value) -> String {
    let mut fields = identity(section, entry);
    match section {
        "bindings" => fields.insert("arguments".to_owned(), entry["arguments"].clone()),
        // An import finds a subscription by its endpoint.
        "subscriptions" => fields.insert("id".to_owned(), entry["endpoint"].clone()),
        _ => None,
    };
    Value::Object(fields).to_string()
}

/// The fields that name an object in a difference.
fn shown_identity(section: &str, entry: &Value) -> Object {
    let mut fields = identity(section, entry);
    if section == "bindings" && entry["arguments"].as_object().is_some_and(|it| !it.is_empty()) {
        fields.insert("arguments".to_owned(), entry["arguments"].clone());
    } else if section == "subscriptions" {
        mask_url(fields.entry("endpoint").or_insert(entry["endpoint"].clone()));
    }
    fields
}

/// The changes of a parameter. Those of its secrets have no values.
fn changed_parameter(old: Object, mut new: Object) -> Vec<ValueChange> {
    let component = old.get("component").and_then(Value::as_str).unwrap_or_default().to_owned();
    let value = |of: &Object| of.get(VALUE).cloned().unwrap_or_default();
    if let Ok(completed) = parameter::completed(&component, value(&new), value(&old)) {
        new.insert(VALUE.to_owned(), completed);
    }
    let changes = ValueChange::between(&old, &new);
    let [old, new] = [old, new].map(|mut it| {
        it.insert(VALUE.to_owned(), parameter::masked(&component, value(&it)));
        it
    });
    let shown = ValueChange::between(&old, &new);
    let masked = |change: ValueChange| {
        shown.iter().find(|it| it.field == change.field).cloned().unwrap_or_else(|| change.hidden())
    };
    changes.into_iter().map(masked).collect()
}

/// The change without its secrets.
fn shown(section: &str, mut change: ValueChange) -> ValueChange {
    if section == "users" && change.field.starts_with("password") {
        return change.hidden();
    }
    if section == "delivery_streams" {
        change.old.iter_mut().chain(&mut change.new).for_each(mask_url);
    }
    if change.old == change.new { change.hidden() } else { change }
}

/// The exchanges and streams that data streams consist of, by section, virtual host and name.
fn parts_of_data_streams(export: &Document) -> HashSet<[&str; 3]> {
    let mut all = HashSet::new();
    for stream in export.section("data_streams") {
        let (vhost, name) = (stream["vhost"].as_str(), stream["name"].as_str());
        let (Some(vhost), Some(name), Some(shards)) = (vhost, name, stream["shards"].as_array())
        else {
            continue;
        };
        all.insert(["exchanges", vhost, name]);
        all.extend(shards.iter().filter_map(|it| Some(["queues", vhost, it["stream"].as_str()?])));
    }
    all
}

fn is_part(parts: &HashSet<[&str; 3]>, section: &str, entry: &Value) -> bool {
    let has = |section, field: &str| {
        let [vhost, name] = ["vhost", field].map(|it| entry[it].as_str().unwrap_or_default());
        parts.contains(&[section, vhost, name])
    };
    match section {
        "bindings" => has("exchanges", "source") && has("queues", "destination"),
        _ => has(section, "name"),
    }
}

/// The name and the default queue type of a virtual host's entry.
fn queue_type(entry: &Value) -> Option<(String, String)> {
    let kind = [entry, &entry["metadata"]].into_iter().find_map(|it| it[VHOST_QUEUE_TYPE].as_str());
    Some((entry["name"].as_str()?.to_owned(), kind?.to_owned()))
}

struct Comparer {
    settings: Settings,
    /// The default queue types that the document gives to virtual hosts.
    queue_types: HashMap<String, String>,
    aws: Option<Arc<dyn AwsDefinitions>>,
    passwords: Passwords,
    differences: Vec<Difference>,
    refused: Vec<LeftOut>,
}

impl Comparer {
    /// `attributes` has those of each queue whose entry names any.
    fn compare(
        &mut self,
        mut entries: BTreeMap<&'static str, Vec<Value>>,
        attributes: Vec<Option<Arc<Table>>>,
        export: &Document,
    ) {
        let (mut of_aws, parts) = (self.wanted_by_aws(&mut entries), parts_of_data_streams(export));
        let mut attributes = attributes.into_iter();
        for section in sections() {
            let Some(entries) = entries.remove(section) else { continue };
            let wanted = of_aws.remove(section).unwrap_or_else(|| {
                entries.into_iter().map(|it| self.wanted(section, it, &mut attributes)).collect()
            });
            let existing = export.section(section).iter();
            let existing = existing.filter(|entry| !forms::is_skipped(section, entry));
            let mut existing = BTreeMap::from_iter(existing.map(|it| (key(section, it), it)));
            let wanted = wanted.into_iter().map(|it| (key(section, &it.entry), it));
            for (key, new) in BTreeMap::from_iter(wanted) {
                self.compare_object(section, existing.remove(&key), new);
            }
            for entry in existing.into_values() {
                if !is_of_session(section, entry) && !is_part(&parts, section, entry) {
                    self.add(DifferenceKind::Extra, section, entry, Vec::new());
                }
            }
        }
    }

    fn wanted(
        &self,
        section: &str,
        given: Value,
        attributes: &mut dyn Iterator<Item = Option<Arc<Table>>>,
    ) -> Wanted {
        let old = (section == "queues" && has_attributes(&given)).then(|| attributes.next());
        let Some(mut entry) = forms::imported(section, &given, &self.settings) else {
            return Wanted::of(given);
        };
        let (Some(old), Some(aws)) = (old, &self.aws) else { return Wanted::of(entry) };
        let (vhost, name) = queue_name(&given);
        let new = aws.import_queue(&given, old.flatten().as_deref());
        let fields = new.map(|new| aws.export_queue(&vhost, &name, &new));
        for field in ["attributes", "tags"] {
            match &fields {
                Ok(fields) => entry[field] = fields.get(field).cloned().unwrap_or_default(),
                Err(_) if given[field].is_null() => {}
                Err(_) => entry[field] = given[field].clone(),
            }
        }
        Wanted { is_refused: fields.is_err(), ..Wanted::of(entry) }
    }

    fn wanted_by_aws(
        &mut self,
        entries: &mut BTreeMap<&'static str, Vec<Value>>,
    ) -> BTreeMap<&'static str, Vec<Wanted>> {
        let Some(aws) = &self.aws else { return BTreeMap::new() };
        let given: AwsSections =
            aws::SECTIONS.map(|it| entries.get_mut(it).map(std::mem::take).unwrap_or_default());
        let (previews, mut all) = (aws.preview(&given), BTreeMap::new());
        for ((section, given), previews) in aws::SECTIONS.into_iter().zip(given).zip(previews) {
            let wanted = given.into_iter().zip(previews).map(|(given, preview)| match preview {
                Ok(PreviewedEntry { entry, replaces_secret }) => {
                    Wanted { replaces_secret, ..Wanted::of(entry) }
                }
                Err(error) => {
                    self.refused.push(refused(section, &given, &error));
                    Wanted { is_refused: true, ..Wanted::of(given) }
                }
            });
            all.insert(section, wanted.collect());
        }
        all
    }

    fn compare_object(&mut self, section: &str, old: Option<&Value>, mut new: Wanted) {
        let defaults = (ACCOUNT_SETTINGS.contains(&section) && !new.is_refused)
            .then(|| json!(identity(section, &new.entry)));
        let Some(old) = old.or(defaults.as_ref()) else {
            if let Some(fields) = new.entry.as_object_mut().filter(|_| section == "subscriptions") {
                // The import may choose another.
                fields.remove("id");
            }
            return self.add(DifferenceKind::Missing, section, &new.entry, Vec::new());
        };
        if new.is_refused && section != "queues" {
            // Only its service knows where such an entry has secrets.
            return self.add(DifferenceKind::Conflict, section, old, Vec::new());
        }
        let mut values = self.changed_values(section, old, new.entry);
        if new.replaces_secret {
            values.push(ValueChange { field: "secret".to_owned(), old: None, new: None });
        }
        let is_mutable = |change: &ValueChange| match section {
            "queues" => matches!(change.field.split('.').next(), Some("attributes" | "tags")),
            _ => section != "exchanges",
        };
        if new.is_refused || !values.iter().all(is_mutable) {
            self.add(DifferenceKind::Conflict, section, old, values);
        } else if !values.is_empty() {
            self.add(DifferenceKind::Changed, section, old, values);
        }
    }

    fn changed_values(&mut self, section: &str, old: &Value, new: Value) -> Vec<ValueChange> {
        let (Value::Object(old), Value::Object(mut new)) = (old, new) else { return Vec::new() };
        if *old == new {
            return Vec::new();
        }
        let mut old = old.clone();
        if section == "users" {
            forms::align_user(&mut new);
            self.passwords.compare(&mut old, &mut new);
        }
        forms::align(section, &mut old, &mut new, |name| match self.queue_types.get(name) {
            Some(kind) => Some(kind.as_str()),
            None => vhost::default_queue_type(&self.settings, name),
        });
        if section == "parameters" {
            return changed_parameter(old, new);
        }
        ValueChange::between(&old, &new).into_iter().map(|it| shown(section, it)).collect()
    }

    fn add(&mut self, kind: DifferenceKind, section: &str, of: &Value, values: Vec<ValueChange>) {
        let object = shown_identity(section, of);
        self.differences.push(Difference { kind, section: section.to_owned(), object, values });
    }
}

/// The entries that an import reads, by section, with the virtual host that they go to.
fn entries_of(document: &Document, vhost: Option<&str>) -> BTreeMap<&'static str, Vec<Value>> {
    let of_section = |section| {
        let entries = document.section(section).iter();
        let mut entries =
            Vec::from_iter(entries.filter(|it| !forms::is_skipped(section, it)).cloned());
        if let Some(vhost) = vhost {
            entries.iter_mut().for_each(|entry| entry["vhost"] = vhost.into());
        }
        (section, entries)
    };
    sections().filter(|section| document.0.contains_key(*section)).map(of_section).collect()
}

impl Definitions {
    /// Compares `document` with the broker, or with `vhost` if that is given.
    pub(crate) async fn compare(
        &self,
        document: Document,
        vhost: Option<&str>,
    ) -> Result<Comparison, Error> {
        let original = document.0.get("original_vhost_name").and_then(Value::as_str);
        let only = vhost.or(original).map(str::to_owned);
        let mut export = match &only {
            Some(vhost) => self.export_vhost(vhost).await?,
            None => self.export("").await?,
        };
        self.add_secrets(&mut export);
        let reading = blocking(move || (entries_of(&document, only.as_deref()), document));
        let (entries, document) = reading.await?;
        let queues = entries.get("queues").into_iter().flatten().filter(|it| has_attributes(it));
        let queues = Vec::from_iter(queues.map(queue_name));
        let attributes = self.stored_attributes(queues).await?;
        let mut comparer = Comparer {
            settings: self.broker.settings().borrow().clone(),
            queue_types: HashMap::from_iter(
                entries.get("vhosts").into_iter().flatten().filter_map(queue_type),
            ),
            aws: self.aws.clone(),
            passwords: Passwords::new(self.hashing.clone()),
            differences: Vec::new(),
            refused: Vec::new(),
        };
        blocking(move || {
            comparer.compare(entries, attributes, &export);
            let Comparer { differences, passwords, refused, .. } = comparer;
            let unchecked_passwords = passwords.unchecked;
            Comparison { differences, unchecked_passwords, refused, document, export }
        })
        .await
    }
}
