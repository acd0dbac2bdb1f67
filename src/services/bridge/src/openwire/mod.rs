//! Ends at ActiveMQ and other servers of OpenWire. Frames and messages use the server's codec.

pub(crate) mod browser;
pub(crate) mod control;
pub(crate) mod destination;
mod jobs;
pub(crate) mod source;

use std::time::Duration;

use bytes::{Buf, Bytes};
use isthmus_model::{EncodingId, Encodings};
use isthmus_openwire::client::{self, Commands, Event, Outgoing, Refusal, VERSION_MIN, WireFormat};
use isthmus_openwire::codec::Malformed;

use crate::context::Context;
use crate::definition::Uri;
use crate::end::Failure;
use crate::message::{Message, OVERSIZED_BYTES_MAX};
use crate::meter::State;
use crate::wire::Wire;

/// What the ids of bridges' connections begin with.
pub(crate) const CONNECTION_PREFIX: &str = "ID:isthmus-bridge-";

/// What a frame may have beside a body, and the most of a greeting.
const FRAME_OVERHEAD_BYTES: u64 = 1 << 20;

struct Connection {
    wire: Wire,
    commands: Commands,
    id: String,
    version: u8,
    frame_bytes_max: u64,
    /// What the server has announced in its greeting.
    server_format: WireFormat,
}

impl From<Malformed> for Failure {
    fn from(error: Malformed) -> Failure {
        Failure::temporary(format!("the server sent an invalid OpenWire frame: {error}"))
    }
}

/// Isthmus refuses an oversized message with the same exception as one for a full queue.
fn is_about_size(refusal: &str) -> bool {
    refusal.ends_with("(limits.message_bytes_max)")
}

impl From<Refusal> for Failure {
    fn from(Refusal { class, text }: Refusal) -> Failure {
        let state = match class.as_str() {
            "ResourceAllocationException" if !is_about_size(&text) => State::Full,
            "InvalidDestinationException" | "InvalidSelectorException" => State::Refused,
            class if class.ends_with("SecurityException") => State::Refused,
            _ => State::Retrying,
        };
        Failure::new(state, format!("{class}: {text}"))
    }
}

/// The OpenWire head of `message` as it is now.
pub(crate) fn head_of(message: &Message, encodings: Encodings, now_ms: u64) -> Vec<u8> {
    outgoing(message, encodings, now_ms).head()
}

fn outgoing(message: &Message, encodings: Encodings, now_ms: u64) -> Outgoing<'_> {
    let original = message.head.as_ref();
    let original = original.and_then(|(id, head)| Some((*id, encodings.get(*id)?, &head[..])));
    let expires_at = message.properties.expiry_ms.map_or(0, |ms| now_ms.saturating_add(ms));
    // The time to live of a job begins when it fires.
    let expiration = message.scheduling.is_none().then_some(expires_at.cast_signed());
    Outgoing { properties: &message.properties, body: &message.body, original, expiration }
}

/// Whether `message` is stored as OpenWire even if the bridge has changed it.
pub(crate) fn is_native(cx: &Context, message: &Message) -> bool {
    matches!(cx.definition.input, crate::definition::Input::OpenWire(..))
        && matches!(message.head, Some((EncodingId::OPENWIRE, _)))
}

impl Connection {
    /// Logs in and opens the session. The client id is the connection's id unless one is given.
    async fn open(
        cx: &Context,
        uris: &[Uri],
        client_id: Option<&str>,
    ) -> Result<Connection, Failure> {
        cx.connect(uris, |wire, uri| Box::pin(Connection::log_in(cx, wire, uri, client_id))).await
    }

