//! The open connections, for operators and for limits.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, SystemTime};

use isthmus_contract::{
    ChannelCounts, ChannelQuota, ChannelTotals, CloseReason, Description, Event, Session,
};
use isthmus_model::block::BlockTarget;
use isthmus_model::{CommandError, SessionId};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::access::{Blocks, Limits};
use crate::changes::Author;
use crate::mailbox::Mailbox;
use crate::peer::{CertificateIdentity, Peer};
use crate::quota::{Bucket, Share};

/// How long connections have to describe themselves. Their tasks do it when they run next.
const DESCRIPTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Connections that are asked to describe themselves before other tasks have their turn. With all of
/// 10,000 woken at once, messages would wait behind them.
const ASKED_AT_ONCE: usize = 64;

/// A connection as operators see it.
#[derive(Clone, Debug)]
pub struct ConnectionStatus {
    /// Its session.
    pub id: SessionId,
    /// Who is at the other end.
    pub peer: Peer,
    /// Protocol and version.
    pub protocol: &'static str,
    /// Since when it is there.
    pub since: SystemTime,
    /// The user, once he has logged in.
    pub user: Option<Arc<str>>,
    /// The virtual host, once it has entered one.
    pub vhost: Option<Arc<str>>,
    /// Its MQTT or JMS client ID, once it has sent one.
    pub client_id: Option<Arc<str>>,
    /// Bytes read from it.
    pub received_bytes: u64,
    /// Bytes written to it.
    pub sent_bytes: u64,
    /// What its session last said of itself, unless it may have changed since. Otherwise ask
    /// [`Broker::describe`](crate::Broker::describe).
    pub description: Option<Arc<Description>>,
}

/// Every connection, and every client within the process that acts for a user.
///
/// Clients come and go while operators list them, so the lock is held for no longer than it takes to
/// copy the references (`docs/internals/adr/0009-shared-maps.md`).
#[derive(Debug, Default)]
pub(crate) struct Registry {
    open: Mutex<Open>,
    entered: Mutex<Entered>,
    pub(crate) blocks: Blocks,
    pub(crate) revocation: OnceLock<RevocationCheck>,
}

/// Whether a certificate that was accepted earlier, or by another node, is revoked here.
pub(crate) struct RevocationCheck(
    pub(crate) Box<dyn Fn(&CertificateIdentity) -> bool + Send + Sync>,
);

impl std::fmt::Debug for RevocationCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RevocationCheck")
    }
}

#[derive(Debug, Default)]
struct Open {
    /// Each allocated apart: a tree's nodes are half empty, where ids only grow.
    connections: BTreeMap<SessionId, Arc<OpenConnection>>,
    /// How many there ever were.
    opened: u64,
    /// Bytes received from and sent to those that have ended.
    ended: (u64, u64),
    /// Who those were that ended last, newest first: what they have changed may not be committed yet.
    gone: VecDeque<(SessionId, Author, Weak<Mailbox>)>,
    /// The permission templates that connections have had.
    templates: HashSet<Arc<str>>,
}

/// How many connections that have ended are remembered.
const GONE_MAX: usize = 1024;

/// The same while the engine keeps their mailboxes, because their last changes are not committed.
const UNCOMMITTED_GONE_MAX: usize = 100_000;

/// Those that are in a virtual host.
#[derive(Debug, Default)]
struct Entered {
    of_users: Groups,
    of_vhosts: Groups,
    /// MQTT connections, by a keyed hash of user, virtual host and client ID, which saves memory.
    of_clients: HashMap<u64, u32>,
}

impl Entered {
    /// A connection leaves its virtual host, if it has entered one.
    fn leave(&mut self, said: &mut Said) {
        if let (Some(user), Some(vhost)) = (&said.user, said.vhost.take()) {
            self.of_users.leave(user);
            self.of_vhosts.leave(&vhost);
        }
        if let Some(client) = said.client_hash.take()
            && let Some(count) = self.of_clients.get_mut(&client)
        {
            *count -= 1;
            if *count == 0 {
                self.of_clients.remove(&client);
            }
        }
    }
}

