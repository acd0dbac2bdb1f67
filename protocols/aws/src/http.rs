//! A small HTTP/1.1 server in front of the [`handler`]. ADR 18 says why it is not hyper's.
//! Connections that begin with the preface of HTTP/2 are passed to [`http2`].

mod body;
mod request;
mod response;
mod wire;

use std::io;
use std::sync::Arc;

use isthmus_broker::{Closing, Peer, Stream};

pub(crate) use self::body::Body;
use self::request::Malformed;
pub(crate) use self::request::Request;
use self::response::EncodedResponse;
use self::wire::Wire;
use crate::connection::Connection;
use crate::endpoint::Shared;
use crate::handler::{self, UNKNOWN_BODY_BYTES_MAX};
use crate::http2;
use crate::transport::{Exchange, Response};

/// Serves a connection until the client closes it, is too slow, or `closing` is requested and the
/// current request is answered.
pub(crate) async fn serve(shared: Arc<Shared>, stream: Stream, peer: Peer, closing: Closing) {
    let connection = Connection::new(shared, peer, closing);
    let mut wire = Wire::new(stream);
    match serve_requests(&connection, &mut wire).await {
        Ok(Ended::Closed) => {}
        Ok(Ended::Http2) => {
            let first_streams = Arc::clone(&connection.shared.budgets.first_streams);
            let closing = connection.closing.clone();
            Box::pin(http2::serve(wire.into_stream(), connection, first_streams, closing)).await;
        }
        // Clients that disconnect or time out are normal.
        Err(error) => tracing::debug!(%error, "SQS connection ended"),
    }
}

/// Why no more requests are read.
enum Ended {
    Closed,
    /// The client has begun with the preface of HTTP/2.
    Http2,
}

async fn serve_requests(connection: &Connection, wire: &mut Wire) -> io::Result<Ended> {
    let (mut closing, mut is_known) = (connection.closing.clone().requested(), false);
    let mut is_first = true;
    loop {
        let request = tokio::select! {
            biased;
            request = wire.next(is_known) => request?,
            () = &mut closing => return wire.close().await.map(|()| Ended::Closed),
        };
        let request = match request {
            Ok(request) => request,
            Err(_) if is_first && wire.input_starts_with(http2::PREFACE_START) => {
                return Ok(Ended::Http2);
            }
            Err(Malformed { status, text }) => {
                let mut response =
                    EncodedResponse::new(Response::new(status, "text/plain", text.into()));
                response.add("connection", "close");
                wire.respond(response).await?;
                break;
            }
        };
        is_first = false;
        let head = request.head();
        connection.identify(&head);
        let response = handler::handle(connection, &head, wire).await;
        is_known = is_known || connection.has_caller();
        if wire.is_streaming() {
            let is_reusable = Box::pin(wire.end_stream(&response.body)).await?;
            connection.count_bytes(wire.take_byte_counts());
            if is_reusable && request.keeps_alive && !response.must_close {
                continue;
            }
            break;
        }
        let (must_close, mut response) = (response.must_close, EncodedResponse::new(response));
        // A refusal does not wait for a large body: that is discarded after the response.
        let is_kept = wire.discard_body(UNKNOWN_BODY_BYTES_MAX).await
            && request.keeps_alive
            && !must_close
            && !connection.closing.is_requested();
        if !is_kept || request.is_http_10 {
            response.add("connection", if is_kept { "keep-alive" } else { "close" });
        }
        if head.method == "HEAD" {
            response.omit_body();
        }
        wire.respond(response).await?;
        connection.count_bytes(wire.take_byte_counts());
        if !is_kept {
            break;
        }
    }
    wire.close_after_response().await.map(|()| Ended::Closed)
}
