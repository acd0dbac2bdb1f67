//! SUBSCRIBE and UNSUBSCRIBE.

use std::borrow::Cow;
use std::str::FromStr;

use isthmus_contract::jms::Kind;
use isthmus_model::jms::TOPIC_PREFETCH;
use isthmus_openwire::client::{Address, Consumer, ConsumerOptions};

use super::maps::TRANSFORMATION;
use super::receipts::{Outcome, Then};
use super::{ActiveMqSession, header, required};
use crate::codec::{Frame, Headers, Version, truth};
use crate::fault::Fault;
use crate::session::AckMode;

const QUEUE_PREFETCH: i32 = 1000;
const BROWSER_PREFETCH: i32 = 500;
const DURABLE_PREFETCH: i32 = 100;

pub(super) struct Subscription {
    /// Optional in STOMP 1.0.
    pub(super) id: Option<String>,
    pub(super) destination: Address<'static>,
    pub(super) mode: AckMode,
    pub(super) browses: bool,
    pub(super) transformation: Option<String>,
    /// The tag of the last message that the client was sent.
    pub(super) seen: Option<i64>,
}

/// As in ActiveMQ, an option with an invalid value keeps its default.
fn option<T: FromStr>(headers: Headers<'_>, name: &str) -> Option<T> {
    headers.get(name)?.trim().parse().ok()
}

impl ActiveMqSession {
    fn subscription_id<'a>(&self, frame: &Frame<'a>) -> Result<Option<Cow<'a, str>>, Fault> {
        match self.version {
            Some(Version::V1_0) => Ok(header(frame.headers, "id")),
            _ => required(frame, "id").map(Some),
        }
    }

    pub(super) fn subscribe(
        &mut self,
        frame: &Frame<'_>,
        has_receipt: bool,
    ) -> Result<Outcome, Fault> {
        let headers = frame.headers;
        let text = |name| header(headers, name).filter(|it| !it.is_empty()).map(Cow::into_owned);
        let flag = |name| headers.get(name).and_then(|value| truth(&value)) == Some(true);
        let id = self.subscription_id(frame)?.map(Cow::into_owned);
        let destination = self.destination(&required(frame, "destination")?)?;
        let browses = flag("browser") || flag("activemq.browser");
        let durable = text("activemq.subscriptionName");
        let default_prefetch = match (destination.0, &durable) {
            (Kind::Queue | Kind::TemporaryQueue, Some(_)) => {
                return Err(Fault::header(
                    "activemq.subscriptionName",
                    "only topics have durable subscriptions",
                ));
            }
            _ if browses => BROWSER_PREFETCH,
            (Kind::Queue | Kind::TemporaryQueue, None) => QUEUE_PREFETCH,
            (_, Some(_)) => DURABLE_PREFETCH,
            (_, None) => TOPIC_PREFETCH.cast_signed(),
        };
        let prefetch = option(headers, "activemq.prefetchSize").unwrap_or(default_prefetch);
        // Clients expect the receipt before the first message.
        let starts_later = has_receipt && !browses;
        let options = ConsumerOptions {
            prefetch: if starts_later { 0 } else { prefetch },
            pending_max: option(headers, "activemq.maximumPendingMessageLimit").unwrap_or(0),
            browses,
            exclusive: flag("activemq.exclusive"),
            retroactive: flag("activemq.retroactive"),
            priority: option(headers, "activemq.priority").unwrap_or(0),
        };
        let untyped = text("selector").map(|it| format!("convert_string_expressions:{it}"));
        let how = Consumer {
            kind: destination.0,
            destination: destination.1.to_string(),
            selector: text("activemq.selector").or(untyped),
            subscription: durable,
            no_local: flag("activemq.noLocal"),
        };
        let mode = match text("ack").as_deref() {
            Some("client") => AckMode::Client,
            Some("client-individual") => AckMode::Individual,
            _ => AckMode::Auto,
        };
        let (consumer, transformation) = (self.next_number(), text(TRANSFORMATION));
        let subscription =
            Subscription { id, destination, mode, browses, transformation, seen: None };
        self.subscriptions.insert(consumer, subscription);
        let command = self.commands.open_consumer(&mut self.translated, consumer, &how, options);
        if starts_later {
            self.commands.set_prefetch(&mut self.translated, consumer, prefetch);
        }
        Ok(Outcome::Awaited(command, Then::Subscribe(consumer)))
    }

    pub(super) fn unsubscribe(&mut self, frame: &Frame<'_>) -> Result<Outcome, Fault> {
        let id = self.subscription_id(frame)?;
        if let Some(name) = header(frame.headers, "activemq.subscriptionName") {
            // This fails while the subscription is active, and then keeps its messages.
            return Ok(Outcome::of(
                self.commands.unsubscribe(&mut self.translated, "", &name),
                true,
            ));
        }
        let destination = match id {
            None => Some(self.destination(&required(frame, "destination")?)?),
            Some(_) => None,
        };
        let matches = |it: &Subscription| match &destination {
            Some(destination) => it.destination == *destination,
            None => it.id.as_deref() == id.as_deref(),
        };
        let Some((&consumer, _)) = self.subscriptions.iter().rfind(|(_, it)| matches(it)) else {
            return Err(Fault::new("No subscription matched.", "use the id of the SUBSCRIBE"));
        };
        Ok(Outcome::of(self.close_subscription(consumer), true))
    }

    /// Requeues its unacknowledged messages; returns the command's ID.
    pub(super) fn close_subscription(&mut self, consumer: i64) -> i32 {
        let seen = self.forget_subscription(consumer).and_then(|closed| closed.seen);
        self.commands.close_consumer_after(&mut self.translated, consumer, seen)
    }

    pub(super) fn forget_subscription(&mut self, consumer: i64) -> Option<Subscription> {
        self.unacked.take((consumer, i64::MIN)..=(consumer, i64::MAX));
        self.subscriptions.remove(&consumer)
    }
}
