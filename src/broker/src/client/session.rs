//! The session of an in-process client: checks permissions, submits commands and receives events.

use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::join_all;
use isthmus_contract::{CloseReason, Command, Event};
use isthmus_model::{
    Batch, CommandError, ConsumerId, Credit, Reply, SessionId, Shortage, Time, Token,
};
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use super::inbox::{AfterSorting, Answer, Inbox, State};
use super::leased::give_back;
use crate::access::{Access, Checked, Refused, User, check, with_delivery_checks};
use crate::changes::Author;
use crate::connection::Common;
use crate::engine::{Input, MailboxHandle};
use crate::mailbox::Mailbox;
use crate::peer::Peer;
use crate::quota::Share;
use crate::refusals::{Refusal, RefusalKind};
use crate::registry::{OpenConnection, Registered};

/// For whom a client is opened.
pub(crate) enum Opening {
    /// The broker itself: it is in no virtual host, and may change settings.
    Operator,
    /// A caller with `access` in `vhost`; limits do not apply.
    Granted { vhost: Arc<str>, access: Box<dyn Access>, protocol: &'static str },
    /// A user, treated as on a network connection.
    User(Principal),
}

/// A user who uses the broker through another part of the process.
pub(crate) struct Principal {
    pub(crate) user: Arc<dyn User>,
    pub(crate) vhost: Arc<str>,
    /// From where, and by which protocol.
    pub(crate) peer: Peer,
    pub(crate) protocol: &'static str,
}

impl Principal {
    /// Opens the virtual host as a connection does, with the user's permissions and limits.
    async fn enter(
        self,
        common: &Common,
        id: SessionId,
    ) -> Result<(Box<dyn Access>, Limited), CommandError> {
        let refused = |error: &CommandError| {
            self.log_refusal(common, RefusalKind::VirtualHost, error);
        };
        let access = self.user.enter(&self.vhost).await.inspect_err(refused)?;
        let since = common.threads.wall_clock();
        let registered = common.registry.add(id, self.peer.clone(), self.protocol, since);
        registered.logged_in(self.user.name(), self.protocol);
        let limits = self.user.limits(&self.vhost);
        let share = registered.enter(&self.vhost, limits).inspect_err(refused)?;
        let expiry = self.user.expires_at().map(|at| {
            let left = at.duration_since(common.threads.wall_clock()).unwrap_or_default();
            let mailbox = Arc::downgrade(&registered.connection.mailbox);
            let expire = async move {
                tokio::time::sleep(left).await;
                if let Some(mailbox) = mailbox.upgrade() {
                    mailbox.send(Event::Closed(CloseReason::Expired));
                }
            };
            isthmus_tasks::reported("token-expiry", expire).spawn().abort_handle()
        });
        Ok((access, Limited { principal: self, registered, share, expiry }))
    }

    /// Logs what the user was refused.
    fn log_refusal(&self, common: &Common, kind: RefusalKind, error: &CommandError) {
        common.refusals.log(&Refusal {
            protocol: Some(self.protocol),
            user: Some(self.user.name()),
            vhost: Some(&self.vhost),
            ..Refusal::new(kind.or_limit(error), self.peer.address, &error.to_string())
        });
    }
}

/// A user whose limits hold.
struct Limited {
    principal: Principal,
    registered: Registered,
    share: Option<Share>,
    /// Ends the session when what the user has logged in with runs out.
    expiry: Option<AbortHandle>,
}

/// The state that the clones of an in-process client share.
///
/// It has no task: posting to its mailbox wakes [`Sorter`], which passes the events to their
/// waiters. That can happen in a turn, under the engine's lock. So nothing is submitted to the
/// broker while `inbox` is locked: it could run a turn that deadlocks on it.
pub(super) struct ClientSession {
    pub(super) common: Arc<Common>,
    vhost: Option<Arc<str>>,
    pub(super) id: SessionId,
    mailbox: Arc<Mailbox>,
    sorter: Waker,
    inbox: Mutex<Inbox>,
    /// The client's permissions; `None` if unrestricted. Locked while a backend authorizes a
    /// command, so that later commands wait as they do on a connection.
    access: tokio::sync::Mutex<Option<Box<dyn Access>>>,
    limited: Option<Box<Limited>>,
}

/// Wakes a session that is still there.
struct Sorter(Weak<ClientSession>);

impl Wake for Sorter {
    fn wake(self: Arc<Self>) {
        if let Some(session) = self.0.upgrade() {
            session.sort();
        }
    }
}

impl ClientSession {
    /// # Errors
    /// If the virtual host is not there, the user may not enter it or a limit is reached, or this
    /// node does not lead.
    pub(super) async fn open(
        common: Arc<Common>,
        id: SessionId,
        opening: Opening,
    ) -> Result<Arc<ClientSession>, CommandError> {
        // No user name: the code that opened the session has already authorized it.
        let nobody = Arc::from("");
        let protocol = match &opening {
            Opening::Operator => "",
            Opening::Granted { protocol, .. } | Opening::User(Principal { protocol, .. }) => {
                *protocol
            }
        };
        let (vhost, name, access, limited) = match opening {
            Opening::Operator => (None, nobody, None, None),
            Opening::Granted { vhost, access, .. } => (Some(vhost), nobody, Some(access), None),
            Opening::User(principal) => {
                let (vhost, name) =
                    (Arc::clone(&principal.vhost), Arc::clone(principal.user.name()));
                let (access, limited) = principal.enter(&common, id).await?;
                (Some(vhost), name, Some(access), Some(Box::new(limited)))
            }
        };
        let checks = common.delivery_checks.as_ref();
        let access = access.map(|access| with_delivery_checks(checks, access, false));
        let mailbox = limited.as_ref().map_or_else(Arc::<Mailbox>::default, |limited| {
            Arc::clone(&limited.registered.connection.mailbox)
        });
        let session = Arc::new_cyclic(|this| ClientSession {
            common,
            vhost: vhost.clone(),
            id,
            mailbox,
            sorter: Arc::new(Sorter(Weak::clone(this))).into(),
            inbox: Mutex::default(),
            access: tokio::sync::Mutex::new(access),
            limited,
        });
        session.sort();
        let (token, answer) = session.inbox.lock().ask(0)?;
        let mailbox = MailboxHandle(Arc::clone(&session.mailbox));
        let open = Input::Open {
            session: id,
            token,
            user: name,
            vhost,
            protocol,
            refusal: None,
            arrival: None,
            mailbox,
        };
        session.common.driver.submit(open);
        match answer.await {
            Ok(_) => Ok(session),
            Err(error) => {
                session.log_refusal(RefusalKind::VirtualHost, &error);
                Err(error)
            }
        }
    }

