//! The partition key of a message, which decides its shard and what it stays in order with.

use isthmus_outbound::aws::kpl;

use crate::context::Context;
use crate::definition::{Definition, Order, Output};
use crate::message::{KEY_CHARS_MAX, Message, hash};

/// The result of `dest-partition-key`. Call it before the message is changed.
pub(super) fn by_template(definition: &Definition, message: &Message) -> Option<String> {
    let template = definition.changes.partitioning.as_ref()?.template.as_ref()?;
    Some(template.render(message))
}

/// Gives a changed message its key, or the group that stands for it. It came with `source_key`.
pub(super) fn assign(
    cx: &Context,
    message: &mut Message,
    rendered: Option<&str>,
    source_key: Option<String>,
) {
    let Definition { changes, output, order, .. } = &cx.definition;
    if changes.partitioning.is_none() {
        if *order != Order::None && message.properties.group_id.is_none() && source_key.is_some() {
            (message.properties.group_id, message.keeps_head) = (source_key, false);
        }
        return;
    }
    let header = || message.properties.headers.get("JMSXGroupID")?.as_str();
    let group = message.properties.group_id.as_deref().or_else(header);
    // The order of a source with shards is that of its keys, whatever their groups.
    let group = group.filter(|_| source_key.is_none() || changes.group.is_some());
    let candidates = [rendered, group, Some(message.routing_key.as_str())];
    let key = match candidates.into_iter().flatten().find(|key| !key.is_empty()) {
        Some(key) if key.chars().count() > KEY_CHARS_MAX => {
            format!("{:032x}", hash(&[key.as_bytes()]))
        }
        key => key.unwrap_or(&cx.name).to_owned(),
    };
    if let Some(body) = kpl::rekey(&message.body, &key) {
        message.replace_body(body);
    }
    if matches!(output, Output::Local(..)) {
        message.routing_key.clone_from(&key);
    }
    message.partition_key = Some(key);
}
