//! ReceiveMessage.

mod bridged;

use std::borrow::Cow;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_aws_mapping::text::is_legal;
use isthmus_aws_mapping::{Attribute, unpack_in, within_limit};
use isthmus_broker::redrive::BRIDGE_HEADERS;
use isthmus_broker::topology::is_service_queue;
use isthmus_model::{
    CommandError, Delivery, EncodingId, Encodings, REPLY_QUEUE_PREFIX, Record, Sequence, Take,
    Taken, Value,
};

use super::handle::{Handle, Sealer};
use super::lookup::Named;
use crate::common::answer::Answer;
use crate::common::attributes::{self, MESSAGE_ATTRIBUTES, TRACE_HEADER, md5_of_all, trim_numbers};
use crate::common::body_md5::md5_of;
use crate::common::call::{Account, Call};
use crate::common::convert;
use crate::common::error::{Code, Error, label};
use crate::common::head::{Field, Head, after_redrive, id_of_place, uuid};
use crate::common::message::{JMS_BYTES, JMS_TYPE, Message, sequence_number};
use crate::common::protocol::{Names, Protocol};
use crate::common::queue::{Naming, Queue};
use crate::common::stats::add;
use crate::common::value::Fields;
use crate::sns::{Notification, Reader, add_error_attributes, signer_for};

/// The attribute that clients of the SQS JMS library want beside the name of a queue for answers.
const REPLY_URL: &str = "JMS_SQSReplyToQueueURL";

/// What a request asks for.
struct Request {
    max: u32,
    wait_s: u32,
    visibility_s: u32,
    attempt: u64,
    shown: Shown,
}

/// What it wants to know of each message.
struct Shown {
    /// Names of what SQS says of a message.
    system: Vec<String>,
    /// Names of the sender's attributes, or how they begin.
    attributes: Vec<Wanted>,
}

/// Attributes that are wanted.
#[derive(Debug, PartialEq, Eq)]
enum Wanted {
    All,
    BeginningWith(String),
    Named(String),
}

impl Wanted {
    fn read(name: &str) -> Wanted {
        match name {
            "All" | "*" | ".*" => Wanted::All,
            name => match name.strip_suffix(".*") {
                Some(prefix) => Wanted::BeginningWith(prefix.to_owned()),
                None => Wanted::Named(name.to_owned()),
            },
        }
    }

    fn wants(&self, name: &str) -> bool {
        match self {
            Wanted::All => true,
            Wanted::BeginningWith(prefix) => name.starts_with(&**prefix),
            Wanted::Named(wanted) => name == wanted,
        }
    }
}

impl Shown {
    fn read(fields: Fields<'_, '_>) -> Result<Shown, Error> {
        let texts = |names| -> Result<Vec<String>, Error> {
            Ok(fields.texts(names)?.into_iter().map(Cow::into_owned).collect())
        };
        let mut system = texts(Names("AttributeNames", "AttributeName"))?;
        // In a form, the older parameter counts alone where it is given.
        if system.is_empty() || fields.protocol() == Protocol::Json {
            system
                .extend(texts(Names("MessageSystemAttributeNames", "MessageSystemAttributeName"))?);
        }
        let attributes = fields.texts(Names("MessageAttributeNames", "MessageAttributeName"))?;
        Ok(Shown { system, attributes: attributes.iter().map(|name| Wanted::read(name)).collect() })
    }

    fn shows(&self, name: &str) -> bool {
        self.system.iter().any(|asked| asked == "All" || asked == name)
    }
}

/// A number within a range, or what holds without one.
fn number(
    fields: Fields<'_, '_>,
    name: &str,
    (min, max): (u32, u32),
    default: u32,
    reason: &str,
) -> Result<u32, Error> {
    let Some(given) = fields.number(name)? else { return Ok(default) };
    let number = u32::try_from(given).ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| {
        Error::value(&given.to_string(), name, reason)
            .explained(format!("{} must be from {min} to {max}, not {given}", label(name)))
    })
}

