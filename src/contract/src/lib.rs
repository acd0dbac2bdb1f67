//! The interface between protocols and the broker.
//!
//! A protocol is a [`Session`]: bytes and [`Event`]s in, [`Command`]s and bytes out, time as an
//! argument. It opens no socket, reads no clock and knows neither queues nor files, so it is
//! tested in memory, at every split of its input and under virtual time.
//!
//! The rules, which hold for every protocol:
//!
//! - **Every mutating command carries a [`Token`] and gets one [`Event::Done`] with it, after
//!   commit**: when a client is told that something happened, it is on stable storage (or
//!   promised nothing by its own kind: a transient message, an exclusive queue).
//!   [`Token::SILENT`] asks for failures only.
//! - Commands of one session take effect in the order in which they were polled, and so do the
//!   deliveries and completions that they cause. A session need not wait for `Done` before the
//!   next command.
//! - What cannot be done is a result ([`CommandError`]), in broker terms; each protocol says it
//!   in its own words.
//! - A settlement names (queue, sequence, epoch), never the connection.
//! - [`Event::Closed`] is the last event. After it, or once [`Session::is_closed`] is true, the
//!   broker detaches and requeues whatever the session held.
//!
//! What several protocols need is here once:
//!
//! - [`IdleTimer`] and [`HeartbeatTimer`]: who is still alive;
//! - [`TokenCounter`]: tokens for commands;
//! - [`PublishGate`] and [`is_congested`]: when to stop taking publishes, or anything;
//! - [`Unacked`]: deliveries by the tag that the client knows them by;
//! - [`Confirms`]: publishes that the client waits for;
//! - [`Stencil`], [`Stencils`]: headers of the same form as earlier ones;
//! - [`declare`]: what the arguments of declarations mean;
//! - [`jms`]: destinations and subscriptions of JMS clients;
//! - [`typed`]: values of any type as text.

mod backpressure;
mod channel_quota;
mod channel_totals;
mod confirms;
pub mod declare;
mod description;
mod input;
pub mod jms;
mod keep_alive;
mod outbox;
mod session;
mod stencil;
mod tokens;
mod topic_subscriber;
pub mod typed;
mod unacked;
mod url;

pub use backpressure::{OUTBOX_BYTES_MAX, PublishGate, REQUESTS_MAX, is_congested};
pub use channel_quota::{ChannelPermit, ChannelQuota};
pub use channel_totals::{ChannelCounts, ChannelTotals};
pub use confirms::{ConfirmRun, Confirms};
pub use description::{
    ChannelDescription, Description, StreamPublisherDescription, StreamSubscriptionDescription,
    SubscriptionDescription,
};
pub use input::Input;
pub use isthmus_model as model;
pub use isthmus_model::{
    Attach, AttachMode, CloseReason, Command, CommandError, Credentials, Credit, Delivery,
    DetachReason, Event, ManageOp, Note, NotesOf, OpenSession, Publish, PublishException,
    PublishRefusal, Recall, Reply, Secret, Shortage, Token, TopologyChange, TransactOp,
};
pub use keep_alive::{HeartbeatTimer, IdleTimer};
pub use outbox::Outbox;
pub use session::{HANDSHAKE_GRACE, LoginTarget, Session};
pub use stencil::{Stencil, Stencils};
pub use tokens::TokenCounter;
pub use topic_subscriber::TopicSubscriber;
pub use unacked::{Unacked, UnackedTag, push_merged};
pub use url::url_encoded;