/// The connections that have entered, by user or by virtual host.
#[derive(Debug, Default)]
struct Groups {
    by_name: HashMap<Arc<str>, Group>,
    /// Groups without connections that are kept until their buckets are full again.
    refilling: VecDeque<Arc<str>>,
    /// What happens on the channels of all groups.
    channels: Arc<ChannelTotals>,
}

/// What the connections of a user, or in a virtual host, share.
#[derive(Debug, Default)]
struct Group {
    connections: u64,
    bucket: Arc<Bucket>,
    /// Whether it is in [`Groups::refilling`].
    is_listed: bool,
    /// Counts the channels of all connections.
    channels: Arc<ChannelQuota>,
}

impl Groups {
    fn connections(&self, name: &str) -> u64 {
        self.by_name.get(name).map_or(0, |group| group.connections)
    }

    fn get_or_add(&mut self, name: &Arc<str>) -> &mut Group {
        self.forget();
        self.by_name.entry(Arc::clone(name)).or_insert_with(|| Group {
            channels: Arc::new(ChannelQuota::new(Arc::clone(&self.channels))),
            ..Group::default()
        })
    }

    /// One connection more.
    fn join(&mut self, name: &Arc<str>) -> &Group {
        let group = self.get_or_add(name);
        group.connections += 1;
        group
    }

    /// For a request, which does not count as a connection.
    fn visit(&mut self, name: &Arc<str>) -> (Arc<Bucket>, Arc<ChannelQuota>) {
        let group = self.get_or_add(name);
        let shared = (Arc::clone(&group.bucket), Arc::clone(&group.channels));
        if !std::mem::replace(&mut group.is_listed, true) {
            self.refilling.push_back(Arc::clone(name));
        }
        shared
    }

    /// One connection less.
    fn leave(&mut self, name: &str) {
        if let Some(group) = self.by_name.get_mut(name) {
            group.connections -= 1;
            self.forget_or_list(name);
        }
    }

    /// Checks the two groups that were kept longest. Each connection or request adds at most one, so
    /// that keeps up.
    fn forget(&mut self) {
        for _ in 0..self.refilling.len().min(2) {
            let Some(name) = self.refilling.pop_front() else { return };
            self.by_name.get_mut(&name).into_iter().for_each(|group| group.is_listed = false);
            self.forget_or_list(&name);
        }
    }

    fn forget_or_list(&mut self, name: &str) {
        let is_idle = |group: &&mut Group| group.connections == 0 && !group.is_listed;
        let Some(group) = self.by_name.get_mut(name).filter(is_idle) else { return };
        if group.bucket.is_full(Instant::now()) {
            self.by_name.remove(name);
        } else {
            group.is_listed = true;
            self.refilling.push_back(name.into());
        }
    }
}

/// A connection, as it and the registry see it.
#[derive(Debug)]
pub(crate) struct OpenConnection {
    pub(crate) id: SessionId,
    pub(crate) peer: Peer,
    since: SystemTime,
    pub(crate) traffic: Traffic,
    pub(crate) mailbox: Arc<Mailbox>,
    said: Mutex<Said>,
    questions: Questions,
}

/// Requests to describe or recheck the session, which only the connection's task has.
#[derive(Debug, Default)]
struct Questions {
    /// Whether there are any: read whenever the task runs, so it must cost nothing.
    are_any: AtomicBool,
    /// `None` for clients within the process, which have no session to describe.
    senders: Mutex<Option<Vec<oneshot::Sender<Arc<Description>>>>>,
    /// The last answer, until the task runs again. So a list wakes no idle connection twice.
    answer: Mutex<Option<Arc<Description>>>,
    /// Whether there is one: read whenever the task runs.
    has_answer: AtomicBool,
    /// Whether the user's permissions have changed: read whenever the task runs.
    must_recheck: AtomicBool,
}