impl Request {
    fn read(fields: Fields<'_, '_>, queue: &Queue) -> Result<Request, Error> {
        let reason = "Must be between 1 and 10, if provided.";
        let max = number(fields, "MaxNumberOfMessages", (1, 10), 1, reason)?;
        let reason = "Must be >= 0 and <= 20, if provided.";
        let wait_s = number(fields, "WaitTimeSeconds", (0, 20), queue.wait_s, reason)?;
        let reason = "Must be between 0 and 43200, if provided.";
        let visibility = (0, 43_200);
        let visibility_s =
            number(fields, "VisibilityTimeout", visibility, queue.visibility_s, reason)?;
        let attempt = fields.text("ReceiveRequestAttemptId")?.filter(|id| !id.is_empty());
        let attempt = match attempt {
            // 0 stands for none.
            Some(id) if queue.is_fifo => {
                let [a, b, c, d, e, f, g, h, ..] = md5_of(id.as_bytes());
                u64::from_le_bytes([a, b, c, d, e, f, g, h]).max(1)
            }
            _ => 0,
        };
        Ok(Request { max, wait_s, visibility_s, attempt, shown: Shown::read(fields)? })
    }
}

/// ReceiveMessage
pub(crate) async fn receive(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let Named { account, queue } = call.queue(fields).await?;
    call.check_transport(queue.requests_encryption)?;
    let request = Request::read(fields, &queue)?;
    let shared = &call.connection.shared;
    let taken = take(call, &account, &queue, &request).await?;
    let signer = match taken.deliveries.iter().any(|run| run.annotations.is_some()) {
        // Boxed, so that every waiting receive does not have room for it.
        true => {
            Box::pin(signer_for(shared, &account.vhost, &queue.name, &taken.deliveries)).await?
        }
        false => None,
    };
    let count = taken.deliveries.iter().map(|run| u64::from(run.len)).sum();
    match count {
        0 => add(&shared.counts.empty_receives, 1),
        count => add(&shared.counts.received, count),
    }
    let bytes: u64 =
        taken.deliveries.iter().map(|run| run.batch.body_bytes(run.record, run.len)).sum();
    let answer = call.answer(usize::try_from(bytes + 400 * count).unwrap_or_default());
    let url = |name: &str| call.url(&account.id, name);
    let writer = Writer {
        url: &url,
        notifications: Reader {
            shared,
            vhost: &account.vhost,
            queue: &queue.name,
            signer: signer.as_deref(),
        },
        queue: &queue,
        shown: &request.shown,
        naming: call.naming(&account),
        encodings: shared.broker.encodings(),
        sealer: Sealer::new(&*shared.handles),
        taken: &taken,
        now_ms: call.env().now_ms(),
    };
    writer.write_all(answer)
}

/// How long a poll waits: up to 0.3 % longer than it asks, so that idle polls end in groups. Waking
/// the broker for each costs more than answering it.
fn wait_ms(wait_s: u32, now_ms: u64) -> u32 {
    let (asked_ms, step_ms) = (wait_s * 1_000, u64::from(wait_s) * 3);
    let end_ms = now_ms + u64::from(asked_ms);
    asked_ms + end_ms.checked_next_multiple_of(step_ms).map_or(0, |end| (end - end_ms) as u32)
}

