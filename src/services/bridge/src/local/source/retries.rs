//! Reads a bridge's retry queue beside its source. The first [redrive](super::super::redriven) to that
//! queue creates it.

use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::{Client, Leader, Receive, Unrestricted};
use isthmus_model::internal::parking_queue;
use isthmus_model::{AttachMode, CommandError, Outcome, Settlement, Table, TopologyChange};

use super::{GIVE_BACK, LocalSource};
use crate::context::Context;
use crate::definition::{Consuming, Place, Queue};
use crate::discard::Discard;
use crate::end::{Failure, LeaseTerms, Received, Source, Window, Work};
use crate::local::redriven::retry_queue;
use crate::local::{change, ensure_queue};
use crate::message::{Message, Receipt};
use crate::remote::Itself;

/// The tags of redriven messages are above this one, and no source counts that far.
const TAG_BASE: u64 = 1 << 63;

/// Messages that leave the retry queue of a deleted bridge at a time.
const RETIRE_BATCH: u32 = 100;

/// A source, and the redriven dead letters of its bridge.
pub(crate) struct WithRetries {
    cx: Arc<Context>,
    source: Box<dyn Source>,
    /// `None` until the queue exists.
    retries: Option<LocalSource>,
    is_started: bool,
    /// Failed again, and still to be moved to the dead-letter queue.
    failed: Vec<Settlement>,
}

impl WithRetries {
    pub(crate) fn wrap(cx: &Arc<Context>, source: Box<dyn Source>) -> Box<dyn Source> {
        let cx = Arc::clone(cx);
        Box::new(WithRetries { cx, source, retries: None, is_started: false, failed: Vec::new() })
    }

    /// Returns how many messages wait in the retry queue.
    async fn review_retries(&mut self) -> Result<u64, Failure> {
        if self.retries.is_none() && has_queue(&self.cx, retry_queue(&self.cx.name)).await {
            self.retries = Some(open(&self.cx).await?);
        }
        let Some(retries) = &mut self.retries else { return Ok(0) };
        if self.is_started && retries.consumer.is_none() {
            retries.start().await?;
        }
        if !self.failed.is_empty() {
            let (from, failed) = (retry_queue(&self.cx.name), std::mem::take(&mut self.failed));
            dead_letter(&self.cx, &retries.client, &from, failed).await?;
        }
        Ok(retries.review().await?.ready)
    }
}

async fn has_queue(cx: &Context, name: String) -> bool {
    let vhost = Arc::clone(&cx.vhost);
    let exists =
        move |leader: &Leader<'_>| leader.dispatcher().topology().queue(&vhost, &name).is_ok();
    cx.shared.broker.inspect(exists).await == Some(true)
}

async fn service_client(cx: &Context) -> Result<Client, CommandError> {
    cx.shared.broker.client(Arc::clone(&cx.vhost), Box::new(Unrestricted)).await
}

async fn open(cx: &Arc<Context>) -> Result<LocalSource, Failure> {
    let name = retry_queue(&cx.name);
    let from = Consuming {
        queue: Queue { name, arguments: Table::default(), is_predeclared: true },
        binding: None,
        tag: cx.name.to_string(),
        own_name: cx.name.to_string(),
        arguments: Table::default(),
    };
    let (user, client) = (Arc::new(Itself("(bridge)".into())), service_client(cx).await?);
    let mut source = LocalSource::new(cx, user, client, &cx.vhost, &from).await?;
    source.last_tag = TAG_BASE;
    Ok(source)
}

/// Moves checked-out messages of the queue `from` to the dead-letter queue.
async fn dead_letter(
    cx: &Context,
    service: &Client,
    from: &str,
    messages: Vec<Settlement>,
) -> Result<(), CommandError> {
    let name = cx.definition.dead_letter_queue.clone();
    let queue = Queue { name, arguments: Table::default(), is_predeclared: false };
    let owner = cx.client(&Place { vhost: cx.vhost.to_string(), user: None }).await?;
    ensure_queue(cx, &owner, &cx.vhost, &queue).await?;
    service.transfer(from, &queue.name, messages, false).await.map(drop)
}

