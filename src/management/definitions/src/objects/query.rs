//! Continuous SQL queries. Each is a parameter of the component [`COMPONENT`].

use std::ops::RangeInclusive;

use isthmus_api::queries::QuerySemantics;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Error;

/// The component of the parameters that define queries.
pub const COMPONENT: &str = "query";

/// The longest SQL text, in bytes.
pub const SQL_BYTES_MAX: usize = 64 << 10;

/// The memory limits that a broker can allow.
pub const MEMORY_LIMITS: RangeInclusive<u64> = 16 << 20..=1 << 40;

/// Leaves room for the affixes of the query's streams.
const NAME_BYTES_MAX: usize = 200;

/// The value of a query's parameter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Query {
    /// Its statements.
    pub sql: String,
    /// Left out if legacy, so that older releases can read the query.
    #[serde(default, skip_serializing_if = "QuerySemantics::is_legacy")]
    pub semantics: QuerySemantics,
    /// Whose permissions it has. Without an owner it is paused until somebody resumes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The owner is an administrator from LDAP or OAuth 2, whose permissions cannot be looked up
    /// without a login. The query then has all permissions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub owner_is_external: bool,
    /// Whether an operator has paused it.
    #[serde(default)]
    pub paused: bool,
    /// `None` for the broker's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_limit_bytes: Option<u64>,
}

impl Query {
    /// Reads and checks the value of the parameter `name`. The SQL is not parsed.
    ///
    /// # Errors
    /// If the name or a field is invalid.
    pub fn read(name: &str, value: &Value) -> Result<Query, Error> {
        let query = Query::deserialize(value)
            .map_err(|error| Error::Invalid(format!("invalid query: {error}")))?;
        query.check(name).map_err(Error::Invalid)?;
        Ok(query)
    }

    /// Checks the limits of its name and fields.
    ///
    /// # Errors
    /// What is wrong.
    pub fn check(&self, name: &str) -> Result<(), String> {
        let is_name = (1..=NAME_BYTES_MAX).contains(&name.len())
            && !name.contains(char::is_control)
            && !format!("{name}.").starts_with("amq.");
        if !is_name {
            return Err(format!(
                "a query's name must have 1 to {NAME_BYTES_MAX} bytes and no control characters, \
                 and its first word must not be 'amq'"
            ));
        }
        if self.memory_limit_bytes.is_some_and(|bytes| !MEMORY_LIMITS.contains(&bytes)) {
            return Err("memory_limit_bytes must be from 16 MiB to 1 TiB".to_owned());
        }
        check_sql(&self.sql)
    }
}

/// Checks the length of SQL text.
///
/// # Errors
/// If it is empty or too long.
pub fn check_sql(sql: &str) -> Result<(), String> {
    if sql.trim().is_empty() {
        return Err("the SQL is empty".to_owned());
    }
    if sql.len() > SQL_BYTES_MAX {
        return Err(format!("the SQL exceeds {} KiB; split the query", SQL_BYTES_MAX >> 10));
    }
    Ok(())
}