async fn take(
    call: &Call<'_>,
    account: &Account,
    queue: &Queue,
    request: &Request,
) -> Result<Taken, Error> {
    let name: Arc<str> = queue.name.as_str().into();
    let taking = account.client.take(|token| Take {
        token,
        queue: name,
        max: request.max,
        wait_ms: wait_ms(request.wait_s, call.env().now_ms()),
        lease_ms: u64::from(request.visibility_s) * 1_000,
        attempt: request.attempt,
    });
    let taken = if request.wait_s == 0 {
        taking.await
    } else {
        let taking = std::pin::pin!(taking);
        tokio::select! {
            biased;
            taken = call.while_authorized(account, queue, taking) => match taken {
                // Some workers stop polling after a 503. The connection closes with the session, so
                // their next request reaches the new leader.
                Ok(Err(CommandError::NotLeader)) => Ok(Taken::default()),
                taken => taken?,
            },
            // The server stops: the client asks again, somewhere else.
            () = call.connection.closing.clone().requested() => Ok(Taken::default()),
        }
    };
    let taken = taken.map_err(|error| match error {
        CommandError::Limit(_) => Error::new(
            Code::OverLimit,
            "Too many messages in flight: delete some that were received, or wait until they are \
             visible again.",
        ),
        error => error.into(),
    })?;
    if request.visibility_s == 0 && !taken.deliveries.is_empty() {
        // They are visible again once it is stored that they were received. What is asked now is
        // answered after that, and the next request shall find them.
        let _ = account.client.describe_queue(&queue.name).await;
    }
    Ok(taken)
}

/// A system attribute that the head of a message has.
fn of_head<'h>(
    name: &str,
    sent_ms: u64,
    text: impl Fn(Field) -> Option<&'h str>,
) -> Option<Cow<'h, str>> {
    let field = match name {
        "SentTimestamp" => return Some(sent_ms.to_string().into()),
        "SenderId" => Field::Sender,
        "MessageGroupId" => Field::Group,
        "MessageDeduplicationId" => Field::DeduplicationId,
        TRACE_HEADER => Field::TraceHeader,
        _ => return None,
    };
    text(field).map(Cow::Borrowed)
}

/// Writes messages that were received.
struct Writer<'w> {
    /// Makes the URL of a queue.
    url: &'w dyn Fn(&str) -> String,
    notifications: Reader<'w>,
    queue: &'w Queue,
    shown: &'w Shown,
    naming: Naming<'w>,
    encodings: Encodings,
    sealer: Sealer,
    taken: &'w Taken,
    now_ms: u64,
}

impl<'w> Writer<'w> {
    fn write_all(&self, mut answer: Answer) -> Result<Answer, Error> {
        let messages =
            self.taken.deliveries.iter().flat_map(|run| (0..run.len).map(move |at| (run, at)));
        // Amazon spells it so where it answers a form in JSON.
        let name = if answer.is_to_form() { "messages" } else { "Messages" };
        let mut written = Ok(());
        answer.objects(Names(name, "Message"), messages, |answer, (run, at)| {
            if written.is_ok() {
                written = self.write(answer, run, at);
            }
        });
        written.map(|()| answer)
    }

    /// Writes the `at`-th message of a run.
    fn write(&self, answer: &mut Answer, run: &'w Delivery, at: u32) -> Result<(), Error> {
        let sequence = run.first + u64::from(at);
        let handle = Handle {
            queue: run.queue,
            sequence,
            salt: run.salt,
            epoch: run.epoch,
            received_s: u32::try_from(self.now_ms / 1_000).unwrap_or(u32::MAX),
        };
        answer.plain("ReceiptHandle", self.sealer.seal(&handle, &mut [0; _]));
        if let Some(annotations) = &run.annotations
            && annotations.mark.is_some()
        {
            let notification = Notification::of(run, at, self.notifications.shared);
            let read = self.notifications.read(&notification, annotations);
            let (id, mut message) =
                read.map_err(|why| Error::new(Code::InternalFailure, why.to_string()))?;
            trim_numbers(&mut message.attributes);
            self.hide_bridge_headers(run, &mut message.attributes);
            let sent = after_redrive(run, id, notification.sent_ms);
            add_error_attributes(run, &sent.0, &mut message.attributes);
            self.write_notification(answer, run, sequence, sent, &notification, &message);
            return Ok(());
        }
        let record = &run.batch.records[(run.record + at) as usize];
        match Head::of(&run.batch, record) {
            Some(head) => self.write_own(answer, run, sequence, head, run.batch.body(record)),
            None => self.write_foreign(answer, run, sequence, record),
        }
        Ok(())
    }