/// What a client has told of itself so far.
#[derive(Clone, Debug, Default)]
struct Said {
    protocol: &'static str,
    user: Option<Arc<str>>,
    vhost: Option<Arc<str>>,
    client_id: Option<Arc<str>>,
    /// Its key in [`Entered::of_clients`].
    client_hash: Option<u64>,
}

/// What went through a connection, in bytes.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) received: AtomicU64,
    pub(crate) sent: AtomicU64,
}

impl Traffic {
    /// Received and sent.
    fn totals(&self) -> (u64, u64) {
        (self.received.load(Ordering::Relaxed), self.sent.load(Ordering::Relaxed))
    }
}

/// A connection that is registered until this is dropped.
#[derive(Debug)]
pub(crate) struct Registered {
    registry: Arc<Registry>,
    pub(crate) connection: Arc<OpenConnection>,
}

impl Registry {
    /// Takes a new connection in.
    pub(crate) fn add(
        self: &Arc<Self>,
        id: SessionId,
        peer: Peer,
        protocol: &'static str,
        since: SystemTime,
    ) -> Registered {
        let connection = Arc::new(OpenConnection {
            id,
            peer,
            since,
            traffic: Traffic::default(),
            mailbox: Arc::default(),
            said: Mutex::new(Said { protocol, ..Said::default() }),
            questions: Questions::default(),
        });
        let mut open = self.open.lock();
        open.opened += 1;
        open.templates.extend(connection.peer.template().cloned());
        open.connections.insert(id, Arc::clone(&connection));
        drop(open);
        Registered { registry: Arc::clone(self), connection }
    }

    /// Whose connection it is, if somebody has logged in on it.
    pub(crate) fn author(&self, id: SessionId) -> Option<Author> {
        let open = self.open.lock();
        match open.connections.get(&id) {
            Some(connection) => connection.author(),
            None => {
                open.gone.iter().find(|(gone, ..)| *gone == id).map(|(_, author, _)| author.clone())
            }
        }
    }

    /// The virtual host that a connection has entered, if it is still there.
    pub(crate) fn vhost_of(&self, id: SessionId) -> Option<Arc<str>> {
        let connection = self.open.lock().connections.get(&id).cloned()?;
        connection.said.lock().vhost.clone()
    }

    /// Those that are open, oldest first.
    fn all(&self) -> Vec<Arc<OpenConnection>> {
        self.open.lock().connections.values().cloned().collect()
    }

    /// How many are open, and how many there ever were.
    pub(crate) fn counts(&self) -> (usize, u64) {
        let open = self.open.lock();
        (open.connections.len(), open.opened)
    }

    /// How many channels are open, over all connections.
    pub(crate) fn channel_count(&self) -> u64 {
        let entered = self.entered.lock();
        entered.of_users.by_name.values().map(|group| group.channels.open()).sum()
    }

    /// What has happened on all channels.
    pub(crate) fn channel_counts(&self) -> ChannelCounts {
        self.entered.lock().of_users.channels.counts()
    }

