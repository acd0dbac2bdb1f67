//! Control requests, which the embedder defines.

use std::io;

use bytes::Bytes;
use tokio::time::timeout;

use super::{
    conn::{Conn, unexpected},
    frame::{CONTROL_MAX, Kind},
    handshake::Agreed,
    health,
    server::Shared,
};

/// Sends a request and returns the answer.
pub(super) async fn request(mut conn: Conn, request: Bytes) -> io::Result<Bytes> {
    if request.len() > CONTROL_MAX {
        let text =
            format!("a control request has {} bytes; the limit is {CONTROL_MAX}", request.len());
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    conn.ask(Kind::ControlRequest, request, Kind::ControlAnswer).await
}

/// Answers requests one after the other until the other end closes the connection.
pub(super) async fn serve(mut conn: Conn, agreed: &Agreed, shared: &Shared) -> io::Result<()> {
    loop {
        let frame = match timeout(shared.local.options.idle, conn.frame()).await {
            Ok(Ok(frame)) => frame,
            Err(_) => return Ok(()),
            Ok(Err(e)) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Ok(Err(e)) => return Err(e),
        };
        if frame.kind != Kind::ControlRequest {
            return Err(unexpected(&frame));
        }
        let report =
            (frame.body == health::REQUEST).then(|| shared.local.directory.health().report());
        let answer = match report.flatten() {
            Some(report) => report,
            None => shared.handler.control(agreed.peer, frame.body).await,
        };
        if answer.len() > CONTROL_MAX {
            let text =
                format!("the response has {} bytes; the limit is {CONTROL_MAX}", answer.len());
            conn.fail(frame.request, &text).await;
            return Err(io::Error::other(text));
        }
        conn.out.frame(Kind::ControlAnswer, frame.request, answer);
        timeout(shared.local.options.idle, conn.flush()).await??;
    }
}