    /// Writes what a subscription has made of a notification.
    fn write_notification(
        &self,
        answer: &mut Answer,
        run: &Delivery,
        sequence: Sequence,
        (id, sent_ms): ([u8; 16], u64),
        notification: &Notification<'_>,
        message: &Message<'_>,
    ) {
        answer.id("MessageId", &id);
        answer.hex("MD5OfBody", &md5_of(message.body.as_bytes()));
        answer.text("Body", &message.body);
        // In a FIFO queue a message without a group is a group of its own.
        let own_group = || self.queue.is_fifo.then(|| uuid(&notification.id).into());
        // A FIFO topic does not pass its groups on to standard queues.
        let has_group = || self.queue.is_fifo || notification.text(Field::Topic).is_none();
        self.write_system(answer, run, sequence, &id, |name| match name {
            "MessageGroupId" if !has_group() => None,
            "MessageGroupId" => message.group.clone().or_else(own_group),
            name => of_head(name, sent_ms, |field| notification.text(field)),
        });
        self.write_attributes(answer, &message.attributes, None);
    }

    /// Writes a message that was sent by SQS: all that costs time was done then.
    fn write_own(
        &self,
        answer: &mut Answer,
        run: &Delivery,
        sequence: Sequence,
        head: Head<'_>,
        body: &[u8],
    ) {
        let (id, sent_ms) = after_redrive(run, head.fixed.message_id, head.fixed.sent_ms);
        answer.id("MessageId", &id);
        answer.hex("MD5OfBody", &head.fixed.body_md5);
        match std::str::from_utf8(body) {
            Ok(text) if !head.fixed.is_base64 => answer.text("Body", text),
            _ => answer.text("Body", &STANDARD.encode(body)),
        }
        self.write_system(answer, run, sequence, &id, |name| {
            let own = of_head(name, sent_ms, |field| head.text(field));
            if own.is_some() || !self.queue.is_fifo || name != "MessageGroupId" {
                return own;
            }
            // It came from a standard queue, and is a group of its own unless a header names one.
            let named = convert::group_of(&head.properties()).map(str::to_owned);
            Some(named.unwrap_or_else(|| uuid(&head.fixed.message_id)).into())
        });
        if !self.shown.attributes.is_empty() {
            let mut all: Vec<Attribute<'_>> = head.attributes().collect();
            // A head without a sender is from a remote queue, whose numbers are final.
            let is_as_sent = head.field(Field::Sender).is_none() || !trim_numbers(&mut all);
            let is_as_sent = !self.hide_bridge_headers(run, &mut all) && is_as_sent;
            let is_as_sent = !add_error_attributes(run, &id, &mut all) && is_as_sent;
            let md5 = head.field(Field::AttributesMd5).and_then(|md5| md5.try_into().ok());
            self.write_attributes(answer, &all, md5.filter(|_| is_as_sent));
        }
    }

