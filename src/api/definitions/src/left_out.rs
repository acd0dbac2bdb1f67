//! Maps the broker's errors to entries of the import report.

use isthmus_api::definitions::{LeftOut, LeftOutCode};
use isthmus_model::CommandError;
use serde_json::Value;

/// What to do about most mistakes.
pub(crate) const CORRECT: &str = "fix it in the definitions and import them again";

/// What to do about a bridge or upstream that was exported without its secrets.
pub(crate) const ADD_SECRETS: &str = "write it into the definitions, or export them with `isthmus definitions export --with-secrets`";

/// What to do about a deletion that was not made.
pub(crate) const REPEAT: &str = "preview the import again, and repeat it";

/// An object that the broker refused.
pub fn refused(section: &str, entry: &Value, error: &CommandError) -> LeftOut {
    let reason = error.to_string();
    let (code, action) = match error {
        CommandError::Inequivalent(_) => (
            LeftOutCode::Exists,
            "the existing object is unchanged; to replace it, delete it and import the \
                 definitions again",
        ),
        CommandError::NeedsUpgrade(_) => (
            LeftOutCode::NotYet,
            "upgrade the other nodes of the cluster and import the definitions again",
        ),
        CommandError::Locked(_) => (
            LeftOutCode::Exists,
            "import the definitions again once the connection that owns it is closed",
        ),
        CommandError::NotFound(_) => {
            (LeftOutCode::NotFound, "create what is missing and import the definitions again")
        }
        CommandError::Refused(_) => {
            (LeftOutCode::Reserved, "nothing: the broker creates it when needed")
        }
        CommandError::NotImplemented(_) => (LeftOutCode::Unsupported, CORRECT),
        CommandError::Limit(_) => {
            (LeftOutCode::Limit, "raise the limit and import the definitions again")
        }
        CommandError::Precondition(_)
        | CommandError::Invalid(_)
        | CommandError::NotLeader
        | CommandError::Unavailable(_) => (LeftOutCode::Invalid, CORRECT),
    };
    LeftOut::new(section, entry, code, reason, action)
}
