//! `aws.sns.capture`: SMS, push and mail go to bounded queues, and not to a provider.
//!
//! Like outboxes, these queues belong to SNS: no client can read, bind or configure them, and no
//! policy applies to them. Only the management API shows them.

use std::sync::Arc;

use isthmus_api::mobile::CapturedMessage;
use isthmus_contract::{Command, ManageOp};
use isthmus_model::{
    AttachMode, Candidate, CommandError, EnqueueOptions, Filter, QueueOptions, SharedFilter,
    TopologyChange,
};
use isthmus_notify::{Envelope, Failure, mail_content};
use serde_json::{Value, json};

use super::QUEUE_PREFIX;
use super::grants::Reach;
use crate::common::error::{Code, Error};
use crate::common::head::{Field, Head, write_field};
use crate::common::message::{Draft, Message, message_id};
use crate::common::shared::Shared;
use crate::common::stats::add;
use crate::sns::actor::Actor;
use crate::sns::{apply, own_queue, service_client};

/// Each has a queue.
const CHANNELS: [&str; 3] = ["sms", "push", "mail"];

/// Messages in a queue. Beyond that, or beyond [`BYTES_MAX`], the oldest are dropped.
const MESSAGES_MAX: u32 = 1_000;
const BYTES_MAX: u64 = 4 << 20;

pub(super) fn is_capture_queue(name: &str) -> bool {
    CHANNELS.iter().any(|channel| queue_name(channel) == name)
}

fn queue_name(channel: &str) -> String {
    format!("{QUEUE_PREFIX}captured-{channel}")
}

/// Stores the JSON object `record`, to which it adds what all captured messages have.
pub(super) async fn capture(
    shared: &Shared,
    vhost: &Arc<str>,
    channel: &str,
    id: &str,
    mut record: Value,
) -> Result<(), Failure> {
    record["channel"] = channel.into();
    record["message_id"] = id.into();
    record["timestamp"] = shared.env.now_ms().into();
    let stored = store(shared, vhost, channel, record.to_string()).await;
    stored.map_err(|error| Failure::Temporary(error.message.into_owned()))?;
    add(&shared.counts.sns_captured, 1);
    Ok(())
}

async fn store(
    shared: &Shared,
    vhost: &Arc<str>,
    channel: &str,
    body: String,
) -> Result<(), Error> {
    let (client, name) = (service_client(&shared.broker, vhost).await?, queue_name(channel));
    let mut declaration = own_queue(&name);
    if let TopologyChange::DeclareOwnQueue(def) = &mut declaration {
        let (length_max, bytes_max) = (Some(MESSAGES_MAX.into()), Some(BYTES_MAX));
        def.options = QueueOptions { length_max, bytes_max, ..QueueOptions::default() }.into();
    }
    apply(&client, vec![declaration]).await?;
    let mut draft = Draft::new(&shared.env, "", &name, 1, body.len());
    let message = Message { body: body.into(), ..Message::default() };
    draft.add(&message, message_id(&shared.env), "sns", |head| {
        write_field(head, Field::Recipient, channel.as_bytes());
    });
    let stored = client.try_enqueue(&name, draft.finish(), vec![EnqueueOptions::default()]).await?;
    stored
        .into_iter()
        .try_for_each(|result| result.map(drop).map_err(crate::common::queue::refusal))
}

pub(in crate::sns) async fn capture_mail(
    shared: &Shared,
    vhost: &Arc<str>,
    to: &str,
    as_json: bool,
    envelope: &Envelope<'_>,
) -> Result<(), Failure> {
    let (subject, text) = mail_content(envelope, as_json);
    let record = json!({ "to": to, "text": text, "attributes": { "Subject": subject } });
    capture(shared, vhost, "mail", envelope.get("MessageId").unwrap_or_default(), record).await
}

/// Anybody can publish to a queue by the default exchange, but only SNS writes this field.
#[derive(Debug)]
struct Genuine;

impl Filter for Genuine {
    fn wants(&self, candidate: &Candidate<'_>) -> bool {
        let head = Head::of(candidate.batch, candidate.record);
        head.is_some_and(|head| head.field(Field::Recipient).is_some())
    }
}

/// A queue that does not exist yet has no messages.
fn unless_missing<T>(result: Result<T, CommandError>) -> Result<Option<T>, Error> {
    match result {
        Err(CommandError::NotFound(_)) => Ok(None),
        result => Ok(Some(result?)),
    }
}

impl Actor<'_> {
    /// The captured messages of one channel or of all, newest first.
    pub(super) async fn captured(&self, only: Option<&str>) -> Result<Vec<CapturedMessage>, Error> {
        self.rights().may_manage(Reach::Captured)?;
        if only.is_some_and(|channel| !CHANNELS.contains(&channel)) {
            return Err(Error::new(Code::INVALID_PARAMETER, "channel must be sms, push or mail"));
        }
        let client = service_client(&self.shared.broker, &self.vhost).await?;
        let mut records: Vec<CapturedMessage> = Vec::new();
        for channel in CHANNELS.into_iter().filter(|one| only.is_none_or(|only| only == *one)) {
            let (queue, filter) = (queue_name(channel), SharedFilter(Arc::new(Genuine)));
            let found = client.look(&queue, AttachMode::Browse, MESSAGES_MAX, filter).await;
            let Some(mut found) = unless_missing(found)? else { continue };
            while let Some(message) = found.next_if_any().await.map_err(CommandError::from)? {
                records.extend(serde_json::from_slice(message.body()).ok());
            }
        }
        records.sort_by_key(|record| record.timestamp);
        records.reverse();
        Ok(records)
    }

    pub(super) async fn purge_captured(&self) -> Result<(), Error> {
        self.rights().may_manage(Reach::Captured)?;
        let client = service_client(&self.shared.broker, &self.vhost).await?;
        for channel in CHANNELS {
            let op = ManageOp::Purge { queue: queue_name(channel).into() };
            unless_missing(client.ask(|token| Command::Manage { token, op }).await)?;
        }
        Ok(())
    }
}