    /// Writes a message of another protocol.
    fn write_foreign(
        &self,
        answer: &mut Answer,
        run: &Delivery,
        sequence: Sequence,
        record: &Record,
    ) {
        let (batch, body) = (&run.batch, run.batch.body(record));
        let encoding = self.encodings.get(batch.encoding);
        let mut properties =
            encoding.map(|encoding| encoding.properties(batch.head(record))).unwrap_or_default();
        // The broker has checked who sent it in AMQP's own field alone.
        let checked = encoding
            .filter(|_| matches!(batch.encoding, EncodingId::AMQP_0_9_1 | EncodingId::AMQP_1_0));
        let sender = checked.and_then(|encoding| encoding.property(batch.head(record), "user_id"));
        if let Some(annotations) = &run.annotations {
            properties.spend(annotations);
        }
        let is_queue = |to: &&str| !to.starts_with('/') && !to.starts_with(REPLY_QUEUE_PREFIX);
        let reply_to = properties.reply_to.as_deref().filter(is_queue).map(self.url);
        if let Some(url) = reply_to.filter(|_| properties.headers.get(REPLY_URL).is_none()) {
            properties.headers.0.insert(0, (REPLY_URL.to_owned(), Value::String(url)));
        }
        let sent_ms = self.now_ms.saturating_sub(run.waited_ms);
        let (message_id, sent_ms) = after_redrive(run, id_of_place(run, sequence), sent_ms);
        let id = uuid(&message_id);
        answer.text("MessageId", &id);
        // The SQS JMS library decodes whatever has this header, also bytes that look like text.
        let jms_type = properties.headers.get(JMS_TYPE).and_then(Value::as_str);
        let text = std::str::from_utf8(body).ok().filter(|text| is_legal(text));
        let text = text.filter(|_| jms_type != Some(JMS_BYTES));
        let shown = text.map_or_else(|| Cow::Owned(STANDARD.encode(body)), Cow::Borrowed);
        answer.hex("MD5OfBody", &md5_of(shown.as_bytes()));
        answer.text("Body", &shown);
        let header = |name: &str| properties.headers.get(name).and_then(Value::as_str);
        // In a FIFO queue a message without a group waits for none: it is a group of its own.
        let group = convert::group_of(&properties);
        let group = group.or_else(|| self.queue.is_fifo.then_some(&*id));
        self.write_system(answer, run, sequence, &message_id, |name| match name {
            "SenderId" => sender.as_deref().map(Cow::Borrowed),
            "SentTimestamp" => Some(sent_ms.to_string().into()),
            "MessageGroupId" => group.map(Cow::Borrowed),
            "MessageDeduplicationId" | TRACE_HEADER => header(name).map(Cow::Borrowed),
            _ => None,
        });
        if !self.shown.attributes.is_empty() {
            let mut all = isthmus_aws_mapping::attributes(&properties, text.is_none());
            self.hide_bridge_headers(run, &mut all);
            self.write_attributes(answer, &all, None);
        }
    }

    /// Removes what a bridge has added to a dead letter that is back in its source queue. Returns
    /// whether it is one.
    fn hide_bridge_headers(&self, run: &Delivery, attributes: &mut Vec<Attribute<'_>>) -> bool {
        let death = run.annotations.as_ref().and_then(|known| known.deaths.first());
        if death.is_none_or(|death| *death.queue != *self.queue.name) {
            return false;
        }
        // With the bridge's attributes, there may have been too many.
        let mut all = attributes.clone();
        unpack_in(&mut all);
        if all.iter().all(|attribute| attribute.name != BRIDGE_HEADERS[0]) {
            return false;
        }
        all.retain(|attribute| !BRIDGE_HEADERS.contains(&&*attribute.name));
        *attributes = within_limit(all);
        true
    }

