//! Responses that are event streams (`application/vnd.amazon.eventstream`).
//!
//! The operation sends its events while it runs, and each `send` waits until the client has room.

use bytes::{BufMut, Bytes};
use tokio::sync::{mpsc, oneshot};

use crate::common::answer::{Answer, XmlStyle, refusal};
use crate::common::budget::Reservation;
use crate::common::call::Call;
use crate::common::connection::Connection;
use crate::common::cors::AllowedOrigin;
use crate::common::error::{Code, Error};
use crate::common::protocol::Protocol;
use crate::common::transport::{Exchange, Gone, Payload, Response};

const CONTENT_TYPE: &str = "application/vnd.amazon.eventstream";

/// A frame's total length, the length of its headers, and the checksum of both.
const PRELUDE_BYTES: usize = 12;

/// The type of a header whose value is a string.
const STRING: u8 = 7;

/// The way from an operation to the HTTP server. `None` follows the last frame.
pub(crate) type Sender = mpsc::Sender<Option<Frame>>;

/// An encoded event. Dropping it tells the operation that it was written.
pub(crate) struct Frame {
    payload: Payload,
    _written: oneshot::Sender<()>,
}

/// The open event stream of a request.
pub(crate) struct Events<'c>(&'c Sender);

impl<'c> Call<'c> {
    /// Begins the response with status 200. From now on an error of the operation ends the stream
    /// with an exception, and its answer just ends the stream.
    ///
    /// # Errors
    /// If the operation is not declared as an event stream.
    pub(crate) async fn events(&self) -> Result<Events<'c>, Error> {
        let events = Events(self.events.ok_or_else(|| {
            let text = format!("{} needs a client that reads an event stream.", self.operation);
            Error::new(Code::UnsupportedOperation, text)
        })?);
        events.send("initial-response", self.answer(0)).await;
        Ok(events)
    }
}

impl Events<'_> {
    /// Sends an event, and waits until it is written. If the client leaves, the operation is
    /// cancelled instead.
    pub(crate) async fn send(&self, event_type: &str, mut event: Answer) {
        let headers = [
            (":message-type", "event"),
            (":event-type", event_type),
            (":content-type", event.content_type()),
        ];
        let reservation = event.take_reservation();
        let payload = frame(&headers, &event.finish(""), reservation);
        let (written, is_written) = oneshot::channel();
        if self.0.send(Some(Frame { payload, _written: written })).await.is_ok() {
            let _ = is_written.await;
        }
    }
}

/// Writes frames to the client until the last one.
pub(crate) async fn forward(
    mut frames: mpsc::Receiver<Option<Frame>>,
    exchange: &mut impl Exchange,
    connection: &Connection,
    request_id: &str,
    origin: Option<AllowedOrigin<'_>>,
) -> Result<(), Gone> {
    loop {
        let frame = tokio::select! {
            biased;
            () = exchange.closed() => return Err(Gone),
            frame = frames.recv() => frame.flatten(),
        };
        let Some(frame) = frame else { return Ok(()) };
        if !exchange.is_streaming() {
            let mut head = Response::new(200, CONTENT_TYPE, Bytes::new());
            head.request_id = Some(request_id.to_owned());
            if let Some(origin) = origin {
                origin.share(&mut head);
            }
            exchange.begin_stream(head).await?;
        }
        exchange.send(&frame.payload).await?;
        connection.count_bytes(exchange.take_byte_counts());
    }
}

/// The frame that ends a stream with `error`.
pub(crate) fn exception(protocol: Protocol, error: &Error) -> Payload {
    // SDKs know only the exceptions that the model lists for the stream.
    let name = match error.code.row() {
        row if row.status >= 500 => "InternalFailureException",
        row if matches!(row.shape, "ResourceInUseException" | "ResourceNotFoundException") => {
            row.shape
        }
        row => {
            let message = &error.message[..error.message.floor_char_boundary(4_096)];
            let headers = [
                (":message-type", "error"),
                (":error-code", row.shape),
                (":error-message", message),
            ];
            return frame(&headers, &[], None);
        }
    };
    let headers = [
        (":message-type", "exception"),
        (":exception-type", name),
        (":content-type", protocol.content_type()),
    ];
    frame(&headers, &refusal(protocol, XmlStyle::NONE, error, ""), None)
}

fn frame(headers: &[(&str, &str)], body: &[u8], reservation: Option<Reservation>) -> Payload {
    let headers_len: usize = headers.iter().map(|(name, value)| 4 + name.len() + value.len()).sum();
    let len = PRELUDE_BYTES + headers_len + body.len() + size_of::<u32>();
    let mut out = Vec::with_capacity(len);
    out.put_u32(len as u32);
    out.put_u32(headers_len as u32);
    out.put_u32(crc32fast::hash(&out));
    for (name, value) in headers {
        out.put_u8(name.len() as u8);
        out.put_slice(name.as_bytes());
        out.put_u8(STRING);
        out.put_u16(value.len() as u16);
        out.put_slice(value.as_bytes());
    }
    out.put_slice(body);
    out.put_u32(crc32fast::hash(&out));
    Payload::new(out.into(), reservation)
}
