//! The consumers of the streams.

use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_contract::{Event, Reply, Token};
use isthmus_model::stream::{self, Offset, Start, StreamOp};
use isthmus_model::{Delivery, Outcome, Settlement, Table, Value};

use super::history::{Record, Replay, filter_value};
use super::{CONSUMER, EVENTS, STREAMS, User, ask};
use crate::client::{Client, Disconnected, TIMEOUT, settlement, window};
use crate::oracle::Violation;

/// How long a consumer waits for a delivery before it does something else.
const IDLE: Duration = Duration::from_millis(150);

impl User {
    /// Reads a stream for a while, from a random start and sometimes with a filter.
    pub(super) fn replay(&mut self, mut client: Client) -> BoxFuture<'_, Result<(), Disconnected>> {
        Box::pin(async move {
            let stream = STREAMS[self.rng.below(4) as usize % STREAMS.len()];
            let known = self.streams.history.lock().some_record(stream, &mut self.rng);
            let start = match (self.rng.below(5), known) {
                (0, _) => Start::Next,
                (1, _) => Start::Last,
                (2, Some((offset, _))) => Start::Offset(offset),
                (3, Some((_, record))) => Start::Time(record.ms.cast_signed()),
                _ => Start::First,
            };
            let filter = filter_value(self.rng.below(1000)).filter(|_| self.rng.chance(60));
            let matches_unfiltered = self.rng.chance(30);
            let replay = Replay { filter, matches_unfiltered, ..Replay::new(stream, start) };
            let deliveries = 1 + self.rng.below(40);
            self.read(&mut client, replay, IDLE, |_, count| count < deliveries).await
        })
    }

    /// Reads each stream to its end, in a cluster without faults.
    pub(super) async fn replay_all(&mut self) -> Result<(), Violation> {
        for _ in 0..20 {
            if self.try_replay_all().await.is_ok() {
                return Ok(());
            }
            self.pause(500).await;
        }
        Err("the streams cannot be replayed".to_owned())
    }

    async fn try_replay_all(&mut self) -> Result<(), Disconnected> {
        for stream in STREAMS {
            let connected = tokio::time::timeout(TIMEOUT, self.connect()).await;
            let mut client = connected.ok().flatten().ok_or(Disconnected)?;
            let Reply::Stream(held) = ask(&mut client, stream, StreamOp::Describe).await? else {
                return Err(Disconnected);
            };
            let mut reached = held.first;
            let wants_more = |next: Offset, _| {
                reached = reached.max(next);
                reached < held.next
            };
            self.read(&mut client, Replay::new(stream, Start::First), TIMEOUT, wants_more).await?;
            if reached < held.next {
                return Err(Disconnected);
            }
        }
        Ok(())
    }

    /// Consumes until nothing comes for `idle`, or `wants_more` says no. That gets the offset after
    /// the last delivery, and the number of deliveries.
    async fn read(
        &mut self,
        client: &mut Client,
        replay: Replay,
        idle: Duration,
        mut wants_more: impl FnMut(Offset, u64) -> bool,
    ) -> Result<(), Disconnected> {
        let mut arguments = vec![replay.start.to_argument()];
        if let Some(value) = replay.filter {
            arguments.push((stream::FILTER.to_owned(), Value::String(value.to_owned())));
            let matches = Value::Bool(replay.matches_unfiltered);
            arguments.push((stream::MATCH_UNFILTERED.to_owned(), matches));
        }
        let (stream, credit) = (replay.stream, window(1 + self.rng.below(50) as u32));
        let number = self.streams.history.lock().replaying(replay);
        client.consume_with(stream, 1, credit, Table(arguments)).await;
        let (mut next, mut count) = (0, 0);
        while wants_more(next, count)
            && let Some(event) = client.event(idle).await?
        {
            let Event::Deliveries(deliveries) = event else { continue };
            for delivery in deliveries {
                for offset in self.receive(stream, &delivery) {
                    self.streams.history.lock().replayed(number, offset);
                    next = offset + 1;
                }
                let all =
                    Settlement { len: delivery.len, ..settlement(&delivery, 0, Outcome::Accept) };
                client.settle(Token::SILENT, all).await;
                count += 1;
            }
        }
        Ok(())
    }

    /// Consumes under a name. It settles out of order, requeues some messages, and sometimes
    /// disconnects with messages unsettled.
    pub(super) fn consume(
        &mut self,
        mut client: Client,
    ) -> BoxFuture<'_, Result<(), Disconnected>> {
        Box::pin(async move {
            let op = StreamOp::QueryOffset(CONSUMER.into());
            let Reply::Number(processed) = ask(&mut client, EVENTS, op).await? else {
                return Err(Disconnected);
            };
            let stored = processed.map_or(0, |offset| offset + 1);
            self.streams.record(|history| history.resuming(stored));
            let name = (stream::CONSUMER_NAME.to_owned(), Value::String(CONSUMER.to_owned()));
            let arguments = Table(vec![name, Start::First.to_argument()]);
            client.consume_with(EVENTS, 1, window(8), arguments).await;
            let (mut unsettled, mut next) = (Vec::new(), None);
            while !self.context.stops() && !self.rng.chance(2) {
                let deliveries = match client.event(IDLE).await? {
                    Some(Event::Deliveries(deliveries)) => deliveries,
                    _ => Vec::new(),
                };
                for delivery in deliveries {
                    for (at, offset) in (0..).zip(self.receive(EVENTS, &delivery)) {
                        self.streams.record(|history| history.consumed(offset, next));
                        next = next.max(Some(offset + 1));
                        unsettled.push((offset, settlement(&delivery, at, Outcome::Accept)));
                    }
                }
                while !unsettled.is_empty() && self.rng.chance(85) {
                    let at = self.rng.below(unsettled.len() as u64) as usize;
                    let (offset, mut settlement) = unsettled.swap_remove(at);
                    if self.rng.chance(10) {
                        settlement.outcome = Outcome::Requeue;
                    } else {
                        self.streams.history.lock().acknowledging(offset);
                    }
                    client.settle(Token::SILENT, settlement).await;
                }
            }
            Ok(())
        })
    }

    /// The offsets of a delivery. Its messages must be those that were seen there before.
    fn receive(&self, stream: &'static str, delivery: &Delivery) -> Vec<Offset> {
        let mut received = Vec::new();
        self.streams.record(|history| {
            let at = delivery.appended_at.ok_or("a delivery of a stream has no time")?;
            let records = &delivery.batch.records[delivery.record as usize..];
            for (sequence, record) in (delivery.first..).zip(&records[..delivery.len as usize]) {
                let offset = stream::offset_of(sequence);
                let record = Record::new(&delivery.batch, record, at)?;
                history.see(stream, offset, record)?;
                received.push(offset);
            }
            Ok(())
        });
        received
    }
}
