//! Parameters of virtual hosts, and global parameters.

use isthmus_api::alerts::AlertTopic;
use isthmus_api::backup::BackupSchedule;
use isthmus_api::policies::{GlobalParameter, Parameter};
use isthmus_broker::policy::rabbitmq_version;
use isthmus_broker::{Settings, secrets};
use isthmus_model::block::BlockTarget;
use isthmus_model::{SettingKey, SettingKind, Table, json as convert};
use serde::Deserialize;
use serde_json::Value;

use crate::Error;

/// The component of the parameters that define bridges.
pub const BRIDGE_COMPONENT: &str = "shovel";

/// The component of the parameters that define federation upstreams.
pub const UPSTREAM_COMPONENT: &str = "federation-upstream";

/// The component of the parameters that define upstream sets.
pub const UPSTREAM_SET_COMPONENT: &str = "federation-upstream-set";

/// The field of a stored upstream with the internal user who defined it.
pub const OWNER: &str = "owner";

/// The same for an administrator from another authentication backend.
pub const EXTERNAL_OWNER: &str = "external-owner";

/// The field of a request, and of a stored parameter, that has its value.
pub const VALUE: &str = "value";

/// The global parameter with the name that an operator has given the cluster.
pub const CLUSTER_NAME: &str = "cluster_name";

/// The setting with the name while none is set. It is stored, because host names and members change.
pub const DEFAULT_CLUSTER_NAME: &str = "default_cluster_name";

const CLUSTER_NAME_BYTES_MAX: usize = 255;

/// The stored name of the cluster.
pub fn cluster_name(settings: &Settings) -> Option<&str> {
    let stored = |kind, name| settings.get(&SettingKey::global(kind, name))?.get(VALUE)?.as_str();
    stored(SettingKind::GlobalParameter, CLUSTER_NAME)
        .or_else(|| stored(SettingKind::Parameter, DEFAULT_CLUSTER_NAME))
}

/// Whether the parameters of `component` define upstreams or upstream sets.
pub fn is_federation(component: &str) -> bool {
    [UPSTREAM_COMPONENT, UPSTREAM_SET_COMPONENT].contains(&component)
}

/// Checks the value of a global parameter that the broker itself reads.
///
/// # Errors
/// If the name of the cluster is not a short, printable string, or a block, the backup schedule,
/// the alert topic or the RabbitMQ version is invalid.
pub fn check_global(name: &str, value: &Value) -> Result<(), Error> {
    if let Some(target) = BlockTarget::of(&SettingKey::global(SettingKind::GlobalParameter, name)) {
        return target.check(&table(value.clone())).map_err(Error::Invalid);
    }
    let invalid = |why: &dyn std::fmt::Display| Error::Invalid(format!("{name}: {why}"));
    if name == BackupSchedule::PARAMETER {
        let schedule = BackupSchedule::deserialize(value).map_err(|why| invalid(&why))?;
        return schedule.check().map(drop).map_err(|why| invalid(&why));
    }
    if name == AlertTopic::PARAMETER {
        return AlertTopic::deserialize(value).map(drop).map_err(|why| invalid(&why));
    }
    if name == rabbitmq_version::NAME && !rabbitmq_version::VALUES.iter().any(|it| value == it) {
        return Err(invalid(&r#"must be the string "4.2" (also for earlier releases) or "4.3""#));
    }
    let is_valid = |text: &str| {
        let is_printable = !text.trim().is_empty() && !text.contains(char::is_control);
        is_printable && text.len() <= CLUSTER_NAME_BYTES_MAX
    };
    if name != CLUSTER_NAME || value.as_str().is_some_and(is_valid) {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "the cluster name must be a string of 1 to {CLUSTER_NAME_BYTES_MAX} bytes without control \
         characters"
    )))
}

/// A parameter as it is stored.
pub fn table(value: Value) -> Table {
    Table(vec![(VALUE.to_owned(), convert::value(value))])
}

/// The owner of a stored bridge, upstream or upstream set. Without one, it is paused.
pub fn owner(table: &Table) -> Option<&str> {
    table.get(OWNER).or_else(|| table.get(EXTERNAL_OWNER))?.as_str()
}

