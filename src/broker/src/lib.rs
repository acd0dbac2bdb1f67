//! The broker's runtime: engine, drivers, connections, authentication, recovery and checkpoints.
//!
//! - [`Broker`] is the server's handle to all of it.
//! - A [`Connection`](connection) is a task that owns a socket and a protocol's session.
//! - [`Authenticate`] identifies a client, and [`Access`] holds its permissions. Every command is
//!   checked before it reaches the engine.
//! - A [`Client`] is an in-process session without a socket.
//! - The [`Engine`] holds the ledger and the dispatcher. It works in turns: a turn processes the
//!   pending input, proposes log entries and sends events to sessions.
//! - A [`ServiceRunner`] starts and stops the background work that only the leader does.
//! - A [`Trace`] follows messages, for operators.
//! - A [`Driver`] decides on which thread a turn runs. [`Combining`] is the one in use; see
//!   `docs/internals/adr/0002-threading.md`.

#![cfg_attr(test, allow(clippy::disallowed_methods))] // tests need no supervision

mod access;
mod activemq;
mod backup;
mod barrier;
mod blocking;
mod bridge_format;
mod broker;
mod changes;
mod checkpointer;
pub mod client;
mod clock;
mod closing;
mod connection;
mod driver;
mod durable;
mod durations;
mod encryption;
mod engine;
mod environment;
mod federation;
mod formats;
mod generations;
mod leader_services;
mod log_owner;
mod log_positions;
mod logins;
mod mailbox;
mod member;
mod noted;
mod notices;
mod numbers;
pub mod offline;
mod owned;
mod page_index;
mod pager;
mod peer;
#[cfg(debug_assertions)]
pub mod planted;
mod prefilter;
mod pressure;
mod progress;
mod promotion;
mod quota;
mod read_line;
mod recovery;
pub mod redrive;
mod refusals;
mod registry;
mod restore;
mod rounds;
pub mod salvage;
mod scheduler;
mod scrub;
pub mod secrets;
mod space;
mod stored_ledger;
mod stream;
mod stream_reads;
mod trace;
mod transfer;
mod watchdog;

pub use isthmus_cluster as cluster;
pub use isthmus_core::policy::{Effective, Policies};
pub use isthmus_core::topology::{QueueEntry, Topology};
pub use isthmus_core::{
    Backlog, ClientStatus, ConsumerStatus, Counters, ExchangeCounters, Link, LinkCount, Links,
    Named, ProtocolCounters, QueueChanges, QueueContents, QueueCounters, QueueStats, QueueStatus,
    QueueTotals, ReaderStatus, RoutingChanges, Stop, StreamStatus, TopicCounters, Watch,
};
pub use isthmus_core::{
    branches, clients, filtering, losses, policy, retained, topology, trash_record,
};
pub use isthmus_storage as storage;

pub use access::{
    Access, Authenticate, DeliveryChecks, Denied, Entering, Limits, Login, PendingCheck, Rates,
    Unrestricted, User, decide,
};
pub use activemq::{DestinationStatistics, Destinations, DurableSubscription};
pub use backup::{Backup, BackupError, BackupOptions, Stale};
pub use blocking::blocking;
pub use broker::{Broker, BrokerOptions, Stats};
pub use changes::{Author, Change, NewChanges, RecordChanges};
pub use checkpointer::PagingOptions;
pub use client::{Answer, Client, Consume, Consumer, ConsumerEnd, Message, Receive};
pub use clock::{ClockStatus, is_skewed};
pub use closing::{Closing, Requested};
pub use driver::{Combining, Driver, abort_on_panic};
pub use durations::Durations;
pub use encryption::EncryptionStatus;
pub use engine::HeldTimes;
pub use engine::{Engine, Input, Leader, OnSettings, Wakes};
pub use environment::Environment;
pub use federation::FederationNotices;
pub use formats::FormatStatus;
pub use generations::Generations;
pub use isthmus_core::fan_out::FAN_OUT_SLICE;
pub use isthmus_core::policy::Policy;
pub use isthmus_core::stream::{DEFAULT_RETENTION_MS, FIREHOSE_OFFSET_PREFIX};
pub use isthmus_core::{AuditStamp, Definition, DefinitionChange, Federated, Settings};
pub use isthmus_core::{
    CUT_IDLE_TIME, ClientName, Culprit, DeletedMessages, HandoverOptions, LargeQueue, PAUSED,
    Parked, PolicyImpact, Receivers, RetainedUsage, Room, ShareOptions, StorageUsage,
    TrashCandidate, TrashItem, Whereabouts, YIELDING_CONSUMER,
};
pub use leader_services::{LeaderService, ServiceRunner};
pub use log_owner::LogOwner;
pub use logins::{LoginCount, LoginCounts, LoginSource, Repeater, Streak, Streaks};
pub use member::{ClusterOptions, HandOverError, Membership};
pub use notices::{Notices, QueueName, QueueNotices};
pub use peer::{CertificateIdentity, ChainLink, Peer, StompDialect, Template, TlsPeer};
pub use prefilter::ExchangeKinds;
pub use progress::NotReady;
pub use promotion::{Promoted, check_complete, detach, promote};
pub use recovery::RecoveryError;
pub use refusals::{RecentRefusal, Refusal, RefusalKind, RefusalLog, RefusalWatch};
pub use registry::ConnectionStatus;
pub use restore::{CopyFlag, RestorePause};
pub use scheduler::{JobFilter, Manage, Scheduler};
pub use scrub::ScrubOptions;
pub use space::DiskStatus;
pub use stored_ledger::StoredLedger;
pub use stream::Stream;
pub use trace::{Trace, TraceEvent, Traced, TracedClient};