    /// Every connection, oldest first.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = ConnectionStatus> + use<> {
        self.all().into_iter().map(|connection| connection.status())
    }

    /// The connections whose peer `is_wanted` selects, oldest first.
    pub(crate) fn statuses_where(
        &self,
        is_wanted: &dyn Fn(&Peer) -> bool,
    ) -> Vec<ConnectionStatus> {
        self.all().iter().filter(|it| is_wanted(&it.peer)).map(|it| it.status()).collect()
    }

    /// The connections that have a protocol's session, oldest first. Clients within the process have
    /// none.
    pub(crate) fn with_sessions(&self) -> Vec<ConnectionStatus> {
        let has_session = |it: &&Arc<OpenConnection>| it.questions.senders.lock().is_some();
        self.all().iter().filter(has_session).map(|it| it.status()).collect()
    }

    /// The block of a connection's client ID, user or address.
    pub(crate) fn block_of(&self, connection: &ConnectionStatus) -> Option<BlockTarget> {
        let ConnectionStatus { peer, user, client_id, .. } = connection;
        self.blocks.find(peer, user.as_deref(), client_id.as_deref())
    }

    /// See [`RevocationCheck`].
    pub(crate) fn is_revoked(&self, peer: &Peer) -> bool {
        self.revocation.get().zip(peer.certificate()).is_some_and(|(check, it)| check.0(it))
    }

    /// The ids of all connections.
    pub(crate) fn ids(&self) -> Vec<SessionId> {
        self.open.lock().connections.keys().copied().collect()
    }

    /// One of them.
    pub(crate) fn status(&self, id: SessionId) -> Option<ConnectionStatus> {
        let connection = self.open.lock().connections.get(&id).cloned()?;
        Some(connection.status())
    }

    /// Has the connections with these ids describe themselves. Those that are gone, or do not answer
    /// in time, are left out.
    pub(crate) async fn describe(&self, ids: &[SessionId]) -> Vec<(SessionId, Arc<Description>)> {
        let mut answers = Vec::with_capacity(ids.len());
        for some in ids.chunks(ASKED_AT_ONCE) {
            // They are not held while they answer: the questions go with a connection that ends.
            let find = |id| self.open.lock().connections.get(id).cloned();
            answers.extend(some.iter().filter_map(|id| Some((*id, find(id)?.ask()?))));
            tokio::task::yield_now().await;
        }
        let deadline = Instant::now() + DESCRIPTION_TIMEOUT;
        let mut described = Vec::with_capacity(answers.len());
        for (id, answer) in answers {
            if let Ok(Ok(description)) = tokio::time::timeout_at(deadline, answer).await {
                described.push((id, description));
            }
        }
        described
    }

    /// Bytes read from all connections since the start, and bytes written to them.
    pub(crate) fn traffic_bytes(&self) -> (u64, u64) {
        let open = self.open.lock();
        open.connections.values().fold(open.ended, |(received, sent), connection| {
            let own = connection.traffic.totals();
            (received + own.0, sent + own.1)
        })
    }

    /// What one request of `user` shares with the connections.
    pub(crate) fn share_of(&self, user: &Arc<str>, vhost: &Arc<str>) -> Share {
        let mut entered = self.entered.lock();
        let (of_user, channels) = entered.of_users.visit(user);
        Share::new(of_user, entered.of_vhosts.visit(vhost).0, channels)
    }

    /// Wakes every connection, oldest first.
    pub(crate) fn wake_all(&self) {
        // Outside of the lock: waking may run other code.
        self.all().iter().for_each(|connection| connection.mailbox.wake());
    }

    /// Has the connections of `users` check their consumers against the current permissions.
    pub(crate) fn request_recheck(&self, users: &HashSet<&str>) {
        // Provisioning new users must not cost a pass over all connections for each.
        let has_template = users.iter().any(|user| self.open.lock().templates.contains(*user));
        if !has_template
            && users.iter().all(|user| self.entered.lock().of_users.connections(user) == 0)
        {
            return;
        }
        self.request_recheck_where(|user| users.contains(user));
    }

    /// The same for all users that `is_affected` selects.
    pub(crate) fn request_recheck_where(&self, is_affected: impl Fn(&str) -> bool) {
        for connection in self.all() {
            if connection.said.lock().user.as_deref().is_some_and(&is_affected)
                || connection.peer.template().is_some_and(|template| is_affected(template))
            {
                connection.questions.must_recheck.store(true, Ordering::Release);
                connection.mailbox.wake();
            }
        }
    }

    /// Lets a connection close in its protocol's way; `false` if it is not there.
    pub(crate) fn close(&self, id: SessionId, reason: CloseReason) -> bool {
        let connection = self.open.lock().connections.get(&id).cloned();
        if let Some(connection) = &connection {
            connection.mailbox.send(Event::Closed(reason));
        }
        connection.is_some()
    }
}

