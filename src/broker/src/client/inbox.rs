//! Distributes the broker's events to the pending requests and consumers of an in-process client.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use isthmus_contract::{CloseReason, Event};
use isthmus_model::{
    CommandError, ConsumerId, Delivery, DetachReason, Outcome, Reply, Settlement, Taken, Token,
};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::message::{Message, settled};
use crate::owned::Owned;

/// What becomes of messages that nobody has read: they go back as if they had not been delivered.
const UNREAD: Outcome = Outcome::Modify { delivery_failed: false, undeliverable_here: false };

/// The answer to a request that is on its way. The request is carried out whether its answer is
/// waited for or not.
#[derive(Debug)]
pub struct Answer(oneshot::Receiver<Result<Reply, CommandError>>);

impl Answer {
    pub(super) fn refused(error: CommandError) -> Answer {
        let (tell, told) = oneshot::channel();
        // The receiver is right here.
        tell.send(Err(error)).unwrap_or_default();
        Answer(told)
    }

    /// The answer, if it has come and nobody has waited for it.
    pub(super) fn unread(mut self) -> Option<Result<Reply, CommandError>> {
        self.0.try_recv().ok()
    }
}

impl Future for Answer {
    type Output = Result<Reply, CommandError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = ready!(Pin::new(&mut self.0).poll(cx));
        Poll::Ready(answer.unwrap_or(Err(CommandError::NotLeader)))
    }
}

/// A request without an answer.
struct Pending {
    token: Token,
    /// Bytes that it publishes.
    bytes: u64,
    to: Requester,
}

enum Requester {
    Caller(oneshot::Sender<Result<Reply, CommandError>>),
    /// Nobody: the consumer has been dropped, and is forgotten with the answer.
    Dropped(ConsumerId),
    /// Nobody any more: what was taken from this queue for it goes back.
    GivenUp(Arc<str>),
}

/// What has come for a consumer.
#[derive(Default)]
struct Mail {
    /// Runs of messages that it has not read, and when they arrived.
    unread: VecDeque<(Delivery, Instant)>,
    /// It has used up, or given up, a credit that is granted once.
    is_drained: bool,
    detached: Option<DetachReason>,
    /// Nobody reads any more what comes until the broker has detached it.
    is_dropped: bool,
    reader: Option<Waker>,
}

/// What a consumer has after [`Inbox::poll_consumer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Messages to read.
    HasMessages,
    /// None, and none will come with the credit that it had.
    Drained,
    Detached(DetachReason),
    Closed(CloseReason),
}

/// What is to be done once the inbox is no longer locked.
#[derive(Default)]
pub(super) struct AfterSorting {
    pub(super) wake: Vec<Waker>,
    /// Messages that came for nobody.
    pub(super) give_back: Vec<Settlement>,
    /// Messages that were taken for requests which were given up, and their queues.
    pub(super) taken_for_nobody: Vec<(Arc<str>, Taken)>,
    /// The session is over.
    pub(super) closed: Option<CloseReason>,
}

/// The pending requests and received messages of an in-process client.
#[derive(Default)]
pub(super) struct Inbox {
    last_token: u64,
    last_consumer: u64,
    /// In the order in which they were asked.
    pending: VecDeque<Pending>,
    /// In order. Most clients have one, for which a tree's first node is much too large.
    consumers: Vec<(ConsumerId, Box<Mail>)>,
    /// What needs no permission.
    pub(super) owned: Owned,
    /// Bytes published and not answered.
    publishing_bytes: u64,
    /// Messages that no consumer has read, and what they count against the outbox bound.
    unread_messages: u64,
    unread_bytes: u64,
    /// What was read and is not reported to the dispatcher.
    read_bytes: u64,
    /// Wait until they may publish, and look again whenever something has come.
    publishers: Vec<Waker>,
    closed: Option<CloseReason>,
}

impl Inbox {
    /// Names a request.
    ///
    /// # Errors
    /// If the session is over.
    pub(super) fn ask(&mut self, bytes: u64) -> Result<(Token, Answer), CommandError> {
        if let Some(reason) = self.closed {
            return Err(closed(reason));
        }
        let (tell, told) = oneshot::channel();
        Ok((self.expect(bytes, Requester::Caller(tell)), Answer(told)))
    }

    /// Whether the session is over.
    pub(super) fn is_closed(&self) -> bool {
        self.closed.is_some()
    }

    fn expect(&mut self, bytes: u64, to: Requester) -> Token {
        self.last_token += 1;
        let token = Token(self.last_token);
        self.publishing_bytes += bytes;
        self.pending.push_back(Pending { token, bytes, to });
        token
    }

