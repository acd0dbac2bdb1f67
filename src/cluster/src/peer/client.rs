//! Forwards client connections from one node to another.

use std::{io, sync::Arc};

use bytes::{BufMut, Bytes};
use tokio::{task::JoinSet, time::timeout};

use super::{
    conn::{Conn, expect},
    dial::BoxedStream,
    frame::{CLIENT_HEADER_MAX, Kind},
    handshake::Agreed,
    identity::Identity,
    server::Shared,
    tunnel::{self, StreamStatus},
    wire::{Malformed, Reader, Writer},
};

/// Information about a client connection from the node that accepted it.
///
/// ```text
/// u16 length, the listener's name; u16 length, the client's address; u16 length, the address it
/// connected to; u32 length, what is known from TLS; if there is one: u16 length, the anonymous user;
/// unless it is the default: u8, the STOMP dialect
/// ```
///
/// Later versions may add fields, which are ignored. The size is limited to 64 KiB.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClientHeader {
    /// The listener's name in the configuration.
    pub listener: String,
    /// The client's address and port.
    pub client: String,
    /// The address and port that the client connected to.
    pub local: String,
    /// Information from TLS, encoded by the embedder; empty without TLS.
    pub tls: Bytes,
    /// The anonymous user of the listener that accepted the client.
    pub anonymous_user: Option<String>,
    /// That listener's STOMP dialect, encoded by the embedder; 0 for the default.
    pub stomp_dialect: u8,
}

impl ClientHeader {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_text(&self.listener);
        out.put_text(&self.client);
        out.put_text(&self.local);
        // The caller checks the total length, which is far below 4 GiB.
        out.put_u32_le(self.tls.len().try_into().unwrap_or(u32::MAX));
        out.put_slice(&self.tls);
        if self.anonymous_user.is_some() || self.stomp_dialect != 0 {
            out.put_text(self.anonymous_user.as_deref().unwrap_or_default());
        }
        out.extend((self.stomp_dialect != 0).then_some(self.stomp_dialect));
        out
    }

    pub(super) fn decode(body: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(body);
        Ok(Self {
            listener: reader.text()?,
            client: reader.text()?,
            local: reader.text()?,
            tls: reader.long()?,
            // A later field is preceded by an empty name where there is no user.
            anonymous_user: if reader.is_at_end() {
                None
            } else {
                Some(reader.text()?).filter(|user| !user.is_empty())
            },
            stomp_dialect: if reader.is_at_end() { 0 } else { reader.u8()? },
        })
    }
}

/// A forwarded client, between two nodes.
pub struct ClientStream {
    /// Its bytes. A shutdown closes only the sending direction, as with a socket: the other end
    /// reads to the end and may continue to send.
    pub io: BoxedStream,
    /// Whether the other end has closed it, even if that has not been read yet.
    pub tunnel: StreamStatus,
}

/// Announces a client and waits until it is accepted.
pub(super) async fn open(
    mut conn: Conn,
    tunnel: StreamStatus,
    header: &ClientHeader,
) -> io::Result<ClientStream> {
    let header = header.encode();
    if header.len() > CLIENT_HEADER_MAX {
        let text = format!(
            "the header of a client connection has {} bytes; the limit is {CLIENT_HEADER_MAX}",
            header.len()
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    conn.ask(Kind::ClientHeader, header.into(), Kind::ClientAccepted).await?;
    Ok(ClientStream { io: conn.into_stream(), tunnel })
}

/// Serves the clients that a peer forwards on `conn`.
pub(super) async fn serve(conn: Conn, agreed: Agreed, shared: Arc<Shared>) -> io::Result<()> {
    let directory = &shared.local.directory;
    let buffers = Arc::clone(&directory.forwarding().buffers);
    let mut clients = JoinSet::new();
    tunnel::serve(conn.into_stream(), buffers, |stream| {
        // The member may have been replaced since its handshake.
        directory.check(&agreed.peer, agreed.purpose).map_err(io::Error::other)?;
        while clients.try_join_next().is_some() {}
        let status = stream.status();
        let conn = Conn::new(Box::new(stream));
        isthmus_tasks::reported(
            "forwarded-client",
            accept(conn, status, agreed.peer, Arc::clone(&shared)),
        )
        .spawn_in(&mut clients);
        Ok(())
    })
    .await
}

/// Passes a client to the embedder, if it accepts it.
async fn accept(
    mut conn: Conn,
    tunnel: StreamStatus,
    peer: Identity,
    shared: Arc<Shared>,
) -> io::Result<()> {
    let frame = timeout(shared.local.options.handshake, conn.frame()).await??;
    let request = frame.request;
    let header = expect(frame, Kind::ClientHeader)?;
    let header = ClientHeader::decode(header).map_err(io::Error::from)?;
    if let Err(reason) = shared.handler.admit(peer, &header) {
        conn.fail(request, &reason).await;
        return Ok(());
    }
    conn.out.frame(Kind::ClientAccepted, request, Bytes::new());
    conn.flush().await?;
    shared.handler.client(peer, header, ClientStream { io: conn.into_stream(), tunnel }).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_header_round_trip() {
        let header = ClientHeader {
            listener: "amqps".to_owned(),
            client: "[2001:db8::1]:40000".to_owned(),
            local: "192.0.2.1:5671".to_owned(),
            tls: Bytes::from_static(b"TLS"),
            anonymous_user: None,
            stomp_dialect: 0,
        };
        let bytes = Bytes::from(header.encode());
        assert_eq!(ClientHeader::decode(bytes.clone()), Ok(header.clone()));
        for end in 0..bytes.len() {
            assert_eq!(ClientHeader::decode(bytes.slice(..end)), Err(Malformed::Short));
        }
        let header =
            ClientHeader { anonymous_user: Some("devices".to_owned()), stomp_dialect: 1, ..header };
        let longer = [&header.encode()[..], b"more"].concat();
        assert_eq!(ClientHeader::decode(longer.into()), Ok(header));
    }
}
