//! The connections between the nodes of a cluster.
//!
//! # For the embedder
//!
//! Both directions share a [`Local`]: the identity of this node ([`Directory`]), TLS and join token
//! ([`Security`]), limits ([`PeerOptions`]) and a source of nonces ([`Random`]). A [`Dialer`] makes
//! connections, and a [`Network`] uses it to connect openraft to the other members. A
//! [`PeerServer`] serves accepted connections: it passes consensus messages to openraft
//! ([`PeerServer::set_raft`]) and everything else to a [`Handler`]. Sockets are behind the traits
//! [`Dial`] and [`Listen`], which [`TcpDial`] and [`TcpListen`] implement for TCP.
//!
//! Without [`PeerTls`] the connections are not encrypted; the embedder allows that only on
//! loopback.
//!
//! # The protocol
//!
//! All numbers are little-endian. A connection serves one [`Purpose`], begins with a handshake, and
//! carries frames after it.
//!
//! ## Handshake
//!
//! With TLS, its handshake comes first (version 1.3, certificates on both sides). Then both sides
//! send messages of this form, which is the same in every version of the protocol:
//!
//! ```text
//! 8   "ISTHPEER"
//! u8  kind: 1 hello, 2 challenge, 3 proof, 4 welcome, 5 refused
//! u16 length of the body that follows, at most 1024
//! ```
//!
//! A later version may add fields to the end of a message; receivers ignore unknown ones.
//!
//! ```text
//! dialler   1 hello      u16 u16 protocol versions, first and last; u16 u16 log formats, first and
//!                        last; u8 purpose; identity; u64 member that is dialled, 0 for any;
//!                        32 nonce; ack report
//! acceptor  2 challenge  u16 protocol version and u16 log format for this connection, the highest
//!                        that both know; identity; u8 flags, bit 0: I have a join token; 32 nonce;
//!                        ack report
//! dialler   3 proof      32 HMAC-SHA256, or zeros without a join token
//! acceptor  4 welcome    32 HMAC-SHA256, or zeros
//!        or 5 refused    u16 code, see RefusalCode; u16 length, the reason in UTF-8
//! ```
//!
//! An identity is `16` cluster id, `u64` member id, `u16` node number; zeros for fields that the
//! sender does not have yet.
//!
//! An ack report tells the receiver which entries it had, so that it notices if its disk lost them.
//! It is two positions in the log: the last entry that the receiver acknowledged to the sender, and
//! the last one that the sender acknowledged to the receiver.
//!
//! A refusal may also replace the challenge. The key of the HMAC is the join token. Its message is
//! `isthmus peer dialler` or `isthmus peer acceptor`, followed by the hello and the challenge as
//! sent. So it covers both nonces, both identities and the versions. The dialler proves first:
//! somebody without the token gets nothing from which the token could be guessed. Both ends check
//! the identity of the other, the acceptor after the proof. An acceptor with two tokens responds with
//! the one that the dialler used.
//!
//! ## Frames
//!
//! ```text
//! u32 length of all that follows, checked against the limit of the kind
//! u8  kind
//! u64 request id, repeated in the answer; 0 in a failure that answers no request
//! ```
//!
//! ```text
//! purpose    kind                     limit     body
//! raft        1 append                1032 MiB  u8 flags, bit 0: begins a run; vote; position before;
//!                                               committed position; u32 entries; each: u64 term,
//!                                               u64 index, u8 kind, u32 length, payload
//!             2 appended              256       u8 0, matching position | u8 1, conflicting position |
//!                                               u8 2, the vote that is higher
//!             3 vote, 5 pre-vote      256       vote; last position; u8 1 in a transfer of leadership
//!             4 voted, 6 pre-voted    256       vote; u8 granted; last position
//!             7 transfer              256       vote; u64 to; last position
//!             8 transferred           256       u8 0 | u8 1, vote expected, vote found |
//!                                               u8 2, position expected, position found
//! snapshot    9 begin                 1 MiB     vote; last position; position of the membership;
//!                                               u32 length, the membership as in the log
//!            20 inventory             16 MiB    what the receiver has; answers begin
//!            10 data                  1 MiB     bytes of the snapshot
//!            11 end                   0
//!            12 abort                 4 KiB     the reason in UTF-8
//!            13 installed             256       vote
//!            14 at work               0         keepalive while the receiver is busy
//!            21 request               0         replaces begin: the dialler wants to receive
//!            22 offer                 256       last position; followed by inventory, data and end
//! control    15 request               1 MiB     opaque
//!            16 answer                1 MiB     opaque
//! client     17 header                64 KiB    see ClientHeader
//!            18 accepted              0         followed by the client's bytes without frames
//! all        19 failed                4 KiB     the reason in UTF-8; the connection ends
//! ```
//!
//! A position is `u64` term, `u64` index, counted from 1; index 0 is before the first entry. A vote
//! is `u64` term, `u64` member voted for, `u8` 1 if a quorum granted it (in a pre-voted frame: if
//! the sender leads). The kind and payload of an entry are those in the log, see
//! [`EntryKind`](crate::raft::EntryKind).
//!
//! Appends are pipelined: the sender does not wait for each answer, and answers come in order. A
//! *run* of appends ends with the first answer that is not 0. The receiver ignores further appends
//! until one begins a new run. A connection carries one run or one other request at a time; the
//! dialler opens more connections as needed. So heartbeats and votes never wait behind entries.
//!
//! A connection for clients is a *tunnel*: HTTP/2 follows the handshake. Each client is a `POST` with
//! status 200, whose two bodies carry the frames of the purpose `client`, and then the client's bytes.

mod addresses;
mod append;
mod client;
mod conn;
mod connect_probe;
mod control;
mod dial;
mod divergence;
mod fitness;
mod forwarding;
mod frame;
#[doc(hidden)]
pub mod fuzzing;
mod handshake;
mod health;
mod identity;
mod last_contact;
mod mtu_probe;
mod network;
mod node_report;
mod options;
mod pending_handshakes;
mod pool;
mod pre_vote;
mod preface;
mod prefixed_stream;
mod prior_acks;
mod relay;
mod replica;
mod resolver;
mod rpc;
mod serve_raft;
mod server;
mod snapshot;
mod space;
mod succession;
mod tcp;
mod tls;
mod tunnel;
mod wire;

pub use self::{
    addresses::Addresses,
    client::{ClientHeader, ClientStream},
    dial::{BoxedStream, Dial, Dialer, Listen, PeerStream},
    divergence::Divergence,
    fitness::{Fitness, Problem, Progress},
    forwarding::{Forwarding, ForwardingStats},
    handshake::{PeerError, Random},
    health::{Condition, Health, PeerHealth},
    identity::{ClusterId, Directory, Identity, MemberId},
    network::{Link, Network},
    node_report::{Expiry, NodeReport},
    options::{Local, PeerOptions, Security, Token, Versions},
    preface::{Purpose, Refusal, RefusalCode},
    prefixed_stream::PrefixedStream,
    relay::relay,
    server::{Handler, PeerServer, Runtimes},
    snapshot::SnapshotMeta,
    space::Allowance,
    succession::Succession,
    tcp::{TcpDial, TcpListen},
    tls::{PeerTls, TlsError},
    tunnel::{StreamStatus, TunnelHealth},
};
pub(crate) use self::{last_contact::LastContact, replica::Cutoff};
