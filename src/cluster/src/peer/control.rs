//! Control requests. The embedder defines most of them.

use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use super::{
    conn::{Conn, unexpected},
    frame::{CONTROL_MAX, Kind},
    handshake::Agreed,
    health,
    identity::{ClusterId, Directory, Identity},
    mtu_probe,
    server::Shared,
};

/// The requests that this crate handles itself.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Request {
    /// The sender's address; the response is the receiver's.
    Address(String),
    /// Whether the receiver has replaced this cluster.
    Replaces([u8; 16]),
    /// The receiver's [`NodeReport`](super::NodeReport).
    NodeReport,
}

impl Request {
    /// Returns the response; `None` if the peer's release does not know the request.
    pub(super) async fn send<T: DeserializeOwned>(self, conn: &mut Conn) -> io::Result<Option<T>> {
        let body = Bytes::from(serde_json::to_vec(&self)?);
        let response = conn.ask(Kind::ControlRequest, body, Kind::ControlAnswer).await?;
        Ok(serde_json::from_slice(&response).ok())
    }

    /// `None` if `body` is another request.
    fn respond(body: &[u8], peer: Identity, directory: &Directory) -> Option<Bytes> {
        let response = match serde_json::from_slice(body).ok()? {
            Request::Address(address) => {
                let addresses = directory.addresses();
                addresses.note_announced(peer.member, address);
                serde_json::to_vec(&addresses.configured(directory.own().node))
            }
            Request::NodeReport => serde_json::to_vec(&directory.health().own_node_report()),
            Request::Replaces(cluster) => {
                serde_json::to_vec(&directory.succession().respond(ClusterId(cluster), peer.node))
            }
        };
        response.ok().map(Bytes::from)
    }
}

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
        let respond = || Request::respond(&frame.body, agreed.peer, &shared.local.directory);
        let answer = match report.flatten().or_else(respond) {
            Some(report) => report,
            None if frame.body == mtu_probe::REQUEST[..] => frame.body,
            None => shared.control(agreed.peer, frame.body).await?,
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
