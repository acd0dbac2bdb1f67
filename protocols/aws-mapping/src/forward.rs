//! Forwarding SNS notifications, so that SQS receivers of a copy get the original's envelope.
//!
//! A copy stores the message itself. Its mark, `KIND ID TEXT`, has everything else.

use std::borrow::Cow;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use isthmus_model::{Annotations, Delivery, QueueDescription, Taken};

use crate::text::{escape_noncharacters, json_text};

/// The placeholder for the stored body in the template of an envelope.
pub const BODY: char = '\u{1}';
/// The placeholder for the base64 of the stored body.
pub const BODY_BASE64: char = '\u{2}';

/// A queue of this broker.
pub struct SqsQueue {
    /// The region in its ARN.
    pub region: String,
    /// Its virtual host.
    pub vhost: String,
    /// Its name.
    pub name: String,
    /// Its attributes.
    pub description: QueueDescription,
}

/// The broker's SNS and SQS, as bridges use them.
pub trait Notifications: Send + Sync {
    /// Waits until SNS is ready. Fails with the reason if envelopes cannot be signed.
    fn forwarder(&self) -> BoxFuture<'_, Result<Box<dyn Forwarder>, String>>;

    /// The number of a virtual host's account.
    fn account(&self, vhost: &str) -> String;

    /// What ReceiveMessage would return for `taken`, in JSON.
    fn show<'a>(
        &'a self,
        queue: SqsQueue,
        taken: &'a Taken,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>>;
}

/// Marks the copies of notifications.
pub trait Forwarder: Send + Sync {
    /// Follows a change of the signing key, or of whether envelopes are signed.
    fn refresh(&mut self) -> BoxFuture<'_, Result<(), String>>;

    /// The annotations for a copy of the first message of `run`, which `queue` has delivered. `None` if
    /// SQS receivers get the message itself. The envelope lacks the attributes that the bridge `removes`.
    ///
    /// # Errors
    /// The reason, if the envelope cannot be signed.
    fn annotations(
        &self,
        vhost: &str,
        queue: &str,
        run: &Delivery,
        removes: &dyn Fn(&str) -> bool,
    ) -> Result<Option<Arc<Annotations>>, String>;
}

/// What an SQS receiver gets of a forwarded notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Body<'m> {
    /// The stored message.
    Raw,
    /// A raw text from a JSON structure.
    Variant(&'m str),
    /// An envelope, as a template for [`fill`].
    Envelope(&'m str),
}

impl<'m> Body<'m> {
    /// Reads the kind and the text of a mark.
    pub fn parse(kind: &str, text: &'m str) -> Option<Body<'m>> {
        match kind {
            "raw" => Some(Body::Raw),
            "variant" => Some(Body::Variant(text)),
            "envelope" => Some(Body::Envelope(text)),
            _ => None,
        }
    }

    /// The kind and the text of its mark.
    pub fn parts(self) -> (&'static str, &'m str) {
        match self {
            Body::Raw => ("raw", ""),
            Body::Variant(text) => ("variant", text),
            Body::Envelope(template) => ("envelope", template),
        }
    }
}

/// The envelope that `template` stands for.
pub fn fill(template: &str, body: &[u8]) -> String {
    let ((before, after), message) = if let Some(parts) = template.split_once(BODY) {
        (parts, String::from_utf8_lossy(body))
    } else if let Some(parts) = template.split_once(BODY_BASE64) {
        (parts, STANDARD.encode(body).into())
    } else {
        return template.to_owned();
    };
    let mut quoted = Vec::with_capacity(message.len() + 2);
    json_text(&mut quoted, &message);
    [before, &escape_noncharacters(std::str::from_utf8(&quoted).unwrap_or_default()), after]
        .concat()
}

/// The body that SQS gets of a message with the annotations from a [`Forwarder`].
pub fn sqs_body<'b>(forwarded: Option<&'b Annotations>, body: &'b [u8]) -> Cow<'b, [u8]> {
    let marked = forwarded.and_then(|annotations| {
        let (kind, rest) = annotations.mark.as_deref()?.split_once(' ')?;
        let (_id, text) = rest.split_once(' ')?;
        Body::parse(kind, text)
    });
    match marked {
        Some(Body::Variant(text)) => text.as_bytes().into(),
        Some(Body::Envelope(template)) => fill(template, body).into_bytes().into(),
        Some(Body::Raw) | None => body.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sqs_gets_what_the_mark_says() {
        for (mark, expected) in [
            ("raw ID ", "a\"b"),
            ("variant ID for SQS", "for SQS"),
            ("envelope ID { \u{1} }", r#"{ "a\"b" }"#),
            ("envelope ID { \u{2} }", r#"{ "YSJi" }"#),
            ("envelope ID { }", "{ }"),
        ] {
            let annotations = Annotations { mark: Some(mark.into()), ..Annotations::default() };
            assert_eq!(sqs_body(Some(&annotations), b"a\"b"), expected.as_bytes(), "{mark}");
        }
        assert_eq!(*sqs_body(None, b"body"), *b"body");
    }
}