impl OpenConnection {
    /// The connection has a session, and a task that answers ([`OpenConnection::answer`]).
    pub(crate) fn will_answer(&self) {
        *self.questions.senders.lock() = Some(Vec::new());
    }

    /// Sets the description of a client within the process, which has no task that could answer.
    pub(crate) fn set_description(&self, description: Description) {
        *self.questions.answer.lock() = Some(Arc::new(description));
    }

    /// Asks for a description; `None` if nobody would answer.
    fn ask(&self) -> Option<oneshot::Receiver<Arc<Description>>> {
        let (sender, answer) = oneshot::channel();
        if let Some(known) = self.questions.answer.lock().clone() {
            return sender.send(known).ok().map(|()| answer);
        }
        self.questions.senders.lock().as_mut()?.push(sender);
        self.questions.are_any.store(true, Ordering::Release);
        self.mailbox.wake();
        Some(answer)
    }

    /// Whether [`Registry::request_recheck`] has named it since the last call.
    pub(crate) fn take_recheck_request(&self) -> bool {
        let flag = &self.questions.must_recheck;
        flag.load(Ordering::Relaxed) && flag.swap(false, Ordering::Acquire)
    }

    /// The task begins to run, and may change its session.
    pub(crate) fn forget_answer(&self) {
        if self.questions.has_answer.load(Ordering::Relaxed) {
            self.questions.has_answer.store(false, Ordering::Relaxed);
            *self.questions.answer.lock() = None;
        }
    }

    /// Answers whoever has asked. The session must not change before [`Self::forget_answer`].
    pub(crate) fn answer(&self, session: &dyn Session) {
        if self.questions.are_any.load(Ordering::Relaxed)
            && self.questions.are_any.swap(false, Ordering::Acquire)
        {
            let description = Arc::new(session.describe());
            *self.questions.answer.lock() = Some(Arc::clone(&description));
            self.questions.has_answer.store(true, Ordering::Relaxed);
            let senders = self.questions.senders.lock().as_mut().map(std::mem::take);
            for sender in senders.into_iter().flatten() {
                // Whoever asked may have gone.
                sender.send(Arc::clone(&description)).ok();
            }
        }
    }

    fn author(&self) -> Option<Author> {
        let Said { protocol, user, .. } = self.said.lock().clone();
        Some(Author { user: user?, address: self.peer.address, protocol, request: 0 })
    }

    fn status(&self) -> ConnectionStatus {
        let Said { protocol, user, vhost, client_id, .. } = self.said.lock().clone();
        let (received_bytes, sent_bytes) = self.traffic.totals();
        let (id, peer, since) = (self.id, self.peer.clone(), self.since);
        let description = self.questions.answer.lock().clone();
        ConnectionStatus {
            id,
            peer,
            protocol,
            since,
            user,
            vhost,
            client_id,
            received_bytes,
            sent_bytes,
            description,
        }
    }
}

impl Registered {
    /// The client has logged in, and by now has said which version of `protocol` it speaks.
    pub(crate) fn logged_in(&self, user: &Arc<str>, protocol: &'static str) {
        let mut said = self.connection.said.lock();
        said.protocol = protocol;
        said.user = Some(Arc::clone(user));
    }

    /// The client has sent its client ID.
    pub(crate) fn identify(&self, client_id: &Arc<str>) {
        self.connection.said.lock().client_id = Some(Arc::clone(client_id));
    }

    /// See [`Registry::block_of`].
    pub(crate) fn block(&self) -> Option<BlockTarget> {
        self.registry.block_of(&self.connection.status())
    }

