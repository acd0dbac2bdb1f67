//! Errors and their exit codes.

use std::fmt::Display;

use crate::ManageError;
use crate::api_client::ApiError;

/// Exit codes, from `sysexits.h`.
#[derive(Clone, Copy)]
pub(super) enum Code {
    Usage = 64,
    Data = 65,
    NoUser = 67,
    Unavailable = 69,
    Software = 70,
    Timeout = 75,
}

pub(super) struct Failure {
    pub(super) code: Code,
    pub(super) message: String,
}

impl Code {
    pub(super) fn with(self, message: impl Display) -> Failure {
        Failure { code: self, message: format!("{message}") }
    }
}

impl From<ManageError> for Failure {
    fn from(error: ManageError) -> Failure {
        match error {
            ManageError::Api(ApiError::Refused { status: 401, .. }) => Code::Unavailable
                .with("the login was refused: set ISTHMUS_USER and ISTHMUS_PASSWORD"),
            error => Code::Unavailable.with(error),
        }
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Failure {
        ManageError::from(error).into()
    }
}

/// `None` if the object does not exist.
pub(super) fn found<T>(result: Result<T, ManageError>) -> Result<Option<T>, Failure> {
    match result {
        Err(ManageError::Api(ApiError::Refused { status: 404, .. })) => Ok(None),
        result => Ok(Some(result?)),
    }
}

pub(super) fn no_vhost(vhost: &str) -> Failure {
    Code::Data.with(format!("Virtual host '{vhost}' does not exist"))
}

/// Words in the names of unsupported commands, with the alternative. The first match applies.
const ALTERNATIVES: [(&[&str], &str); 12] = [
    (&["cluster", "nodes", "boot"], "use `isthmus cluster`"),
    (&["stop", "start", "shutdown"], "use the service manager; SIGTERM stops the broker"),
    (&["reset"], "stop the broker and delete its data directory"),
    (&["shovel"], "use `isthmus bridges`"),
    (&["federation"], "use `isthmus federation`"),
    (&["stream"], "use `isthmus streams`"),
    (&["connection", "connections"], "use `isthmus connections`"),
    (&["queue", "queues"], "use `isthmus queues`"),
    (&["vhost"], "use `isthmus vhosts`"),
    (&["trace"], "use `isthmus trace`"),
    (&["watermark", "disk", "log"], "see [alarms] and [log] in the configuration"),
    (&["check", "alarms", "listeners", "memory", "report", "version"], "use `isthmus status`"),
];

pub(super) fn unsupported(command: &str) -> Failure {
    let found =
        ALTERNATIVES.iter().find(|(words, _)| command.split('_').any(|word| words.contains(&word)));
    let advice = found.map_or("see `rabbitmqctl help` and `isthmus help`", |(_, advice)| advice);
    Code::Usage.with(format!("Isthmus does not support the command '{command}': {advice}"))
}
