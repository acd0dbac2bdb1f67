//! What a session asks of the broker.

use std::fmt;
use std::sync::Arc;

use crate::advisory::AdvisoryOp;
use crate::jobs::JobOp;
use crate::stream::StreamCommand;
use crate::{
    Attach, Batch, BranchKey, ChangeLeases, ClientProblem, ConsumerId, Credit, DiscardReason,
    Enqueue, Note, NotesOf, OpenSession, Recall, Resolution, SettingKey, Settlement, Table, Take,
    Time, Token, TopologyChange, TransactionId, TwoPhaseOp, WindowId,
};

/// A request of a session. The set is as large as the protocols need together, and no protocol
/// has one of its own.
#[derive(Debug)]
pub enum Command {
    /// Prove who the client is, again if it already has (its secret is about to run out): it
    /// must be the same user. Answer: [`Reply::Authenticated`].
    ///
    /// [`Reply::Authenticated`]: crate::Reply::Authenticated
    Authenticate {
        /// Names the answer.
        token: Token,
        /// The proof.
        credentials: Credentials,
    },
    /// Enter a virtual host, in which every later command acts. Where it is refused, another may be
    /// tried once the answer is there.
    Enter {
        /// Names the answer.
        token: Token,
        /// The virtual host's name.
        vhost: Arc<str>,
    },
    /// Open the persistent session of a client, once in a connection and after [`Command::Enter`].
    OpenSession(OpenSession),
    /// The client says goodbye, which closes its persistent session.
    CloseSession {
        /// Names the answer.
        token: Token,
        /// Another expiry than it was opened with, in milliseconds. One that was opened with 0 stays
        /// at that.
        expiry_ms: Option<u64>,
        /// Whether its will is published as if there had been no goodbye.
        publish_will: bool,
        /// Whether the connection ends with this command. Then its consumers and exclusive queues
        /// go first, so that the client's next connection finds none of them; the answer does not
        /// wait for that.
        is_last: bool,
    },
    /// Note something in the persistent session.
    Note {
        /// Names the answer.
        token: Token,
        /// What, in order.
        notes: Vec<Note>,
        /// If each is about a message of the same transaction: one that is not taken is not noted.
        of: Option<NotesOf>,
        /// To take effect with this transaction only.
        transaction: Option<TransactionId>,
    },
    /// Put copies of what an exchange keeps into a queue.
    Recall(Recall),
    /// Declare, bind, look up or delete.
    Topology {
        /// Names the answer.
        token: Token,
        /// What is asked for.
        change: TopologyChange,
    },
    /// Publish a batch of messages. Answer: [`Reply::Published`].
    ///
    /// [`Reply::Published`]: crate::Reply::Published
    Publish(Publish),
    /// One message that the broker itself answers, at its reply address. The connection serves it,
    /// and answers as for [`Command::Publish`].
    Request(Publish),
    /// Begin to receive.
    Attach(Attach),
    /// Stop receiving. What is checked out stays so.
    Detach {
        /// Names the answer.
        token: Token,
        /// Whom to stop.
        consumer: ConsumerId,
    },
    /// Change a consumer's credit; acts at once and is not answered.
    Credit {
        /// Whose.
        consumer: ConsumerId,
        /// What it has from now on.
        credit: Credit,
    },
    /// Set the size of a window that consumers share; acts at once and is not answered.
    Window {
        /// Which.
        window: WindowId,
        /// Unsettled deliveries at the most; `None` for no limit.
        limit: Option<u32>,
    },
    /// Settle deliveries.
    Settle {
        /// Names the answer, sent once every settlement is durable.
        token: Token,
        /// The deliveries and their outcomes.
        settlements: Vec<Settlement>,
        /// To take effect with this transaction only.
        transaction: Option<TransactionId>,
    },
    /// Add headers to messages that are checked out, before they are requeued or dead-lettered
    /// ([`Annotations::headers`](crate::Annotations::headers)). It is not answered.
    Annotate {
        /// The deliveries; their outcome is not looked at.
        deliveries: Vec<Settlement>,
        /// The headers; they replace earlier ones of the same name.
        headers: Table,
    },
    /// Count messages that the session has discarded. It is not answered.
    Discarded {
        /// Why.
        reason: DiscardReason,
        /// How many.
        count: u32,
    },
    /// Tell operators of a problem with the session's client. It is not answered.
    Report {
        /// The problem.
        problem: ClientProblem,
        /// The topic or filter that it concerns; it may be empty.
        subject: Arc<str>,
    },
    /// Move the deadline of deliveries to consumers. For messages that were taken, there is
    /// [`Command::ChangeLeases`].
    Extend {
        /// Names the answer.
        token: Token,
        /// The deliveries; their outcome is not looked at.
        deliveries: Vec<Settlement>,
        /// The new deadline.
        deadline: Time,
    },
    /// Put messages into one queue, each with a delay or an identity of its own.
    Enqueue(Enqueue),
    /// Take messages for some time.
    Take(Take),
    /// End the wait of a [`Command::Take`]. It is answered, with nothing if it has not taken
    /// anything; this itself is not.
    GiveUp {
        /// The token of the request.
        take: Token,
    },
    /// Delete messages that were taken, give them back, or keep them for longer.
    ChangeLeases(ChangeLeases),
    /// Begin or end a transaction: what was done under it takes effect as one, or not at all.
    Transact {
        /// Names the answer.
        token: Token,
        /// Which transaction.
        transaction: TransactionId,
        /// What to do with it.
        op: TransactOp,
    },
    /// Take a step of a two-phase transaction.
    TwoPhase {
        /// Names the answer.
        token: Token,
        /// Which step.
        op: TwoPhaseOp,
    },
    /// Append to a stream, or ask about it.
    Stream(StreamCommand),
    /// Register a producer, or enqueue advisories. It is not answered.
    Advisory(AdvisoryOp),
    /// Act on a queue as an operator would.
    Manage {
        /// Names the answer.
        token: Token,
        /// What to do.
        op: ManageOp,
    },
}

