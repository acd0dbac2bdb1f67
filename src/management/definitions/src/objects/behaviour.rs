//! Behaviour flags.

use isthmus_model::{Behaviour, SettingKey, Table};
use serde_json::Value;

/// The setting that gives the flag `name` the state in `given`.
///
/// # Errors
/// If the flag is unknown, or its state is missing.
pub fn setting(name: &str, given: &Value) -> Result<(SettingKey, Option<Table>), String> {
    let flag = Behaviour::named(name).ok_or_else(|| {
        let known: Vec<&str> = Behaviour::ALL.iter().map(|flag| flag.name()).collect();
        format!("unknown behaviour flag '{name}'; the flags are {}", known.join(", "))
    })?;
    let enabled = given["enabled"].as_bool().ok_or("the field 'enabled' must be true or false")?;
    Ok((flag.key(), enabled.then(Table::default)))
}
