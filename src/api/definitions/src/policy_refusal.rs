//! Finds the setting for which a policy is refused, so that the rest can be imported.

use isthmus_broker::Policy;
use isthmus_broker::policy::PolicyError;
use isthmus_model::{CommandError, SettingKind, Table, Value};

use crate::{LeftOut, LeftOutCode, left_out};

/// The settings that delete messages.
const DISCARDING: [&str; 10] = [
    "delivery-limit",
    "expires",
    "expires-when-empty",
    "last-value-key",
    "last-value-queue",
    "max-age",
    "max-length",
    "max-length-bytes",
    "message-ttl",
    "pending-message-limit",
];

/// Why a policy is refused.
pub(crate) enum PolicyRefusal {
    Parse(PolicyError),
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
            Err(cause) if cause.to_string() == *reason => Self::Parse(cause),
            // Only the broker checks selectors and nesting.
            _ => Self::Other(error),
        }
    }

    /// Removes an unsupported setting from the policy's definition, unless it is the only one. An
    /// invalid value refuses the whole policy, because the setting may protect messages.
    pub(crate) fn remove_setting(&self, policy: &mut Table) -> Option<String> {
        let definition = policy.0.iter_mut().find(|(field, _)| field == "definition");
        let Some((_, Value::Map(definition))) = definition else { return None };
        let refused = match self {
            Self::Parse(PolicyError::NotImplemented(key)) => key,
            // It may be a misspelt `overflow` or `dead-letter-exchange`.
            _ if DISCARDING.iter().any(|key| definition.get(key).is_some()) => return None,
            Self::Parse(
                PolicyError::UnknownKey(key)
                | PolicyError::NotForOperators(key)
                | PolicyError::OutOfScope { key, .. },
            ) => key,
            _ => return None,
        };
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
            Self::Other(error) => left_out::refused(section, entry, error),
        }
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
        let mut table = policy(&["ttl", "x"]);
        let mut remove = |refusal: PolicyRefusal| refusal.remove_setting(&mut table);
        assert_eq!(remove(PolicyRefusal::Other(error())), None);
        assert_eq!(remove(PolicyRefusal::Parse(PolicyError::Missing("x"))), None);
        assert_eq!(remove(unknown("x")).as_deref(), Some("x"));
        assert_eq!(remove(unknown("x")), None);
        assert_eq!(remove(unknown("ttl")), None);
        assert_eq!(table, policy(&["ttl"]));
        let mut limited = policy(&["max-length", "overfow"]);
        assert_eq!(unknown("overfow").remove_setting(&mut limited), None);
    }
}
