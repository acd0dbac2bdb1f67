//! Finds the setting for which a policy is refused, so that the rest can be imported.

use isthmus_broker::Policy;
use isthmus_broker::policy::PolicyError;
use isthmus_model::{CommandError, SettingKind, Table, Value};

use crate::{LeftOut, LeftOutCode, left_out};

/// Why a policy is refused.
pub(crate) enum PolicyRefusal {
    Parse(PolicyError),
    /// A valid policy can still have an invalid selector, which only the broker compiles.
    Selector(CommandError),
    Other(CommandError),
}

/// Validates a policy as the broker does, except for its selectors.
pub(crate) fn validate(kind: SettingKind, policy: &Table) -> Result<(), PolicyError> {
    Policy::check_stream_keys(policy)?;
    Policy::parse(kind, policy).map(drop)
}

impl PolicyRefusal {
    /// Recovers the cause of the broker's `error`, which carries only text.
    pub(crate) fn from_broker(kind: SettingKind, policy: &Table, error: CommandError) -> Self {
        let CommandError::Invalid(reason) = &error else { return Self::Other(error) };
        match validate(kind, policy) {
            Ok(()) => Self::Selector(error),
            Err(cause) if cause.to_string() == *reason => Self::Parse(cause),
            // An earlier check has failed, such as the nesting limit.
            Err(_) => Self::Other(error),
        }
    }

    /// Removes the refused setting from the policy's definition, unless it is the only one.
    pub(crate) fn remove_setting(&self, policy: &mut Table) -> Option<String> {
        let refused = match self {
            Self::Parse(error) => setting_of(error)?,
            Self::Selector(_) => "forward-to",
            Self::Other(_) => return None,
        };
        let definition = policy.0.iter_mut().find(|(field, _)| field == "definition");
        let Some((_, Value::Map(definition))) = definition else { return None };
        let at = definition.0.iter().position(|(setting, _)| setting == refused)?;
        (definition.0.len() > 1).then(|| definition.0.remove(at).0)
    }

    /// The entry for the import report.
    pub(crate) fn report(&self, section: &str, entry: &serde_json::Value) -> LeftOut {
        match self {
            Self::Parse(error @ PolicyError::NotImplemented(_)) => {
                let reason = error.to_string();
                let action = "nothing, if you can do without it";
                LeftOut::new(section, entry, LeftOutCode::Unsupported, reason, action)
            }
            Self::Parse(error) => {
                left_out::refused(section, entry, &CommandError::Invalid(error.to_string()))
            }
            Self::Selector(error) | Self::Other(error) => left_out::refused(section, entry, error),
        }
    }
}

fn setting_of(error: &PolicyError) -> Option<&str> {
    match error {
        PolicyError::Invalid { key, .. }
        | PolicyError::OutOfScope { key, .. }
        | PolicyError::UnknownKey(key)
        | PolicyError::NotForOperators(key)
        | PolicyError::NotImplemented(key)
        | PolicyError::Repeated(key) => Some(key),
        PolicyError::Needs { key, .. } => Some(key),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(settings: &[&str]) -> Table {
        let settings = settings.iter().map(|name| ((*name).to_owned(), Value::Int(1)));
        let definition = Value::Map(Table(settings.collect()));
        Table(vec![("definition".to_owned(), definition)])
    }

    #[test]
    fn refused_settings_are_removed_except_the_last() {
        let unknown = |key: &str| PolicyRefusal::Parse(PolicyError::UnknownKey(key.to_owned()));
        let error = || CommandError::Invalid(String::new());
        let mut table = policy(&["ttl", "forward-to", "x"]);
        let mut remove = |refusal: PolicyRefusal| refusal.remove_setting(&mut table);
        assert_eq!(remove(PolicyRefusal::Other(error())), None);
        assert_eq!(remove(PolicyRefusal::Parse(PolicyError::Missing("x"))), None);
        assert_eq!(remove(unknown("x")).as_deref(), Some("x"));
        assert_eq!(remove(unknown("x")), None);
        assert_eq!(remove(PolicyRefusal::Selector(error())).as_deref(), Some("forward-to"));
        assert_eq!(remove(unknown("ttl")), None);
        assert_eq!(table, policy(&["ttl"]));
    }
}
