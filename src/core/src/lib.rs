//! Routing, ledger and dispatcher: the broker's logic, without I/O.
//!
//! Everything here is synchronous, reads no clock, opens no file and starts no thread.
//!
//! - [`topology`]: exchanges, bindings and queues by name, and routing.
//! - [`filtering`]: where and when the filters of bindings are evaluated.
//! - [`LogEntry`], [`Fact`]: the contents of the log; [`codec`]: their encoding.
//! - [`clients`]: sessions that outlive their connections.
//! - [`leases`]: messages that are invisible until a deadline; [`groups`]: ordered message groups.
//! - [`dedup`]: duplicate detection; [`answers`]: stored responses for duplicates.
//! - [`branches`]: prepared two-phase transactions.
//! - [`fan_out`]: publishes whose copies are placed over several turns.
//! - [`paging`]: messages that are on disk and no longer in memory.
//! - [`stream`]: the segments of streams.
//! - [`retained`]: the latest message of each routing key, which topic exchanges retain.
//! - [`Ledger`]: the replicated state, derived from the log.
//! - [`Dispatcher`]: the leader's logic; it proposes facts and delivers committed messages.

pub mod answers;
pub mod branches;
pub mod by_sequence;
pub mod clients;
pub mod codec;
pub mod dedup;
mod dispatcher;
mod fact;
pub mod fan_out;
mod few;
pub mod filtering;
pub mod groups;
pub mod leases;
mod ledger;
pub mod losses;
pub mod paging;
#[cfg(debug_assertions)]
pub mod planted;
pub mod policy;
pub mod retained;
mod runs;
pub mod stream;
#[cfg(test)]
mod testing;
pub mod topology;
pub mod trash_record;
mod vhost_bytes;

pub use dispatcher::{
    AuditStamp, Backlog, CUT_IDLE_TIME, ClientName, ClientStatus, Clock, ConsumerStatistics,
    ConsumerStatus, Counters, Culprit, Definition, DefinitionChange, DeletedMessages, Dispatcher,
    DispatcherOptions, ExchangeCounters, Federated, HandoverOptions, KeptInput, LargeQueue, Link,
    LinkCount, Links, MemoryLevel, Named, Output, PAUSED, Parked, PolicyImpact, Promotion,
    ProtocolCounters, QueueChanges, QueueContents, QueueCounters, QueueStats, QueueStatus,
    QueueTotals, ReaderStatus, Receivers, RetainedUsage, Room, RoutingChanges, SEARCHES,
    SPACE_REPORT_DELAY, ShareOptions, SilentSubscription, Stop, StorageUsage, StreamStatus,
    TopicCounters, TrashCandidate, TrashItem, Warning, Watch, Whereabouts, YIELDING_CONSUMER,
};
pub use fact::{Fact, LogEntry, LogPosition, Members, Placement, Recalled};
pub use ledger::{DamagedPages, LOST_AND_FOUND, Salvage, SalvagedQueue};
pub use ledger::{
    FORMAT_6, FORMAT_FIRST, FORMAT_NEWEST, Formats, FormatsHeard, Ledger, Omitted, PagingScope,
    QueueLedger, Settings, StoredEnds,
};
pub use runs::{MessageRun, Part, RunMap};
