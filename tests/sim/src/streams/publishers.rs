//! The publishers of the streams.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_contract::{Command, Publish, Reply};
use isthmus_model::stream::{self, Publisher, StreamOp};
use isthmus_model::{Batch, BatchBuilder, EncodingId, Properties, RecordFlags, Table, Value};

use super::history::{Source, body, filter_value};
use super::{EVENTS, EXCHANGE, QUIET, User, ask};
use crate::client::{Client, Disconnected};
use crate::protocols::ENCODINGS;

const PUBLISHER: &str = "sensor";

impl User {
    /// Appends under a name. After a failure it sends its unconfirmed messages again, and sometimes
    /// confirmed ones too. A message's number is its publishing id.
    pub(super) fn append(&mut self, mut client: Client) -> BoxFuture<'_, Result<(), Disconnected>> {
        Box::pin(async move {
            let op = StreamOp::QueryPublisher(PUBLISHER.into());
            if let Reply::Number(highest) = ask(&mut client, EVENTS, op).await? {
                self.streams.record(|history| history.check_publisher(highest));
            }
            while !self.context.stops() {
                let (repeated, new) = (self.rng.below(12).saturating_sub(8), self.rng.below(5));
                let ids = self.streams.history.lock().appending(repeated as usize, new);
                if ids.is_empty() {
                    continue;
                }
                let each = ids.iter().map(|id| (*id, 1)).collect();
                let publisher = Some(Publisher { name: PUBLISHER.into(), ids: each });
                let op = StreamOp::Append { batch: batch("", EVENTS, &ids), publisher };
                ask(&mut client, EVENTS, op).await?;
                self.streams.history.lock().confirm(&ids);
                self.pause(200).await;
            }
            Ok(())
        })
    }

    /// Publishes through an exchange, and now and then to the quiet stream. It repeats nothing.
    pub(super) fn publish(
        &mut self,
        mut client: Client,
    ) -> BoxFuture<'_, Result<(), Disconnected>> {
        Box::pin(async move {
            while !self.context.stops() {
                let (source, exchange, count) = match self.rng.chance(20) {
                    true => (Source::Quiet, "", 1),
                    false => (Source::Exchange, EXCHANGE, 1 + self.rng.below(5)),
                };
                let ids = self.streams.history.lock().publishing(source, count);
                let (batch, transaction, independent) = (batch(exchange, QUIET, &ids), None, false);
                client
                    .ask(|token| {
                        Command::Publish(Publish { token, batch, transaction, independent })
                    })
                    .await?;
                self.streams.history.lock().confirm(&ids);
                self.pause(150).await;
            }
            Ok(())
        })
    }
}

/// The messages with these numbers. Every third is transient.
pub(super) fn batch(exchange: &str, key: &str, ids: &[u64]) -> Arc<Batch> {
    let encoding = EncodingId::AMQP_0_9_1;
    let mut batch = BatchBuilder::new(encoding);
    let address = batch.address(exchange, key);
    for id in ids {
        let header = |value: &str| (stream::FILTER_VALUE.to_owned(), Value::String(value.into()));
        let headers = Table(filter_value(*id).map(header).into_iter().collect());
        let properties = Properties { headers, ..Properties::default() };
        let head = ENCODINGS.get(encoding).and_then(|encoding| encoding.head_of(&properties));
        let flags =
            if id.is_multiple_of(3) { RecordFlags::default() } else { RecordFlags::DURABLE };
        batch.add(address, &head.unwrap_or_default(), &body(*id), flags.into());
    }
    Arc::new(batch.finish())
}
