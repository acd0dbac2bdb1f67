//! Takes a bounded number of messages from a queue, in either version of AMQP.

use std::time::Duration;

use isthmus_amqp10::codec::frame::Performative;
use isthmus_amqp10::codec::{
    Detach, Disposition, Encoded, Flow, Item, RECEIVER, Transfer, descriptor,
};
use isthmus_amqp091::client::method::Argument::{Bits, Fields, Long, Name, Short};
use isthmus_amqp091::client::method::{self, TICKET};
use isthmus_amqp091::client::{Delivery, Incoming};
use isthmus_model::Table;
use tokio::time::timeout;

use crate::amqp091::calls::Calls;
use crate::context::Context;
use crate::definition::Uri;
use crate::end::Failure;
use crate::message::OVERSIZED_BYTES_MAX;
use crate::{amqp10, amqp091};

/// Unlike `released`, it returns a message to the front of a quorum queue without a delivery limit too.
pub(super) const MODIFIED: Item<'static> = Item { code: 0, data: b"\x53\x27\x45" };

/// After this long without a delivery, the queue is asked whether it is empty.
const SILENCE: Duration = Duration::from_millis(250);

/// Takes `count` messages over AMQP 0-9-1, or fewer if the queue has no more for this consumer.
pub(super) async fn fetch(
    connection: &mut amqp091::connection::Connection,
    queue: &str,
    count: u16,
) -> Result<Vec<Delivery>, Failure> {
    let (mut taken, none) = (Vec::new(), Table::default());
    if count == 0 {
        return Ok(taken);
    }
    // A quorum queue remembers a cancelled consumer's tag until its messages are acknowledged.
    let tag = format!("isthmus-move-{:016x}", rand::random::<u64>());
    connection.send(method::QOS, &[Long(0), Short(count), Bits(0)]);
    connection
        .call(method::CONSUME, &[TICKET, Name(queue), Name(&tag), Bits(0), Fields(&none)])
        .await?;
    let (mut is_cancelled, mut asked_at) = (false, None);
    loop {
        let mut is_done = false;
        match connection.poll()? {
            Some(Incoming::Delivery(delivery)) => {
                connection.wire.note_progress();
                taken.push(delivery);
                is_done = taken.len() == usize::from(count);
            }
            Some(Incoming::Method(method::DECLARE_OK, _)) => {
                is_done = asked_at.take() == Some(taken.len())
            }
            Some(Incoming::Method(method::CANCEL_OK, _)) => return Ok(taken),
            Some(_) => {}
            None => match timeout(SILENCE, connection.wire.exchange(true)).await {
                Ok(moved) => moved?,
                Err(_) if is_cancelled || asked_at.is_some() => connection.wire.check_progress()?,
                Err(_) => {
                    connection.ask_for_backlog(queue);
                    asked_at = Some(taken.len());
                }
            },
        }
        if is_done && !std::mem::replace(&mut is_cancelled, true) {
            connection.send(method::CANCEL, &[Name(&tag), Bits(0)]);
        }
    }
}

/// A receiving link of AMQP 1.0.
pub(super) struct Link {
    pub(super) connection: amqp10::connection::Connection,
    address: String,
    pub(super) is_attached: bool,
    /// When credit was last granted, and how much.
    delivery_count: u32,
    credit: u32,
    /// Deliveries with their ids. The last may be incomplete until the link is drained.
    pub(super) arrived: Vec<(u32, Vec<u8>)>,
    is_incomplete: bool,
}

impl Link {
    pub(super) async fn open(cx: &Context, uris: &[Uri], queue: &str) -> Result<Link, Failure> {
        Ok(Link {
            connection: amqp10::connection::Connection::open(cx, uris, RECEIVER).await?,
            address: super::address(queue),
            is_attached: false,
            delivery_count: 0,
            credit: 0,
            arrived: Vec::new(),
            is_incomplete: false,
        })
    }

    /// Asks for up to `credit` messages. The link must be drained before it asks again.
    pub(super) async fn grant(&mut self, cx: &Context, credit: u16) -> Result<(), Failure> {
        if !std::mem::replace(&mut self.is_attached, true) {
            let none = Encoded::default();
            self.delivery_count =
                self.connection.attach(cx, &self.address, RECEIVER, &none).await?.0;
        }
        self.credit = credit.into();
        self.connection.send_flow(self.delivery_count, self.credit, false);
        Ok(())
    }

    /// Follows the frames that have arrived. Returns whether the server has drained the link.
    pub(super) fn poll(&mut self) -> Result<bool, Failure> {
        while let Some(frame) = self.connection.poll()? {
            let Performative { descriptor, fields, payload } = frame.performative()?;
            if descriptor == descriptor::FLOW && Flow::from_list(fields)?.drain {
                self.delivery_count =
                    self.delivery_count.wrapping_add(std::mem::take(&mut self.credit));
                return Ok(true);
            }
            if descriptor != descriptor::TRANSFER {
                continue;
            }
            let transfer = Transfer::from_list(fields)?;
            let continues = std::mem::replace(&mut self.is_incomplete, transfer.more);
            match (self.arrived.last_mut().filter(|_| continues), transfer.delivery_id) {
                (Some((_, bytes)), _) if bytes.len() as u64 > 4 * OVERSIZED_BYTES_MAX => {
                    return Err(Failure::refused(
                        "the next message exceeds limits.message_bytes_max",
                    ));
                }
                (Some((_, bytes)), _) => bytes.extend_from_slice(payload),
                (None, Some(id)) => self.arrived.push((id, payload.to_vec())),
                (None, None) => {
                    return Err(Failure::temporary("the server sent a delivery without an id"));
                }
            }
            self.connection.wire.note_progress();
        }
        Ok(false)
    }

    /// Takes what the queue has for the remaining credit. The queue itself answers, so it has then
    /// processed all earlier settlements too.
    pub(super) async fn drain(&mut self) -> Result<(), Failure> {
        if !self.is_attached {
            return Ok(());
        }
        self.connection.send_flow(self.delivery_count, self.credit, true);
        self.connection.wire.note_progress();
        while !self.poll()? {
            self.connection.wire.check_progress()?;
            self.connection.exchange(true).await?;
        }
        Ok(())
    }

    pub(super) fn settle(&mut self, ids: &[u32], state: Item<'_>) {
        for run in ids.chunk_by(|one, next| one.checked_add(1) == Some(*next)) {
            let (first, last) = (run[0], run.last().copied());
            self.connection.send(&Disposition {
                role: RECEIVER,
                first,
                last,
                settled: true,
                state,
            });
        }
    }

    /// Ends the consumer, which returns its messages to the queue.
    pub(super) async fn detach(&mut self) -> Result<(), Failure> {
        if !std::mem::take(&mut self.is_attached) {
            return Ok(());
        }
        self.connection.send(&Detach { closed: true, ..Detach::default() });
        self.connection.expect(descriptor::DETACH).await.map(drop)
    }
}
