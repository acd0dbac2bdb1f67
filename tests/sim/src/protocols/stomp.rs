//! A minimal STOMP 1.2 client: publishes, consumes and settles with receipts.

use std::collections::BTreeMap;
use std::time::Duration;

use isthmus_stomp::codec::frame::line_ends;
use isthmus_stomp::codec::{Command, Decoder, Limits, Rules, Version, write_frame};

use super::{ClientEvent, Line};
use crate::client::{Disconnected, TIMEOUT, body, id_of};
use crate::workload::QUEUES;

/// A connection.
pub(crate) struct Stomp {
    line: Line,
    /// The `ack` header of each unsettled message.
    handles: BTreeMap<u64, String>,
    last_handle: u64,
    is_activemq: bool,
}

impl Stomp {
    pub(super) async fn connect(line: Line) -> Result<Stomp, Disconnected> {
        let mut this = Stomp { line, handles: BTreeMap::new(), last_handle: 0, is_activemq: false };
        let headers =
            [("accept-version", "1.2"), ("host", "/"), ("login", "client"), ("passcode", "secret")];
        this.say(Command::Connect, &headers, b"").await?;
        loop {
            match this.frame()? {
                Some((Command::Connected, _)) => return Ok(this),
                Some(_) => return Err(Disconnected),
                None if !this.line.more(TIMEOUT).await? => return Err(Disconnected),
                None => {}
            }
        }
    }

    pub(super) async fn publish(&mut self, queue: usize, id: u64) -> Result<(), Disconnected> {
        let (destination, receipt) = (destination(queue), format!("p{id}"));
        let headers =
            [("destination", &*destination), ("persistent", "true"), ("receipt", &*receipt)];
        self.say(Command::Send, &headers, &body(id)).await
    }

    pub(super) async fn consume(&mut self, limit: u16) -> Result<(), Disconnected> {
        for number in 0..QUEUES.len() {
            let (id, limit) = (number.to_string(), limit.to_string());
            let headers = [
                ("id", &*id),
                ("destination", &*destination(number)),
                ("ack", "client-individual"),
                ("prefetch-count", &*limit),
                ("activemq.prefetchSize", &*limit),
            ];
            self.say(Command::Subscribe, &headers, b"").await?;
        }
        Ok(())
    }

    pub(super) async fn settle(
        &mut self,
        handle: u64,
        id: u64,
        gives_back: bool,
    ) -> Result<(), Disconnected> {
        let ack = self.handles.remove(&handle).ok_or(Disconnected)?;
        if gives_back && self.is_activemq {
            // A NACK would dead-letter it. It returns when the connection closes.
            return Ok(());
        }
        let (command, letter) = if gives_back { (Command::Nack, 'n') } else { (Command::Ack, 'a') };
        let receipt = format!("{letter}{id}");
        self.say(command, &[("id", &*ack), ("receipt", &*receipt)], b"").await
    }

    pub(super) async fn hear(
        &mut self,
        time: Duration,
    ) -> Result<Option<ClientEvent>, Disconnected> {
        loop {
            match self.frame()? {
                Some((Command::Error, _)) => return Err(Disconnected),
                Some((_, Some(heard))) => return Ok(Some(heard)),
                Some(_) => {}
                None if !self.line.more(time).await? => return Ok(None),
                None => {}
            }
        }
    }

    /// The next complete frame: its command, and its event if it has one.
    fn frame(&mut self) -> Result<Option<(Command, Option<ClientEvent>)>, Disconnected> {
        let ends = line_ends(&self.line.got);
        self.line.got.drain(..ends);
        let mut decoder = Decoder::default();
        let limits = Limits::default();
        let next = decoder.next(&self.line.got, Some(Version::V1_2), &limits);
        let Some(frame) = next.map_err(|_| Disconnected)? else { return Ok(None) };
        let header = |name| frame.headers.get(name);
        self.is_activemq |= header("server").is_some_and(|name| name.starts_with("ActiveMQ"));
        let heard = match frame.command {
            Command::Receipt => {
                let receipt = header("receipt-id").ok_or(Disconnected)?;
                let (letter, id) = receipt.split_at_checked(1).ok_or(Disconnected)?;
                let ids = vec![id.parse::<u64>().map_err(|_| Disconnected)?];
                match letter {
                    "p" => Some(ClientEvent::Stored(ids)),
                    "a" => Some(ClientEvent::Settled(ids)),
                    _ => None,
                }
            }
            Command::Message => {
                let queue = header("subscription")
                    .and_then(|id| id.parse::<usize>().ok())
                    .ok_or(Disconnected)?;
                let redelivered = header("redelivered").as_deref() == Some("true");
                self.last_handle += 1;
                self.handles
                    .insert(self.last_handle, header("ack").ok_or(Disconnected)?.into_owned());
                let (id, handle) = (id_of(frame.body), self.last_handle);
                Some(ClientEvent::Got { queue, id, redelivered, handle })
            }
            _ => None,
        };
        let (command, wire_len) = (frame.command, frame.wire_len);
        self.line.got.drain(..wire_len);
        Ok(Some((command, heard)))
    }

    async fn say(
        &mut self,
        command: Command,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<(), Disconnected> {
        let rules = match command {
            Command::Connect => Rules::Verbatim,
            _ => Rules::of(Version::V1_2),
        };
        let mut bytes = Vec::new();
        write_frame(&mut bytes, command, rules, headers, body);
        self.line.send(&bytes).await
    }
}

fn destination(queue: usize) -> String {
    format!("/queue/{}", QUEUES[queue])
}
