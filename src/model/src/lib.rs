//! Messages, identifiers, outcomes and limits: what every other crate of Isthmus speaks of.
//!
//! kept as its publisher encoded it: a [`Batch`] holds one reference-counted chunk of bytes and
//! small fixed [`Record`]s of offsets into it, so that messages move in batches and a body is
//! never copied on its way from one connection to any number of others.

mod access;
pub mod advisory;
mod batch_builder;
pub mod binding;
pub mod block;
mod calendar;
mod client;
mod command;
mod creator;
mod delivery;
pub mod device;
mod discard;
mod encoding;
mod event;
pub mod federation;
mod filter;
mod forms;
mod id_map;
mod ids;
pub mod internal;
pub mod jms;
pub mod jobs;
pub mod json;
mod leased;
pub mod loss;
mod marks;
mod message;
pub mod mqtt;
mod outcome;
pub mod presence;
mod problem;
mod properties;
pub mod publisher;
mod reply;
mod request;
mod schedule;
mod seed;
mod setting;
pub mod shape;
pub mod shards;
pub mod stream;
mod time;
pub mod timeline;
mod topology;
pub mod trash;
mod two_phase;
mod typed;
pub mod users;
mod value;

pub use access::{Action, JMS_SUBSCRIPTION_OWNER, JMS_SUBSCRIPTION_PREFIX, Resource, Use};
pub use batch_builder::{BatchBuilder, RecordAddress, RecordOptions};
pub use binding::{BindingFilter, BindingFilters, CompileFilter, Filtered};
pub use calendar::{Calendar, ClockCorrection};
pub use client::{
    BRIDGE_CLIENT_PREFIX, IfOpen, NEVER_EXPIRES, NOTE_KEY_BYTES_MAX, NOTE_VALUE_BYTES_MAX, Note,
    NotesOf, OpenSession, Will,
};
pub use command::{Command, Credentials, ManageOp, Publish, Secret, TransactOp, Transfer};
pub use creator::{Creator, TopologyObject};
pub use delivery::{Delivery, SHARED_BODY_DIVISOR};
pub use discard::{Author, DiscardReason, Discards};
pub use encoding::{Encoding, EncodingId, Encodings, may_name_filter_value, may_name_group};
pub use event::{CloseReason, Event, QUOTA_REACHED, Shortage};
pub use filter::{Candidate, Filter, FilterContext, SharedFilter};
pub use forms::{Form, Forms};
pub use id_map::{IdMap, IdSet};
pub use ids::{
    ConsumerId, IdSalt, LeaseEpoch, QueueId, Sequence, SessionId, Token, TransactionId, WindowId,
};
pub use leased::{
    ChangeLeases, Enqueue, EnqueueOptions, Enqueued, Identity, LeaseAnswer, LeaseChange, LeaseEnd,
    QueueDescription, Take, Taken, attributes,
};
pub use marks::{BatchAnnotations, Halt, Stamp};
pub use message::{
    Annotations, Batch, Death, DeathReason, NO_TTL, Record, RecordFlags, Span, TtlMs,
};
pub use outcome::{ACQUIRED_COUNT, Outcome, Settlement};
pub use problem::ClientProblem;
pub use properties::Properties;
pub use reply::{CommandError, DetachReason, PublishException, PublishRefusal, Reply};
pub use request::{Attach, AttachMode, Credit, Recall, TopologyChange};
pub use schedule::{
    CronZone, SCHEDULED_ANNOTATION_PREFIX, SCHEDULED_DELAY, SCHEDULED_PREFIX, Schedule,
};
pub use seed::BatchSeed;
pub use setting::{MAX_BYTES, SettingKey, SettingKind, VHOST_PROTECTED, VHOST_QUEUE_TYPE};
pub use time::{Time, now_ms, unix_ms, utc};
pub use topology::{
    BindingDef, Destination, ExchangeDef, ExchangeKind, Lifetime, Overflow, QUORUM_DELIVERY_LIMIT,
    QueueDef, QueueOptions, REPLY_QUEUE_PREFIX, RabbitMqRules, SharedOptions, TTL_MS_MAX,
};
pub use two_phase::{BranchKey, BranchState, Resolution, TwoPhaseOp, Xid};
pub use typed::Typed;
pub use value::{Table, Value};
