//! Forwards client connections from one node to another.

use std::io;

use bytes::{BufMut, Bytes};
use tokio::time::timeout;

use super::{
    conn::{Conn, expect},
    dial::BoxedStream,
    frame::{CLIENT_HEADER_MAX, Kind},
    handshake::Agreed,
    prefixed_stream::PrefixedStream,
    server::Shared,
    wire::{Malformed, Reader, Writer},
};

/// Information about a client connection from the node that accepted it.
///
/// ```text
/// u16 length, the listener's name; u16 length, the client's address; u16 length, the address it
/// connected to; u32 length, what is known from TLS; if there is one: u16 length, the anonymous user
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
        if let Some(user) = &self.anonymous_user {
            out.put_text(user);
        }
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
        })
    }
}

/// A client's bytes between two nodes. A shutdown closes only the sending direction, as with a
/// socket: the other end reads to the end and may continue to send.
pub type ClientStream = PrefixedStream<BoxedStream>;

fn begun(conn: Conn) -> ClientStream {
    let (stream, first) = conn.into_parts();
    PrefixedStream::new(first, stream)
}

/// Announces a client and waits until it is accepted.
pub(super) async fn open(mut conn: Conn, header: &ClientHeader) -> io::Result<ClientStream> {
    let header = header.encode();
    if header.len() > CLIENT_HEADER_MAX {
        let text = format!(
            "the header of a client connection has {} bytes; the limit is {CLIENT_HEADER_MAX}",
            header.len()
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    conn.ask(Kind::ClientHeader, header.into(), Kind::ClientAccepted).await?;
    Ok(begun(conn))
}

/// Passes a client connection to the embedder, if it accepts it.
pub(super) async fn serve(mut conn: Conn, agreed: &Agreed, shared: &Shared) -> io::Result<()> {
    let frame = timeout(shared.local.options.handshake, conn.frame()).await??;
    let request = frame.request;
    let header = expect(frame, Kind::ClientHeader)?;
    let header = ClientHeader::decode(header).map_err(io::Error::from)?;
    if let Err(reason) = shared.handler.admit(agreed.peer, &header) {
        conn.fail(request, &reason).await;
        return Ok(());
    }
    conn.out.frame(Kind::ClientAccepted, request, Bytes::new());
    conn.flush().await?;
    shared.handler.client(header, begun(conn)).await;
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
        };
        let bytes = Bytes::from(header.encode());
        assert_eq!(ClientHeader::decode(bytes.clone()), Ok(header.clone()));
        for end in 0..bytes.len() {
            assert_eq!(ClientHeader::decode(bytes.slice(..end)), Err(Malformed::Short));
        }
        let header = ClientHeader { anonymous_user: Some("devices".to_owned()), ..header };
        let longer = [&header.encode()[..], b"more"].concat();
        assert_eq!(ClientHeader::decode(longer.into()), Ok(header));
    }
}
