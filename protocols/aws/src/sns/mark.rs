//! The mark of a notification in a queue, which says what an SQS receiver gets.
//!
//! Queues always store the message itself, for the other protocols. The mark holds everything else
//! that the envelope needs, so the envelope outlives its subscription and is the same on every route.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_aws_mapping::forward::{BODY, BODY_BASE64, Body};
use isthmus_model::Annotations;
use isthmus_notify::{Envelope, SignatureVersion};

use crate::common::body_md5::md5_of;
use crate::common::head::{parse_uuid, uuid};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark<'m> {
    /// From a binding: the message without an envelope.
    Raw,
    /// From a binding to an outbox, or from before format 4: the topic's ARN.
    Topic(&'m str),
    /// From a binding. The subscription's id is `seed` [mixed](mix) with the queue's name, so the
    /// subscriptions of a topic can share one mark, which the log stores once per publish.
    Subscription { topic_arn: &'m str, seed: [u8; 16], version: SignatureVersion },
    /// From an outbox or a bridge, whose copy has an id of its own.
    Forwarded { id: [u8; 16], body: Body<'m> },
}

impl<'m> Mark<'m> {
    pub(super) fn of(annotations: &'m Annotations) -> Option<Mark<'m>> {
        let text = annotations.mark.as_deref()?;
        let mut words = text.splitn(3, ' ');
        let (kind, Some(id), Some(rest)) = (words.next()?, words.next(), words.next()) else {
            return Some(if text == "raw" { Mark::Raw } else { Mark::Topic(text) });
        };
        let id = parse_uuid(id)?;
        let subscription = |version| Mark::Subscription { topic_arn: rest, seed: id, version };
        Some(match kind {
            "v1" => subscription(SignatureVersion::Sha1),
            "v2" => subscription(SignatureVersion::Sha256),
            _ => Mark::Forwarded { id, body: Body::parse(kind, rest)? },
        })
    }
}

/// The stored form.
impl fmt::Display for Mark<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, id, rest) = match *self {
            Mark::Raw => return f.write_str("raw"),
            Mark::Topic(arn) => return f.write_str(arn),
            Mark::Subscription { topic_arn, seed, version } => match version {
                SignatureVersion::Sha1 => ("v1", seed, topic_arn),
                SignatureVersion::Sha256 => ("v2", seed, topic_arn),
            },
            Mark::Forwarded { id, body } => {
                let (kind, text) = body.parts();
                (kind, id, text)
            }
        };
        write!(f, "{kind} {} {rest}", uuid(&id))
    }
}

/// Derives a UUID for `queue` from `id`. Doing it again returns `id`.
pub(super) fn mix(id: [u8; 16], queue: &str) -> [u8; 16] {
    /// The bits of a UUID's version and variant.
    const KEPT: u128 = 0xf000_c000 << 48;
    let hash = u128::from_be_bytes(md5_of(queue.as_bytes()));
    (u128::from_be_bytes(id) ^ (hash & !KEPT)).to_be_bytes()
}

/// The envelope of `message`, without it where the stored `body` has it.
pub(super) fn template(envelope: &Envelope<'_>, message: &str, body: &[u8]) -> String {
    if message.as_bytes() == body {
        envelope.to_template(BODY)
    } else if message == STANDARD.encode(body) {
        envelope.to_template(BODY_BASE64)
    } else {
        envelope.to_json()
    }
}

/// A [`template`] without some attributes; `None` if it has none of them. They are not signed.
pub(super) fn without_attributes(template: &str, removes: impl Fn(&str) -> bool) -> Option<String> {
    // Strings cannot contain a line feed, and the attributes are the last field.
    const KEY: &str = "\n  \"MessageAttributes\" : ";
    let (before, rest) = template.split_once(KEY)?;
    let mut attributes: serde_json::Map<_, _> =
        serde_json::from_str(rest.strip_suffix('}')?).ok()?;
    let count = attributes.len();
    attributes.retain(|name, _| !removes(name));
    (attributes.len() < count)
        .then(|| format!("{before}{KEY}{}\n}}", serde_json::Value::Object(attributes)))
}

#[cfg(test)]
mod tests {
    use isthmus_aws_mapping::forward::fill;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn marks_are_read_as_written(id: [u8; 16], text in "[ -~\n\u{1}é]*") {
            let topic_arn = "arn:aws:sns:eu-west-1:000000000000:raw";
            let versions = [SignatureVersion::Sha1, SignatureVersion::Sha256];
            let mut marks = vec![Mark::Raw, Mark::Topic(topic_arn)];
            marks.extend(versions.map(|version| Mark::Subscription { topic_arn, seed: id, version }));
            let bodies = [Body::Raw, Body::Variant(&text), Body::Envelope(&text)];
            marks.extend(bodies.map(|body| Mark::Forwarded { id, body }));
            for mark in marks {
                let stored = Annotations { mark: Some(mark.to_string().into()), ..Default::default() };
                prop_assert_eq!(Mark::of(&stored), Some(mark));
            }
        }

        #[test]
        fn a_filled_template_is_the_envelope(text in "[\u{0}-~é\u{fffd}-\u{ffff}]*", bytes: Vec<u8>) {
            let encoded = STANDARD.encode(&bytes);
            for (message, body) in [(&text, text.as_bytes()), (&encoded, &bytes), (&text, &bytes)] {
                let envelope = Envelope::notification("i".into(), "t", Some(&text), message, 1, vec![]);
                prop_assert_eq!(fill(&template(&envelope, message, body), body), envelope.to_json());
            }
        }
    }
}
