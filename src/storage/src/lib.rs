//! The log, pages and checkpoints, over real or simulated files.
//!
//! The crate is synchronous and needs no async runtime:
//! - [`Log`] appends, reads and recovers entries; [`LogWriter`] runs it on a thread with group
//!   commit.
//! - [`pages`] hold messages after the log has been purged; a [`checkpoint`] says which pages are
//!   in use.
//! - [`encryption`] has the keys of a directory whose files are encrypted.
//! - [`fs`] is the file system below all of these and [`threads`] runs them. Both are real in
//!   production and simulated in tests.
//!
//! Invariants:
//! - Nothing is reported durable before the sync that covers it has returned.
//! - A failed write or sync ends the log: every later call fails with the same error, nothing more
//!   is reported durable, and the process is expected to abort.
//! - Recovery removes a torn tail and never anything that was reported durable. Damage anywhere
//!   else is an error that names the file and offset, and the data is left unchanged.

pub mod checkpoint;
pub mod damage;
pub mod encryption;
mod error;
mod format;
pub mod fs;
mod log;
pub mod pages;
pub mod reader;
pub mod small;
pub mod threads;
pub mod verify;
mod writer;

pub use error::{Error, Result};
pub use format::{
    FORMAT_VERSION, FORMAT_VERSION_OPENED, repair_format, state_format, stated_format,
};
pub use fs::{RealStorage, RecordingStorage, SharedStorage, SimStorage, Storage};
pub use log::{
    AppendEntry, Cut, ENTRY_BYTES_MAX, EntryMeta, Extent, HardState, Log, LogEntry, LogId,
    LogOptions, LogReader, Recovered, SalvagedLog, Spares, quarantine,
};
pub use threads::Threads;
pub use writer::{
    Completion, Durable, EncodeEntry, LogWriter, Submitters, WriterEvent, WriterOptions,
};