    /// Enters a virtual host within the connection limits, and returns what the connection shares
    /// with others. The limits do not apply to a client that will take over its own connection.
    ///
    /// # Errors
    /// [`CommandError::Limit`], in RabbitMQ's words.
    pub(crate) fn enter(
        &self,
        vhost: &Arc<str>,
        limits: Limits,
    ) -> Result<Option<Share>, CommandError> {
        let mut entered = self.registry.entered.lock();
        let Entered { of_users, of_vhosts, of_clients } = &mut *entered;
        let mut said = self.connection.said.lock();
        let Some(user) = said.user.clone() else { return Ok(None) };
        let client =
            said.client_id.as_ref().map(|id| of_clients.hasher().hash_one((&user, vhost, id)));
        let is_takeover = client.is_some_and(|client| of_clients.contains_key(&client));
        let limits = if is_takeover { Limits::default() } else { limits };
        let in_vhost = of_vhosts.connections(vhost);
        if let Some(max) = limits.vhost_connections.filter(|max| in_vhost >= *max) {
            return Err(CommandError::Limit(format!(
                "access to vhost '{vhost}' refused for user '{user}': connection limit ({max}) is \
                 reached"
            )));
        }
        let of_user = of_users.connections(&user);
        if let Some(max) = limits.user_connections.filter(|max| of_user >= *max) {
            return Err(CommandError::Limit(format!(
                "connection refused for user '{user}': user connection limit ({max}) is reached"
            )));
        }
        let in_vhost = of_vhosts.join(vhost);
        let of_user = of_users.join(&user);
        said.vhost = Some(Arc::clone(vhost));
        said.client_hash = client;
        if let Some(client) = client {
            *of_clients.entry(client).or_default() += 1;
        }
        let (user, vhost) = (Arc::clone(&of_user.bucket), Arc::clone(&in_vhost.bucket));
        Ok(Some(Share::new(user, vhost, Arc::clone(&of_user.channels))))
    }

    /// The connection is in no virtual host after all, and counts in none.
    pub(crate) fn leave(&self) {
        let mut entered = self.registry.entered.lock();
        entered.leave(&mut self.connection.said.lock());
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.leave();
        let author = self.connection.author();
        let mut open = self.registry.open.lock();
        if let Some(author) = author {
            open.gone.truncate(UNCOMMITTED_GONE_MAX - 1);
            while open.gone.len() >= GONE_MAX
                && open.gone.pop_back_if(|(.., mailbox)| mailbox.strong_count() == 0).is_some()
            {
            }
            open.gone.push_front((
                self.connection.id,
                author,
                Arc::downgrade(&self.connection.mailbox),
            ));
        }
        let (received, sent) = self.connection.traffic.totals();
        open.ended.0 += received;
        open.ended.1 += sent;
        open.connections.remove(&self.connection.id);
    }
}

#[cfg(test)]
mod tests {
    use isthmus_model::{Batch, EncodingId, NO_TTL, Record, RecordFlags, Span};

    use super::*;
    use crate::access::Rates;

    fn connect(registry: &Arc<Registry>, id: u64, user: &str) -> Registered {
        let peer = Peer::plain(([127, 0, 0, 1], 1).into());
        let registered = registry.add(SessionId(id), peer, "test", SystemTime::UNIX_EPOCH);
        registered.logged_in(&user.into(), "AMQP 0-9-1");
        registered
    }

