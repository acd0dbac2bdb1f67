//! Keeps what the bridges, queries and AWS objects that stay still need.

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_api::previews::DifferenceKind;
use isthmus_model::{Destination, SettingKey, SettingKind};
use serde_json::Value;

use super::selection::{End, Selection};
use super::target::key_of;
use super::{Import, State, Target};
use crate::objects::parameter::{BRIDGE_COMPONENT, VALUE};

/// A queue or an exchange, and why it must stay.
pub(super) type Used = Vec<(End, String)>;

impl Import {
    /// The entries of a section that the broker has afterwards, each with its virtual host.
    pub(super) fn staying<'a>(
        &'a self,
        selection: &Selection,
        section: &str,
    ) -> Vec<(&'a str, &'a Value)> {
        let vhost_of =
            |entry: &'a Value| self.scope.only.as_deref().or(entry["vhost"].as_str()).unwrap_or("");
        let stays = |entry: &&'a Value| {
            !self.scope.has_section(section)
                || !self.scope.has_vhost(vhost_of(entry))
                || key_of(section, entry)
                    .is_some_and(|key| selection.keeps_setting(&key) || self.hidden.contains(&key))
        };
        let kept = self.export.section(section).iter().filter(stays);
        let all = self.document.section(section).iter().chain(kept);
        all.map(|entry| (vhost_of(entry), entry)).collect()
    }

    /// The settings that the import changes.
    pub(crate) fn changed(&self) -> HashSet<SettingKey> {
        let changed = self.differences.iter().filter(|it| it.kind != DifferenceKind::Extra);
        let targets = changed.filter_map(|it| Target::of(&it.section, &it.object));
        targets.filter_map(|target| target.key().cloned()).collect()
    }
}

/// Keeps the AWS objects that others need, and returns the queues and exchanges that services need.
pub(super) fn keep_used(selection: &mut Selection, import: &Import, state: &State) -> Used {
    let mut used = of_links(selection, import, state);
    for (vhost, entry) in import.staying(selection, "subscriptions") {
        let topic = text(&entry["topic"]);
        let why = format!("a subscription of topic '{topic}' uses it");
        let mut keep = |kind, name: &str| {
            selection.keep_setting(&SettingKey::of_vhost(kind, vhost, name), || why.clone());
        };
        keep(SettingKind::Topic, topic);
        let endpoint = name_in(text(&entry["endpoint"]));
        if entry["protocol"] == "firehose" {
            keep(SettingKind::DeliveryStream, endpoint);
        }
        let redrive = match &entry["attributes"]["RedrivePolicy"] {
            Value::String(policy) => serde_json::from_str(policy).unwrap_or_default(),
            policy => policy.clone(),
        };
        let queues = (entry["protocol"] == "sqs").then_some(endpoint).into_iter();
        for name in queues.chain(redrive["deadLetterTargetArn"].as_str().map(name_in)) {
            used.push(((vhost.into(), Destination::Queue(name.into())), why.clone()));
        }
    }
    for (vhost, entry) in import.staying(selection, "platform_endpoints") {
        let name = format!("{}/{}", text(&entry["platform"]), text(&entry["application"]));
        let key = SettingKey::of_vhost(SettingKind::PlatformApplication, vhost, &name);
        selection.keep_setting(&key, || "it has an endpoint that stays".to_owned());
    }
    for (vhost, entry) in import.staying(selection, "delivery_streams") {
        let source = text(&entry["source"]["stream"]);
        let key = SettingKey::of_vhost(SettingKind::DataStream, vhost, source);
        selection.keep_setting(&key, || format!("delivery stream {} reads it", entry["name"]));
    }
    used
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The last part of an ARN.
fn name_in(arn: &str) -> &str {
    arn.rsplit([':', '/']).next().unwrap_or_default()
}

/// What the running bridges and queries use, and what the document's bridges will.
fn of_links(selection: &mut Selection, import: &Import, state: &State) -> Used {
    let (mut used, changed) = (Used::new(), import.changed());
    for (bridge, vhost, queue) in &state.links.buffers {
        if selection.deletes_setting(bridge) {
            selection.add_buffer((Arc::clone(vhost), Destination::Queue(Arc::clone(queue))));
        }
    }
    for (key, vhost, end) in &state.links.ends {
        let (component, name) = key.component_and_name().unwrap_or_default();
        let is_bridge = component == BRIDGE_COMPONENT;
        // Only a worker can say what new SQL uses, so a query keeps what it uses now.
        if !(selection.deletes_setting(key) || is_bridge && changed.contains(key)) {
            let kind = if is_bridge { "bridge" } else { component };
            used.push(((Arc::clone(vhost), end.clone()), format!("{kind} '{name}' uses it")));
        }
    }
    let parameters = import.staying(selection, "parameters").into_iter();
    for (vhost, entry) in parameters.filter(|(_, entry)| entry["component"] == BRIDGE_COMPONENT) {
        let why = format!("bridge '{}' uses it", text(&entry["name"]));
        used.extend(local_ends(&entry[VALUE]).map(|end| ((vhost.into(), end), why.clone())));
    }
    used
}

/// The queues and exchanges that a bridge's definition names in its own virtual host.
fn local_ends(value: &Value) -> impl Iterator<Item = Destination> {
    let is_local = |side: &&str| {
        let uri = &value[format!("{side}-uri")];
        uri.is_null() || uri == "amqp://" || uri[0] == "amqp://"
    };
    let named = |key: String| value[key].as_str().map(Arc::from);
    let ends = ["src", "dest"].into_iter().filter(is_local).flat_map(move |side| {
        let queue = named(format!("{side}-queue")).map(Destination::Queue);
        queue.into_iter().chain(named(format!("{side}-exchange")).map(Destination::Exchange))
    });
    ends.chain(named("dead-letter-queue".to_owned()).map(Destination::Queue))
}
