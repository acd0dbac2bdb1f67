//! One key of a configuration file.

use std::cell::RefCell;
use std::ops::RangeInclusive;

use super::placeholders::Syntax;
use crate::{Origin, Outcome, Plan};

pub(super) const UNKNOWN: &str = "unknown key, not imported; check whether clients depend on it";

/// A key with its value. Items show keys, and only those values that cannot be secrets.
pub(crate) struct Entry {
    /// The known key; for a misspelt one, the nearest.
    pub(crate) key: String,
    /// The key as it is written.
    pub(crate) subject: String,
    pub(crate) origin: Origin,
    pub(super) value: String,
    /// Why the value cannot be used. Planners then assume the strictest value.
    pub(crate) problem: Option<String>,
    pub(super) verdict: RefCell<Option<(Outcome, String)>>,
}

/// A number that becomes a setting: its name, its range, and the unit that follows the number.
pub(crate) struct Limit(
    pub(crate) &'static str,
    pub(crate) RangeInclusive<i64>,
    pub(crate) &'static str,
);

impl Entry {
    pub(crate) fn new(key: &str, value: &str, origin: Origin, syntax: Syntax) -> Entry {
        let is_secret =
            ["pass", "secret", "psk", "token", "key."].iter().any(|word| key.contains(word))
                || value.contains('@');
        Entry {
            key: key.to_owned(),
            subject: key.to_owned(),
            origin,
            problem: syntax.unresolved(value, is_secret),
            value: value.to_owned(),
            verdict: RefCell::new(None),
        }
    }

    /// An entry whose value has no placeholders, whatever it looks like.
    pub(crate) fn literal(key: &str, value: &str, origin: Origin) -> Entry {
        Entry { problem: None, ..Entry::new(key, value, origin, Syntax::Bracketed) }
    }

    /// The value, unless it is unknown.
    pub(crate) fn text(&self) -> Option<&str> {
        self.problem.is_none().then_some(&self.value)
    }

    /// Whether the key resembles no known one.
    pub(crate) fn is_unknown_key(&self) -> bool {
        self.problem.as_deref() == Some(UNKNOWN)
    }

    /// The value, if it is `true` or `false`.
    pub(crate) fn flag(&self) -> Option<bool> {
        self.parsed("true or false", |text| text.parse().ok())
    }

    /// The value, if it is an integer.
    pub(crate) fn number(&self) -> Option<i64> {
        self.parsed("an integer", |text| text.parse().ok())
    }

    /// The value as `parse` reads it. If it cannot, the item says what is `expected`.
    pub(crate) fn parsed<'e, T>(
        &'e self,
        expected: &str,
        parse: impl FnOnce(&'e str) -> Option<T>,
    ) -> Option<T> {
        let parsed = parse(self.text()?);
        if parsed.is_none() {
            self.say(Outcome::Manual, format!("must be {expected}; fix it and plan again"));
        }
        parsed
    }

    /// Says what becomes of the key. The worse of two outcomes stays.
    pub(crate) fn say(&self, outcome: Outcome, detail: impl Into<String>) {
        let mut verdict = self.verdict.borrow_mut();
        if verdict.as_ref().is_none_or(|(before, _)| *before < outcome) {
            *verdict = Some((outcome, detail.into()));
        }
    }

    /// Sets `setting`, and says so.
    pub(crate) fn set(&self, plan: &mut Plan, setting: &str, value: impl Into<toml::Value>) {
        plan.set(setting, value);
        self.say(Outcome::Same, format!("becomes {setting}"));
    }

    /// Sets a limit to the allowed value that is nearest to `number`.
    pub(crate) fn set_limit(&self, plan: &mut Plan, limit: &Limit, number: i64) {
        let Limit(setting, range, unit) = limit;
        let nearest = number.clamp(*range.start(), *range.end());
        if nearest != number {
            let detail = format!("becomes {setting} = {nearest}{unit}, the nearest allowed value");
            self.say(Outcome::Changed, detail);
        }
        match *unit {
            "" => self.set(plan, setting, nearest),
            _ => self.set(plan, setting, format!("{nearest}{unit}")),
        }
    }
}

/// The last entry with this key, which overrides earlier ones.
pub(crate) fn last<'e>(
    entries: impl IntoIterator<Item = &'e Entry>,
    key: &str,
) -> Option<&'e Entry> {
    entries.into_iter().filter(|entry| entry.key == key).reduce(|earlier, later| {
        earlier.say(Outcome::Same, format!("is overridden by {}", later.origin));
        later
    })
}
