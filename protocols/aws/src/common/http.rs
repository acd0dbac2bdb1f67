//! A small HTTP/1.1 server in front of a [`Handler`]. ADR 18 says why it is not hyper's.
//! Connections that begin with the preface of HTTP/2 are left to [`http2`].

mod body;
mod request;
mod response;
mod wire;

use std::io;

use isthmus_broker::Closing;

pub(crate) use self::body::Body;
use self::request::Malformed;
pub(crate) use self::request::Request;
use self::response::EncodedResponse;
pub(crate) use self::wire::Wire;
use crate::common::budget::SMALL_BODY_BYTES_MAX;
use crate::common::http2;
use crate::common::transport::{Exchange, Handler, Response};

/// Why no more requests are read.
pub(crate) enum Ended {
    Closed,
    /// The client has begun with the preface of HTTP/2.
    Http2,
}

pub(crate) async fn serve(
    handler: &impl Handler,
    wire: &mut Wire,
    closing: &Closing,
) -> io::Result<Ended> {
    let (mut closed, mut is_known) = (closing.clone().requested(), false);
    let mut is_first = true;
    loop {
        let request = tokio::select! {
            biased;
            request = wire.next(is_known) => request?,
            () = &mut closed => return wire.close().await.map(|()| Ended::Closed),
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
        let response = handler.handle(&head, wire).await;
        is_known = is_known || handler.has_caller();
        if wire.is_streaming() {
            let is_reusable = Box::pin(wire.end_stream(&response.body)).await?;
            handler.count_bytes(wire.take_byte_counts());
            if is_reusable && request.keeps_alive && !response.must_close {
                continue;
            }
            break;
        }
        let (must_close, mut response) = (response.must_close, EncodedResponse::new(response));
        // A refusal does not wait for a large body: that is discarded after the response.
        let is_kept = wire.discard_body(SMALL_BODY_BYTES_MAX).await
            && request.keeps_alive
            && !must_close
            && !closing.is_requested();
        if !is_kept || request.is_http_10 {
            response.add("connection", if is_kept { "keep-alive" } else { "close" });
        }
        if head.method == "HEAD" {
            response.omit_body();
        }
        wire.respond(response).await?;
        handler.count_bytes(wire.take_byte_counts());
        if !is_kept {
            break;
        }
    }
    wire.close_after_response().await.map(|()| Ended::Closed)
}