/// Deletes the retry queue of a deleted bridge. Its messages become dead letters, and so do those
/// that are parked from it.
pub(crate) async fn retire(cx: &Context) -> Result<(), CommandError> {
    let name = retry_queue(&cx.name);
    retire_queue(cx, parking_queue(&name).to_string()).await?;
    retire_queue(cx, name).await
}

async fn retire_queue(cx: &Context, name: String) -> Result<(), CommandError> {
    if !has_queue(cx, name.clone()).await {
        return Ok(());
    }
    let client = service_client(cx).await?;
    let batch =
        Receive { max: RETIRE_BATCH, wait: Duration::ZERO, mode: AttachMode::Consume, lease: None };
    loop {
        let messages = client.receive(&name, batch).await?;
        if messages.is_empty() {
            let (name, if_unused, if_empty) = (name.into(), false, true);
            return change(&client, TopologyChange::DeleteQueue { name, if_unused, if_empty })
                .await;
        }
        let messages = messages.iter().map(|message| message.settled(Outcome::Accept));
        dead_letter(cx, &client, &name, messages.collect()).await?;
    }
}

/// The receipts of the source, and those of the retry queue.
fn split(receipts: &[Receipt]) -> (Vec<Receipt>, Vec<Receipt>) {
    receipts.iter().partition(|receipt| receipt.tag < TAG_BASE)
}

impl Source for WithRetries {
    fn start(&mut self) -> Work<'_> {
        self.is_started = true;
        self.source.start()
    }

    fn set_window(&mut self, window: Window) {
        self.source.set_window(window);
    }

    fn stop_intake(&mut self) -> bool {
        self.source.stop_intake()
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        let Some(retries) = &mut self.retries else { return self.source.next(room) };
        let (redriven, received) = (retries.next(room), self.source.next(room));
        Box::pin(async move {
            tokio::select! {
                // A busy source must not keep them waiting.
                biased;
                redriven = redriven => redriven,
                received = received => received,
            }
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        let Some(retries) = &mut self.retries else { return self.source.accept(receipts) };
        let (own, redriven) = split(receipts);
        if !own.is_empty() {
            self.source.accept(&own);
        }
        if !redriven.is_empty() {
            retries.accept(&redriven);
        }
    }

    fn note_stored(&mut self, message: &Message, is_new: bool) {
        if message.receipt.tag < TAG_BASE {
            self.source.note_stored(message, is_new);
        }
    }

    fn note_dropped(&mut self, message: &Message, reason: Discard) {
        if message.receipt.tag < TAG_BASE {
            self.source.note_dropped(message, reason);
        }
    }

    fn return_expired(&mut self, receipts: &[Receipt]) -> bool {
        let (own, redriven) = split(receipts);
        let is_returned = own.is_empty() || self.source.return_expired(&own);
        // Only a time to live that the bridge sets can end these.
        if is_returned && !redriven.is_empty() {
            self.give_back(&redriven, Some(Duration::ZERO));
        }
        is_returned
    }

    fn lease_terms(&self) -> Option<LeaseTerms> {
        self.source.lease_terms()
    }

    /// The source's retry rules cannot apply to a redriven message, so it gets one attempt.
    fn give_back(&mut self, receipts: &[Receipt], delay: Option<Duration>) {
        let (own, redriven) = split(receipts);
        if !own.is_empty() {
            self.source.give_back(&own, delay);
        }
        let Some(retries) = self.retries.as_mut().filter(|_| !redriven.is_empty()) else { return };
        if delay.is_some() {
            self.failed.extend(redriven.iter().filter_map(|it| retries.unsettled.remove(&it.tag)));
        } else {
            drop(retries.settle(&redriven, GIVE_BACK));
        }
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        Box::pin(async {
            let backlog = self.source.tick().await?;
            let redriven = self.review_retries().await?;
            Ok(backlog.map(|backlog| backlog + redriven))
        })
    }

    fn was_found_empty(&self) -> Option<bool> {
        self.source.was_found_empty()
    }

    fn lag(&self) -> Option<Duration> {
        self.source.lag()
    }

    fn close(self: Box<Self>) -> Work<'static> {
        let WithRetries { source, retries, .. } = *self;
        Box::pin(async move {
            let closed = source.close().await;
            if let Some(retries) = retries {
                Box::new(retries).close().await?;
            }
            closed
        })
    }
}
