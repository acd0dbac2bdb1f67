//! The properties of a stored AMQP 1.0 message, for routing, selectors and other protocols.

use isthmus_contract::jms::{Prefixes, SCHEDULED_DELAY};
use isthmus_contract::typed::as_text;
use isthmus_model::jobs::JobCopy;
use isthmus_model::stream::FILTER_VALUE;
use isthmus_model::{Encoding, Properties as Neutral, Table, Typed, Value, may_name_filter_value};

use super::stored::typed_body;
use super::value::{Tree, key_text, to_value};
use super::{
    ABSOLUTE_EXPIRY, ANNOTATION, APP_ID, CONTENT_ENCODING, CONTENT_TYPE, DELAY, EXCHANGE, EXPIRY,
    GROUP_SEQUENCE, IS_PROPERTY, JSON, MORE_HEADERS, REPLY_TO_GROUP, ROUTING_KEY, TO, USER_ID,
};
use crate::address::{Address, Syntax, kind_of_reply_to};
use crate::codec::{Body, Encode, Encoded, Item, Properties, Sections, Symbol, code};

/// Reads the heads of AMQP 1.0 messages
/// ([`EncodingId::AMQP_1_0`](isthmus_model::EncodingId::AMQP_1_0)).
#[derive(Clone, Copy, Debug, Default)]
pub struct Amqp10Encoding {
    /// How reply addresses are read; `None` for the default settings.
    syntax: Option<&'static Syntax>,
}

impl Amqp10Encoding {
    /// For the default address settings.
    pub const DEFAULT: Amqp10Encoding = Amqp10Encoding { syntax: None };

    /// Reads reply addresses as sessions with these settings read the addresses of links. The result
    /// is never freed.
    pub fn configured(prefixes: Prefixes, splits_at_double_colon: bool) -> &'static Amqp10Encoding {
        let syntax = Syntax { prefixes, has_stream_options: false, splits_at_double_colon };
        let syntax: &'static Syntax = Box::leak(Box::new(syntax));
        Box::leak(Box::new(Amqp10Encoding { syntax: Some(syntax) }))
    }
}

/// What the body of a record is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Bytes,
    Text,
    Json,
}

fn content(body: Body<'_>) -> Content {
    match body.kind().map(|(_, code)| code) {
        None | Some(code::NULL | code::BINARY8 | code::BINARY32) => Content::Bytes,
        Some(code::STRING8 | code::STRING32 | code::SYMBOL8 | code::SYMBOL32) => Content::Text,
        Some(_) => Content::Json,
    }
}

/// Heads were checked when they were published.
fn read(head: &[u8]) -> (Sections<'_>, Properties<'_>) {
    let sections = Sections::read(head).unwrap_or_default();
    (sections, sections.properties().unwrap_or_default())
}

/// The neutral properties without the headers.
fn fields(
    sections: &Sections<'_>,
    properties: &Properties<'_>,
    syntax: Option<&Syntax>,
) -> Neutral {
    let id = |id: Item<'_>| (!id.is_null()).then(|| to_value(id));
    let carried = |name| sections.application.get(name).as_str().map(str::to_owned);
    let symbol = |symbol: Option<Symbol<'_>>, name| {
        symbol.map(|symbol| symbol.0.to_owned()).or_else(|| carried(name))
    };
    let reply_to = |text: &str| {
        let kind = kind_of_reply_to(sections.annotations);
        let address = match syntax {
            Some(syntax) => syntax.parse(text, kind),
            None => Address::parse(text, kind, false, true),
        };
        match address.map(|to| to.nodes) {
            Ok(nodes) if nodes.len() == 1 => nodes[0].reply_to(),
            _ => text.to_owned(),
        }
    };
    let content = content(sections.body);
    let ttl = sections.header.ttl.filter(|ms| *ms > 0).map(u64::from);
    Neutral {
        message_id: id(properties.message_id),
        correlation_id: id(properties.correlation_id),
        reply_to: properties.reply_to.map(reply_to),
        expiry_ms: ttl.or_else(|| sections.application.get(EXPIRY).as_u64()),
        durable: sections.header.durable,
        priority: sections.header.priority,
        subject: properties.subject.map(str::to_owned),
        content_type: match content {
            Content::Json => Some(JSON.to_owned()),
            _ => symbol(properties.content_type, CONTENT_TYPE),
        },
        content_encoding: symbol(properties.content_encoding, CONTENT_ENCODING),
        group_id: properties.group_id.map(str::to_owned),
        user_id: verified_user(properties).or_else(|| carried(USER_ID)),
        app_id: carried(APP_ID),
        timestamp_ms: properties.creation_time.map(|at| at.0).filter(|ms| *ms != 0),
        body_is_text: (content != Content::Bytes).then_some(true),
        headers: Table::default(),
    }
}

