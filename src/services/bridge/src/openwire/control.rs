//! A connection that carries no messages.

use std::time::Duration;

use isthmus_contract::jms::{Kind, is_pattern};
use isthmus_openwire::client::{Commands, Consumer, Event, advised_destination};
use tokio::time::{Instant, timeout_at};

use super::Connection;
use crate::context::Context;
use crate::definition::Uri;
use crate::end::Failure;

/// A subscriber to these first gets an advisory for each destination that exists.
const DESTINATION_ADVISORIES: &str = "ActiveMQ.Advisory.Queue,ActiveMQ.Advisory.TempQueue";

/// Advisories are not acknowledged, so only this many arrive.
const ADVISORIES_MAX: u16 = 65_000;

/// How long the server may take for the next advisory.
const ADVISORY_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Control(Connection);

impl Control {
    pub(crate) async fn open(cx: &Context, uris: &[Uri]) -> Result<Control, Failure> {
        Connection::open(cx, uris, None).await.map(Control)
    }

    pub(crate) async fn create_queue(&mut self, name: &str) -> Result<(), Failure> {
        if name.contains([',', '?']) || is_pattern(name) {
            return Err(Failure::refused("ActiveMQ would not read its name as that of one queue"));
        }
        self.0.call(|it, out| it.create_destination(out, Kind::Queue, name)).await
    }

    /// Whether the queue exists; `None` if the server does not tell. A consumer or a browser would
    /// create it. The advisory of a new temporary queue shows that the list is complete.
    pub(crate) async fn has_queue(&mut self, name: &str) -> Result<Option<bool>, Failure> {
        let (connection, destination) = (&mut self.0, DESTINATION_ADVISORIES.to_owned());
        let (kind, marker) = (Kind::Topic, format!("{}:1", connection.id));
        let how =
            Consumer { kind, destination, selector: None, subscription: None, no_local: false };
        let subscribing = connection.send(|it, out| it.consume(out, 1, &how, ADVISORIES_MAX));
        connection.send(|it, out| it.create_temporary_queue(out, &marker));
        let (mut found, mut deadline) = (None, Instant::now() + ADVISORY_TIMEOUT);
        while found != Some(true)
            && let Ok(moved) = timeout_at(deadline, connection.wire.exchange(true)).await
        {
            moved?;
            while let Some(frame) = connection.frame()? {
                if let Some((kind, advised)) = advised_destination(&frame, connection.version) {
                    deadline = Instant::now() + ADVISORY_TIMEOUT;
                    if kind == Kind::Queue && advised == name {
                        found = Some(true);
                    } else if advised == marker {
                        found.get_or_insert(false);
                    }
                } else if let Ok(Event::Response(id, Err(_))) = connection.event(&frame)
                    && id == subscribing
                {
                    return Ok(None);
                }
            }
        }
        Ok(found)
    }

    /// How many XA transactions wait for their coordinator. No queue counts their messages.
    pub(crate) async fn prepared_transactions(&mut self) -> Result<usize, Failure> {
        let count = self.0.call_for_list(Commands::recover).await?;
        count.ok_or_else(|| Failure::refused("the server does not list its XA transactions"))
    }

    pub(crate) async fn close(self) -> Result<(), Failure> {
        self.0.close().await
    }
}
