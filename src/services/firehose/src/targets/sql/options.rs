//! `CopyOptions` for PostgreSQL: Redshift's, and `MAPPING` and `ON CONFLICT`.

use super::command::{Token, names};
use super::rows::{RowFormat, argument};
use super::time::Unit;

const CONFLICT_FORMS: &str =
    "expected ON CONFLICT [(COLUMNS)] DO NOTHING or ON CONFLICT (COLUMNS) DO UPDATE";

/// How records become rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mapping {
    /// Times are UTC, names match unquoted columns, and defaults apply.
    Standard,
    /// That of 0.4.0: times are in the server's zone, names match exactly, and the rest is null.
    Legacy,
}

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
    pub(crate) mapping: Mapping,
    /// Whether the options name the mapping.
    pub(crate) names_mapping: bool,
    pub(super) conflict: Option<Conflict>,
    /// `None` to infer it from each number.
    pub(super) time_unit: Option<Unit>,
}

impl LoadOptions {
    /// Without a `default`, the mapping is the oldest that supports the options.
    pub(crate) fn of(options: &[Token], default: Option<Mapping>) -> Result<LoadOptions, String> {
        let (mut named, mut conflict, mut time_unit, mut rest) = (None, None, None, Vec::new());
        let mut tokens = options.iter().peekable();
        while let Some(token) = tokens.next() {
            let is_repeated = if token.is_word("mapping") {
                let mapping = match argument(&mut tokens).as_deref() {
                    Some("standard") => Mapping::Standard,
                    Some("legacy") => Mapping::Legacy,
                    _ => return Err("expected MAPPING 'standard' or MAPPING 'legacy'".into()),
                };
                named.replace(mapping).is_some()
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
                return Err("MAPPING, TIMEFORMAT and ON CONFLICT can be given only once".into());
            }
        }
        let needs_standard = conflict.is_some() || time_unit.is_some();
        let oldest = if needs_standard { Mapping::Standard } else { Mapping::Legacy };
        let mapping = named.or(default).unwrap_or(oldest);
        if needs_standard && mapping == Mapping::Legacy {
            return Err(
                "ON CONFLICT and Unix time formats require MAPPING 'standard', which also \
                        changes how times and missing fields are loaded"
                    .into(),
            );
        }
        let (format, names_mapping) = (RowFormat::of(&rest)?, named.is_some());
        Ok(LoadOptions { format, mapping, names_mapping, conflict, time_unit })
    }

    pub(crate) fn upserts(&self) -> bool {
        self.conflict.as_ref().is_some_and(|conflict| conflict.updates)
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
