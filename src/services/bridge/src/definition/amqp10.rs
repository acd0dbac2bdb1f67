//! The keys with which RabbitMQ's shovels set sections of an AMQP 1.0 message.

use isthmus_amqp10::convert::{
    ABSOLUTE_EXPIRY, ANNOTATION, GROUP_SEQUENCE, IS_PROPERTY, REPLY_TO_GROUP, TO,
};
use isthmus_model::{Properties, Value};

use super::Changes;
use super::keys::Keys;
use crate::transform::set_property;

/// Adds them to `changes`, as the headers and properties that stand for those sections.
pub(super) fn read_sections(keys: &Keys<'_>, changes: &mut Changes) -> Result<(), String> {
    let headers = &mut changes.other_headers.0;
    for (name, value) in keys.table("dest-application-properties")?.0 {
        if name.starts_with("x-") {
            headers.push((format!("{IS_PROPERTY}{name}"), Value::Bool(true)));
        }
        headers.push((name, value));
    }
    for (name, value) in keys.table("dest-message-annotations")?.0 {
        let prefix = if name.starts_with("x-") { "" } else { ANNOTATION };
        headers.push((format!("{prefix}{name}"), value));
    }
    for (name, value) in keys.table("dest-properties")?.0 {
        let header = match &*name.replace('-', "_") {
            "to" => TO,
            "absolute_expiry_time" => ABSOLUTE_EXPIRY,
            "group_sequence" => GROUP_SEQUENCE,
            "reply_to_group_id" => REPLY_TO_GROUP,
            name => {
                let name = if name == "subject" { "type" } else { name };
                set_property(&mut Properties::default(), name, &value)
                    .map_err(|problem| keys.error("dest-properties", problem))?;
                changes.properties.0.push((name.to_owned(), value));
                continue;
            }
        };
        headers.push((header.to_owned(), value));
    }
    Ok(())
}
