//! How workers get their jobs.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A worker's heartbeat. The broker answers as soon as the worker's jobs differ from `running`, or
/// after 2 s. A worker that has not polled for 10 s loses its jobs.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Poll {
    /// [`VERSION`](crate::VERSION).
    pub version: u32,
    /// Different for each start of a worker.
    pub id: String,
    /// What operators see: the host name by default.
    pub name: String,
    /// How many queries it runs at most. Checks and previews do not count.
    pub queries_max: u32,
    /// Always true. A broker of release 0.5 gives a worker without it no jobs with Flink's semantics.
    pub knows_semantics: bool,
    /// It obeys [`Opened::has_legacy_state`](crate::Opened::has_legacy_state), unlike release 0.5.
    #[serde(default)]
    pub converts_state: bool,
    /// The tokens of the jobs that it has started, and not reported as ended.
    pub running: Vec<String>,
    /// Jobs whose process has ended. The worker repeats them until a poll succeeds.
    pub ended: Vec<Ended>,
    /// The worker is shutting down, and has stopped all its jobs.
    pub is_leaving: bool,
}

/// A job whose process has ended. Its token is void from now on.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Ended {
    /// [`Job::token`].
    pub token: String,
    /// Why, if it failed. A problem that the job has reported itself takes precedence.
    pub error: Option<String>,
}

/// All jobs that a worker is to run. It stops its others.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Assignment {
    /// The jobs.
    pub jobs: Vec<Job>,
}

/// One run of a query.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Job {
    /// Secret, and new for each run.
    pub token: String,
    /// What is to be done.
    pub kind: JobKind,
    /// For the worker's log.
    pub vhost: String,
    /// For the worker's log; empty for a check or a preview.
    pub name: String,
    /// Left out if the poll named the job as running.
    pub sql: String,
    /// The most memory that its process may allocate.
    pub memory_limit_bytes: u64,
    /// A worker of release 0.5 assumes the legacy semantics without it.
    pub semantics: Semantics,
}

/// The semantics of a job or of its state, as release 0.5 names them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Semantics {
    /// DataFusion's functions and casts. Such state is converted, and such a job is refused.
    #[default]
    Legacy,
    /// Flink's result or an error.
    Flink,
}

/// What a job does with its SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum JobKind {
    /// Runs it, and commits.
    Query,
    /// Runs it. Results are JSON whatever their table says, and the broker only shows them.
    Preview,
    /// Sends `open` or `fail`, and ends.
    Check,
}

/// Why a job cannot go on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Problem {
    /// What is wrong, and how to fix it.
    pub message: String,
    /// The line in the SQL, from 1.
    pub line: Option<u64>,
    /// The character in that line, from 1.
    pub column: Option<u64>,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let (Some(line), Some(column)) = (self.line, self.column) {
            write!(f, "line {line}, column {column}: ")?;
        }
        f.write_str(&self.message)
    }
}