impl Command {
    /// The token and the messages, if it publishes or appends any.
    #[inline]
    pub fn published(&self) -> Option<(Token, &Arc<Batch>)> {
        match self {
            Command::Publish(Publish { token, batch, .. }) => Some((*token, batch)),
            Command::Stream(StreamCommand { token, op, .. }) => Some((*token, op.appended()?)),
            _ => None,
        }
    }
}

/// Text that must not be logged.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// Proof of who a client is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    /// A name and a password.
    Password {
        /// The user's name.
        user: String,
        /// The password.
        password: Secret,
    },
    /// The client certificate that the connection's TLS has verified (SASL EXTERNAL).
    Certificate,
    /// None: the client acts as the anonymous user of its listener.
    Anonymous,
}

/// Messages to route and store.
#[derive(Debug)]
pub struct Publish {
    /// Names the answer, sent once every queue that keeps it durably has it on stable storage.
    pub token: Token,
    /// The messages.
    pub batch: Arc<Batch>,
    /// To take effect with this transaction only.
    pub transaction: Option<TransactionId>,
    /// Whether each message stands by itself: one that is not allowed is reported as
    /// [`PublishRefusal::Forbidden`](crate::PublishRefusal::Forbidden), and the others are
    /// published. Otherwise the first that is not allowed refuses the command, and what is behind
    /// it is not published; nothing of the transaction takes effect then.
    pub independent: bool,
}

/// What to do with a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactOp {
    /// Start gathering under its id.
    Begin,
    /// Everything gathered takes effect in one log entry; then gathering starts anew.
    /// Answer: [`Reply::Published`](crate::Reply::Published).
    Commit,
    /// Everything gathered is forgotten; then gathering starts anew.
    Rollback,
}

