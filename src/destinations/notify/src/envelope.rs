//! The JSON documents of SNS, laid out as Amazon does.

use std::borrow::Cow;
use std::time::Duration;

use jiff::civil::date;
use serde_json::{Value, json};

use crate::{Digest, Failure, SignatureVersion, Signer};

/// A message attribute. Binary values are in base64.
#[derive(Debug)]
pub struct EnvelopeAttribute<'e> {
    /// Its name.
    pub name: &'e str,
    /// Its data type.
    pub kind: &'e str,
    /// Its value.
    pub value: Cow<'e, str>,
}

/// What an endpoint is told about its subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// Somebody has subscribed it, and it must agree.
    Subscribe,
    /// It was unsubscribed by its link, and can undo that.
    Unsubscribe,
}

/// A notification or a confirmation.
#[derive(Debug)]
pub struct Envelope<'e> {
    fields: Vec<(&'static str, Cow<'e, str>)>,
    attributes: Vec<EnvelopeAttribute<'e>>,
    /// Whether the message comes from the topic's archive.
    pub is_replayed: bool,
}

/// The fields that a signature covers where they are present, in the order in which it does.
const SIGNED: [&str; 8] =
    ["Message", "MessageId", "Subject", "SubscribeURL", "Timestamp", "Token", "TopicArn", "Type"];

impl<'e> Envelope<'e> {
    fn new(kind: &'static str, id: String, topic_arn: &'e str) -> Envelope<'e> {
        let mut fields = Vec::with_capacity(12);
        fields.extend([
            ("Type", kind.into()),
            ("MessageId", id.into()),
            ("TopicArn", topic_arn.into()),
        ]);
        Envelope { fields, attributes: Vec::new(), is_replayed: false }
    }

    /// A published message. `sent_ms` counts from 1970.
    pub fn notification(
        id: String,
        topic_arn: &'e str,
        subject: Option<&'e str>,
        message: &'e str,
        sent_ms: u64,
        attributes: Vec<EnvelopeAttribute<'e>>,
    ) -> Envelope<'e> {
        let mut envelope = Envelope { attributes, ..Envelope::new("Notification", id, topic_arn) };
        if let Some(subject) = subject {
            envelope.add("Subject", subject);
        }
        envelope.add("Message", message);
        envelope.add("Timestamp", timestamp(sent_ms));
        envelope
    }

    /// A confirmation, with a link to `base_url`. The token must be safe in a URL.
    pub fn confirmation(
        of: Confirmation,
        id: String,
        topic_arn: &'e str,
        token: String,
        base_url: &str,
        sent_ms: u64,
    ) -> Envelope<'e> {
        let (kind, choice, next) = match of {
            Confirmation::Subscribe => ("SubscriptionConfirmation", "subscribe to", "confirm"),
            Confirmation::Unsubscribe => ("UnsubscribeConfirmation", "unsubscribe from", "restore"),
        };
        let message = format!(
            "You have chosen to {choice} the topic {topic_arn}.\nTo {next} the subscription, visit \
             the SubscribeURL included in this message."
        );
        let url =
            format!("{base_url}/?Action=ConfirmSubscription&TopicArn={topic_arn}&Token={token}");
        let mut envelope = Envelope::new(kind, id, topic_arn);
        envelope.add("Token", token);
        envelope.add("Message", message);
        envelope.add("SubscribeURL", url);
        envelope.add("Timestamp", timestamp(sent_ms));
        envelope
    }

    /// Adds a field.
    pub fn add(&mut self, name: &'static str, value: impl Into<Cow<'e, str>>) {
        self.fields.push((name, value.into()));
    }

    /// The value of a field.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(known, _)| *known == name).map(|(_, value)| &**value)
    }

    /// What its signature covers.
    pub fn digest(&self, version: SignatureVersion) -> Digest {
        let present = SIGNED.into_iter().filter_map(|name| Some((name, self.get(name)?)));
        Digest::of(version, present.flat_map(|(name, value)| [name, "\n", value, "\n"]))
    }

    /// Adds a signature, and the address of its certificate below `base_url`. `stored` comes from
    /// [`Signer::sign_for_storage`], and is ignored unless it fits.
    ///
    /// # Errors
    /// If the cryptographic library fails.
    pub fn sign(
        &mut self,
        signer: &Signer,
        version: SignatureVersion,
        base_url: &str,
        stored: Option<&[u8]>,
    ) -> Result<(), Failure> {
        let signature = signer.sign(self.digest(version), stored)?;
        self.add("SignatureVersion", version.name());
        self.add("Signature", signature);
        self.add("SigningCertURL", format!("{base_url}{}", signer.certificate_path()));
        Ok(())
    }

    /// The document that queues, web hooks and `email-json` get.
    pub fn to_json(&self) -> String {
        self.write(None)
    }

    /// The same on one line, with a line feed after it: the record that Firehose gets.
    pub fn to_line(&self) -> String {
        let mut line = String::from("{");
        for (name, value) in &self.fields {
            line.extend(["\"", name, "\":"]);
            quote(&mut line, value);
            line.push(',');
        }
        let attributes = self.attributes.iter().map(|EnvelopeAttribute { name, kind, value }| {
            (*name, json!({ "Type": kind, "Value": value }))
        });
        if self.attributes.is_empty() {
            line.pop();
        } else {
            line.extend(["\"MessageAttributes\":", &Value::from_iter(attributes).to_string()]);
        }
        line + "}\n"
    }

    /// The document with `placeholder` for the message. No control character but a line feed occurs
    /// elsewhere in it.
    pub fn to_template(&self, placeholder: char) -> String {
        self.write(Some(placeholder))
    }

    fn write(&self, placeholder: Option<char>) -> String {
        let bytes: usize = self.fields.iter().map(|(_, value)| value.len() + 32).sum();
        let mut out = String::with_capacity(bytes + bytes / 8 + 96 * self.attributes.len());
        for (at, (name, value)) in self.fields.iter().enumerate() {
            out.extend([if at == 0 { "{" } else { "," }, "\n  \"", name, "\" : "]);
            match placeholder {
                Some(placeholder) if *name == "Message" => out.push(placeholder),
                _ => quote(&mut out, value),
            }
        }
        if self.is_replayed {
            out.push_str(",\n  \"Replayed\" : true");
        }
        for (at, attribute) in self.attributes.iter().enumerate() {
            out.push_str(if at == 0 { ",\n  \"MessageAttributes\" : {\n    " } else { ",\n    " });
            quote(&mut out, attribute.name);
            out.push_str(" : {\"Type\":");
            quote(&mut out, attribute.kind);
            out.push_str(",\"Value\":");
            quote(&mut out, &attribute.value);
            out.push('}');
        }
        out.push_str(if self.attributes.is_empty() { "\n}" } else { "\n  }\n}" });
        out
    }

    /// The event that a Lambda function gets. It spells `Url` so, always has a subject and
    /// attributes, and knows only the types `String` and `Binary`.
    pub(crate) fn to_event(&self, subscription_arn: &str) -> String {
        let mut sns = json!({ "Subject": null, "MessageAttributes": {} });
        for (name, value) in &self.fields {
            sns[name.replace("URL", "Url")] = Value::from(&**value);
        }
        for EnvelopeAttribute { name, kind, value } in &self.attributes {
            let kind = if kind.starts_with("Binary") { "Binary" } else { "String" };
            sns["MessageAttributes"][*name] = json!({ "Type": kind, "Value": value });
        }
        let record = json!({
            "EventSource": "aws:sns",
            "EventVersion": "1.0",
            "EventSubscriptionArn": subscription_arn,
            "Sns": sns,
        });
        json!({ "Records": [record] }).to_string()
    }
}

