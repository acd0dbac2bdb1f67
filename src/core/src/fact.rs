//! The contents of the log: facts (state changes), grouped into entries.

mod format;

use std::ops::Range;
use std::sync::Arc;

use isthmus_model::{
    Annotations, Batch, BindingDef, BranchKey, Calendar, Creator, ExchangeDef, IdSalt, QueueDef,
    QueueId, Sequence, SettingKey, Table, Time, TopologyObject,
};

use crate::answers::Answer;
use crate::branches::Branch;
use crate::clients::{ClientChange, ClientKey};
use crate::dedup::{DedupKey, DedupScope};
use crate::fan_out::{FanOut, FanOutId};
use crate::leases::Lease;
use crate::paging::{CopiedRun, IndexRef, Over, Page, PageKey};
use crate::stream::StreamChange;

/// One log entry's contents: atomic, the facts in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogEntry {
    /// Log time: never goes back from one entry to the next.
    pub time: Time,
    /// What happened.
    pub facts: Vec<Fact>,
}

/// The position of an entry among those of its leader.
///
/// Several leaders write one log, and each may lose some of its proposals. An entry counts only if it
/// belongs to the current term and directly follows the term's latest entry, because its leader decided
/// it on top of that one. All other entries are void, on every replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPosition {
    /// The term, which began with a [`Fact::Term`].
    pub term: u64,
    /// The entry's number within the term; the one that begins it has 0.
    pub number: u64,
}

/// The members of the cluster as of a log entry, encoded by the consensus module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The index of that entry.
    pub index: u64,
    /// The consensus term of that entry.
    pub term: u64,
    /// The encoded members.
    pub members: Arc<[u8]>,
}

