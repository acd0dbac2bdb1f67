//! `[sql]`

use std::path::PathBuf;

use super::ByteSize;

/// Settings of continuous SQL queries.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sql {
    /// Whether the leader starts a worker of its own when one is needed.
    pub(crate) local_worker: bool,
    /// That worker's program; empty to look beside the broker and on the `PATH`.
    pub(crate) program: PathBuf,
    /// The most queries of that worker.
    pub(crate) max_queries: u32,
    /// The memory limit of a query that sets none.
    pub(crate) memory_limit: ByteSize,
    /// The highest limit that a query may set.
    pub(crate) max_memory_limit: ByteSize,
}

impl Default for Sql {
    fn default() -> Self {
        Self {
            local_worker: true,
            program: PathBuf::new(),
            max_queries: 16,
            memory_limit: ByteSize::mib(256),
            max_memory_limit: ByteSize::gib(2),
        }
    }
}