/// The value of a stored parameter.
pub fn value_of(table: &Table) -> Value {
    table.get(VALUE).map_or(Value::Null, convert::json)
}

/// The value of a parameter of `component`, with masks in place of its passwords and keys.
fn masked_value(component: &str, table: &Table) -> Value {
    match table.get(VALUE) {
        Some(value) if secrets::is_in_component(component) => {
            convert::json(&secrets::masked(value))
        }
        _ => value_of(table),
    }
}

/// A parameter's value as it may be shown.
pub(crate) fn masked(component: &str, value: Value) -> Value {
    masked_value(component, &table(value))
}

/// `value` with the secrets of `before` where it masks or omits them.
///
/// # Errors
/// As [`secrets::completed`].
pub(crate) fn completed(component: &str, mut value: Value, before: Value) -> Result<Value, String> {
    if !secrets::is_in_component(component) {
        return Ok(value);
    }
    let (shown, before) = (masked(component, before.clone()), convert::value(before));
    let complete =
        |value: &Value| secrets::completed(&convert::value(value.clone()), Some(&before));
    for (key, hidden) in shown.as_object().filter(|_| value.is_object()).into_iter().flatten() {
        let Some(field) = with_mask(&value[key], hidden) else { continue };
        let mut candidate = value.clone();
        candidate[key] = field;
        // Otherwise the server or the user has changed, and the old secret is not theirs.
        if complete(&candidate).is_ok() {
            value = candidate;
        }
    }
    Ok(convert::json(&complete(&value)?))
}

/// A field with the mask that `hidden` has, if it omits that secret. A header that is left out is
/// removed, because nearly every header counts as a secret.
fn with_mask(given: &Value, hidden: &Value) -> Option<Value> {
    match (given, hidden) {
        (Value::Null, _) if hidden == secrets::MASK => Some(hidden.clone()),
        (Value::String(uri), Value::String(old)) => {
            let password = format!(":{}@", secrets::MASK);
            let (login, _) = old.split_once(&password)?;
            let server = uri.strip_prefix(login)?.strip_prefix('@')?;
            Some(format!("{login}{password}{server}").into())
        }
        (Value::Array(uris), Value::Array(old)) => {
            let masked = |uri: &Value| old.iter().find_map(|old| with_mask(uri, old));
            Some(uris.iter().map(|uri| masked(uri).unwrap_or_else(|| uri.clone())).collect())
        }
        _ => None,
    }
}

/// Refuses components that cannot be told from the name of a parameter.
///
/// # Errors
/// If the name is empty or has control characters.
pub fn check_component(component: &str) -> Result<(), Error> {
    if component.is_empty() || component.contains(char::is_control) {
        let why = "a component's name must not be empty, nor have control characters";
        return Err(Error::Invalid(why.to_owned()));
    }
    Ok(())
}

/// All parameters of virtual hosts, without their secrets. As in RabbitMQ, operator policies and
/// limits are among them.
pub fn all(settings: &Settings) -> Vec<Parameter> {
    let show = |component: &str, vhost: &str, name: &str, value| Parameter {
        component: component.to_owned(),
        vhost: vhost.to_owned(),
        name: name.to_owned(),
        value,
    };
    let of = |kind, component: &'static str| {
        settings.of_kind(kind).map(move |(key, table)| {
            let name = if key.name.is_empty() { "limits" } else { &*key.name };
            show(component, &key.vhost, name, convert::object(table))
        })
    };
    let kept = settings.of_kind(SettingKind::ComponentParameter).filter_map(|(key, table)| {
        let (component, name) = key.component_and_name()?;
        Some(show(component, &key.vhost, name, masked_value(component, table)))
    });
    let settings = of(SettingKind::OperatorPolicy, "operator_policy")
        .chain(of(SettingKind::VhostLimit, "vhost-limits"));
    settings.chain(kept).collect()
}

/// All global parameters.
pub fn all_global(settings: &Settings) -> Vec<GlobalParameter> {
    let global = settings.of_kind(SettingKind::GlobalParameter);
    global
        .map(|(key, table)| GlobalParameter { name: key.name.to_string(), value: value_of(table) })
        .collect()
}
