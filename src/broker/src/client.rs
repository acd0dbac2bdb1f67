//! Clients within the process: sessions without a socket, for the management API, bridges and
//! protocols whose requests are single calls.
//!
//! A client sends commands ([`Client::ask`]), publishes ([`Client::publish`]), consumes
//! ([`Client::consume`], [`Client::receive`]) and settles ([`Client::settle`]). It can also receive
//! messages under leases that outlive it ([`Client::take`]). A client opened for a user
//! ([`Broker::connect`]) has that user's permissions and limits, and is listed as a connection.
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use isthmus_broker::{Broker, Consume, ConsumerEnd, Peer, User};
//! use isthmus_contract::CommandError;
//! use isthmus_model::Outcome;
//!
//! /// Hands what comes into the queue `orders` to `forward`, for as long as the broker runs.
//! async fn bridge(
//!     broker: Broker,
//!     user: Arc<dyn User>,
//!     mut forward: impl FnMut(&[u8]),
//! ) -> Result<(), CommandError> {
//!     let own_address = Peer::plain(([127, 0, 0, 1], 0).into());
//!     loop {
//!         // In a cluster, only the node that leads serves clients.
//!         if broker.leads().wait_for(|leads| *leads).await.is_err() {
//!             return Ok(());
//!         }
//!         let user = Arc::clone(&user);
//!         let client = broker.connect(user, "/", own_address.clone(), "bridge").await?;
//!         let mut orders = client.consume("orders", Consume::default()).await?;
//!         loop {
//!             match orders.next_up_to(100).await {
//!                 Ok(messages) => {
//!                     messages.iter().for_each(|message| forward(message.body()));
//!                     client.settle(messages.iter().map(|m| m.settled(Outcome::Accept))).await?;
//!                 }
//!                 // What was not settled is delivered again by the next leader.
//!                 Err(ConsumerEnd::NotLeader) => break,
//!                 Err(end) => return Err(end.into()),
//!             }
//!         }
//!     }
//! }
//! ```
//!
//! [`Broker::connect`]: crate::Broker::connect

mod consumer;
mod definitions;
mod inbox;
mod leased;
mod message;
mod notes;
mod session;
mod streams;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use isthmus_contract::{Command, Description, ManageOp, Publish};
use isthmus_model::{
    Attach, AttachMode, Batch, CommandError, Credit, PublishException, Reply, SessionId,
    SettingKey, Settlement, SharedFilter, Shortage, Table, Time, Token, Transfer,
};

pub use self::consumer::{Consumer, ConsumerEnd};
pub use self::inbox::Answer;
pub use self::message::Message;
use self::session::ClientSession;
pub(crate) use self::session::{Opening, Principal};
use crate::changes::Author;
use crate::clock::monotonic;
use crate::connection::Common;

/// An in-process session without a socket. Clones share the session.
///
/// Requests take effect in the order in which they are made. When the last clone and the last
/// [`Consumer`] are dropped, the session ends: whatever messages it holds go back to their queues.
#[derive(Clone)]
pub struct Client(Arc<ClientSession>);

/// How a [`Consumer`] takes messages.
#[derive(Clone, Debug)]
pub struct Consume {
    /// Messages that it may have without having settled them.
    pub credit: u32,
    /// Whether it settles what it gets.
    pub mode: AttachMode,
    /// How long it may hold a message before that goes back to its queue; `None` for no limit.
    pub lease: Option<Duration>,
    /// Whether nobody else may consume from the queue meanwhile.
    pub exclusive: bool,
    /// Which messages it wants; `None` for all.
    pub filter: Option<SharedFilter>,
    /// The name under which operators see it.
    pub tag: Arc<str>,
    /// Options such as `x-priority`.
    pub arguments: Table,
}

impl Default for Consume {
    fn default() -> Consume {
        Consume {
            credit: 200,
            mode: AttachMode::Consume,
            lease: None,
            exclusive: false,
            filter: None,
            tag: Arc::from(""),
            arguments: Table::default(),
        }
    }
}

/// What a single [`Client::receive`] takes.
#[derive(Clone, Copy, Debug)]
pub struct Receive {
    /// Messages at the most.
    pub max: u32,
    /// How long to wait for the first message.
    pub wait: Duration,
    /// Whether the messages are settled later, are settled at once, or are only looked at.
    pub mode: AttachMode,
    /// How long they may be held before they go back to their queue; `None` for no limit.
    pub lease: Option<Duration>,
}