fn verified_user(properties: &Properties<'_>) -> Option<String> {
    let user = properties.user_id.filter(|user| !user.0.is_empty())?;
    Some(String::from_utf8_lossy(user.0).into_owned())
}

/// Application properties, annotations, and the fields that other protocols lack.
fn headers<T: Tree>(sections: &Sections<'_>, properties: &Properties<'_>) -> Vec<(String, T)> {
    let mut headers = Vec::new();
    let mut add = |name: String, value: Item<'_>| headers.push((name, T::of(value)));
    // First, because the broker goes by the first header of a name.
    let delay = sections.delivery_annotations.get(DELAY);
    if !delay.is_null() {
        add(DELAY.to_owned(), delay);
    }
    for (key, value) in sections.application.entries() {
        let name = key_text(key);
        match &*name {
            APP_ID | USER_ID | EXPIRY | CONTENT_TYPE | CONTENT_ENCODING => continue,
            SCHEDULED_DELAY if !delay.is_null() => continue,
            name if name.starts_with("x-") => {
                add(format!("{IS_PROPERTY}{name}"), Item { code: code::TRUE, data: &[] });
            }
            _ => {}
        }
        add(name, value);
    }
    for (key, value) in sections.annotations.entries() {
        match &*key_text(key) {
            EXCHANGE | ROUTING_KEY | "x-opt-delivery-delay" => {}
            name if name.starts_with("x-opt-jms-") => {}
            MORE_HEADERS => {
                let mut items = value.items().into_iter().flatten().flatten();
                while let Some((name, value)) = items.next().zip(items.next()) {
                    add(key_text(name), value);
                }
            }
            name if name.starts_with("x-") => add(name.to_owned(), value),
            name => add(format!("{ANNOTATION}{name}"), value),
        }
    }
    // Proton writes a sequence of 0 where none was set.
    let sequence = properties.group_sequence.filter(|n| *n != 0).map(u32::cast_signed);
    let expiry = properties.absolute_expiry_time.map(|at| at.0).filter(|ms| *ms != 0);
    let more: [(&str, Option<&dyn Encode>); 4] = [
        (TO, properties.to.as_ref().map(|value| value as _)),
        (ABSOLUTE_EXPIRY, expiry.as_ref().map(|value| value as _)),
        (GROUP_SEQUENCE, sequence.as_ref().map(|value| value as _)),
        (REPLY_TO_GROUP, properties.reply_to_group_id.as_ref().map(|value| value as _)),
    ];
    for (name, value) in more {
        if let Some(value) = value {
            add(name.to_owned(), Encoded::of(value).item());
        }
    }
    headers
}

impl Encoding for Amqp10Encoding {
    fn headers(&self, head: &[u8]) -> Table {
        let (sections, properties) = read(head);
        Table(headers(&sections, &properties))
    }

    fn more_routing_keys(&self, _head: &[u8]) -> Vec<String> {
        Vec::new()
    }

    fn property(&self, head: &[u8], name: &str) -> Option<String> {
        let (sections, properties) = read(head);
        let neutral = || fields(&sections, &properties, self.syntax);
        let text = |id: Option<Value>| Some(as_text(&id?)?.0);
        match name {
            "group_id" => properties.group_id.map(str::to_owned),
            "user_id" => verified_user(&properties),
            "message_id" => text(neutral().message_id),
            "correlation_id" => text(neutral().correlation_id),
            // Mesh links ask this of every message.
            "reply_to" => properties.reply_to.and_then(|_| neutral().reply_to),
            "expiration" => neutral().expiry_ms.map(|ms| ms.to_string()),
            "delivery_mode" => Some(if sections.header.durable { "2" } else { "1" }.to_owned()),
            "priority" => sections.header.priority.map(|priority| priority.to_string()),
            "type" => neutral().subject,
            "content_type" => neutral().content_type,
            "content_encoding" => neutral().content_encoding,
            "app_id" => neutral().app_id,
            "timestamp" => neutral().timestamp_ms.map(|ms| ms.div_euclid(1000).to_string()),
            _ => None,
        }
    }

