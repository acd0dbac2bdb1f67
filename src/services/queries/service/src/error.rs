//! Why a request about queries fails.

use isthmus_api::queries::QueryLosses;
use isthmus_model::CommandError;
use isthmus_query_protocol::Problem;
use isthmus_query_protocol::frame::Malformed;

/// Why a request about queries fails.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// A worker has refused the SQL.
    #[error("{0}")]
    Sql(Problem),
    /// The change would discard something, and that was not allowed.
    #[error("{0}")]
    Conflict(QueryLosses),
    /// Nothing has happened, and the request can be repeated later.
    #[error("{0}")]
    Busy(String),
    /// The job's token is unknown or void.
    #[error("the job has ended or was moved to another worker")]
    Void,
    /// The broker refuses.
    #[error("{0}")]
    Broker(#[from] CommandError),
}

impl Error {
    pub(crate) fn invalid(why: impl Into<String>) -> Error {
        CommandError::Invalid(why.into()).into()
    }

    pub(crate) fn problem(&self) -> Problem {
        match self {
            Error::Sql(problem) => problem.clone(),
            other => Problem { message: other.to_string(), ..Problem::default() },
        }
    }

    /// Names the table that the error is about. A missing object makes the query invalid.
    pub(crate) fn of_table(self, table: &str) -> Error {
        let about = |why| format!("table `{table}`: {why}");
        match self {
            Error::Broker(CommandError::Refused(why)) => CommandError::Refused(about(why)).into(),
            Error::Broker(
                CommandError::NotFound(why)
                | CommandError::Invalid(why)
                | CommandError::Locked(why),
            ) => Error::invalid(about(why)),
            other => other,
        }
    }
}

impl From<Malformed> for Error {
    fn from(error: Malformed) -> Error {
        Error::invalid(error.to_string())
    }
}