impl Client {
    pub(crate) async fn open(
        common: Arc<Common>,
        id: SessionId,
        opening: Opening,
    ) -> Result<Client, CommandError> {
        ClientSession::open(common, id, opening).await.map(Client)
    }

    /// The id of its session, which owns its exclusive queues.
    pub fn id(&self) -> SessionId {
        self.0.id
    }

    /// Says on whose behalf this client changes definitions, where it was not opened for a user.
    pub fn act_for(&self, author: Author) {
        self.0.act_for(author);
    }

    /// Sets what operators see of a client that was opened for a user.
    pub fn describe(&self, description: Description) {
        if let Some(connection) = self.0.connection() {
            connection.set_description(description);
        }
    }

    /// Adds to the bytes that operators see for a client that was opened for a user.
    pub fn count_bytes(&self, received: u64, sent: u64) {
        if let Some(connection) = self.0.connection() {
            connection.traffic.received.fetch_add(received, Ordering::Relaxed);
            connection.traffic.sent.fetch_add(sent, Ordering::Relaxed);
        }
    }

    /// Whether the broker has ended the session, so that every request is refused: an operator has
    /// closed it, its virtual host was deleted, or this node does not lead any more.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// What the node or the virtual host is short of. While that is anything, [`Client::publish`] waits.
    pub fn shortage(&self) -> Shortage {
        self.0.shortage()
    }

    /// Asks, and waits for the answer.
    ///
    /// # Errors
    /// What the broker refuses. After [`CommandError::NotLeader`] it is not known whether the
    /// request was carried out.
    pub async fn ask(&self, command: impl FnOnce(Token) -> Command) -> Result<Reply, CommandError> {
        self.0.request(0, command).await
    }

