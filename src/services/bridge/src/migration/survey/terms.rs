//! What only the start of a move needs to know of RabbitMQ.

use std::collections::HashMap;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::{Management, text};
use crate::definition::Uri;
use crate::supervisor::Shared;

/// How RabbitMQ's queues and streams can be read.
#[derive(Default)]
pub(crate) struct Terms {
    pub(crate) stream_port: Option<u16>,
    pub(crate) delivery_limits: HashMap<String, u64>,
}

impl Terms {
    /// Asks the management API at `uri` about the broker `old`, for moves in `vhost`.
    pub(crate) async fn of(
        shared: &Shared,
        vhost: &str,
        uri: &Uri,
        old: &Uri,
    ) -> Result<Terms, String> {
        let api = Management::new(shared, vhost, uri)?;
        let vhost = utf8_percent_encode(old.vhost(), NON_ALPHANUMERIC);
        let path = format!("queues/{vhost}?columns=name,arguments,effective_policy_definition");
        let (overview, queues) =
            tokio::try_join!(api.ask("api", "overview", None), api.ask("api", &path, None))?;
        let protocol = if old.tls { "stream/ssl" } else { "stream" };
        let mut listeners = overview["listeners"].as_array().into_iter().flatten();
        let listener = listeners.find(|listener| listener["protocol"] == protocol);
        let limits = queues.as_array().into_iter().flatten().filter_map(|queue| {
            let declared = queue["arguments"]["x-delivery-limit"].as_i64();
            let by_policy = queue["effective_policy_definition"]["delivery-limit"].as_i64();
            // A negative one is no limit.
            let limit = |number: i64| u64::from(u32::try_from(number).unwrap_or(u32::MAX));
            text(&queue["name"]).zip(declared.into_iter().chain(by_policy).map(limit).min())
        });
        Ok(Terms {
            stream_port: listener.and_then(|it| it["port"].as_u64()?.try_into().ok()),
            delivery_limits: limits.collect(),
        })
    }
}
