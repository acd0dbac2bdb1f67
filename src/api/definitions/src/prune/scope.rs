//! The virtual hosts and sections that a document covers.

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_api::definitions::sections;
use serde_json::{Value, json};

use crate::objects::{query, vhost};
use crate::{Document, ImportOptions};

pub(crate) struct Scope {
    /// `None` for all.
    vhosts: Option<HashSet<String>>,
    /// Those in which it defines what a team could; `None` if the request has chosen them.
    with_contents: Option<HashSet<String>>,
    sections: HashSet<&'static str>,
    /// Those without entries, if it names one virtual host: they can only be meant for that host.
    emptied: HashSet<&'static str>,
    /// The virtual host of all objects, whatever they say.
    pub(super) only: Option<String>,
    /// The user who imports.
    pub(super) user: Option<Arc<str>>,
}

/// Whether an object of `section` is something that a team defines in its virtual host.
fn is_content(section: &str, component: Option<&str>) -> bool {
    !matches!(section, "permissions" | "topic_permissions" | "iam_users" | "iam_roles")
        && !matches!(component, Some("vhost-limits" | "operator_policy"))
}

impl Scope {
    pub(crate) fn of(document: &Document, options: &ImportOptions) -> Scope {
        let original = document.0.get("original_vhost_name").and_then(Value::as_str);
        let only = options.vhost.as_deref().or(original).map(str::to_owned);
        let is_list = |section: &&str| document.0.get(*section).is_some_and(Value::is_array);
        let sections = HashSet::from_iter(sections().filter(is_list));
        // The `vhost` of an IAM user is only its default.
        let named =
            sections.iter().filter(|section| **section != "iam_users").flat_map(|section| {
                let field = if *section == "vhosts" { "name" } else { "vhost" };
                document.section(section).iter().filter_map(move |entry| entry[field].as_str())
            });
        let vhosts = match &only {
            Some(vhost) => Some(HashSet::from([vhost.clone()])),
            None if options.all_vhosts => None,
            None => {
                Some(HashSet::<&str>::from_iter(named).into_iter().map(str::to_owned).collect())
            }
        };
        let contents = sections.iter().flat_map(|section| {
            let entries = document.section(section).iter();
            let entries = entries.filter(|entry| is_content(section, entry["component"].as_str()));
            entries.filter_map(|entry| entry["vhost"].as_str())
        });
        let with_contents = (only.is_none() && !options.all_vhosts)
            .then(|| HashSet::<&str>::from_iter(contents).into_iter().map(str::to_owned).collect());
        let has_one_vhost = vhosts.as_ref().is_some_and(|all| all.len() == 1);
        let is_emptied = |section: &&str| has_one_vhost && document.section(section).is_empty();
        let emptied = sections.iter().copied().filter(is_emptied).collect();
        let user = options.user.as_ref().filter(|user| user.is_internal());
        Scope {
            vhosts,
            with_contents,
            emptied,
            sections,
            only,
            user: user.map(|user| Arc::clone(user.name())),
        }
    }

    pub(super) fn has_vhost(&self, name: &str) -> bool {
        self.vhosts.as_ref().is_none_or(|all| all.contains(name))
    }

    /// Whether an object stays because the document names its virtual host only to create it, to grant
    /// access or to limit it. The host's contents are then in other files, such as its team's.
    pub(super) fn spares(&self, vhost: &str, section: &str, component: Option<&str>) -> bool {
        self.with_contents.as_ref().is_some_and(|all| !all.contains(vhost))
            && is_content(section, component)
            && !self.emptied.contains(section)
    }

    pub(super) fn has_section(&self, name: &str) -> bool {
        self.sections.contains(name)
    }
}

/// The values of fields that an ordinary import leaves as they are if they are omitted.
fn defaults(section: &str, entry: &Value) -> Value {
    match section {
        "users" if entry["team"].as_str().is_some_and(|team| !team.is_empty()) => {
            json!({ "tags": [], "limits": {}, "team_limits": {} })
        }
        "users" => json!({ "tags": [], "limits": {} }),
        "vhosts" => {
            let default = vhost::default_description(entry["name"].as_str().unwrap_or_default());
            let given = |field, default| entry["metadata"].get(field).cloned().unwrap_or(default);
            json!({
                "description": given("description", json!(default)),
                "tags": given("tags", json!([])),
            })
        }
        "queues" => json!({ "attributes": {}, "tags": {} }),
        "data_streams" => json!({ "attributes": {
            "on_demand": false, "auto_distribution": false, "record_kib_max": 1024,
            "warm_throughput_mibps": null, "kms_key_id": null, "shard_level_metrics": [],
            "tags": {}, "policy": null,
        } }),
        _ => json!({}),
    }
}

fn fill_in(given: &mut Value, defaults: Value) {
    match (given, defaults) {
        (given @ Value::Null, defaults) => *given = defaults,
        (Value::Object(given), Value::Object(defaults)) => {
            for (field, default) in defaults {
                fill_in(given.entry(field).or_insert(Value::Null), default);
            }
        }
        _ => {}
    }
}

impl Document {
    /// Spells out what its entries omit, so that removing a field from a file undoes it. Secrets
    /// stay omitted, and so does the protection of a virtual host.
    pub(crate) fn fill_in_defaults(&mut self, queue_type: Option<&str>) {
        for (section, entries) in &mut self.0 {
            for entry in entries.as_array_mut().into_iter().flatten().filter(|it| it.is_object()) {
                let defaults = defaults(section, entry);
                fill_in(entry, defaults);
                if let ("vhosts", Value::Object(given)) = (section.as_str(), entry) {
                    vhost::fill_in_queue_type(given, queue_type.unwrap_or(vhost::CLASSIC));
                }
            }
        }
    }

    /// Makes `user` the owner of the queries that name none, as their route does.
    pub(crate) fn fill_in_query_owner(&mut self, user: &str) {
        let entries = self.0.get_mut("parameters").and_then(Value::as_array_mut);
        for entry in entries.into_iter().flatten().filter(|it| it["component"] == query::COMPONENT)
        {
            fill_in(entry, json!({ "value": { "owner": user } }));
        }
    }
}
