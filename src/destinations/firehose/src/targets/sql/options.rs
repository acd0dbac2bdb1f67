//! `CopyOptions` for PostgreSQL: Redshift's, and `TIMEZONE`, `ON CONFLICT` and `MAPPING`.

use jiff::tz::TimeZone;

use super::command::{Token, names};
use super::rows::{RowFormat, argument};
use super::time::Unit;

const CONFLICT_FORMS: &str =
    "expected ON CONFLICT [(COLUMNS)] DO NOTHING or ON CONFLICT (COLUMNS) DO UPDATE";

const ONLY_STANDARD: &str = "MAPPING can only be 'standard', which is the default; remove it, and add \
    TIMEZONE 'NAME' if times without a zone are not UTC";

/// What happens to a row whose key exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    /// Empty for any unique constraint.
    pub(super) key: Vec<String>,
    /// Otherwise the row is skipped.
    pub(super) updates: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoadOptions {
    pub(crate) format: RowFormat,
    /// Whether the options name the mapping.
    pub(crate) names_mapping: bool,
    pub(super) conflict: Option<Conflict>,
    /// `None` to infer it from each number.
    pub(super) time_unit: Option<Unit>,
    /// That of times without a zone; `None` for UTC.
    pub(crate) time_zone: Option<TimeZone>,
}

impl LoadOptions {
    pub(crate) fn of(options: &[Token]) -> Result<LoadOptions, String> {
        let (mut conflict, mut time_unit, mut time_zone) = (None, None, None);
        let (mut names_mapping, mut rest) = (false, Vec::new());
        let mut tokens = options.iter().peekable();
        while let Some(token) = tokens.next() {
            let is_repeated = if token.is_word("mapping") {
                if argument(&mut tokens).as_deref() != Some("standard") {
                    return Err(ONLY_STANDARD.into());
                }
                std::mem::replace(&mut names_mapping, true)
            } else if token.is_word("timezone") {
                let zone = argument(&mut tokens).and_then(|name| TimeZone::get(&name).ok());
                let zone = zone.filter(|zone| zone.iana_name().is_some()).ok_or(
                    "TIMEZONE needs a name from the time zone database, such as 'Europe/Berlin'",
                )?;
                time_zone.replace(zone).is_some()
            } else if token.is_word("timeformat") {
                let unit = match argument(&mut tokens).as_deref() {
                    Some("auto") => continue,
                    Some("epochsecs") => Unit::Seconds,
                    Some("epochmillisecs") => Unit::Milliseconds,
                    _ => {
                        return Err("TIMEFORMAT is not supported with this value; use 'auto', \
                                    'epochsecs' or 'epochmillisecs'"
                            .into());
                    }
                };
                time_unit.replace(unit).is_some()
            } else if token.is_word("on") {
                let clause = Vec::from_iter(std::iter::from_fn(|| {
                    tokens.next().filter(|token| !token.is_word("do")).cloned()
                }));
                conflict.replace(Conflict::of(&clause, tokens.next())?).is_some()
            } else {
                rest.push(token.clone());
                false
            };
            if is_repeated {
                return Err(
                    "MAPPING, TIMEFORMAT, TIMEZONE and ON CONFLICT can be given only once".into()
                );
            }
        }
        let format = RowFormat::of(&rest)?;
        Ok(LoadOptions { format, names_mapping, conflict, time_unit, time_zone })
    }

    /// The name of the time zone.
    pub(super) fn zone_name(&self) -> &str {
        self.time_zone.as_ref().and_then(TimeZone::iana_name).unwrap_or("UTC")
    }

    pub(crate) fn upserts(&self) -> bool {
        self.conflict.as_ref().is_some_and(|conflict| conflict.updates)
    }

    /// The same options, except that a row whose key exists is skipped.
    pub(super) fn without_updates(&self) -> LoadOptions {
        let conflict = self.conflict.clone().map(|it| Conflict { updates: false, ..it });
        LoadOptions { conflict, ..self.clone() }
    }
}

impl Conflict {
    /// `clause` is what stands between `ON` and `DO`.
    fn of(clause: &[Token], action: Option<&Token>) -> Result<Conflict, String> {
        let key = match clause {
            [word] if word.is_word("conflict") => Some(Vec::new()),
            [word, Token::Symbol('('), key @ .., Token::Symbol(')')]
                if word.is_word("conflict") && !key.is_empty() =>
            {
                names(key, ',')
            }
            _ => None,
        };
        match (key, action) {
            (Some(key), Some(action)) if action.is_word("nothing") => {
                Ok(Conflict { key, updates: false })
            }
            (Some(key), Some(action)) if action.is_word("update") && !key.is_empty() => {
                Ok(Conflict { key, updates: true })
            }
            _ => Err(CONFLICT_FORMS.into()),
        }
    }
}
