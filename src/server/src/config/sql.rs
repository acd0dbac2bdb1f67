//! `[sql]`

use std::path::PathBuf;

use isthmus_definitions::objects::query::MEMORY_LIMITS;

use super::ByteSize;
use super::declare::settings;

settings! {
    struct Sql in "sql" {
        /// Whether the leader starts isthmus-sql while a query, check or preview needs a worker. If
        /// false, only the workers that you start run queries.
        local_worker: bool = true;
        /// That program. If empty, it is isthmus-sql beside the broker's binary, or else on the
        /// PATH.
        program: PathBuf = "";
        /// The most queries that the local worker runs.
        max_queries: u32 = 16, range(1..=1000);
        /// The memory limit of a query that sets none, and of checks and previews; at most
        /// max_memory_limit.
        memory_limit: ByteSize = "256 MiB", range(MEMORY_LIMITS);
        /// The highest limit that a query may set.
        max_memory_limit: ByteSize = "2 GiB", range(MEMORY_LIMITS);
    }
}
