//! The first message of a bridge's source, as a test shows it.

use std::sync::Arc;

use isthmus_broker::User;
use serde_json::{Map, Value as Json, json};

use crate::context::Context;
use crate::definition::{Input, Output};
use crate::message::{Message, text_of};
use crate::transform::{self, Fate};
use crate::{aws, http, local};

/// Bytes of a body that a test shows.
const BODY_BYTES_MAX: usize = 2_048;

/// The first message of a local source, if `user` may read it.
pub(crate) async fn first(cx: &Context, user: &dyn User) -> Option<Message> {
    let Input::Local(place, from) = &cx.definition.input else { return None };
    let (broker, vhost) = (&cx.shared.broker, Arc::from(place.vhost.as_str()));
    let access = user.enter(&vhost).await.ok()?;
    let client = broker.client(vhost, access).await.ok()?;
    local::source::peek(&cx.shared, &client, from).await
}

pub(crate) fn not_sent(reason: &str) -> Json {
    json!({ "not_sent": reason })
}

/// `message` in the destination's format, or why it would be dead-lettered.
pub(crate) fn as_sent(cx: &Context, mut message: Message) -> Result<Json, String> {
    let is_selected = cx.definition.selector.as_ref().is_none_or(|selector| {
        isthmus_selector::matches(selector, &message.properties, message.redelivered)
    });
    if !is_selected || transform::apply(cx, &mut message) != Fate::Forward {
        return match message.rejection.as_deref() {
            Some(reason) => Err(reason.to_owned()),
            None => Ok(not_sent("the filter or loop detection holds the first message back")),
        };
    }
    let end = std::str::from_utf8(&message.body)
        .map_or(BODY_BYTES_MAX, |text| text.floor_char_boundary(BODY_BYTES_MAX));
    message.body.truncate(end);
    match &cx.definition.output {
        Output::Aws(service, how) => Ok(aws::outbound::entry(&message, service, how, None)?.show()),
        Output::Http(api) => http::request::show(api, &cx.mark, &message),
        Output::Kinesis(..) => Ok(aws::kinesis::destination::entry(&message)),
        Output::Lambda(service, how) => {
            let origin = aws::lambda::event::Origin::of(cx, service);
            aws::lambda::event::record(cx, service, how, &origin, &message)
        }
        _ => {
            let headers = message.properties.headers.0.iter();
            let headers = headers.map(|(name, value)| (name.clone(), text_of(value).into()));
            Ok(json!({
                "exchange": message.exchange,
                "routing_key": message.routing_key,
                "headers": headers.collect::<Map<_, _>>(),
                "body": String::from_utf8_lossy(&message.body),
            }))
        }
    }
}
