//! Queues and messages as SQS clients would see them, for operators. Nothing here changes anything.

use std::net::IpAddr;

use isthmus_api::sqs::{SqsMessageFields, SqsQueue};
use isthmus_model::{Delivery, QueueDescription, attributes};

use crate::common::address::url;
use crate::common::head::{Field, Head, after_redrive, id_of_place, uuid};
use crate::common::managed::REGION;
use crate::common::queue::settings::{CREATED, MODIFIED, RETENTION};
use crate::common::queue::{Naming, Queue};
use crate::common::shared::Shared;
use crate::sns::{Notification, Reader, Sns};

impl Shared {
    /// A queue's URL, ARN, attributes in effect, and tags. `host` is the name under which the operator
    /// has reached this node.
    pub(crate) fn describe_queue(
        &self,
        vhost: &str,
        name: &str,
        description: QueueDescription,
        host: Option<&str>,
    ) -> SqsQueue {
        let (queue, account) = (Queue::new(name, description), self.accounts.of(vhost));
        let naming = Naming { region: REGION, account: &account };
        let claims = self.queue_claims();
        let mut shown = queue.shown_all(&["All".into()], &naming, claims).unwrap_or_default();
        // SQS has a value for everything, also for what is unlimited or unknown.
        shown.retain(|(name, value)| match *name {
            RETENTION => queue.attributes().get(attributes::RETENTION_MS).is_some(),
            CREATED | MODIFIED => value != "0",
            name => name != "QueueArn" && !name.starts_with("Approximate"),
        });
        let listener =
            self.state::<Sns>().base_url.get().map_or("http://localhost", String::as_str);
        let base = self.options.url.clone().unwrap_or_else(|| reached_as(listener, host));
        SqsQueue {
            url: url(&base, &account, name),
            arn: naming.arn(name),
            attributes: shown.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            tags: queue.tags,
        }
    }

    /// What SQS knows of the first message of `run`.
    pub(crate) fn describe_message(
        &self,
        vhost: &str,
        queue: &str,
        run: &Delivery,
    ) -> SqsMessageFields {
        let notification = Notification::of(run, 0, self);
        let record = &run.batch.records[run.record as usize];
        let head = Head::of(&run.batch, record);
        let id = match run.annotations.as_deref().filter(|known| known.mark.is_some()) {
            Some(annotations) => {
                let reader = Reader { shared: self, vhost, queue, signer: None };
                reader.read(&notification, annotations).ok().map(|(id, _)| id)
            }
            None => {
                Some(head.map_or_else(|| id_of_place(run, run.first), |head| head.fixed.message_id))
            }
        };
        let (renewed, sent_ms) = after_redrive(run, id.unwrap_or_default(), notification.sent_ms);
        let protocol = head.map(|head| match head.field(Field::Bridged) {
            Some(_) => "Bridge",
            // SQS sends to queues, and SNS publishes to an exchange.
            None if run.batch.exchange(record).is_empty() => "SQS",
            None => "SNS",
        });
        SqsMessageFields {
            sqs_message_id: id.map(|_| uuid(&renewed)),
            group_id: notification.text(Field::Group).map(str::to_owned),
            deduplication_id: notification.text(Field::DeduplicationId).map(str::to_owned),
            subject: notification.text(Field::Subject).map(str::to_owned),
            sent_at: Some(sent_ms),
            protocol: protocol.map(str::to_owned),
        }
    }
}

/// The URL of a listener for a client that knows this node as `host`. A listener on all addresses goes
/// by the machine's name, which nobody outside of a container can resolve.
fn reached_as(listener: &str, host: Option<&str>) -> String {
    let replaced = || {
        let (scheme, rest) = listener.split_once("://")?;
        let (own, port) = rest.rsplit_once(':')?;
        let is_address = own.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        let host = host.filter(|_| !is_address)?;
        Some(format!("{scheme}://{host}:{port}"))
    };
    replaced().unwrap_or_else(|| listener.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_machines_name_is_replaced() {
        for (listener, host, expected) in [
            ("http://3f2a9c:4566", Some("mq.example"), "http://mq.example:4566"),
            ("https://3f2a9c:4567", Some("[::1]"), "https://[::1]:4567"),
            ("http://3f2a9c:4566", None, "http://3f2a9c:4566"),
            ("http://127.0.0.1:4566", Some("mq.example"), "http://127.0.0.1:4566"),
            ("http://[::1]:4566", Some("mq.example"), "http://[::1]:4566"),
        ] {
            assert_eq!(reached_as(listener, host), expected);
        }
    }
}