    async fn log_in(
        cx: &Context,
        mut wire: Wire,
        uri: &Uri,
        client_id: Option<&str>,
    ) -> Result<Connection, Failure> {
        let heartbeat = Duration::from_secs(uri.heartbeat_s().into());
        client::greet(&mut wire.output, 3 * heartbeat.as_millis() as u32);
        let id = format!("{CONNECTION_PREFIX}{:016x}", u64::from_le_bytes(cx.env().random()));
        let (commands, frame_bytes_max) = (Commands::new(0, &id), FRAME_OVERHEAD_BYTES);
        let server_format = WireFormat::default();
        let mut this =
            Connection { wire, commands, id, version: 0, frame_bytes_max, server_format };
        let other = || Failure::refused("the server does not speak OpenWire; check the port");
        let greeting = loop {
            match this.frame().map_err(|_| other())? {
                Some(frame) => break frame,
                None => this.wire.exchange(true).await?,
            }
        };
        this.version = match Event::read(&greeting, 0) {
            Ok(Event::Greeting(version @ VERSION_MIN..)) => version,
            Ok(Event::Greeting(_)) => {
                return Err(Failure::refused("the server is older than ActiveMQ 5.9"));
            }
            _ => return Err(other()),
        };
        this.server_format = WireFormat::offered(&greeting)?;
        this.commands = Commands::new(this.version, &this.id);
        this.frame_bytes_max += cx.shared.message_bytes_max.max(OVERSIZED_BYTES_MAX);
        this.wire.keep_alive(&client::KEEP_ALIVE, heartbeat);
        let password = cx.reveal(uri.password.as_ref(), uri)?;
        let client_id = client_id.map_or_else(|| this.id.clone(), str::to_owned);
        this.call(|it, out| it.connect(out, &client_id, uri.user.as_deref(), password.as_deref()))
            .await?;
        crate::migration::itself::refuse(cx, &this.id).await?;
        this.call(Commands::open_session).await?;
        Ok(this)
    }

    fn send<T>(&mut self, write: impl FnOnce(&mut Commands, &mut Vec<u8>) -> T) -> T {
        write(&mut self.commands, &mut self.wire.output)
    }

    /// The next frame that has arrived, without its length.
    fn frame(&mut self) -> Result<Option<Bytes>, Failure> {
        let input = &mut self.wire.input;
        let Some(len) = input.first_chunk().copied().map(u32::from_be_bytes) else {
            return Ok(None);
        };
        if u64::from(len) > self.frame_bytes_max {
            return Err(Failure::refused("the next message exceeds limits.message_bytes_max"));
        }
        if input.len() - 4 < len as usize {
            return Ok(None);
        }
        input.advance(4);
        Ok(Some(input.split_to(len as usize).freeze()))
    }

    /// Reads `frame`. An error that belongs to no response is a failure.
    fn event<'f>(&self, frame: &'f [u8]) -> Result<Event<'f>, Failure> {
        match Event::read(frame, self.version)? {
            Event::Error(refusal) => Err(refusal.into()),
            Event::Closed => {
                Err(Failure::temporary("the server has closed the consumer or the connection"))
            }
            event => Ok(event),
        }
    }

    /// Sends a command and waits for its response. Deliveries are discarded meanwhile.
    async fn call(
        &mut self,
        write: impl FnOnce(&mut Commands, &mut Vec<u8>) -> i32,
    ) -> Result<(), Failure> {
        self.call_for_list(write).await.map(drop)
    }

    /// The same, and returns the length of the response if that is a list.
    async fn call_for_list(
        &mut self,
        write: impl FnOnce(&mut Commands, &mut Vec<u8>) -> i32,
    ) -> Result<Option<usize>, Failure> {
        let wanted = self.send(write);
        self.wire.note_progress();
        loop {
            while let Some(frame) = self.frame()? {
                if client::advised_destination(&frame, self.version).is_some() {
                    continue;
                }
                match self.event(&frame)? {
                    Event::Response(id, result) if id == wanted => {
                        return Ok(result.map(|()| None)?);
                    }
                    Event::List(id, length) if id == wanted => return Ok(Some(length)),
                    _ => {}
                }
            }
            self.wire.check_progress()?;
            self.wire.exchange(true).await?;
        }
    }

    async fn close(mut self) -> Result<(), Failure> {
        self.call(Commands::disconnect).await?;
        self.send(Commands::shut_down);
        self.wire.flush().await
    }
}