    /// Whether more may be published while `bytes_max` may be unanswered; woken for the next look.
    ///
    /// # Errors
    /// If the session is over.
    pub(super) fn may_publish(
        &mut self,
        bytes_max: u64,
        cx: &Context<'_>,
    ) -> Result<bool, CommandError> {
        let may = self.has_room_to_publish(bytes_max)?;
        if !may {
            self.wait_to_publish(cx);
        }
        Ok(may)
    }

    /// Whether less than `bytes_max` that was published is unanswered.
    pub(super) fn has_room_to_publish(&self, bytes_max: u64) -> Result<bool, CommandError> {
        self.closed.map_or(Ok(self.publishing_bytes < bytes_max), |reason| Err(closed(reason)))
    }

    pub(super) fn wait_to_publish(&mut self, cx: &Context<'_>) {
        self.publishers.push(cx.waker().clone());
    }

    /// Takes in what the broker says; `bytes` is what the deliveries among it count.
    pub(super) fn take(&mut self, events: &mut Vec<Event>, bytes: u64, after: &mut AfterSorting) {
        self.unread_bytes += bytes;
        for event in events.drain(..) {
            match event {
                Event::Done { token, result } => self.answered(token, result, after),
                Event::Deliveries(runs) => {
                    for run in runs {
                        self.delivered(run, after);
                    }
                }
                Event::CreditState { consumer, .. } => {
                    self.tell(consumer, after, |mail| mail.is_drained = true);
                }
                Event::Detached { consumer, reason } => {
                    self.tell(consumer, after, |mail| mail.detached = Some(reason));
                }
                Event::Closed(reason) => self.close(reason, after),
                Event::Pressure(_) => {}
            }
        }
        after.wake.append(&mut self.publishers);
    }

    fn tell(
        &mut self,
        consumer: ConsumerId,
        after: &mut AfterSorting,
        change: impl FnOnce(&mut Mail),
    ) {
        if let Some(mail) = self.mail(consumer) {
            change(mail);
            after.wake.extend(mail.reader.take());
        }
    }

    /// The place of a request without an answer. Thousands may wait for messages.
    fn place_of(&self, token: Token) -> Option<usize> {
        self.pending.binary_search_by_key(&token, |pending| pending.token).ok()
    }

    /// A request is not made after all. Returns who may publish now that it does not.
    pub(super) fn withdraw(&mut self, token: Token) -> Vec<Waker> {
        let pending = self.place_of(token).and_then(|at| self.pending.remove(at));
        self.publishing_bytes -= pending.map_or(0, |pending| pending.bytes);
        std::mem::take(&mut self.publishers)
    }

    /// Nobody waits any more for messages of `queue`. Returns whether the answer is still to come.
    pub(super) fn give_up_taking(&mut self, token: Token, queue: &Arc<str>) -> bool {
        let Some(at) = self.place_of(token) else { return false };
        self.pending[at].to = Requester::GivenUp(Arc::clone(queue));
        true
    }

    fn answered(
        &mut self,
        token: Token,
        result: Result<Reply, CommandError>,
        after: &mut AfterSorting,
    ) {
        self.owned.answered(token, result.is_ok());
        let pending = self.place_of(token).and_then(|at| self.pending.remove(at));
        let Some(Pending { bytes, to, .. }) = pending else { return };
        self.publishing_bytes -= bytes;
        match to {
            // The caller may have stopped waiting.
            Requester::Caller(caller) => caller.send(result).unwrap_or_default(),
            Requester::Dropped(consumer) => self.forget_consumer(consumer),
            Requester::GivenUp(queue) => {
                if let Ok(Reply::Taken(taken)) = result {
                    after.taken_for_nobody.push((queue, taken));
                }
            }
        }
        if self.pending.is_empty() {
            self.pending = VecDeque::new();
        }
    }

    fn delivered(&mut self, run: Delivery, after: &mut AfterSorting) {
        self.unread_messages += u64::from(run.len);
        match self.mail(run.consumer) {
            Some(mail) if !mail.is_dropped => {
                mail.unread.push_back((run, Instant::now()));
                after.wake.extend(mail.reader.take());
            }
            _ => {
                self.has_read(u64::from(run.len));
                after.give_back.push(settled(&run, UNREAD));
            }
        }
    }