/// One change. Facts state what was decided, so that applying them needs no decision: it routes
/// nothing, compares no clocks and selects no message.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// A leader's term begins: every unsettled message may have been delivered before.
    Term(u64),
    /// The relation of log time to Unix time has changed.
    Calendar(Arc<Calendar>),
    /// Messages that enter a queue from now on have this salt.
    Salt(IdSalt),
    /// The salt of a queue's older messages, in a checkpoint, in ascending order of `end`.
    EarlierSalt {
        /// The queue.
        queue: QueueId,
        /// The first sequence that has a later salt.
        end: Sequence,
        /// The salt.
        salt: IdSalt,
    },
    /// A virtual host was declared.
    DeclareVhost(Arc<str>),
    /// An exchange was declared.
    DeclareExchange {
        /// Its virtual host.
        vhost: Arc<str>,
        /// The exchange.
        def: ExchangeDef,
    },
    /// An exchange was deleted, with its bindings.
    DeleteExchange {
        /// Its virtual host.
        vhost: Arc<str>,
        /// Its name.
        name: Arc<str>,
    },
    /// A durable queue was declared, or a handover has stored a non-durable one.
    DeclareQueue {
        /// Its virtual host.
        vhost: Arc<str>,
        /// Its id.
        id: QueueId,
        /// The queue.
        def: Arc<QueueDef>,
    },
    /// A queue was deleted, with its bindings and messages.
    DeleteQueue {
        /// Which.
        id: QueueId,
    },
    /// Who has created an exchange, a queue or a binding. Without this fact it is a client, or
    /// unknown if the declaration was logged before format 7.
    Creator {
        /// Its virtual host.
        vhost: Arc<str>,
        /// The object.
        object: Box<TopologyObject>,
        /// Its creator.
        creator: Creator,
    },
    /// A binding between durable ends was made.
    Bind {
        /// Its virtual host.
        vhost: Arc<str>,
        /// The binding.
        def: BindingDef,
    },
    /// A binding was removed.
    Unbind {
        /// Its virtual host.
        vhost: Arc<str>,
        /// The binding.
        def: BindingDef,
    },
    /// Messages were enqueued.
    Enqueue {
        /// The messages.
        batch: Arc<Batch>,
        /// Which of them went where.
        placements: Vec<Placement>,
        /// What the broker writes beside them: a transient message can be dead-lettered to a durable
        /// queue.
        annotations: Option<Arc<Annotations>>,
    },
    /// Messages were published to many queues. If the leader fails, the next one places the
    /// remaining copies.
    FanOut(Arc<FanOut>),
    /// Some targets of a fan-out are done.
    Place {
        /// The fan-out.
        id: FanOutId,
        /// The indexes of the targets.
        targets: Range<u32>,
        /// Those of their copies that are stored.
        placements: Vec<Placement>,
    },
    /// Messages whose bodies an earlier [`Fact::Restore`] of the same checkpoint or page file has.
    Copy(Box<CopiedRun>),
    /// Messages left a queue for good: accepted, expired, dropped, purged.
    Settle {
        /// The queue.
        queue: QueueId,
        /// The first sequence.
        first: Sequence,
        /// How many; those that are gone already do not matter.
        len: u64,
    },
    /// Deliveries failed: the count of each message goes up by one.
    Count {
        /// The queue.
        queue: QueueId,
        /// The first sequence.
        first: Sequence,
        /// How many.
        len: u64,
    },
    /// A message was moved to other queues (dead-lettered). Nothing happens if it is gone.
    Move {
        /// The queue that it was in.
        queue: QueueId,
        /// Its sequence there.
        sequence: Sequence,
        /// The queues that it is in now, with its sequences there.
        to: Vec<(QueueId, Sequence)>,
        /// What the broker writes beside it from now on.
        annotations: Arc<Annotations>,
    },
    /// A stream that has never had a message gets all that another has, with the same offsets.
    CopyStream {
        /// The original.
        from: QueueId,
        /// The copy: an item of the trash, or the stream that an item is restored to.
        to: QueueId,
    },
    /// Messages were moved to the trash or back, with their sequences and without their failed
    /// deliveries.
    Trash {
        /// The queue that they were in.
        queue: QueueId,
        /// The first sequence.
        first: Sequence,
        /// How many; those that are gone already do not matter.
        len: u64,
        /// The queue that keeps them. If that is gone, they are deleted.
        to: QueueId,
    },
    /// A queue's numbers, in a checkpoint.
    QueueState {
        /// Which queue.
        id: QueueId,
        /// The sequence that the next message gets at least.
        next: Sequence,
        /// Messages below may have been delivered before.
        redelivered_below: Sequence,
    },
    /// Messages of a queue, in a checkpoint, with their bodies.
    Restore {
        /// The queue.
        queue: QueueId,
        /// Its sequence.
        first: Sequence,
        /// The messages.
        batch: Arc<Batch>,
        /// When they came.
        enqueued_at: Time,
        /// Deliveries known to have failed.
        delivery_count: u32,
        /// What is written beside them.
        annotations: Option<Arc<Annotations>>,
    },
    /// Transient messages are stored for the next leader, or in the trash. They may lie between
    /// stored ones.
    Promote {
        /// The messages.
        batch: Arc<Batch>,
        /// Where they are.
        placements: Vec<Placement>,
        /// When they arrived.
        enqueued_at: Time,
        /// Deliveries known to have failed.
        delivery_count: u32,
        /// What is written beside them.
        annotations: Option<Arc<Annotations>>,
    },
    /// The leader delivers only the messages below a sequence, until a later watermark is committed.
    Watermark {
        /// The queue.
        queue: QueueId,
        /// [`Sequence::MAX`] removes the limit.
        below: Sequence,
    },
    /// A virtual host was deleted, with everything in it.
    DeleteVhost(Arc<str>),
    /// A deletion that takes several entries has begun. If the leader fails, the next one finishes
    /// it.
    Deleting {
        /// The virtual host.
        vhost: Arc<str>,
        /// The exchange; `None` if the whole virtual host is deleted.
        exchange: Option<Arc<str>>,
    },
    /// A setting was set or removed.
    Setting {
        /// Which.
        key: SettingKey,
        /// Its value; `None` if it was removed.
        value: Option<Arc<Table>>,
    },
    /// Deduplication keys are remembered in this order, each until a log time.
    Remember {
        /// By whom.
        window: DedupScope,
        /// The keys.
        keys: Vec<(DedupKey, Time)>,
    },
    /// Deduplication keys are forgotten.
    Forget {
        /// By whom.
        window: DedupScope,
        /// The keys.
        keys: Vec<DedupKey>,
    },
    /// The next queue's id is at least this, in a checkpoint: ids are never reused.
    NextQueue(QueueId),
    /// Messages of a queue whose bodies are in the log still, in a checkpoint.
    Logged {
        /// The queue.
        queue: QueueId,
        /// The first sequence.
        first: Sequence,
        /// How many.
        len: u32,
        /// When they came.
        enqueued_at: Time,
        /// Deliveries known to have failed.
        delivery_count: u32,
        /// What is written beside them.
        annotations: Option<Arc<Annotations>>,
        /// The log entry that has them.
        logged_at: u64,
    },
    /// A page that later facts of the same checkpoint refer to.
    Page(Arc<Page>),
    /// The pages of a file, in a checkpoint. Its reader replaces this fact
    /// ([`IndexRef::resolve`]).
    PageIndex(IndexRef),
    /// Messages of a queue that are in a page, in a checkpoint.
    Paged {
        /// The queue.
        queue: QueueId,
        /// The first sequence.
        first: Sequence,
        /// How many sequences.
        len: u32,
        /// The page.
        page: PageKey,
        /// The position of the first message in the page.
        position: u32,
        /// What the page does not know of them.
        over: Option<Arc<Over>>,
        /// Positions of the page whose messages are gone, a bit each.
        gone: Option<Box<[u64]>>,
    },
    /// The members of the cluster have changed.
    Members(Arc<Members>),
    /// A member of the cluster reads entries up to this format.
    Reads {
        /// The member.
        member: u64,
        /// The newest format that it reads.
        format: u32,
    },
    /// From here on the log is in a later format: entries may have the facts that came with it.
    Format {
        /// The format.
        format: u32,
        /// The log entry that made those the members who all read it. If they have changed since,
        /// nothing happens, and older releases can read the fact. They refuse it with `None`: for a
        /// node that is alone, in checkpoints, and after the format has begun.
        members_since: Option<u64>,
    },
    /// Messages are not visible before some time. It replaces the lease that they had.
    Lease {
        /// The queue.
        queue: QueueId,
        /// The first sequence.
        first: Sequence,
        /// How many.
        len: u64,
        /// Until when, and who has taken them.
        lease: Lease,
    },
    /// Messages are visible again, as far as they had a lease.
    EndLease {
        /// The queue.
        queue: QueueId,
        /// The first sequence.
        first: Sequence,
        /// How many.
        len: u64,
    },
    /// Messages were taken for the first time. That is remembered until they leave the queue.
    FirstTaken {
        /// The queue.
        queue: QueueId,
        /// The first sequence.
        first: Sequence,
        /// How many.
        len: u64,
        /// When, in log time.
        at: Time,
    },
    /// As [`Fact::Move`], for a message that goes on with its time and its failed deliveries.
    MoveOn {
        /// The queue that it was in.
        queue: QueueId,
        /// Its sequence there.
        sequence: Sequence,
        /// The queues that it is in now, with its sequences there.
        to: Vec<(QueueId, Sequence)>,
        /// What the broker writes beside it from now on.
        annotations: Arc<Annotations>,
        /// When it came, in log time.
        enqueued_at: Time,
        /// Deliveries known to have failed.
        delivery_count: u32,
    },
    /// A queue's attributes, which replace those that it had. Unlike its definition they may change.
    QueueAttributes {
        /// Which queue.
        id: QueueId,
        /// The attributes.
        attributes: Arc<Table>,
    },
    /// Messages were answered, and equal ones get the same answers.
    RememberAnswers {
        /// The exchange or queue that notices them.
        of: DedupScope,
        /// The answers by the messages' keys.
        answers: Vec<(DedupKey, Answer)>,
    },
    /// Answers are not given any more.
    ForgetAnswers {
        /// Whose.
        of: DedupScope,
        /// Those that end by this time.
        until: Time,
    },
    /// Messages have other annotations from now on.
    Annotate {
        /// Which: the queue, the first sequence, how many.
        runs: Vec<(QueueId, Sequence, u64)>,
        /// What the broker writes beside them.
        annotations: Arc<Annotations>,
        /// When they came, for a replica that has them in a page; `None` if they came with this entry.
        enqueued_at: Option<Time>,
    },
    /// A branch of a two-phase transaction was stored or removed. What that does to queues is in other
    /// facts of the same entry.
    Branch {
        /// Which.
        key: BranchKey,
        /// The branch; `None` if it was removed.
        branch: Option<Arc<Branch>>,
    },
    /// A stream has changed.
    Stream {
        /// The stream.
        queue: QueueId,
        /// The change.
        change: Box<StreamChange>,
    },
    /// The number of the term's latest entry, in a checkpoint.
    EntryNumber(u64),
    /// A persistent session has changed.
    Client {
        /// Whose it is.
        key: ClientKey,
        /// The change.
        change: ClientChange,
    },
    /// A topic exchange retains a message as the latest of its routing key.
    Retain {
        /// The exchange's virtual host.
        vhost: Arc<str>,
        /// Its name.
        exchange: Arc<str>,
        /// The routing key.
        key: Arc<str>,
        /// The message alone.
        batch: Arc<Batch>,
        /// If the message is also in the [`Fact::Enqueue`] before this fact, its record there. It is
        /// not written again then.
        record: Option<u32>,
        /// When it came, in log time.
        since: Time,
        /// What is written beside it.
        annotations: Option<Arc<Annotations>>,
        /// The [mark](isthmus_model::publisher::PublishedBy::mark) of its publisher.
        publisher: Option<Arc<str>>,
    },
    /// The retained message of a routing key was removed.
    RemoveRetained {
        /// The exchange's virtual host.
        vhost: Arc<str>,
        /// Its name.
        exchange: Arc<str>,
        /// The routing key.
        key: Arc<str>,
    },
    /// A retained message was enqueued for a new subscriber. Its body is not written again.
    Recall(Box<Recalled>),
}

/// A queue's reference to a retained message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recalled {
    /// The exchange's virtual host.
    pub vhost: Arc<str>,
    /// Its name.
    pub exchange: Arc<str>,
    /// The routing key.
    pub key: Arc<str>,
    /// When the message was retained, so that a salvage does not take an older one for it.
    pub since: Time,
    /// The queue.
    pub queue: QueueId,
    /// The message's sequence there.
    pub sequence: Sequence,
}

/// Consecutive records of a batch that were enqueued in one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The queue.
    pub queue: QueueId,
    /// The first message's sequence there.
    pub first: Sequence,
    /// The first record.
    pub record: u32,
    /// How many.
    pub len: u32,
}

impl Placement {
    pub(crate) fn has_same_messages(&self, other: &Placement) -> bool {
        (self.record, self.len) == (other.record, other.len)
    }
}