    /// Passes the events in the mailbox to their waiters.
    fn sort(&self) {
        let mut after = AfterSorting::default();
        let mut events = Vec::new();
        let mut inbox = self.inbox.lock();
        self.mailbox.register(&self.sorter);
        loop {
            let bytes = self.mailbox.take(&mut events);
            inbox.take(&mut events, bytes, &mut after);
            if self.mailbox.rest() {
                break;
            }
        }
        // What came for a dropped consumer may have filled the outbox, and nobody will read it.
        let read_bytes = inbox.take_read_bytes(self.common.report_bytes);
        drop(inbox);
        if let Some(bytes) = read_bytes {
            self.common.driver.submit_elsewhere(Input::Written { session: self.id, bytes });
        }
        after.wake.into_iter().for_each(Waker::wake);
        if !after.give_back.is_empty() {
            let settlements = after.give_back;
            let settle = Command::Settle { token: Token::SILENT, settlements, transaction: None };
            self.common.driver.submit_elsewhere(self.commands(vec![settle]));
        }
        for (queue, taken) in &after.taken_for_nobody {
            if let Some(give_back) = give_back(queue, taken) {
                self.common.driver.submit_elsewhere(self.commands(vec![give_back]));
            }
        }
        // A node that has ceased to lead closes the session itself.
        if after.closed.is_some_and(|reason| reason != CloseReason::NotLeader) {
            self.common.driver.submit_elsewhere(Input::Close { session: self.id });
        }
    }

    fn commands(&self, commands: Vec<Command>) -> Input {
        self.common.prefilter.apply(self.vhost.as_ref(), &commands);
        Input::Commands { session: self.id, commands }
    }

    /// Asks for something that publishes `bytes`, as far as it is allowed, and waits for the answer.
    pub(super) async fn request(
        &self,
        bytes: u64,
        command: impl FnOnce(Token) -> Command,
    ) -> Result<Reply, CommandError> {
        let (_, answer) = self.begin(bytes, command).await?;
        answer.await
    }

    /// Asks for something that publishes `bytes`, as far as it is allowed. Returns its token and the
    /// answer that is to come.
    pub(super) async fn begin(
        &self,
        bytes: u64,
        command: impl FnOnce(Token) -> Command,
    ) -> Result<(Token, Answer), CommandError> {
        let mut access = self.access.lock().await;
        let (asked, answer) = self.inbox.lock().ask(bytes)?;
        let unsent = Unsent { session: self, token: asked };
        let checked = self.check(&mut access, command(asked)).await;
        std::mem::forget(unsent);
        if let Some(command) = checked.command {
            self.common.driver.submit_batched(self.commands(vec![command]));
        }
        if let Some((_, error)) = checked.forbidden {
            self.log_refusal(RefusalKind::Permission, &error);
        }
        if let Some(Refused { token, error, transaction }) = checked.refused {
            self.log_refusal(RefusalKind::Permission, &error);
            let session = self.id;
            self.common.driver.submit(Input::Refuse { session, token, error, transaction });
        }
        drop(access);
        Ok((asked, answer))
    }