    fn properties(&self, head: &[u8]) -> Neutral {
        let (sections, properties) = read(head);
        let headers = Table(headers(&sections, &properties));
        Neutral { headers, ..fields(&sections, &properties, self.syntax) }
    }

    fn typed_body(&self, head: &[u8], _body: &[u8]) -> Option<Typed> {
        let body = Sections::read(head).ok()?.body;
        if body.kind().is_some_and(|(_, code)| code == code::DESCRIBED) {
            // JMS has no such type, and JSON would lose the descriptor.
            return Some(Typed::Binary(Encoded::of(&{ body }.take().ok()?.1).0));
        }
        let typed = (content(body) == Content::Json).then(|| typed_body(body));
        typed.filter(|typed| matches!(typed, Typed::Map(_) | Typed::List(_)))
    }

    fn typed_headers(&self, head: &[u8]) -> Option<Vec<(String, Typed)>> {
        let (sections, properties) = read(head);
        Some(headers(&sections, &properties))
    }

    fn is_well_formed(&self, head: &[u8], body: &[u8]) -> bool {
        let Ok(sections) = Sections::read(head) else { return false };
        let has_valid_body = match sections.body {
            Body([]) => body.is_empty(),
            // A delivery would put the footer between the two parts.
            own if own.is_completed_by(body) => sections.early_footer.is_null(),
            own => own.plain().is_some() || own.for_each(drop).is_ok(),
        };
        has_valid_body && sections.check().is_ok() && sections.properties().is_ok()
    }

    fn job_head(&self, head: &[u8], copy: &JobCopy) -> Option<Vec<u8>> {
        super::job::job_head(head, copy)
    }

    fn is_jms(&self, head: &[u8]) -> bool {
        Sections::read(head).is_ok_and(|sections| sections.is_jms())
    }

    fn stream_filter_value(&self, head: &[u8]) -> Option<String> {
        let sections = may_name_filter_value(head).then(|| Sections::read(head))?.ok()?;
        let value = match sections.annotations.get(FILTER_VALUE) {
            // JMS applications cannot set annotations.
            none if none.is_null() && self.is_jms(head) => sections.application.get(FILTER_VALUE),
            annotation => annotation,
        };
        value.as_str().map(str::to_owned)
    }

    fn may_have_group(&self, head: &[u8]) -> bool {
        /// The position of `group-id` among the properties.
        const GROUP_ID: usize = 10;
        Sections::read(head).is_ok_and(|sections| {
            let group = sections.properties.items().ok().and_then(|mut all| all.nth(GROUP_ID));
            group.is_some_and(|group| group != Ok(Item::NULL))
                || !sections.application.get("JMSXGroupID").is_null()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_well_formed_only_with_the_body_that_it_announces() {
        let is_fine = |head: &[u8], body: &[u8]| Amqp10Encoding::DEFAULT.is_well_formed(head, body);
        assert!(!is_fine(b"\0\x53\x78\xc1\x01\0\0\x53\x77\xa1\x02", b"ab"));
        assert!(is_fine(b"\0\x53\x78\xc1\x01\0\0\x53\x77\xa1\x02ab", b"ab"));
        let (data, text, list) = (b"\0\x53\x75\xa0\x02", b"\0\x53\x77\xa1\x02", b"\0\x53\x76\x45");
        assert!(is_fine(data, b"\xff\xff") && is_fine(text, b"ab") && is_fine(list, b"[]"));
        assert!(is_fine(b"", b"") && !is_fine(b"", b"a"));
        assert!(!is_fine(data, b"abc") && !is_fine(text, b"\xff\xff"));
        assert!(!is_fine(b"\0\x53\x74\xc1\x02\x02\x40", b""));
    }
}
