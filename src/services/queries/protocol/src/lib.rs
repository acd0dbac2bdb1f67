//! What the broker and the workers of SQL queries send each other, by HTTP POST.
//!
//! A worker logs in as a user with the tag [`WORKER_TAG`], and [polls](Poll) for jobs. Each job has a
//! token, which is all that its process knows. The broker acts for the token with the permissions of
//! the job's owner, and forgets it when the job moves: a replaced worker can neither read nor commit.
//!
//! | path | request | response |
//! |---|---|---|
//! | [`POLL_PATH`] | [`Poll`] | [`Assignment`] |
//! | [`JOB_PATH`]`open` | [`Plan`] | [`Opened`] |
//! | `restore` | [`Restore`] | [`Restored`]; the tail is a part of the state |
//! | `read` | [`Read`] | [`Fetched`]; the tail has the records |
//! | `stage` | `null`; the tail is a part of the state | `null` |
//! | `commit` | [`Commit`]; the tail has the results, then the last part of the state | `null`, or [`Shrink`] |
//! | `fail` | [`Problem`] | `null` |
//!
//! Bodies are [frames](frame). Any status but 200 has the management API's JSON with a `reason`.
//! After 429 nothing has happened, and the request is repeated. Any other error ends the job; its
//! successor starts from the last commit.
//!
//! Brokers and workers are upgraded separately, so fields that release 0.5 lacks have defaults.

pub mod frame;
mod jobs;
mod plan;
pub mod rejected;
mod runs;

pub use self::jobs::{Assignment, Ended, Job, JobKind, Poll, Problem, Semantics};
pub use self::plan::{Column, Endpoint, Format, Input, Output, Plan, Start};
pub use self::runs::{
    Commit, Counts, Delay, Fetched, Metadata, Needs, Opened, PUNCTUAL_MS, Partition, Position,
    Read, Restore, Restored, Section, Shrink, Stall, Upstream, Wanted,
};

/// The version of this protocol. The broker refuses workers with another one.
pub const VERSION: u32 = 1;

/// The tag that lets a user's workers poll.
pub const WORKER_TAG: &str = "sql-worker";

/// Where workers poll, with HTTP basic authentication.
pub const POLL_PATH: &str = "/api/query-workers/poll";

/// Begins the paths of a job's requests, which have [`TOKEN_HEADER`] and no other credentials.
pub const JOB_PATH: &str = "/api/query-jobs/";

/// The header with [`Job::token`].
pub const TOKEN_HEADER: &str = "x-isthmus-job";

/// The largest part of the state in one request or response.
pub const PART_BYTES_MAX: usize = 1 << 20;

/// The results in one commit stay below this size, plus one record.
pub const RESULT_BYTES_MAX: usize = 4 << 20;

/// The most results in one commit.
pub const RESULTS_MAX: usize = 10_000;

/// The largest body of a result. A larger one is rejected.
pub const RECORD_BYTES_MAX: usize = 1 << 20;