/// What an operator does.
#[derive(Clone, Debug, PartialEq)]
pub enum ManageOp {
    /// Drop every ready message. Answer: [`Reply::Messages`](crate::Reply::Messages).
    Purge {
        /// The queue's name.
        queue: Arc<str>,
    },
    /// Drop every message, also those that somebody has taken or that are not visible yet, and
    /// forget what was remembered of them ([`Identity`](crate::Identity)). Answer:
    /// [`Reply::Messages`](crate::Reply::Messages).
    PurgeAll {
        /// The queue's name.
        queue: Arc<str>,
    },
    /// Let the session's next purge or deletion of a queue keep the messages in the trash.
    UseTrash {
        /// What the session wants to be stored with them.
        record: Table,
    },
    /// Record a creator for the exchanges, queues and bindings that the session creates from now on.
    /// It has no answer.
    DeclareAs {
        /// Whom.
        creator: crate::Creator,
        /// Also for those that it declares again, if their creator is unknown.
        adopts: bool,
    },
    /// Capture messages for the trash, or act on one of its items.
    Trash(crate::trash::TrashOp),
    /// Prepare [`parking_queue`](crate::internal::parking_queue) for messages that a service has given
    /// up on. Answer: [`Reply::Queue`](crate::Reply::Queue), or [`Reply::Ok`](crate::Reply::Ok) if a
    /// policy asks for discarding them.
    OpenParking {
        /// The queue to which they belong, and to which a redrive returns them.
        queue: Arc<str>,
    },
    /// Put messages into another queue: all of them, or none. Answer:
    /// [`Reply::Messages`](crate::Reply::Messages), how many.
    Transfer(Transfer),
    /// Give a setting a value, or none.
    Set {
        /// Which.
        key: SettingKey,
        /// Its value; `None` removes it, whether it is there or not.
        value: Option<Arc<Table>>,
    },
    /// Acknowledge rows of the record of losses, as far as they had counted under these IDs.
    AcknowledgeLosses(Vec<crate::loss::LossId>),
    /// Create a virtual host; it may exist.
    DeclareVhost {
        /// Its name.
        name: Arc<str>,
    },
    /// Delete a virtual host with everything in it and close the connections that use it; one
    /// that does not exist counts as deleted.
    DeleteVhost {
        /// Its name.
        name: Arc<str>,
    },
    /// Complete a two-phase transaction in place of its coordinator.
    Resolve {
        /// Which.
        branch: BranchKey,
        /// How.
        resolution: Resolution,
    },
    /// List, copy or remove scheduled messages.
    Jobs {
        /// Their virtual host.
        vhost: Arc<str>,
        /// What to do.
        op: JobOp,
    },
    /// End the persistent session of a client, whoever has it open.
    EndSession {
        /// Its virtual host.
        vhost: Arc<str>,
        /// The client's identifier.
        client: Arc<str>,
    },
    /// Give the persistent session of an offline client to another user.
    SetSessionOwner {
        /// Its virtual host.
        vhost: Arc<str>,
        /// The client's identifier.
        client: Arc<str>,
        /// The new owner.
        user: Arc<str>,
    },
}

/// Messages for another queue. They stay as their publisher sent them. Where one returns to a queue
/// in which it died, it has the exchange and the routing key again with which it had come there.
#[derive(Clone, Debug, PartialEq)]
pub struct Transfer {
    /// The queue that they are in.
    pub from: Arc<str>,
    /// The queue that gets them.
    pub to: Arc<str>,
    /// Which messages; their outcome is not looked at.
    pub messages: Vec<Settlement>,
    /// Whether they stay in their queue as well. If not, they must be checked out, and those that are
    /// not any more are left out.
    pub copies: bool,
    /// Whether they are dead letters that get another attempt. This sets
    /// [`Annotations::redriven_at`](crate::Annotations::redriven_at).
    pub redrives: bool,
}
