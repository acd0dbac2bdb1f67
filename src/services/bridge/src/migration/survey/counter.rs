//! Counts RabbitMQ's queues by passive declarations, because its statistics can be old or absent.

use isthmus_amqp091::ReplyCode;

use crate::amqp091::calls::Calls;
use crate::amqp091::connection::Connection;
use crate::context::Context;
use crate::definition::Input;
use crate::end::Failure;

#[derive(Clone, Copy, Default)]
pub(in crate::migration) struct Counts {
    /// Without the messages that are delivered and not acknowledged.
    pub(in crate::migration) ready: u64,
    pub(in crate::migration) consumers: u64,
}

pub(in crate::migration) struct Counter(Box<Connection>);

impl Counter {
    /// Logs in as the move `cx` does, to its own virtual host unless another is given.
    pub(in crate::migration) async fn open(
        cx: &Context,
        vhost: Option<&str>,
    ) -> Result<Counter, Failure> {
        let Input::Amqp091(uris, _) = &cx.definition.input else {
            return Err(Failure::refused("it is not RabbitMQ"));
        };
        let mut uris = uris.clone();
        if let Some(vhost) = vhost {
            uris.iter_mut().for_each(|uri| vhost.clone_into(&mut uri.path));
        }
        Ok(Counter(Box::new(Connection::open(cx, &uris).await?)))
    }

    /// A queue that has been deleted is empty.
    pub(in crate::migration) async fn count(&mut self, queue: &str) -> Result<Counts, Failure> {
        match self.0.look_up_queue(queue).await {
            Ok((ready, consumers)) => {
                Ok(Counts { ready: ready.into(), consumers: consumers.into() })
            }
            Err(failure) if self.0.is_open() => Err(failure),
            Err(failure) => {
                // RabbitMQ has the same code for a queue whose node is down.
                let is_deleted =
                    self.0.is_closed_with(ReplyCode::NotFound) && failure.text.contains("no queue");
                self.0.open_channel().await?;
                if is_deleted { Ok(Counts::default()) } else { Err(failure) }
            }
        }
    }

    pub(in crate::migration) async fn close(self) {
        self.0.close().await.ok();
    }
}
