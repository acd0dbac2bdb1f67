//! Texts with parts of a message in them, such as `eu.${routing_key}`.

use std::sync::Arc;

use isthmus_mqtt::convert::topic::swapped_text;

use super::{FieldPath, Step};
use crate::message::{Message, text_of};

/// Variables in one template. Each may copy a long header.
const VARIABLES_MAX: usize = 16;

#[derive(Clone, Debug)]
enum Piece {
    Text(String),
    Exchange,
    RoutingKey,
    Topic,
    /// A level of the topic, counted from 0.
    Level(usize),
    MessageId,
    CorrelationId,
    ReplyTo,
    Group,
    Header(String),
    Body(Arc<FieldPath>),
}

/// A parsed text with placeholders.
#[derive(Clone, Debug)]
pub(crate) struct Template {
    pieces: Vec<Piece>,
    /// Whether the text is an MQTT topic, and the result its routing key.
    is_topic: bool,
}

impl Template {
    /// A text without variables.
    pub(crate) fn literal(text: &str) -> Template {
        Template { pieces: vec![Piece::Text(text.to_owned())], is_topic: false }
    }

    pub(crate) fn parse(mut text: &str) -> Result<Template, String> {
        if text.matches("${").count() > VARIABLES_MAX {
            return Err(format!("has more than {VARIABLES_MAX} variables"));
        }
        let mut pieces = Vec::new();
        while let Some((before, rest)) = text.split_once("${") {
            let (name, rest) = rest.split_once('}').ok_or("has '${' without '}'")?;
            pieces.push(Piece::Text(before.to_owned()));
            pieces.push(match (name, name.strip_prefix("header.")) {
                (_, Some(header)) => Piece::Header(header.to_owned()),
                ("exchange", _) => Piece::Exchange,
                ("routing_key", _) => Piece::RoutingKey,
                ("topic", _) => Piece::Topic,
                ("message_id", _) => Piece::MessageId,
                ("correlation_id", _) => Piece::CorrelationId,
                ("reply_to", _) => Piece::ReplyTo,
                ("group", _) => Piece::Group,
                _ if name.starts_with("body.") || name.starts_with("body[") => {
                    let path = FieldPath::parse(&name.replacen("body", "$", 1))?;
                    if path.0.contains(&Step::Each) {
                        return Err(format!("${{{name}}} must name one value; replace [*] by [0]"));
                    }
                    Piece::Body(Arc::new(path))
                }
                _ if name.starts_with("topic.") => {
                    let level = name["topic.".len()..].parse::<usize>().ok();
                    let level = level.and_then(|level| level.checked_sub(1));
                    Piece::Level(level.ok_or("in ${topic.N}, N is the number of a level, from 1")?)
                }
                _ => {
                    let all = "exchange, routing_key, topic, topic.N, message_id, correlation_id, \
                               reply_to, group, header.NAME and body.PATH";
                    return Err(format!("unknown variable '{name}'; expected one of: {all}"));
                }
            });
            text = rest;
        }
        pieces.push(Piece::Text(text.to_owned()));
        Ok(Template { pieces, is_topic: false })
    }

    /// A template for an MQTT topic, which renders the topic's routing key.
    pub(crate) fn parse_topic(text: &str) -> Result<Template, String> {
        Ok(Template { is_topic: true, ..Template::parse(text)? })
    }

    /// The text, if it has no variables.
    pub(crate) fn constant(&self) -> Option<&str> {
        match &self.pieces[..] {
            [Piece::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// The paths that it reads from the body.
    pub(super) fn body_paths(&self) -> impl Iterator<Item = &Arc<FieldPath>> {
        self.pieces.iter().filter_map(|piece| match piece {
            Piece::Body(path) => Some(path),
            _ => None,
        })
    }

    /// The text for `message`. What the message lacks is empty.
    pub(crate) fn render(&self, message: &Message) -> String {
        let (mut out, properties) = (String::new(), &message.properties);
        for piece in &self.pieces {
            match piece {
                Piece::Text(text) => out.push_str(text),
                Piece::Exchange => out.push_str(&message.exchange),
                Piece::RoutingKey => out.push_str(&message.routing_key),
                Piece::Topic => out.push_str(&swapped_text(&message.routing_key)),
                Piece::Level(level) => {
                    out.extend(message.routing_key.split('.').nth(*level).map(swapped_text));
                }
                Piece::MessageId => out.extend(properties.message_id.as_ref().map(text_of)),
                Piece::CorrelationId => out.extend(properties.correlation_id.as_ref().map(text_of)),
                Piece::ReplyTo => out.extend(properties.reply_to.as_deref()),
                Piece::Group => out.extend(properties.group_id.as_deref()),
                Piece::Header(name) => out.extend(properties.headers.get(name).map(text_of)),
                Piece::Body(path) => {
                    let found = message.body_values.iter().find(|(other, _)| other == path);
                    out.extend(found.map(|(_, text)| text.as_str()));
                }
            }
        }
        if self.is_topic { swapped_text(&out) } else { out }
    }
}
