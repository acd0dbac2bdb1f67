//! Queues that a connection may use without a permission: those that it has declared as its own, and
//! those that its persistent session holds.

use std::sync::Arc;

use isthmus_model::Token;
use tokio::sync::oneshot;

use crate::access::PendingCheck;

/// The queues that a connection owns. A queue is added only when its request succeeds: after a
/// refusal, it may belong to another connection.
#[derive(Debug, Default)]
pub(crate) struct Owned {
    /// The client's identifier, once it has told it.
    client: Option<Arc<str>>,
    /// Sorted. Most have one or two.
    queues: Vec<Arc<str>>,
    /// Requests without an answer, if there are any.
    asked: Option<Box<Requests>>,
}

/// In the order in which they were made.
type Requests = Vec<Asked>;

/// A request for a queue that is not answered.
#[derive(Debug)]
struct Asked {
    token: Token,
    queue: Arc<str>,
    /// Dropped with the request, which wakes the other ends.
    waiting: Vec<oneshot::Sender<()>>,
}

impl Owned {
    /// The client tells its identifier. It can do so once; later ones are ignored.
    pub(crate) fn set_client(&mut self, client: &Arc<str>) {
        self.client.get_or_insert_with(|| Arc::clone(client));
    }

    /// The client's identifier, if it has told it.
    pub(crate) fn client(&self) -> Option<&Arc<str>> {
        self.client.as_ref()
    }

    /// A queue is asked for.
    pub(crate) fn ask(&mut self, token: Token, queue: &Arc<str>) {
        // To a silent request there is no answer that could be waited for.
        if token != Token::SILENT && !self.has(queue) {
            let queue = Arc::clone(queue);
            self.asked.get_or_insert_default().push(Asked { token, queue, waiting: Vec::new() });
        }
    }

    /// A queue no longer belongs to the connection.
    pub(crate) fn give_up(&mut self, queue: &str) {
        if let Ok(at) = self.index_of(queue) {
            self.queues.remove(at);
        }
        if let Some(asked) = &mut self.asked {
            asked.retain(|asked| *asked.queue != *queue);
        }
    }

    /// A request is answered, for a queue or anything else.
    pub(crate) fn answered(&mut self, token: Token, is_good: bool) {
        if let Some(asked) = &mut self.asked
            && let Some(at) = asked.iter().position(|asked| asked.token == token)
        {
            let Asked { queue, .. } = asked.remove(at);
            if is_good {
                self.add(queue);
            }
        }
    }

    /// A queue belongs to the connection from now on.
    pub(crate) fn add(&mut self, queue: Arc<str>) {
        if let Err(at) = self.index_of(&queue) {
            // Most have one: a vector that grows by itself begins with four.
            self.queues.reserve_exact(usize::from(self.queues.is_empty()));
            self.queues.insert(at, queue);
        }
    }

    /// Whether a queue belongs to the connection.
    pub(crate) fn has(&self, queue: &str) -> bool {
        self.index_of(queue).is_ok()
    }

    /// Whether a queue belongs to the connection, or will if a pending request succeeds.
    pub(crate) fn has_or_awaits(&self, queue: &str) -> bool {
        self.has(queue) || self.asked.iter().any(|all| all.iter().any(|it| *it.queue == *queue))
    }

    /// The index of a queue in `queues`, or where it would be inserted.
    fn index_of(&self, queue: &str) -> Result<usize, usize> {
        self.queues.binary_search_by(|own| (**own).cmp(queue))
    }

    /// Frees memory that answered requests have left.
    pub(crate) fn rest(&mut self) {
        self.asked.take_if(|asked| asked.is_empty());
    }

    /// Waits for the answer about a queue; `None` if nothing was asked for.
    pub(crate) fn wait_for(&mut self, queue: &str) -> Option<PendingCheck> {
        let asked = self.asked.as_mut()?.iter_mut().find(|asked| *asked.queue == *queue)?;
        let (tell, told) = oneshot::channel();
        asked.waiting.push(tell);
        Some(Box::pin(async move {
            // Told by being dropped.
            drop(told.await);
        }))
    }
}
