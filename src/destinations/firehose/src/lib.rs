//! What Firehose does with records: processors, file formats and destinations. Nothing here knows
//! the broker.
//!
//! A [`Destination`] holds what a user has configured, and [`Sinks`] what the operator allows.
//! [`Sinks::deliver`] takes the records of one [`Plan`] through the processors to the destination.
//! Object keys, request ids and document ids follow from the plan alone, so a plan can be repeated.

mod compression;
mod delivery;
mod destination;
mod error_output;
mod error_queue;
mod error_records;
#[doc(hidden)]
pub mod fuzzing;
mod isolation;
mod jq;
mod json;
mod parquet;
mod plan;
mod positions;
mod prefix;
mod processors;
mod retries;
mod settings;
mod sinks;
mod targets;
mod time_partitions;
mod time_pattern;
mod unix_time;

pub use isthmus_notify as notify;
pub use isthmus_outbound as outbound;

pub use self::destination::{Destination, Stored};
pub use self::error_queue::{ErrorQueue, QueuedRecord};
pub use self::error_records::Failure;
pub use self::parquet::TableSchema;
pub use self::plan::{Outcome, Plan, Record, Source, Step};
pub use self::positions::{Checkpoint, DatabaseState, Position, Positions, Redriven, TableIds};
pub use self::settings::Buffering;
pub use self::sinks::{Options, S3Options, Sinks};

/// Why settings cannot be used. The text has no secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub String);

impl Invalid {
    /// A problem of the setting `name`.
    fn of(name: &str, problem: impl std::fmt::Display) -> Invalid {
        Invalid(format!("{name}: {problem}"))
    }
}

/// Runs CPU-heavy work outside the runtime's workers.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops this task too.
        Err(Err(_)) => std::future::pending().await,
    }
}
