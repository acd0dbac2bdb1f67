//! Fits the consumer to the pump's window.
//!
//! A consumer's prefetch count is fixed, and quorum queues have none for the channel. So each change
//! replaces the consumer. Its unacknowledged messages stay with the channel.

use isthmus_amqp091::client::method::Argument::{Bits, Fields, Long, Name, Short};
use isthmus_amqp091::client::method::{self, TICKET};
use isthmus_model::Table;

use super::connection::Connection;
use crate::definition::Consuming;
use crate::end::Window;
use crate::stream::{OFFSET, Position};

/// The source's consumer and its prefetch window.
#[derive(Default)]
pub(super) struct Consumer {
    /// Its tag, and the window that it was created for.
    active: Option<(String, Window)>,
    /// Deliveries may come until the server confirms the cancellation.
    pub(super) is_cancelling: bool,
    pub(super) unacknowledged: usize,
    created: u64,
    /// Whether the queue must never be without a consumer.
    overlaps: bool,
}

impl Consumer {
    pub(super) fn new(overlaps: bool) -> Consumer {
        Consumer { overlaps, ..Consumer::default() }
    }

    pub(super) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    pub(super) fn cancel(&mut self, connection: &mut Connection) {
        if let Some((tag, _)) = self.active.take() {
            connection.send(method::CANCEL, &[Name(&tag), Bits(0)]);
            self.is_cancelling = true;
        }
    }

    /// Takes the next step towards `window`. Returns whether it has sent `basic.consume`.
    pub(super) fn adjust(
        &mut self,
        connection: &mut Connection,
        from: &Consuming,
        window: Window,
        prefetch: u16,
        position: Option<&mut Position>,
    ) -> bool {
        // Two consumers of a stream would both get each message.
        let window = if self.overlaps && position.is_some() { Window::Full } else { window };
        let current = self.active.as_ref().map(|(_, current)| *current);
        if current == Some(window) {
            return false;
        }
        if !self.overlaps {
            self.cancel(connection);
        }
        let held = u16::try_from(self.unacknowledged).unwrap_or(u16::MAX);
        let count = match window {
            // What earlier consumers hold does not count against the new one.
            Window::Full if held > prefetch / 2 => 0,
            Window::Full => prefetch,
            Window::Reduced(0) if self.overlaps && current == Some(Window::Full) => 1,
            Window::Reduced(_) => window.size(prefetch).saturating_sub(held),
        };
        if self.is_cancelling || count == 0 {
            return false;
        }
        self.created += 1;
        // A quorum queue remembers a cancelled consumer's tag until its messages are acknowledged.
        let tag = match (window, held) {
            (Window::Full, 0) => from.tag.clone(),
            _ => format!("{:.56}.{}", from.tag, self.created),
        };
        let mut arguments = from.arguments.clone();
        if let Some(position) = position {
            arguments.merge(&Table(vec![(OFFSET.to_owned(), position.start())]));
        }
        connection.send(method::QOS, &[Long(0), Short(count), Bits(0)]);
        connection.send(
            method::CONSUME,
            &[TICKET, Name(&from.queue.name), Name(&tag), Bits(0), Fields(&arguments)],
        );
        self.cancel(connection);
        self.active = Some((tag, window));
        true
    }
}
