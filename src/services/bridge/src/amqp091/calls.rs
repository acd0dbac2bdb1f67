//! The synchronous methods of a channel.

use bytes::Bytes;
use futures_util::TryFutureExt;
use isthmus_amqp091::client::method::Argument::{self, Bits, Fields, Name};
use isthmus_amqp091::client::method::{self, MethodId, PASSIVE, TICKET};
use isthmus_amqp091::client::queue_counts;
use isthmus_model::Table;

use crate::end::Work;

/// A channel of AMQP 0-9-1. Each method is queued at once, and its future waits for the reply.
pub trait Calls {
    /// Sends a method, and returns the arguments of its reply.
    fn call(&mut self, method: MethodId, arguments: &[Argument<'_>]) -> Work<'_, Bytes>;

    /// The same for a reply that only means success.
    fn run(&mut self, method: MethodId, arguments: &[Argument<'_>]) -> Work<'_> {
        Box::pin(self.call(method, arguments).map_ok(drop))
    }

    /// Declares a queue, and returns its numbers of messages and consumers.
    fn declare_queue(&mut self, name: &str, bits: u8, arguments: &Table) -> Work<'_, (u32, u32)> {
        let reply =
            self.call(method::DECLARE, &[TICKET, Name(name), Bits(bits), Fields(arguments)]);
        Box::pin(async move { Ok(queue_counts(&reply.await?)?) })
    }

    /// The same for a queue that must exist. Its reply also says that all earlier methods have succeeded.
    fn look_up_queue(&mut self, name: &str) -> Work<'_, (u32, u32)> {
        self.declare_queue(name, PASSIVE, &Table::default())
    }

    /// Binds a queue, without arguments.
    fn bind_queue(&mut self, name: &str, exchange: &str, key: &str) -> Work<'_> {
        let none = Table::default();
        self.run(
            method::BIND,
            &[TICKET, Name(name), Name(exchange), Name(key), Bits(0), Fields(&none)],
        )
    }

    /// Deletes a queue.
    fn delete_queue(&mut self, name: &str, bits: u8) -> Work<'_> {
        self.run(method::DELETE, &[TICKET, Name(name), Bits(bits)])
    }

    /// Declares an exchange.
    fn declare_exchange(
        &mut self,
        name: &str,
        kind: &str,
        bits: u8,
        arguments: &Table,
    ) -> Work<'_> {
        let declare = [TICKET, Name(name), Name(kind), Bits(bits), Fields(arguments)];
        self.run(method::EXCHANGE_DECLARE, &declare)
    }

    /// Fails if there is no such exchange.
    fn look_up_exchange(&mut self, name: &str) -> Work<'_> {
        self.declare_exchange(name, "direct", PASSIVE, &Table::default())
    }

    /// Succeeds also if there is no such exchange.
    fn delete_exchange(&mut self, name: &str) -> Work<'_> {
        self.run(method::EXCHANGE_DELETE, &[TICKET, Name(name), Bits(0)])
    }
}
