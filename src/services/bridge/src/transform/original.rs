//! What a message was before the transform, so that a redriven dead letter is not changed twice.

use std::sync::Arc;

use bytes::Bytes;
use isthmus_model::shape::SHAPE;
use isthmus_model::{Annotations, EncodingId, Properties, Value};

use super::MARKS;
use crate::definition::Changes;
use crate::message::Message;

/// The parts of a message that the transform cannot change again with the same result.
#[derive(Debug)]
pub(crate) struct Original {
    exchange: String,
    routing_key: String,
    annotations: Option<Arc<Annotations>>,
    /// Only if the definition changes them.
    properties: Option<Box<Properties>>,
    /// Only if the definition changes its fields.
    body: Option<Box<Body>>,
}

/// A body, with what describes it.
#[derive(Debug)]
struct Body {
    bytes: Bytes,
    head: Option<(EncodingId, Bytes)>,
    shape: Option<Value>,
}

impl Original {
    pub(super) fn of(message: &Message, changes: &Changes) -> Original {
        Original {
            exchange: message.exchange.clone(),
            routing_key: message.routing_key.clone(),
            annotations: message.annotations.clone(),
            properties: changes.edits_properties().then(|| Box::new(message.properties.clone())),
            body: changes.fields.is_some().then(|| {
                Box::new(Body {
                    bytes: message.body.clone(),
                    head: message.head.clone(),
                    shape: message.properties.headers.get(SHAPE).cloned(),
                })
            }),
        }
    }

    /// Undoes the transform. The marks stay, because they record what has happened to the message.
    pub(crate) fn restore(self, message: &mut Message) {
        (message.exchange, message.routing_key) = (self.exchange, self.routing_key);
        message.annotations = self.annotations;
        if let Some(body) = self.body {
            (message.body, message.head, message.keeps_head) = (body.bytes, body.head, false);
            message.remove_headers(|name| name == SHAPE);
            message.properties.headers.0.extend(body.shape.map(|shape| (SHAPE.to_owned(), shape)));
        }
        let Some(properties) = self.properties else { return };
        let changed = std::mem::replace(&mut message.properties, *properties);
        message.keeps_head = false;
        message.remove_headers(|name| MARKS.contains(&name));
        let marks = changed.headers.0.into_iter().filter(|(name, _)| MARKS.contains(&&**name));
        message.properties.headers.0.extend(marks);
    }
}

impl Changes {
    fn edits_properties(&self) -> bool {
        self.group.is_some()
            || self.adds_forward_headers
            || !(self.removed_headers.is_empty() && self.text_headers.is_empty())
            || !(self.other_headers.is_empty() && self.properties.is_empty())
    }
}