    /// Stores a setting, or removes it. Only [`Broker::operator`] may.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn set(&self, key: SettingKey, value: Option<Table>) -> Result<(), CommandError> {
        let op = ManageOp::Set { key, value: value.map(Arc::new) };
        self.ask(|token| Command::Manage { token, op }).await.map(drop)
    }

    /// Asks for many things at once, which take effect in this order, and waits for all answers. That
    /// is cheaper than to ask for each by itself: they share a turn of the broker and a sync of the log.
    /// So that others do not wait too long, it should be no more than some hundreds.
    ///
    /// # Errors
    /// If the session is over. What the broker refuses is among the answers.
    pub async fn ask_all<C: FnOnce(Token) -> Command>(
        &self,
        commands: impl IntoIterator<Item = C>,
    ) -> Result<Vec<Result<Reply, CommandError>>, CommandError> {
        self.0.request_all(commands).await
    }

    /// Publishes messages and waits until every queue that keeps them durably has them on stable
    /// storage. Returns those that were not taken.
    ///
    /// It waits first for as long as a connection would not be read: while the node is short of
    /// memory or disk, at the storage quota, while the user's rate is used up, and while too much that
    /// this client has published is unanswered.
    ///
    /// # Errors
    /// What the broker refuses. After [`CommandError::NotLeader`] it is not known whether the
    /// messages were published.
    pub async fn publish(&self, batch: Arc<Batch>) -> Result<Vec<PublishException>, CommandError> {
        self.0.wait_to_publish(&batch).await?;
        self.publish_now(batch).await
    }

    /// As [`Client::publish`], for messages that leave a queue of the same virtual host. They do not
    /// wait for its storage quota, because that would keep the queue from draining.
    ///
    /// # Errors
    /// As [`Client::publish`].
    pub async fn republish(
        &self,
        batch: Arc<Batch>,
    ) -> Result<Vec<PublishException>, CommandError> {
        self.0.wait_while(&batch, |shortage| shortage.without_quota().is_any()).await?;
        self.publish_now(batch).await
    }

    /// As [`Client::publish`] for each of `batches`, in order and with one sync of the log.
    ///
    /// # Errors
    /// As [`Client::publish`].
    pub async fn publish_all(
        &self,
        batches: &[Arc<Batch>],
    ) -> Result<Vec<Vec<PublishException>>, CommandError> {
        let mut answers = Vec::with_capacity(batches.len());
        for batch in batches {
            self.0.wait_to_publish(batch).await?;
            let (bytes, batch) = (batch.chunk.len() as u64, Arc::clone(batch));
            let publish = |token| {
                Command::Publish(Publish { token, batch, transaction: None, independent: true })
            };
            answers.push(self.0.begin(bytes, publish).await?.1);
        }
        let mut refused = Vec::with_capacity(answers.len());
        for answer in answers {
            refused.push(match answer.await? {
                Reply::Published { exceptions } => exceptions,
                _ => Vec::new(),
            });
        }
        Ok(refused)
    }

    /// As [`Client::publish`], for callers that ask their client to retry instead of waiting.
    ///
    /// # Errors
    /// As [`Client::publish`]; [`CommandError::Limit`] where that would wait first.
    pub async fn try_publish(
        &self,
        batch: Arc<Batch>,
    ) -> Result<Vec<PublishException>, CommandError> {
        self.0.try_to_publish(&batch)?;
        self.publish_now(batch).await
    }

    /// Counts `batch` against the user's rates, for a publish that follows by [`Client::ask`].
    ///
    /// # Errors
    /// [`CommandError::Limit`] where [`Client::publish`] would wait.
    pub fn admit(&self, batch: &Batch) -> Result<(), CommandError> {
        self.0.try_to_publish(batch)
    }

    async fn publish_now(&self, batch: Arc<Batch>) -> Result<Vec<PublishException>, CommandError> {
        let bytes = batch.chunk.len() as u64;
        let publish = |token| {
            Command::Publish(Publish { token, batch, transaction: None, independent: true })
        };
        match self.0.request(bytes, publish).await? {
            Reply::Published { exceptions } => Ok(exceptions),
            _ => Ok(Vec::new()),
        }
    }

    /// Begins to consume from `queue`.
    ///
    /// # Errors
    /// What the broker refuses.
    pub async fn consume(&self, queue: &str, how: Consume) -> Result<Consumer, CommandError> {
        let credit = Credit::Window { limit: Some(how.credit), shared: None };
        self.attach(queue, how, credit, false).await
    }

    /// Takes messages from `queue` once: as soon as there are any, those that are there, and none
    /// if none come in time. They stay with this client until they are settled, by whichever
    /// client, or this one is dropped.
    ///
    /// With a [`wait`](Receive::wait) it counts as a consumer of the queue for that time; without
    /// one it takes what is there past all consumers, as AMQP's `basic.get` does.
    ///
    /// # Errors
    /// What the broker refuses.
    pub async fn receive(&self, queue: &str, what: Receive) -> Result<Vec<Message>, CommandError> {
        let Receive { max, wait, mode, lease } = what;
        let takes_now = wait.is_zero();
        // A queue looks through all consumers that drain whenever it is served: those that wait, of
        // whom there may be many, keep the time themselves.
        let deadline = if takes_now { Time(0) } else { Time::NEVER };
        let credit = Credit::Explicit { credit: max, drain: takes_now, deadline };
        let how = Consume { mode, lease, tag: Arc::from("receive"), ..Consume::default() };
        // The futures before and after the wait are boxed, so that waiting takes little memory.
        let mut consumer = Box::pin(self.attach(queue, how, credit, takes_now)).await?;
        if takes_now {
            consumer.ready().await?;
        } else if let Ok(ready) = tokio::time::timeout(wait, consumer.ready()).await {
            ready?;
        }
        Box::pin(consumer.cancel()).await
    }

    /// Looks through what is in `queue` now for what `filter` wants, `max` messages at the most. They
    /// come by [`Consumer::next_if_any`]. It goes past all consumers and counts as none.
    ///
    /// # Errors
    /// What the broker refuses.
    pub async fn look(
        &self,
        queue: &str,
        mode: AttachMode,
        max: u32,
        filter: SharedFilter,
    ) -> Result<Consumer, CommandError> {
        let credit = Credit::Explicit { credit: max, drain: true, deadline: Time(0) };
        let how = Consume { mode, filter: Some(filter), tag: "look".into(), ..Consume::default() };
        self.attach(queue, how, credit, true).await
    }

    /// Lets this session use `queue` without a permission. The caller has checked the user's right to it.
    pub fn grant_queue(&self, queue: &str) {
        self.0.grant_queue(queue);
    }

    /// Browses as [`Client::look`] does, including unacknowledged, leased and delayed messages. It
    /// advances only during [`Consumer::search_next`].
    ///
    /// # Errors
    /// What the broker refuses.
    pub async fn search(
        &self,
        queue: &str,
        filter: SharedFilter,
    ) -> Result<Consumer, CommandError> {
        let credit = Credit::Explicit { credit: 0, drain: false, deadline: Time(0) };
        let mut how =
            Consume { mode: AttachMode::Browse, filter: Some(filter), ..Consume::default() };
        how.arguments.0.push((isthmus_core::SEARCHES.to_owned(), isthmus_model::Value::Bool(true)));
        self.attach(queue, how, credit, true).await
    }

    /// Puts messages of the queue `from` into the queue `to`: all of them, or none. They must be
    /// with this broker's clients ([`AttachMode::Consume`]), unless it `copies` them. Returns how
    /// many there were.
    ///
    /// # Errors
    /// What the broker refuses. Its [`CommandError::Limit`] says that they are too large together.
    pub async fn transfer(
        &self,
        from: &str,
        to: &str,
        messages: impl IntoIterator<Item = Settlement>,
        copies: bool,
    ) -> Result<u64, CommandError> {
        let (from, to, messages) = (from.into(), to.into(), in_runs(messages));
        self.run_transfer(Transfer { from, to, messages, copies, redrives: false }).await
    }

    /// As [`Client::transfer`], for dead letters that get another attempt.
    ///
    /// # Errors
    /// As [`Client::transfer`].
    pub async fn redrive(
        &self,
        from: &str,
        to: &str,
        messages: impl IntoIterator<Item = Settlement>,
    ) -> Result<u64, CommandError> {
        let (from, to, messages) = (from.into(), to.into(), in_runs(messages));
        self.run_transfer(Transfer { from, to, messages, copies: false, redrives: true }).await
    }

    /// Prepares the queue in which a service parks messages of `source`, and returns its name. `None`
    /// if a policy asks for discarding them. The queue is deleted after a minute without messages.
    ///
    /// # Errors
    /// If this is not the broker's own client, or a member of the cluster is not upgraded yet.
    pub async fn open_parking(&self, source: &str) -> Result<Option<Arc<str>>, CommandError> {
        let op = ManageOp::OpenParking { queue: source.into() };
        Ok(match self.ask(|token| Command::Manage { token, op }).await? {
            Reply::Queue { name, .. } => Some(name),
            _ => None,
        })
    }

    async fn run_transfer(&self, transfer: Transfer) -> Result<u64, CommandError> {
        let op = ManageOp::Transfer(transfer);
        match self.ask(|token| Command::Manage { token, op }).await? {
            Reply::Messages(count) => Ok(count),
            _ => Ok(0),
        }
    }

    async fn attach(
        &self,
        queue: &str,
        how: Consume,
        credit: Credit,
        look: bool,
    ) -> Result<Consumer, CommandError> {
        // Made first: should nobody wait for the answer any more, it ends what it has begun.
        let consumer = Consumer::new(Arc::clone(&self.0));
        let id = consumer.id();
        let lease_ms = how.lease.map(|lease| u64::try_from(lease.as_millis()).unwrap_or(u64::MAX));
        let attach = |token| {
            Command::Attach(Attach {
                token,
                consumer: id,
                queue: queue.into(),
                mode: how.mode,
                credit,
                lease_ms,
                exclusive: how.exclusive,
                look,
                no_local: false,
                filter: how.filter,
                arguments: how.arguments,
                tag: how.tag,
            })
        };
        self.ask(attach).await?;
        Ok(consumer)
    }

    /// Settles messages ([`Message::settled`]), whichever client of the broker got them. They are
    /// on their way when this returns, whether the answer is waited for or not: it comes once all
    /// are settled durably.
    pub fn settle(&self, settlements: impl IntoIterator<Item = Settlement>) -> Answer {
        let settlements = in_runs(settlements);
        self.0.request_unchecked(|token| Command::Settle { token, settlements, transaction: None })
    }

    /// Gives messages another lease, which begins now. Their outcome is not looked at.
    pub fn extend(
        &self,
        messages: impl IntoIterator<Item = Settlement>,
        lease: Duration,
    ) -> Answer {
        let deliveries = in_runs(messages);
        let deadline = monotonic(self.0.common.start) + lease;
        self.0.request_unchecked(|token| Command::Extend { token, deliveries, deadline })
    }
}

/// Puts together what follows on each other: the broker's work is counted in runs.
fn in_runs(settlements: impl IntoIterator<Item = Settlement>) -> Vec<Settlement> {
    let mut runs: Vec<Settlement> = Vec::new();
    for next in settlements {
        match runs.last_mut() {
            Some(last)
                if (last.queue, last.epoch, last.outcome)
                    == (next.queue, next.epoch, next.outcome)
                    && last.first + u64::from(last.len) == next.first =>
            {
                last.len += next.len;
            }
            _ => runs.push(next),
        }
    }
    runs
}
