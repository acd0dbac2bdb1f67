//! A connection that carries no messages.

use std::collections::HashSet;
use std::time::Duration;

use isthmus_contract::jms::{Destination, Kind, is_pattern};
use isthmus_openwire::client::{Commands, Consumer, Event, advised_destination};
use tokio::time::{Instant, timeout_at};

use super::Connection;
use crate::context::Context;
use crate::definition::Uri;
use crate::end::Failure;

/// A subscriber to these first gets an advisory for each destination that exists.
const DESTINATION_ADVISORIES: &str = "ActiveMQ.Advisory.Queue,ActiveMQ.Advisory.TempQueue";
const TEMPORARY_ADVISORIES: &str = "ActiveMQ.Advisory.TempQueue,ActiveMQ.Advisory.TempTopic";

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
    /// create it.
    pub(crate) async fn has_queue(&mut self, name: &str) -> Result<Option<bool>, Failure> {
        let mut is_found = false;
        let listing = self.list(DESTINATION_ADVISORIES, |advised| {
            is_found |= advised == Some((Kind::Queue, name));
            is_found
        });
        let is_complete = listing.await?;
        Ok((is_found || is_complete).then_some(is_found))
    }

    /// The temporary queues and topics; `None` if the server does not tell.
    pub(crate) async fn temporary_destinations(
        &mut self,
    ) -> Result<Option<HashSet<Destination>>, Failure> {
        let mut all = HashSet::new();
        let listing = self.list(TEMPORARY_ADVISORIES, |advised| {
            all.extend(advised.and_then(|(kind, name)| Destination::parse(name, kind).ok()));
            advised.is_none()
        });
        let is_complete = listing.await?;
        Ok(is_complete.then_some(all))
    }

    /// Shows `is_enough` the destinations that the advisory `topics` report, and `None` at the end of
    /// the list. Returns whether that was reached, which the advisory of a new temporary queue shows.
    async fn list(
        &mut self,
        topics: &str,
        mut is_enough: impl FnMut(Option<(Kind, &str)>) -> bool,
    ) -> Result<bool, Failure> {
        let (connection, destination) = (&mut self.0, topics.to_owned());
        let (kind, marker) = (Kind::Topic, format!("{}:1", connection.id));
        let how =
            Consumer { kind, destination, selector: None, subscription: None, no_local: false };
        let subscribing = connection.send(|it, out| it.consume(out, 1, &how, ADVISORIES_MAX));
        connection.send(|it, out| it.create_temporary_queue(out, &marker));
        let (mut is_complete, mut deadline) = (false, Instant::now() + ADVISORY_TIMEOUT);
        while let Ok(moved) = timeout_at(deadline, connection.wire.exchange(true)).await {
            moved?;
            while let Some(frame) = connection.frame()? {
                if let Some((kind, advised)) = advised_destination(&frame, connection.version) {
                    deadline = Instant::now() + ADVISORY_TIMEOUT;
                    is_complete |= advised == marker;
                    if is_enough((advised != marker).then_some((kind, &advised))) {
                        return Ok(is_complete);
                    }
                } else if let Ok(Event::Response(id, Err(_))) = connection.event(&frame)
                    && id == subscribing
                {
                    return Ok(false);
                }
            }
        }
        Ok(is_complete)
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