    /// Writes what SQS says of a message. What its sender has said is looked up by `own`.
    fn write_system<'m>(
        &self,
        answer: &mut Answer,
        run: &Delivery,
        sequence: Sequence,
        id: &[u8; 16],
        own: impl Fn(&str) -> Option<Cow<'m, str>>,
    ) {
        const NAMES: [&str; 9] = [
            "SenderId",
            "SentTimestamp",
            "ApproximateReceiveCount",
            "ApproximateFirstReceiveTimestamp",
            "SequenceNumber",
            "MessageDeduplicationId",
            "MessageGroupId",
            TRACE_HEADER,
            "DeadLetterQueueSourceArn",
        ];
        if self.shown.system.is_empty() {
            return;
        }
        // A subscription's outbox or a bridge's retry queue is no queue of SQS.
        let last_death = || {
            run.annotations.as_ref()?.deaths.first().filter(|death| !is_service_queue(&death.queue))
        };
        let asked = NAMES.into_iter().filter(|name| self.shown.shows(name));
        let known = asked.filter_map(|name| {
            let value = match name {
                "ApproximateReceiveCount" => (run.delivery_count + 1).to_string().into(),
                "ApproximateFirstReceiveTimestamp" => {
                    let logged =
                        self.taken.first_taken.iter().find(|(of, _)| of.contains(&sequence));
                    let shared = self.notifications.shared;
                    let transient =
                        || shared.sqs().first_receives.of(run.queue, sequence, self.now_ms);
                    let first_ms = logged.map_or_else(transient, |(_, at)| at.as_millis());
                    // Log time may lag behind the clock that stamped the message.
                    let sent_ms = own("SentTimestamp").and_then(|ms| ms.parse().ok());
                    first_ms.max(sent_ms.unwrap_or_default()).to_string().into()
                }
                "SequenceNumber" if self.queue.is_fifo => sequence_number(sequence).into(),
                "MessageDeduplicationId" if !self.queue.is_fifo => return None,
                // SQS replaces it, so that a dead letter is nobody's duplicate.
                "MessageDeduplicationId" if last_death().is_some() => uuid(id).into(),
                "DeadLetterQueueSourceArn" => self.naming.arn(&last_death()?.queue).into(),
                // Others may have written what no answer can hold.
                name => own(name).filter(|value| is_legal(value))?,
            };
            Some((name, value))
        });
        let names = Names("Attributes", "Attribute");
        answer.map(names, ("Name", "Value"), known, |answer, name, value: Cow<'m, str>| {
            answer.text(name, &value);
        });
    }

    /// Writes the attributes that are wanted. `md5` is that of all, where it is known.
    fn write_attributes(&self, answer: &mut Answer, all: &[Attribute<'_>], md5: Option<[u8; 16]>) {
        let is_wanted = |attribute: &&Attribute<'_>| {
            self.shown.attributes.iter().any(|wanted| wanted.wants(&attribute.name))
        };
        let wanted: Vec<&Attribute<'_>> = all.iter().filter(is_wanted).collect();
        let md5 = md5.filter(|_| wanted.len() == all.len());
        // Clients fail on the MD5 of nothing.
        if let Some(md5) = md5.or_else(|| md5_of_all(wanted.iter().copied())) {
            answer.hex("MD5OfMessageAttributes", &md5);
        }
        let entries = wanted.into_iter().map(|attribute| (&*attribute.name, attribute));
        answer.map(MESSAGE_ATTRIBUTES, ("Name", "Value"), entries, |answer, name, attribute| {
            answer.object(name, |answer| attributes::write(answer, attribute));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::form;
    use isthmus_aws_mapping::json::Value as Given;

    #[test]
    fn the_older_parameter_counts_alone_in_a_form() {
        let json = r#"{"AttributeNames":["SenderId"],"MessageSystemAttributeNames":["All"]}"#;
        let json: Given<'_> = serde_json::from_str(json).expect("JSON");
        let form = "AttributeName.1=SenderId&MessageSystemAttributeName.1=All";
        let form = form::read(form).expect("a form");
        for (fields, protocol, is_shown) in
            [(&json, Protocol::Json, true), (&form, Protocol::Query, false)]
        {
            let shown = Shown::read(Fields::of(fields, protocol)).expect("valid");
            assert!(shown.shows("SenderId"));
            assert_eq!(shown.shows("SentTimestamp"), is_shown, "{protocol:?}");
        }
    }

    #[test]
    fn polls_end_together_and_never_early() {
        let ends = (1_000..7_000).map(|now_ms| {
            let wait_ms = wait_ms(20, now_ms);
            assert!((20_000..20_060).contains(&wait_ms), "{wait_ms}");
            now_ms + u64::from(wait_ms)
        });
        assert!(ends.collect::<std::collections::BTreeSet<_>>().len() <= 101);
        assert_eq!(wait_ms(0, 1_234), 0);
    }

    #[test]
    fn attributes_are_wanted_by_name_or_beginning() {
        for (wanted, name, is_wanted) in [
            ("All", "a", true),
            ("*", "a", true),
            (".*", "a", true),
            ("Hel.*", "Hello", true),
            ("Hel.*", "Help.Me", true),
            ("Hel.*", "General", false),
            ("Help", "Help.Me", false),
            ("Help.Me", "Help.Me", true),
            ("!\"§", "a", false),
        ] {
            assert_eq!(Wanted::read(wanted).wants(name), is_wanted, "{wanted} {name}");
        }
    }
}
