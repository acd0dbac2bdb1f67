//! Changes that must not replace an object, or must not create one.

use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::api_client::ApiError;
use crate::subject::Subject;
use crate::{Broker, ManageError};

pub(crate) const IF_ABSENT: &str = "if-absent=true";
pub(crate) const IF_EXISTS: &str = "if-exists=true";

/// Adds parameters to a path, which may have a query already.
pub(crate) fn with_query(path: &str, parameters: impl IntoIterator<Item: AsRef<str>>) -> String {
    parameters.into_iter().fold(path.to_owned(), |path, parameter| {
        format!("{path}{}{}", if path.contains('?') { '&' } else { '?' }, parameter.as_ref())
    })
}

/// The error of a `create` that would replace the object at `path`. `noun` is its command.
pub(crate) fn exists(path: &str, noun: &str) -> ManageError {
    let object = Subject::of(path).map_or_else(|| "it".to_owned(), |subject| subject.name);
    ManageError::Usage(format!("{object} already exists; change it with `isthmus {noun} update`"))
}

impl Broker {
    /// Whether the object exists as `body` describes it. A script may repeat such a `create`.
    /// Fails if it exists and differs.
    pub(crate) fn has_same(
        &self,
        path: &str,
        body: &impl Serialize,
        noun: &str,
    ) -> Result<bool, ManageError> {
        let stored = match self.get::<IgnoredAny>(path) {
            Err(ManageError::Api(ApiError::Refused { status: 404, .. })) => return Ok(false),
            found => found?.json,
        };
        // A policy document is sent as text, and shown as JSON.
        let is_stored = |(name, value): (&String, &Value)| {
            let parsed = value.as_str().and_then(|text| text.parse::<Value>().ok());
            stored[name] == *value || parsed.is_some_and(|it| it.is_object() && stored[name] == it)
        };
        let is_same = json!(body).as_object().is_some_and(|fields| fields.iter().all(is_stored));
        if is_same { Ok(true) } else { Err(exists(path, noun)) }
    }

    /// Stores a new object, and replaces none.
    pub(crate) fn create(
        &self,
        path: &str,
        body: &impl Serialize,
        noun: &str,
    ) -> Result<(), ManageError> {
        if self.has_same(path, body, noun)? {
            return Ok(());
        }
        self.put(&with_query(path, [IF_ABSENT]), body)
    }

    /// Stores an object, unless it has been deleted since it was read.
    pub(crate) fn update(&self, path: &str, body: &impl Serialize) -> Result<(), ManageError> {
        self.put(&with_query(path, [IF_EXISTS]), body)
    }

    /// For commands whose `create` and `update` take the same definition.
    pub(crate) fn store(
        &self,
        is_update: bool,
        path: &str,
        body: &impl Serialize,
        noun: &str,
    ) -> Result<(), ManageError> {
        if !is_update {
            return self.create(path, body, noun);
        }
        self.require(path)?;
        self.update(path, body)
    }
}
