//! `SubscribeToShard`: enhanced fan-out.
//!
//! A subscription reads a page, waits until the client has taken it, and only then reads the next.
//! So a stalled client holds one event, and nothing in the broker.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use isthmus_aws_mapping::sequence::Position;
use isthmus_broker::Settings;
use isthmus_model::stream::Offset;
use isthmus_model::{Action, Resource};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::rates::pause_after;
use super::shard::{Limits, ShardReader};
use super::start::StartingPosition;
use super::{RECORDS_PER_READ_MAX, check_permission, has_rate_limits, refuse_dry_run};
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::events::Events;
use crate::common::value::Fields;
use crate::kinesis::arn::Address;
use crate::kinesis::errors::{no_consumer, no_stream};
use crate::kinesis::lookup::{self, Subject, consumer_at};
use crate::kinesis::streams::Stream;
use crate::kinesis::validate;

const LIFETIME: Duration = Duration::from_secs(5 * 60);

/// The longest time without an event. Clients time out on a silent subscription.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn subscribe_to_shard(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    let address = validate::required(validate::consumer_arn, fields, "ConsumerARN")?;
    let id = validate::required(validate::name, fields, "ShardId")?;
    let start = validate::required(Fields::structure, fields, "StartingPosition")?;
    let start = StartingPosition::read(start, "Type", "SequenceNumber")?;
    let shared = &call.connection.shared;
    let mut settings = shared.broker.settings();
    settings.mark_unchanged();
    let named = lookup::find(call, address).await?;
    call.check_transport(named.stream.requests_encryption())?;
    let reader = ShardReader::new(call, named, id)?;
    let (consumer, registered_s) = address.consumer.unwrap_or_default();
    let mut subscription = Subscription { reader, address, consumer: consumer.into(), settings };
    subscription.check().await?;
    let next = start.offset(&subscription.reader, &subscription.reader.history().await?).await?;
    refuse_dry_run(fields)?;

    let in_use = |what: &str| {
        let text = format!("{what} for the consumer {consumer} and the shard {id}.");
        Error::new(Code::RESOURCE_IN_USE, text)
    };
    let key = (subscription.reader.shard.id, Arc::clone(&subscription.consumer), registered_s);
    let claim = shared.kinesis().records.claims.claim(key);
    let mut claim = claim.ok_or_else(|| in_use("Another active subscription exists"))?;
    let events = call.events().await?;
    tokio::select! {
        biased;
        () = claim.taken_over() => return Err(in_use("A newer subscription has taken over")),
        () = sleep(LIFETIME) => {}
        ended = subscription.run(&events, next) => ended?,
    }
    Ok(call.answer(0))
}

struct Subscription<'c> {
    reader: ShardReader<'c>,
    address: Address<'c>,
    consumer: Arc<str>,
    /// Keys, permissions, policies, consumers and shards are all settings.
    settings: watch::Receiver<Settings>,
}

impl Subscription<'_> {
    /// Sends the records from `next` on, until the shard ends.
    async fn run(&mut self, events: &Events<'_>, mut next: Offset) -> Result<(), Error> {
        loop {
            let bytes = self.reader.named.stream.attributes.record_bytes_max();
            let limits = Limits { records: RECORDS_PER_READ_MAX, bytes };
            let history = self.reader.history().await?;
            let page = self.reader.read(&history, next, limits).await?;
            // After the read, so that nothing is sent that was put after a permission was withdrawn.
            self.check_if_changed().await?;
            self.reader.count(&page, &self.consumer, true);
            let (is_last, is_behind) = (page.is_last, page.ms_behind > 0);
            let resume_at = Instant::now() + pause_after(page.bytes);
            next = page.next;
            let mut event = page.into_answer(&self.reader, &history);
            if !is_last {
                let gap = Position::before(self.reader.shard.number, &history, next);
                event.plain("ContinuationSequenceNumber", &gap.digits());
            }
            events.send("SubscribeToShardEvent", event).await;
            if is_last {
                return Ok(());
            }
            if has_rate_limits(self.reader.call) {
                sleep_until(resume_at).await;
            }
            if !is_behind {
                self.wait(next).await?;
            }
        }
    }

    async fn check_if_changed(&mut self) -> Result<(), Error> {
        if self.settings.has_changed().unwrap_or(false) {
            self.settings.mark_unchanged();
            self.reader.named.stream = self.check().await?;
        }
        Ok(())
    }

    /// Waits until there is a record at `next`, the shard is closed, or a heartbeat is due.
    async fn wait(&mut self, next: Offset) -> Result<(), Error> {
        let mut settings = self.settings.clone();
        let mut heartbeat = pin!(sleep(HEARTBEAT_INTERVAL));
        let mut record = pin!(self.reader.wait_for(next, &self.consumer));
        let mut stream = Arc::clone(&self.reader.named.stream);
        let number = self.reader.shard.number;
        while stream.routes.map.get(number).is_some_and(|shard| shard.is_open()) {
            tokio::select! {
                biased;
                Ok(()) = settings.changed() => stream = self.check().await?,
                result = &mut record => return result,
                () = &mut heartbeat => break,
            }
        }
        Ok(())
    }

    /// Checks what a new request would be refused for, and returns the stream as it is now.
    async fn check(&self) -> Result<Arc<Stream>, Error> {
        let (ShardReader { call, named, shard }, address) = (&self.reader, self.address);
        let (account, streams) = (&named.account, &call.connection.shared.kinesis().streams);
        let (actor, user) = call.current_caller().await?;
        check_permission(&*user, named, Action::Read, Resource::Queue(&shard.stream)).await?;
        let stream = match streams.cached(&account.vhost, address.stream) {
            None => lookup::load(call, account, address.stream).await?,
            cached => cached,
        };
        let stream = stream.ok_or_else(|| no_stream(&account.id, address.stream))?;
        if consumer_at(&stream, address).is_none() {
            return Err(no_consumer(&account.id, address.stream, &self.consumer));
        }
        if !call.has_no_policies() || !stream.policies.is_empty() {
            Subject { account: &account.id, address, stream: Some(&stream) }
                .as_target(|target| actor.check("kinesis", call.operation, call.region, &target))?;
        }
        Ok(stream)
    }
}