    #[test]
    fn connection_limits_count_open_connections() {
        let registry = Arc::new(Registry::default());
        let limits =
            Limits { user_connections: Some(2), vhost_connections: Some(3), ..Limits::default() };
        let vhost: Arc<str> = "/".into();
        let first = connect(&registry, 1, "anna");
        let second = connect(&registry, 2, "anna");
        first.enter(&vhost, limits).expect("the first");
        second.enter(&vhost, limits).expect("the second");
        let third = connect(&registry, 3, "anna");
        let error = third.enter(&vhost, limits).expect_err("too many of anna");
        assert!(error.to_string().contains("user connection limit (2)"), "{error}");
        let bert = connect(&registry, 4, "bert");
        bert.enter(&vhost, limits).expect("the third of the virtual host");
        drop(first);
        third.enter(&vhost, limits).expect("there is room again");
        third.leave();
        third.enter(&vhost, limits).expect("it has left its own place");
        let late = connect(&registry, 5, "carl");
        let error = late.enter(&vhost, limits).expect_err("too many in the virtual host");
        assert!(error.to_string().contains("connection limit (3)"), "{error}");
        drop((second, third, bert, late));
        assert!(registry.open.lock().connections.is_empty());
        let entered = registry.entered.lock();
        assert!(entered.of_users.by_name.is_empty() && entered.of_vhosts.by_name.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn reconnecting_does_not_reset_rate_limits() {
        let registry = Arc::new(Registry::default());
        let user_rates = Rates { messages: None, bytes: Some(1000) };
        let limits = Limits { user_rates, ..Limits::default() };
        let vhost: Arc<str> = "/".into();
        let enter = |id| {
            let connection = connect(&registry, id, "anna");
            let share = connection.enter(&vhost, limits).expect("may enter").expect("logged in");
            (connection, share)
        };
        let (connection, share) = enter(1);
        assert_eq!(share.allowance(&limits), Ok(u64::MAX));
        let record = Record { body: Span::new(0, 2000), ..RECORD };
        share.charge(&batch(record));
        drop((share, connection));
        let (connection, share) = enter(2);
        assert!(share.allowance(&limits).is_err());
        drop((share, connection));
        tokio::time::advance(std::time::Duration::from_secs(3)).await;
        // Whoever comes next clears away what is not needed any more.
        drop(connect(&registry, 3, "bert").enter(&vhost, limits));
        assert!(registry.entered.lock().of_users.by_name.is_empty());
    }

    const RECORD: Record = Record {
        exchange: Span { start: 0, len: 0 },
        routing_key: Span { start: 0, len: 0 },
        head: Span { start: 0, len: 0 },
        body: Span { start: 0, len: 0 },
        ttl_ms: NO_TTL,
        priority: 0,
        flags: RecordFlags::DURABLE,
    };

    fn batch(record: Record) -> Batch {
        let chunk = vec![0; record.body.len as usize].into();
        Batch::new(EncodingId::AMQP_0_9_1, chunk, vec![record])
    }

    #[test]
    fn who_has_gone_is_remembered_for_a_while() {
        let registry = Arc::new(Registry::default());
        let of = |id| registry.author(SessionId(id)).map(|author| author.user.to_string());
        let first = connect(&registry, 1, "anna");
        assert_eq!(of(1).as_deref(), Some("anna"));
        drop(first);
        assert_eq!(of(1).as_deref(), Some("anna"));
        (2..GONE_MAX as u64 + 2).for_each(|id| drop(connect(&registry, id, "bert")));
        assert_eq!((of(1), of(2).as_deref()), (None, Some("bert")));
        assert_eq!(registry.open.lock().gone.len(), GONE_MAX);

        let _uncommitted = Arc::clone(&connect(&registry, 1, "anna").connection.mailbox);
        (2..GONE_MAX as u64 + 2).for_each(|id| drop(connect(&registry, id, "bert")));
        assert_eq!(of(1).as_deref(), Some("anna"));
    }

    #[test]
    fn a_connection_is_closed_by_its_id() {
        let registry = Arc::new(Registry::default());
        let peer = Peer::plain(([127, 0, 0, 1], 1).into());
        let registered = registry.add(SessionId(7), peer, "test", SystemTime::UNIX_EPOCH);
        assert!(registry.close(SessionId(7), CloseReason::Forced));
        let mut events = Vec::new();
        registered.connection.mailbox.take(&mut events);
        assert!(matches!(events[..], [Event::Closed(CloseReason::Forced)]));
        drop(registered);
        assert!(!registry.close(SessionId(7), CloseReason::Forced));
    }
}
