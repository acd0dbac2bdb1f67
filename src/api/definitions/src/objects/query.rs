//! Continuous SQL queries. Each is a parameter of the component [`COMPONENT`].

use std::ops::RangeInclusive;

use isthmus_api::queries::QuerySemantics;
use isthmus_broker::User;
use isthmus_model::{CommandError, Table, Value as Field};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::parameter;
use crate::Error;
use crate::redirections::is_administrator;

/// The component of the parameters that define queries.
pub const COMPONENT: &str = "query";

/// The field with the reason why an upgrade has paused a query, until somebody resumes it. It
/// pauses the query by itself. It is stored beside the value, in which release 0.5 accepts no unknown
/// field.
pub const REVIEW: &str = "review";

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
    /// Always stored and exported, because release 0.5 assumes the legacy semantics without it.
    #[serde(default)]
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

    /// Checks that `user` may change or delete it.
    ///
    /// # Errors
    /// If it has another owner, and the user is no administrator.
    pub fn check_user(&self, name: &str, user: &dyn User) -> Result<(), CommandError> {
        let Some(owner) = &self.owner else { return Ok(()) };
        let is_own = user.is_internal() && !self.owner_is_external && **user.name() == **owner;
        if is_own || is_administrator(user) {
            return Ok(());
        }
        Err(CommandError::Refused(format!(
            "only its owner '{owner}' and administrators may change query '{name}'"
        )))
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

/// The parameter to store for the imported query `name`; `None` if `before` stays as it is.
///
/// The conversion of an old query adds [`REVIEW`] to its `value`. Importing the same SQL again
/// neither starts nor ends a review, because a definitions file is imported at every start.
///
/// # Errors
/// If the name or a field is invalid.
pub fn import(
    name: &str,
    mut value: Value,
    before: Option<&Table>,
) -> Result<Option<Table>, Error> {
    let asked = value.as_object_mut().and_then(|fields| fields.remove(REVIEW));
    let mut query = Query::read(name, &value)?;
    let old = before.and_then(|table| stored(name, table));
    let review = match before.filter(|_| old.as_ref().is_some_and(|old| old.sql == query.sql)) {
        Some(table) => table.get(REVIEW).and_then(Field::as_str),
        None => asked.as_ref().and_then(Value::as_str),
    };
    query.paused |= review.is_some();
    let mut table = parameter::table(serde_json::json!(query));
    table.0.extend(review.map(|why| (REVIEW.to_owned(), Field::String(why.to_owned()))));
    Ok((old != Some(query)).then_some(table))
}

/// Whether [`import`] ignores the review that `value` asks for, because this SQL has had one.
pub(crate) fn is_reviewed(name: &str, value: &Value, before: &Table) -> bool {
    value.get(REVIEW).is_some()
        && before.get(REVIEW).is_none()
        && stored(name, before).is_some_and(|old| value["sql"] == old.sql)
}

fn stored(name: &str, table: &Table) -> Option<Query> {
    let query = Query::read(name, &parameter::value_of(table)).ok()?;
    Some(Query { paused: query.paused || table.get(REVIEW).is_some(), ..query })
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn imported(value: &Value, before: Option<&Table>) -> Option<Table> {
        import("q", value.clone(), before).expect("valid")
    }

    #[test]
    fn importing_the_same_sql_neither_starts_nor_ends_a_review() {
        let (old, new) = (json!({"sql": "a", REVIEW: "why"}), json!({"sql": "a"}));
        let waiting = imported(&old, None).expect("new");
        let value = json!({"sql": "a", "semantics": "flink", "paused": true});
        assert_eq!(parameter::value_of(&waiting), value);
        assert_eq!(waiting.get(REVIEW).and_then(Field::as_str), Some("why"));
        let resumed = imported(&new, None).expect("new");
        for (value, before) in [(&old, &waiting), (&new, &waiting), (&old, &resumed)] {
            assert_eq!(imported(value, Some(before)), None);
        }
        // While release 0.5 can lead, the reason alone pauses it.
        let mut marked = parameter::table(new.clone());
        marked.0.push((REVIEW.to_owned(), Field::String("why".to_owned())));
        assert_eq!(imported(&old, Some(&marked)), None);
        let edited = imported(&json!({"sql": "b"}), Some(&waiting)).expect("changed");
        assert!(edited.get(REVIEW).is_none() && parameter::value_of(&edited)["paused"] == false);
    }

    #[test]
    fn other_semantics_are_refused() {
        let error = Query::read("q", &json!({"sql": "a", "semantics": "legacy"})).expect_err("old");
        assert!(error.to_string().contains("omit this setting"), "{error}");
    }
}