    /// Nothing comes any more, and what the session held has gone back: so does what is unread.
    fn close(&mut self, reason: CloseReason, after: &mut AfterSorting) {
        self.closed = Some(reason);
        after.closed = Some(reason);
        for Pending { to, .. } in std::mem::take(&mut self.pending) {
            if let Requester::Caller(caller) = to {
                // The caller may have stopped waiting.
                caller.send(Err(closed(reason))).unwrap_or_default();
            }
        }
        for (_, mail) in &mut self.consumers {
            mail.unread = VecDeque::new();
            after.wake.extend(mail.reader.take());
        }
    }

    /// Makes room for what comes for a new consumer.
    pub(super) fn add_consumer(&mut self) -> ConsumerId {
        self.last_consumer += 1;
        let id = ConsumerId(self.last_consumer);
        // By itself a vector begins with room for four.
        self.consumers.reserve_exact(usize::from(self.consumers.is_empty()));
        self.consumers.push((id, Box::default()));
        id
    }

    fn place(&self, id: ConsumerId) -> Option<usize> {
        self.consumers.binary_search_by_key(&id, |(id, _)| *id).ok()
    }

    fn mail(&mut self, id: ConsumerId) -> Option<&mut Mail> {
        self.place(id).map(|at| &mut *self.consumers[at].1)
    }

    /// What a consumer has; pending while it has to wait for anything.
    pub(super) fn poll_consumer(&mut self, id: ConsumerId, cx: &Context<'_>) -> Poll<State> {
        if let Some(reason) = self.closed {
            return Poll::Ready(State::Closed(reason));
        }
        let Some(mail) = self.mail(id) else { return Poll::Pending };
        if !mail.unread.is_empty() {
            return Poll::Ready(State::HasMessages);
        }
        if let Some(reason) = mail.detached {
            return Poll::Ready(State::Detached(reason));
        }
        if mail.is_drained {
            return Poll::Ready(State::Drained);
        }
        mail.reader = Some(cx.waker().clone());
        // What was read may have been a lot.
        mail.unread = VecDeque::new();
        Poll::Pending
    }

    pub(super) fn renew_credit(&mut self, id: ConsumerId) {
        if let Some(mail) = self.mail(id) {
            mail.is_drained = false;
        }
    }

    /// The next message that has come for a consumer.
    pub(super) fn read(&mut self, id: ConsumerId) -> Option<Message> {
        let mail = self.mail(id)?;
        let (run, arrived_at) = mail.unread.front_mut()?;
        let message = Message::first_of(run, *arrived_at);
        if run.len == 0 {
            mail.unread.pop_front();
        }
        self.has_read(1);
        Some(message)
    }

    /// Records that messages were handed to the caller. The mailbox reports only their total size,
    /// so each counts as the average.
    fn has_read(&mut self, messages: u64) {
        if messages == 0 {
            return;
        }
        let bytes = if messages == self.unread_messages {
            self.unread_bytes
        } else {
            self.unread_bytes / self.unread_messages * messages
        };
        self.unread_messages -= messages;
        self.unread_bytes -= bytes;
        self.read_bytes += bytes;
    }

    /// What is to be reported to the dispatcher as read, if it is worth a turn.
    pub(super) fn take_read_bytes(&mut self, report_bytes: u64) -> Option<u64> {
        (self.read_bytes >= report_bytes).then(|| std::mem::take(&mut self.read_bytes))
    }

    /// A consumer is detached and has no messages that are not read.
    pub(super) fn forget_consumer(&mut self, id: ConsumerId) {
        if let Some(at) = self.place(id) {
            self.consumers.remove(at);
        }
    }

    /// Nobody reads any more what comes for a consumer. Returns what it had not read, and the token
    /// to detach it with, if the broker has not done so.
    pub(super) fn drop_consumer(&mut self, id: ConsumerId) -> (Vec<Settlement>, Option<Token>) {
        let is_over = self.closed.is_some();
        let Some(mail) = self.mail(id) else { return (Vec::new(), None) };
        mail.is_dropped = true;
        mail.reader = None;
        let unread = std::mem::take(&mut mail.unread);
        let is_detached = is_over || mail.detached.is_some();
        self.has_read(unread.iter().map(|(run, _)| u64::from(run.len)).sum());
        let token = if is_detached {
            self.forget_consumer(id);
            None
        } else {
            Some(self.expect(0, Requester::Dropped(id)))
        };
        (unread.iter().map(|(run, _)| settled(run, UNREAD)).collect(), token)
    }
}

/// The error for pending and new requests of a closed session.
fn closed(reason: CloseReason) -> CommandError {
    match reason {
        CloseReason::NotLeader => CommandError::NotLeader,
        reason => CommandError::Refused(crate::refusals::why_closed(reason).to_owned()),
    }
}
