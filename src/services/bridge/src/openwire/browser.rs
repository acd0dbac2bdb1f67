//! Browses queues of ActiveMQ. It acknowledges nothing, so the prefetch bounds each look.

use std::collections::HashMap;

use isthmus_contract::jms::Destination;
use isthmus_openwire::client::Event;
use tokio::time::{Instant, timeout_at};

use super::{Connection, source};
use crate::context::Context;
use crate::definition::Uri;
use crate::end::Failure;
use crate::message::{Id, Message, hash};

const PREFETCH: u16 = 50;

pub(crate) struct Browser {
    connection: Connection,
    last_consumer: i64,
}

pub(crate) struct Browsed {
    pub(crate) id: Id,
    pub(crate) message: Message,
    /// What a consumer would get differently from this broker.
    pub(crate) changed_part: Option<&'static str>,
}

impl Browser {
    pub(crate) async fn open(cx: &Context, uris: &[Uri]) -> Result<Browser, Failure> {
        Ok(Browser { connection: Connection::open(cx, uris, None).await?, last_consumer: 0 })
    }

    pub(crate) fn client_id(&self) -> &str {
        &self.connection.id
    }

    /// Shows `visit` the first messages of each queue, or why it cannot be browsed.
    pub(crate) async fn look(
        &mut self,
        cx: &Context,
        queues: &[&str],
        until: Instant,
        mut visit: impl FnMut(&str, Result<Browsed, Failure>),
    ) -> Result<(), Failure> {
        let (mut consumers, mut requests) = (HashMap::new(), HashMap::new());
        for queue in queues {
            self.last_consumer += 1;
            let number = self.last_consumer;
            let request = self.connection.send(|it, out| it.browse(out, number, queue, PREFETCH));
            consumers.insert(number, *queue);
            requests.insert(request, number);
        }
        while Instant::now() < until
            && let Ok(moved) = timeout_at(until, self.connection.wire.exchange(true)).await
        {
            moved?;
            while let Some(frame) = self.connection.frame()? {
                match self.connection.event(&frame)? {
                    Event::Dispatch(dispatch) => {
                        let Some(queue) = consumers.get(&dispatch.consumer) else { continue };
                        let stored = dispatch.store(source::bytes_max(cx), true);
                        let changed_part =
                            stored.as_ref().ok().and_then(|it| dispatch.changed_part(it));
                        let mut message =
                            source::message(stored, &frame, &Destination::queue(queue));
                        message.origin = dispatch.original_destination().map(Box::new);
                        message.check_size(cx.shared.message_bytes_max);
                        let id = hash(&[&dispatch.identity(), queue.as_bytes()]);
                        visit(queue, Ok(Browsed { id, message, changed_part }));
                    }
                    Event::Response(id, Err(refusal)) => {
                        if let Some(queue) = requests.get(&id).and_then(|it| consumers.remove(it)) {
                            visit(queue, Err(refusal.into()));
                        }
                    }
                    _ => {}
                }
            }
        }
        for number in consumers.into_keys() {
            self.connection.send(|it, out| it.close_consumer(out, number));
        }
        self.connection.wire.flush().await
    }

    pub(crate) async fn close(self) -> Result<(), Failure> {
        self.connection.close().await
    }
}
