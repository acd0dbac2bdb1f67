//! `isthmus streams update`. Arguments cannot change, so the limits go into a policy for this stream
//! alone, the same one that the console writes.

use clap::Args;
use isthmus_api::policies::{Policy, PutPolicy};
use isthmus_api::streams::Stream;
use isthmus_api::units::ByteSize;
use isthmus_model::stream::parse_age;
use serde_json::Value;

use super::{age, size_limit};
use crate::api_client::segment;
use crate::confirm::Confirm;
use crate::table::{cell, printable};
use crate::{Broker, ManageError, say};

const APPLY_TO: &str = "streams";

/// At four bytes each, a policy's name still fits into 255 bytes.
const NAME_CHARS_MAX: usize = 56;

#[derive(Debug, Args)]
pub(super) struct UpdateArgs {
    /// The stream name
    pub(super) name: String,
    /// How long messages are kept, e.g. 7d
    #[arg(long, value_name = "DURATION", value_parser = age)]
    #[arg(required_unless_present = "max_size")]
    retention: Option<String>,
    /// How much is kept, e.g. 10GiB
    #[arg(long, value_name = "SIZE", value_parser = size_limit)]
    max_size: Option<ByteSize>,
    #[command(flatten)]
    confirm: Confirm,
}

pub(super) fn update(
    broker: &Broker,
    stream: &Stream,
    args: &UpdateArgs,
) -> Result<(), ManageError> {
    if stream.internal.is_some() {
        return Err(ManageError::Usage(format!(
            "stream '{}' is internal; update the delivery stream or topic that owns it",
            args.name
        )));
    }
    let policies = format!("/api/policies/{}", segment(&stream.vhost));
    let (name, mut policy) = own_policy(stream, &broker.get::<Vec<Policy>>(&policies)?);
    let mut is_lowered = false;
    for (key, value, before) in [
        ("max-age", args.retention.as_deref().map(Value::from), stream.max_age_seconds),
        ("max-length-bytes", args.max_size.map(|size| size.0.into()), stream.max_bytes),
    ] {
        if let Some(value) = value {
            require_effect(broker, stream, key, &value)?;
            is_lowered |= before.is_none() || amount(&value) < before;
            policy.definition.insert(key.to_owned(), value);
        }
    }
    if is_lowered {
        let action = format!("Delete the messages of '{}' that exceed the new limit", args.name);
        args.confirm.ask(broker, &action)?;
    }
    broker.put(&format!("{policies}/{}", segment(&name)), &policy)?;
    say(&printable(&format!("stream {} updated through the policy {name}", args.name)));
    Ok(())
}

/// A limit in bytes or seconds.
fn amount(limit: &Value) -> Option<u64> {
    limit.as_u64().or_else(|| Some(parse_age(limit.as_str()?)? / 1000))
}

/// Fails if an operator policy's lower limit would override `value`.
fn require_effect(
    broker: &Broker,
    stream: &Stream,
    key: &str,
    value: &Value,
) -> Result<(), ManageError> {
    let is_lower = |limit: &&Value| amount(limit).is_some_and(|limit| Some(limit) < amount(value));
    if let Some(name) = &stream.operator_policy {
        let path = format!("/api/operator-policies/{}/{}", segment(&stream.vhost), segment(name));
        if let Some(limit) = broker.get::<Policy>(&path)?.definition.get(key).filter(is_lower) {
            let (name, limit) = (cell(name), cell(limit));
            return Err(ManageError::Usage(format!(
                "the operator policy '{name}' limits {key} to {limit}; raise it there first"
            )));
        }
    }
    Ok(())
}

/// Only one policy applies to a stream, so a new one inherits the keys of the current one.
fn own_policy(stream: &Stream, policies: &[Policy]) -> (String, PutPolicy) {
    let escape =
        |c: char| if r"\^$.*+?()[]{}|".contains(c) { format!("\\{c}") } else { String::from(c) };
    let pattern = format!("^{}$", String::from_iter(stream.name.chars().map(escape)));
    let current = policies.iter().find(|one| Some(&one.name) == stream.policy.as_ref());
    let (name, priority) = match current {
        Some(own) if own.pattern == pattern && own.apply_to == APPLY_TO => {
            (own.name.clone(), own.priority)
        }
        _ => {
            let base = format!("retention-{:.NAME_CHARS_MAX$}", stream.name);
            let (mut name, mut number) = (base.clone(), 1);
            while policies.iter().any(|one| one.name == name) {
                number += 1;
                name = format!("{base}-{number}");
            }
            (name, current.map_or(0, |one| one.priority).saturating_add(1))
        }
    };
    let definition = current.map(|one| one.definition.clone()).unwrap_or_default();
    (name, PutPolicy { pattern, definition, apply_to: Some(APPLY_TO.to_owned()), priority })
}
