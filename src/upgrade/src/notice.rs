//! What an operator is told about an upgrade.

use std::fmt;

/// What the upgrade does with an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// It is converted, and waits until an operator resumes it.
    Pause,
    /// It is converted, or another object is created for it, so that it keeps working.
    Convert,
    /// It is stored as before, but has another effect now.
    Review,
}

/// One object that the upgrade affects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Notice {
    /// What happens to it.
    pub action: Action,
    /// Its kind and name, such as `policy 'retries' in vhost '/'`.
    pub object: String,
    /// What changes and why, and what the operator should do.
    pub detail: String,
}

impl Notice {
    /// A notice about the object `name` of a virtual host. `kind` is a noun such as `bridge`.
    pub fn new(action: Action, kind: &str, vhost: &str, name: &str, detail: String) -> Notice {
        Notice { action, object: Notice::describe(kind, vhost, name), detail }
    }

    /// The `object` of a notice that [`Notice::new`] makes of these arguments.
    pub fn describe(kind: &str, vhost: &str, name: &str) -> String {
        format!("{kind} '{name}' in vhost '{vhost}'")
    }

    /// Writes it to the broker's log.
    pub fn log(&self) {
        let Notice { object, detail, .. } = self;
        match self.action {
            Action::Pause => tracing::warn!(object, detail, "upgrade: converted and paused"),
            Action::Convert => tracing::info!(object, detail, "upgrade: converted"),
            Action::Review => tracing::warn!(object, detail, "upgrade: has another effect now"),
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.object, self.detail)
    }
}