/// Writes a JSON string. It also escapes the two characters that JSON allows and XML does not,
/// because SQS may answer in XML.
fn quote(out: &mut String, mut text: &str) {
    // Those two begin with the byte EF.
    let may_be_special = |byte: u8| (byte < b' ') | matches!(byte, b'"' | b'\\' | 0xef);
    out.push('"');
    // Most texts have none. This test has no branch for each byte, so it vectorises.
    if text.bytes().fold(false, |any, byte| any | may_be_special(byte)) {
        while let Some(at) = text.bytes().position(may_be_special) {
            out.push_str(&text[..at]);
            let mut rest = text[at..].chars();
            match rest.next().unwrap_or_default() {
                special @ ('"' | '\\') => out.extend(['\\', special]),
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                '\t' => out.push_str("\\t"),
                special @ (..' ' | '\u{fffe}' | '\u{ffff}') => {
                    out.push_str(&format!("\\u{:04x}", u32::from(special)));
                }
                other => out.push(other),
            }
            text = rest.as_str();
        }
    }
    out.extend([text, "\""]);
}

/// A time as SNS writes it.
pub fn timestamp(unix_ms: u64) -> String {
    let at = date(1970, 1, 1).at(0, 0, 0, 0).saturating_add(Duration::from_millis(unix_ms));
    format!("{at:.3}Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_comes_back_from_the_json() {
        let text: String = ('\0'..='\u{17f}').chain(['\u{fffd}', '\u{ffff}', '😀']).collect();
        let attribute = |name| EnvelopeAttribute { name, kind: "String", value: (&text).into() };
        let attributes = vec![attribute("a"), attribute("\"")];
        let json = Envelope::notification("i".into(), "t", None, &text, 86_400_007, attributes);
        let json = json.to_json();
        assert!(json.starts_with("{\n  \"Type\" : \"Notification\",\n"), "{json}");
        assert!(!json.contains('\u{ffff}'));
        let read: Value = serde_json::from_str(&json).expect("JSON");
        assert_eq!(read["Message"], text);
        assert_eq!(read["MessageAttributes"]["\""]["Value"], text);
        assert_eq!(read["Timestamp"], "1970-01-02T00:00:00.007Z");
    }
}