    /// Nobody waits any more for messages that were to be taken from `queue`. What was taken goes back
    /// as if it had not been delivered.
    pub(super) fn give_up_taking(&self, take: Token, queue: &Arc<str>, answer: Answer) {
        let is_awaited = self.inbox.lock().give_up_taking(take, queue);
        let command = if is_awaited {
            Some(Command::GiveUp { take })
        } else if let Some(Ok(Reply::Taken(taken))) = answer.unread() {
            give_back(queue, &taken)
        } else {
            None
        };
        if let Some(command) = command {
            self.common.driver.submit(self.commands(vec![command]));
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.inbox.lock().is_closed()
    }

    /// Its entry among the connections, if it was opened for a user.
    pub(super) fn connection(&self) -> Option<&OpenConnection> {
        self.limited.as_ref().map(|limited| &*limited.registered.connection)
    }

    pub(super) fn act_for(&self, author: Author) {
        self.common.changes.set_author(self.id, author);
    }

    /// Asks for many things in one input, as far as they are allowed, and waits for all answers.
    pub(super) async fn request_all<C: FnOnce(Token) -> Command>(
        &self,
        commands: impl IntoIterator<Item = C>,
    ) -> Result<Vec<Result<Reply, CommandError>>, CommandError> {
        let mut access = self.access.lock().await;
        let (mut allowed, mut answers) = (Vec::new(), Vec::new());
        for command in commands {
            let (token, answer) = self.inbox.lock().ask(0)?;
            answers.push(answer);
            let checked = self.check(&mut access, command(token)).await;
            allowed.extend(checked.command);
            if let Some(Refused { token, error, transaction }) = checked.refused {
                // Answers keep the order of the commands.
                let before = self.commands(std::mem::take(&mut allowed));
                self.common.driver.submit(before);
                self.log_refusal(RefusalKind::Permission, &error);
                let session = self.id;
                self.common.driver.submit(Input::Refuse { session, token, error, transaction });
            }
        }
        if !allowed.is_empty() {
            self.common.driver.submit(self.commands(allowed));
        }
        drop(access);
        Ok(join_all(answers).await)
    }

    /// Checks a command against the session's permissions, waiting for backends if necessary.
    async fn check(&self, access: &mut Option<Box<dyn Access>>, mut command: Command) -> Checked {
        loop {
            let Some(access) = access else { return Checked::allowed(command) };
            let encodings = self.common.encodings;
            let checked =
                check(&mut **access, &mut self.inbox.lock().owned, encodings, false, command);
            match checked.waiting {
                Some((again, asking)) => {
                    asking.await;
                    command = again;
                }
                None => return checked,
            }
        }
    }

    /// Checks a command's permissions, and drops it.
    pub(super) async fn check_only(
        &self,
        command: impl FnOnce(Token) -> Command,
    ) -> Result<(), CommandError> {
        let checked = self.check(&mut *self.access.lock().await, command(Token::SILENT)).await;
        checked.refused.map_or(Ok(()), |refused| Err(refused.error))
    }

    /// Submits a command that needs no permission and has no answer. It shares the next one's turn.
    pub(super) fn submit_unchecked(&self, command: impl FnOnce(Token) -> Command) {
        self.common.driver.submit_batched(self.commands(vec![command(Token::SILENT)]));
    }

    pub(super) fn grant_queue(&self, queue: &str) {
        self.inbox.lock().owned.add(queue.into());
    }

    /// Asks for something that needs no permission.
    pub(super) fn request_unchecked(&self, command: impl FnOnce(Token) -> Command) -> Answer {
        let asked = self.inbox.lock().ask(0);
        match asked {
            Ok((token, answer)) => {
                self.common.driver.submit(self.commands(vec![command(token)]));
                answer
            }
            Err(error) => Answer::refused(error),
        }
    }

    /// Waits for as long as a connection would not be read, and pays for `batch`.
    ///
    /// # Errors
    /// If the session is over.
    pub(super) async fn wait_to_publish(&self, batch: &Batch) -> Result<(), CommandError> {
        self.wait_while(batch, Shortage::is_any).await
    }

    /// The same, for only the shortages that `holds` selects.
    pub(super) async fn wait_while(
        &self,
        batch: &Batch,
        holds: fn(Shortage) -> bool,
    ) -> Result<(), CommandError> {
        let Some(Limited { principal, share, .. }) = self.limited.as_deref() else { return Ok(()) };
        loop {
            poll_fn(|cx| self.poll_may_publish(cx, holds)).await?;
            let Some(share) = share else { return Ok(()) };
            match share.allowance(&principal.user.limits(&principal.vhost)) {
                Ok(_) => {
                    share.charge(batch);
                    return Ok(());
                }
                Err(wait) => tokio::time::sleep(wait).await,
            }
        }
    }

    /// As [`ClientSession::wait_to_publish`], but refuses where that would wait.
    ///
    /// # Errors
    /// [`CommandError::Limit`]
    pub(super) fn try_to_publish(&self, batch: &Batch) -> Result<(), CommandError> {
        let Some(Limited { principal, share, .. }) = self.limited.as_deref() else { return Ok(()) };
        let refused = |why: &str| Err(CommandError::Limit(format!("{why}: try again later")));
        let has_room = self.inbox.lock().has_room_to_publish(self.common.publish_bytes_max)?;
        let shortage = self.shortage();
        if shortage.quota {
            return Err(CommandError::Limit(isthmus_model::QUOTA_REACHED.to_owned()));
        }
        if shortage.is_persistent() {
            return refused(&format!("the broker is {}", shortage.reason()));
        }
        if shortage.is_any() || !has_room {
            return refused("messages are arriving faster than they can be stored");
        }
        let Some(share) = share else { return Ok(()) };
        if share.allowance(&principal.user.limits(&principal.vhost)).is_err() {
            return refused("the publish rate limit has been reached");
        }
        share.charge(batch);
        Ok(())
    }

    pub(super) fn shortage(&self) -> Shortage {
        self.common.pressure.shortage_for(&self.mailbox)
    }

    fn poll_may_publish(
        &self,
        cx: &mut Context<'_>,
        holds: fn(Shortage) -> bool,
    ) -> Poll<Result<(), CommandError>> {
        let mut inbox = self.inbox.lock();
        if !inbox.may_publish(self.common.publish_bytes_max, cx)? {
            return Poll::Pending;
        }
        if holds(self.shortage()) {
            inbox.wait_to_publish(cx);
            // Had it ended before the waker was there, nobody would wake this.
            if holds(self.shortage()) {
                return Poll::Pending;
            }
        }
        Poll::Ready(Ok(()))
    }

    pub(super) fn add_consumer(&self) -> ConsumerId {
        self.inbox.lock().add_consumer()
    }

    pub(super) fn poll_consumer(&self, id: ConsumerId, cx: &Context<'_>) -> Poll<State> {
        self.inbox.lock().poll_consumer(id, cx)
    }

    /// Reads what has come for a consumer, and reports that it was read.
    pub(super) fn read<M>(&self, read: impl FnOnce(&mut Inbox) -> M) -> M {
        let mut inbox = self.inbox.lock();
        let messages = read(&mut inbox);
        let read_bytes = inbox.take_read_bytes(self.common.report_bytes);
        drop(inbox);
        if let Some(bytes) = read_bytes {
            self.common.driver.submit(Input::Written { session: self.id, bytes });
        }
        messages
    }

    /// Gives a drained consumer credit for one more message, if there is one.
    pub(super) fn grant_one(&self, consumer: ConsumerId) {
        self.inbox.lock().renew_credit(consumer);
        let credit = Credit::Explicit { credit: 1, drain: true, deadline: Time(0) };
        self.common.driver.submit(self.commands(vec![Command::Credit { consumer, credit }]));
    }

    pub(super) fn forget_consumer(&self, id: ConsumerId) {
        self.inbox.lock().forget_consumer(id);
    }

    /// Nobody reads any more what comes for a consumer: what it has not read goes back.
    pub(super) fn drop_consumer(&self, id: ConsumerId) {
        let (settlements, token) = self.read(|inbox| inbox.drop_consumer(id));
        let mut commands = Vec::new();
        if let Some(token) = token {
            commands.push(Command::Detach { token, consumer: id });
        }
        if !settlements.is_empty() {
            commands.push(Command::Settle { token: Token::SILENT, settlements, transaction: None });
        }
        if !commands.is_empty() {
            self.common.driver.submit(self.commands(commands));
        }
    }

    /// Logs a refusal for a user's session. Other callers get the error and have more context.
    fn log_refusal(&self, kind: RefusalKind, error: &CommandError) {
        if let Some(limited) = &self.limited {
            limited.principal.log_refusal(&self.common, kind, error);
        }
    }
}

/// A request whose permission is being asked for. If nobody waits for that any more, it is not
/// made.
struct Unsent<'s> {
    session: &'s ClientSession,
    token: Token,
}

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        let publishers = self.session.inbox.lock().withdraw(self.token);
        publishers.into_iter().for_each(Waker::wake);
    }
}

impl Drop for ClientSession {
    fn drop(&mut self) {
        if let Some(expiry) = self.limited.as_ref().and_then(|limited| limited.expiry.as_ref()) {
            expiry.abort();
        }
        self.common.driver.submit(Input::Close { session: self.id });
    }
}
