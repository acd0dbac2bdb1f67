//! Deliveries from an outbox to a queue: the subscribed one, or that for dead letters.

use std::sync::Arc;

use isthmus_model::{
    Annotations, Batch, BatchAnnotations, Death, EnqueueOptions, Identity, NO_TTL, RecordFlags,
    Table, TtlMs,
};
use isthmus_notify::Failure;

use super::{Courier, Entry};
use crate::common::error::Error;
use crate::common::head::Field;
use crate::common::message::{Draft, REMEMBERED_MS, message_ids};
use crate::common::queue::{Queue, refusal};
use crate::common::throttle::retry_while_throttled;
use crate::sns::dead_letters::Undelivered;
use crate::sns::notification::{Addressing, Notification};
use crate::sns::subscription::{Protocol, queue_of};
use crate::sns::{parking, routing, service_client};

impl Courier {
    /// Stores `entries` in the queue `arn`, in their order, with additional `headers`.
    pub(super) async fn enqueue(
        &self,
        entries: &[Entry],
        arn: &str,
        headers: &Table,
    ) -> Result<(), Undelivered> {
        let (shared, subscription) = (&*self.shared, &*self.subscription);
        routing::check_queue(shared, subscription, arn).await?;
        let (account, name) = queue_of(arn).ok_or_else(Error::no_queue)?;
        let vhost = shared.accounts.vhost(&shared.broker, account).await?;
        let client = match vhost == subscription.key.vhost {
            true => self.client.clone(),
            false => service_client(&shared.broker, &vhost).await.map_err(Error::from)?,
        };
        // Within its own virtual host, the message already counts towards the quota.
        if vhost != subscription.key.vhost && client.shortage().quota {
            return Err(Failure::Temporary(isthmus_model::QUOTA_REACHED.to_owned()).into());
        }
        let queue = shared.queues.get(&client, &vhost, name).await?;
        let signer = match subscription.protocol {
            Protocol::Sqs => shared.sns().signing.for_queues(shared).await?,
            _ => Some(shared.sns().signing.signer(shared).await?),
        };
        let to = (!subscription.is_raw()).then(|| self.addressing(signer.as_deref(), false));
        if entries.len() > 1 && queue.refuses_when_full() {
            // It could refuse a message and take a smaller one behind it.
            let why = format!("the queue {name} takes one message at a time");
            return Err(Failure::Temporary(why).into());
        }
        let parts: Vec<_> =
            entries.chunk_by(|one, next| one.0.batch.encoding == next.0.batch.encoding).collect();
        for entries in parts {
            let notifications: Vec<_> =
                entries.iter().map(|entry| Notification::of(&entry.0, 0, shared)).collect();
            if notifications.iter().any(|one| one.body.len() > queue.message_bytes_max) {
                let why = format!("the message exceeds the MaximumMessageSize of the queue {name}");
                return Err(Failure::Permanent(why).into());
            }
            let are_dead_letters = arn != subscription.endpoint;
            // A copy would keep the expiry time in its head, and JMS clients would discard it.
            let expires =
                |Entry(run): &Entry| run.batch.records[run.record as usize].ttl_ms != NO_TTL;
            let batch = if are_dead_letters && entries.iter().any(expires) {
                self.rendered(&notifications, to.as_ref(), name, headers)?
            } else {
                let is_redrivable = are_dead_letters && vhost == subscription.key.vhost;
                let death = |entry: &Entry| self.death(entry).filter(|_| is_redrivable);
                self.copies(entries, &notifications, to.as_ref(), are_dead_letters, headers, death)?
            };
            let each: Vec<_> = (entries.iter().zip(&notifications))
                .map(|(entry, one)| self.options(entry, one, &queue))
                .collect();
            let stored = retry_while_throttled(|| {
                client.try_enqueue(name, Arc::clone(&batch), each.clone())
            })
            .await;
            for result in stored.map_err(Error::from)? {
                result.map_err(refusal)?;
            }
        }
        Ok(())
    }

    /// The death by which a redrive returns a notification to this subscription's outbox.
    fn death(&self, entry: &Entry) -> Option<Death> {
        let outbox = self.subscription.outbox();
        entry.is_from(&self.topic).then(|| parking::death(&self.shared, &outbox, &entry.0))
    }

    fn options(
        &self,
        entry: &Entry,
        notification: &Notification<'_>,
        queue: &Queue,
    ) -> EnqueueOptions {
        let subscription = &self.subscription;
        // The topic has dropped duplicates. This key drops only a repetition of this delivery, and a
        // new replay or a redrive is none.
        let redrives = Some(parking::redrives(&entry.0)).filter(|count| *count > 0);
        let identity = (self.topic.is_fifo() || queue.is_fifo).then(|| Identity {
            key: [
                subscription.id().as_bytes(),
                &notification.id,
                subscription.replay_id.as_bytes(),
                redrives.map(u64::to_be_bytes).as_slice().as_flattened(),
            ]
            .concat(),
            remembered_ms: REMEMBERED_MS,
            message_id: notification.id,
        });
        EnqueueOptions { delay_ms: queue.delay_s * 1_000, identity }
    }

    /// The messages as they were published, marked with what SQS receivers get.
    fn copies(
        &self,
        entries: &[Entry],
        notifications: &[Notification<'_>],
        to: Option<&Addressing<'_>>,
        are_dead_letters: bool,
        headers: &Table,
        death: impl Fn(&Entry) -> Option<Death>,
    ) -> Result<Arc<Batch>, Failure> {
        let records = entries.iter().map(|Entry(run)| (&*run.batch, run.record, 1));
        let mut batch = Batch::joined(entries[0].0.batch.encoding, records);
        let mut marks = Vec::with_capacity(entries.len());
        for ((entry @ Entry(run), notification), record) in
            entries.iter().zip(notifications).zip(&mut batch.records)
        {
            if are_dead_letters {
                record.flags = record.flags.with(RecordFlags::DURABLE);
            } else if let Some(ttl_ms) = record.ttl_ms.get() {
                record.ttl_ms = TtlMs::new(ttl_ms.saturating_sub(run.waited_ms));
            }
            let mark = Some(notification.forwarding_mark(
                &self.shared.env,
                self.subscription.protocol,
                to,
            )?);
            let mut before = parking::without_redrive(run);
            before.deaths.splice(..0, death(entry));
            before.headers.merge(headers);
            marks.push(Arc::new(Annotations { mark, ..before }));
        }
        batch.marks = BatchAnnotations::new(marks.iter().map(Some));
        Ok(Arc::new(batch))
    }

    /// The messages as SQS receivers get them. This form needs no mark and has no expiry.
    fn rendered(
        &self,
        notifications: &[Notification<'_>],
        to: Option<&Addressing<'_>>,
        queue: &str,
        headers: &Table,
    ) -> Result<Arc<Batch>, Failure> {
        let env = &self.shared.env;
        let mut draft = Draft::new(env, "", queue, notifications.len(), 0);
        for (notification, id) in notifications.iter().zip(message_ids(env, notifications.len())) {
            let message = notification.for_queue(self.subscription.protocol, to)?;
            draft.add(&message, id, notification.text(Field::Sender).unwrap_or("sns"), |_| {});
        }
        let mut batch = draft.finish();
        if !headers.0.is_empty() {
            let added =
                Arc::new(Annotations { headers: headers.clone(), ..Annotations::default() });
            Arc::make_mut(&mut batch).marks =
                BatchAnnotations::new(notifications.iter().map(|_| Some(&added)));
        }
        Ok(batch)
    }
}
