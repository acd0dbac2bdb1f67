//! SEND: a frame becomes a JMS message.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::str::FromStr;

use isthmus_model::Typed;
use isthmus_model::jms::USER;
use isthmus_openwire::client::{Body, JmsMessage};

use super::destinations::{from_uri, has_prefix};
use super::maps::{self, TRANSFORMATION, TRANSFORMATION_ERROR, Transformation};
use super::receipts::Outcome;
use super::{ActiveMqSession, required, trimmed};
use crate::codec::{Frame, truth};
use crate::fault::Fault;

const DEFAULT_PRIORITY: i32 = 4;

/// The headers that state a delivery mode.
const MODES: [&str; 2] = ["persistent", "JMSDeliveryMode"];

/// Headers that belong to the frame, or that only the broker sets.
const DROPPED: [&str; 10] = [
    "destination",
    "transaction",
    "receipt",
    "content-length",
    "message-id",
    "subscription",
    "redelivered",
    "JMSRedelivered",
    "JMSXDeliveryCount",
    USER,
];

/// The headers that have not been used yet. The rest become properties.
struct Remaining<'a>(BTreeMap<Cow<'a, str>, Cow<'a, str>>);

impl<'a> Remaining<'a> {
    /// Removes a field's STOMP and JMS names. The last name takes precedence.
    fn take(&mut self, names: &[&str]) -> Option<Cow<'a, str>> {
        names.iter().fold(None, |earlier, name| self.0.remove(*name).or(earlier))
    }

    fn number<T: FromStr>(&mut self, names: &[&str]) -> Result<Option<T>, Fault> {
        let Some(text) = self.take(names) else { return Ok(None) };
        let invalid = |_| Fault::header(names[0], format!("'{text}' is not an integer"));
        text.trim().parse().map(Some).map_err(invalid)
    }

    fn is_persistent(&mut self) -> Result<bool, Fault> {
        let by_stomp = self.take(&["persistent"]).and_then(|text| truth(&text)) == Some(true);
        match self.take(&["JMSDeliveryMode"]).map(|mode| mode.to_ascii_uppercase()).as_deref() {
            None => Ok(by_stomp),
            Some("2" | "PERSISTENT") => Ok(true),
            Some("1" | "NON_PERSISTENT") => Ok(false),
            Some(_) => Err(Fault::header("JMSDeliveryMode", "use PERSISTENT or NON_PERSISTENT")),
        }
    }

    fn body(&mut self, frame: &Frame<'a>) -> Result<Body<'a>, Fault> {
        let asked = self.0.get(TRANSFORMATION).filter(|_| !frame.has_content_length);
        let map = match asked.and_then(|name| Transformation::named(name)) {
            Some(Transformation::Map(format)) => Some(maps::read(format, frame.body)),
            Some(_) => Some(Err("only jms-map-json and jms-map-xml can be sent".to_owned())),
            None => None,
        };
        match map {
            Some(Ok(entries)) => return Ok(Body::Map(entries)),
            Some(Err(why)) => drop(self.0.insert(TRANSFORMATION_ERROR.into(), why.into())),
            None => {}
        }
        let is_text = match self.0.get("amq-msg-type").map(|it| it.to_ascii_lowercase()).as_deref()
        {
            None => !frame.has_content_length,
            Some("text") => true,
            Some("bytes") => false,
            Some(_) => return Err(Fault::header("amq-msg-type", "use text or bytes")),
        };
        // Text in another encoding must arrive unchanged.
        let text = is_text.then(|| str::from_utf8(frame.body).ok()).flatten();
        Ok(text.map_or(Body::Bytes(frame.body), |text| Body::Text(text.into())))
    }
}

impl ActiveMqSession {
    pub(super) fn send(&mut self, frame: &Frame<'_>, waits: bool) -> Result<Outcome, Fault> {
        let transaction = self.transaction_of(frame)?.map(|open| open.number);
        let message = match self.message_of(frame) {
            Ok(message) => message,
            Err(fault) => {
                if let Some(open) = self.transaction_of(frame)? {
                    open.failure.get_or_insert_with(|| fault.to_string());
                }
                return Err(fault);
            }
        };
        let command = self.commands.send_new(&mut self.translated, &message, transaction, waits);
        let has_mode = || MODES.iter().any(|name| frame.headers.get(name).is_some());
        if !message.persistent && (waits || transaction.is_some()) && !has_mode() {
            self.jms.store_without_mode(command);
        }
        Ok(Outcome::of(command, waits))
    }

    fn message_of<'a>(&mut self, frame: &Frame<'a>) -> Result<JmsMessage<'a>, Fault> {
        let mut headers = Remaining(BTreeMap::new());
        for (name, value) in frame.headers.iter().filter(|(name, _)| !DROPPED.contains(&&**name)) {
            headers.0.entry(name).or_insert(trimmed(frame.headers, value));
        }
        let is_address = headers.0.get("reply-to").is_some_and(|to| has_prefix(to));
        let reply_to = is_address.then(|| headers.take(&["reply-to"])).flatten();
        let reply_to = reply_to.map(|to| self.destination(&to)).transpose()?;
        let priority = headers.number(&["priority", "JMSPriority"])?.unwrap_or(DEFAULT_PRIORITY);
        let now_ms = self.config.unix_ms_at_zero.saturating_add_unsigned(self.now.as_millis());
        let property = |(name, value): (Cow<'_, str>, Cow<'_, str>)| {
            (name.into(), Typed::String(value.into()))
        };
        Ok(JmsMessage {
            destination: Some(self.destination(&required(frame, "destination")?)?),
            reply_to: headers.take(&["JMSReplyTo"]).map(|to| from_uri(&to)).or(reply_to),
            correlation_id: headers.take(&["correlation-id", "JMSCorrelationID"]),
            jms_type: headers.take(&["type", "JMSType"]),
            group: headers.take(&["JMSXGroupID"]),
            group_sequence: headers.number(&["JMSXGroupSeq"])?.unwrap_or(0),
            persistent: headers.is_persistent()?,
            priority: priority.clamp(0, 9) as u8,
            timestamp: headers.number(&["timestamp", "JMSTimestamp"])?.unwrap_or(now_ms),
            expiration: headers.number(&["expires", "JMSExpiration"])?.unwrap_or(0),
            body: headers.body(frame)?,
            properties: headers.0.into_iter().map(property).collect(),
            ..JmsMessage::default()
        })
    }
}
