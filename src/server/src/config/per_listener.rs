//! Settings that differ between listeners.

use std::sync::Arc;

use super::listen::Listeners;
use super::structured::given;
use super::value::{Setting, Value};

/// Values by the name of their listener.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PerListener<T>(Vec<(&'static str, T)>);

impl<T> Default for PerListener<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Setting> PerListener<T> {
    /// Reads a table, or `LISTENER=VALUE,…` from the environment or the command line. `applies`
    /// selects the listeners that can have the setting.
    ///
    /// # Errors
    ///
    /// What is wrong with it, without the key.
    pub(super) fn read(
        value: &Value,
        listeners: &Listeners,
        applies: impl Fn(&str) -> bool,
    ) -> Result<Self, String> {
        let pair = |text: &String| match text.split_once('=') {
            Some((name, value)) => {
                Ok((name.trim().to_owned(), Value::Given(value.trim().to_owned())))
            }
            None => Err(format!("`{text}` is not LISTENER=VALUE")),
        };
        let entries = match value {
            Value::Table(entries) => entries.clone(),
            Value::Given(text) if text.trim_start().starts_with('{') => {
                return Self::read(&given(text)?, listeners, applies);
            }
            Value::Given(_) | Value::List(_) => {
                Vec::<String>::read(value)?.iter().map(pair).collect::<Result<_, _>>()?
            }
            other => {
                let kind = other.kind();
                return Err(format!("must be a table like {{ mqtts = \"…\" }}, not {kind}"));
            }
        };
        let names = listeners.iter().map(|each| each.listener.name);
        let known: Vec<&'static str> = names.filter(|name| applies(name)).collect();
        let mut read = Self::default();
        for (name, value) in entries {
            let listener = known.iter().find(|known| **known == name).ok_or_else(|| {
                format!("does not apply to `{name}`; use one of {}", known.join(", "))
            })?;
            if read.get(listener).is_some() {
                return Err(format!("has {name} twice"));
            }
            read.0.push((listener, T::read(&value).map_err(|why| format!("{name}: {why}"))?));
        }
        Ok(read)
    }
}

impl<T> PerListener<T> {
    /// The value for the listener called `name`.
    pub(crate) fn get(&self, name: &str) -> Option<&T> {
        self.0.iter().find(|(listener, _)| *listener == name).map(|(_, value)| value)
    }

    /// All values.
    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, value)| value)
    }
}

impl Setting for Arc<str> {
    fn read(value: &Value) -> Result<Self, String> {
        match String::read(value)? {
            name if name.is_empty() => Err("must not be empty".to_owned()),
            name => Ok(name.into()),
        }
    }
}
