//! The handshake on both sides.

use std::{io, sync::Arc};

use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{
    dial::BoxedStream,
    identity::{ClusterId, Identity, MemberId},
    options::{Local, Token, highest_common},
    preface::{Challenge, HEAD, Hello, Message, Nonce, Proof, Purpose, Refusal, RefusalCode, head},
    prior_acks::AckReport,
    wire::Malformed,
};

/// Fills a buffer with random bytes.
pub type Random = Arc<dyn Fn(&mut [u8]) + Send + Sync>;

const DIALLER: &[u8] = b"isthmus peer dialler";
const ACCEPTOR: &[u8] = b"isthmus peer acceptor";

/// Why a connection to a peer was not made, or why it ended.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PeerError {
    /// The other end refused this node.
    #[error("the peer refused this node: {0}")]
    RefusedByPeer(#[source] Refusal),
    /// This node refused the other end.
    #[error("this node refused the peer: {0}")]
    Refused(#[source] Refusal),
    /// The other end violated the protocol.
    #[error("the peer violated the protocol: {0}")]
    Malformed(String),
    /// The handshake did not end in time.
    #[error("the handshake timed out")]
    Slow,
    /// There were too many handshakes at the same time, and this was the oldest.
    #[error("too many connections in their handshake: closed the oldest one")]
    Crowded,
    /// The TLS handshake failed; on the accepting side also if the peer does not use TLS.
    #[error("TLS: {0}")]
    Tls(#[source] io::Error),
    /// The connection failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<Malformed> for PeerError {
    fn from(malformed: Malformed) -> Self {
        Self::Malformed(malformed.to_string())
    }
}

impl From<PeerError> for io::Error {
    fn from(error: PeerError) -> Self {
        match error {
            PeerError::Io(error) => error,
            PeerError::Refused(_) | PeerError::RefusedByPeer(_) => {
                io::Error::new(io::ErrorKind::PermissionDenied, error)
            }
            PeerError::Malformed(_) => io::Error::new(io::ErrorKind::InvalidData, error),
            PeerError::Slow => io::Error::new(io::ErrorKind::TimedOut, error),
            error => io::Error::other(error),
        }
    }
}

/// The result of a handshake.
#[derive(Debug, Clone, Copy)]
pub(super) struct Agreed {
    pub(super) peer: Identity,
    pub(super) purpose: Purpose,
}

fn refused<T>(code: RefusalCode, reason: impl Into<String>) -> Result<T, PeerError> {
    Err(PeerError::Refused(Refusal { code, reason: reason.into() }))
}

/// Receives a message; also returns its bytes.
async fn receive(stream: &mut BoxedStream) -> Result<(Message, Vec<u8>), PeerError> {
    let mut bytes = vec![0; HEAD];
    stream.read_exact(&mut bytes).await.map_err(gone)?;
    let head_bytes = bytes.first_chunk().expect("of that length");
    let (kind, len) = match head(*head_bytes) {
        Ok(head) => head,
        Err(malformed) => return refused(RefusalCode::NotAPeer, malformed.to_string()),
    };
    // A kilobyte at most.
    bytes.resize(HEAD + len, 0);
    stream.read_exact(&mut bytes[HEAD..]).await.map_err(gone)?;
    match Message::decode(kind, Bytes::copy_from_slice(&bytes[HEAD..])) {
        Ok(message) => Ok((message, bytes)),
        Err(malformed) => refused(RefusalCode::NotAPeer, malformed.to_string()),
    }
}

/// Explains why a peer closed the connection during the handshake: usually only one of the two uses
/// TLS.
fn gone(error: io::Error) -> PeerError {
    if error.kind() != io::ErrorKind::UnexpectedEof {
        return error.into();
    }
    let text = "the other end closed the connection during the handshake: it may use TLS although \
                this node does not, or have reached its connection limit";
    PeerError::Io(io::Error::new(io::ErrorKind::UnexpectedEof, text))
}

async fn send(stream: &mut BoxedStream, message: &Message) -> Result<Vec<u8>, PeerError> {
    let bytes = message.encode();
    stream.write_all(&bytes).await?;
    stream.flush().await?;
    Ok(bytes)
}

fn out_of_turn<T>(message: &Message) -> Result<T, PeerError> {
    Err(PeerError::Malformed(format!(
        "it sent {} at the wrong time",
        match message {
            Message::Hello(_) => "a hello",
            Message::Challenge(_) => "a challenge",
            Message::Proof(_) => "a proof",
            Message::Welcome(_) => "a welcome",
            Message::Refused(_) => "a refusal",
        }
    )))
}

fn mac(token: &Token, label: &[u8], hello: &[u8], challenge: &[u8]) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(&token.0).expect("a key of any length will do");
    for part in [label, hello, challenge] {
        mac.update(part);
    }
    mac
}

fn prove(token: Option<&Token>, label: &[u8], hello: &[u8], challenge: &[u8]) -> Proof {
    token
        .map_or([0; 32], |token| mac(token, label, hello, challenge).finalize().into_bytes().into())
}

/// In constant time.
fn proves(token: &Token, label: &[u8], hello: &[u8], challenge: &[u8], proof: &Proof) -> bool {
    mac(token, label, hello, challenge).verify_slice(proof).is_ok()
}

impl Local {
    fn nonce(&self) -> Nonce {
        let mut nonce = [0; 32];
        (self.random)(&mut nonce);
        nonce
    }
}

/// The handshake of the dialling side. `target` is the member to reach, or [`MemberId::NONE`] for
/// any.
pub(super) async fn dial(
    local: &Local,
    stream: &mut BoxedStream,
    purpose: Purpose,
    target: MemberId,
    token: Option<&Token>,
) -> Result<Agreed, PeerError> {
    let versions = local.versions();
    let hello = Message::Hello(Hello {
        versions: versions.clone(),
        purpose,
        identity: local.directory.own(),
        target,
        nonce: local.nonce(),
        acks: local.directory.prior_acks().report_for(target),
    });
    let hello = send(stream, &hello).await?;
    let (challenge, challenge_bytes) = match receive(stream).await? {
        (Message::Challenge(challenge), bytes) => (challenge, bytes),
        (Message::Refused(refusal), _) => return Err(PeerError::RefusedByPeer(refusal)),
        (message, _) => return out_of_turn(&message),
    };
    if !versions.protocol.contains(&challenge.protocol)
        || !versions.log_format.contains(&challenge.log_format)
    {
        return Err(PeerError::Malformed("it chose a version that was not offered".to_owned()));
    }
    if token.is_some() && !challenge.has_token {
        return refused(RefusalCode::Token, "the peer has no join token, but this node has one");
    }
    let peer = challenge.identity;
    if has_lost_data(&local.directory.own(), &peer, target) {
        local.directory.prior_acks().lost_data(target);
    }
    local.directory.check(&peer, purpose).map_err(PeerError::Refused)?;
    if target != MemberId::NONE && peer.member != target {
        let reason = format!("{} answered at the address of member {target}", name(&peer));
        return refused(RefusalCode::Member, reason);
    }
    let proof = prove(token, DIALLER, &hello, &challenge_bytes);
    send(stream, &Message::Proof(proof)).await?;
    match receive(stream).await? {
        (Message::Welcome(proof), _) => match token {
            Some(token) if !proves(token, ACCEPTOR, &hello, &challenge_bytes, &proof) => {
                refused(RefusalCode::Token, "the peer has a different join token")
            }
            _ => {
                local.directory.note_format(peer.member, challenge.log_format);
                handle_report(local, purpose, &peer, challenge.acks);
                Ok(Agreed { peer, purpose })
            }
        },
        (Message::Refused(refusal), _) => Err(PeerError::RefusedByPeer(refusal)),
        (message, _) => out_of_turn(&message),
    }
}

/// Whether the node of member `target` has lost its data: `peer` is that node, but has a later
/// member id or belongs to no cluster yet.
fn has_lost_data(own: &Identity, peer: &Identity, target: MemberId) -> bool {
    let is_empty = peer.cluster == ClusterId::NONE && peer.member == MemberId::NONE;
    let is_later = peer.cluster == own.cluster && peer.member > target;
    target != MemberId::NONE && peer.node == target.node() && (is_empty || is_later)
}

/// Handles the ack report of a member that [`Directory::check`] has admitted, on connections of
/// consensus.
///
/// [`Directory::check`]: super::Directory::check
fn handle_report(local: &Local, purpose: Purpose, peer: &Identity, acks: AckReport) {
    if matches!(purpose, Purpose::Raft | Purpose::Snapshot) {
        local.directory.prior_acks().handle_report(peer.member, acks);
    }
}

fn name(identity: &Identity) -> String {
    match identity.member {
        MemberId::NONE => format!("node {}, which is not a member yet", identity.node),
        member => format!("member {member}"),
    }
}

/// The handshake of the accepting side. If it refuses the peer, it sends the reason.
pub(super) async fn accept(local: &Local, stream: &mut BoxedStream) -> Result<Agreed, PeerError> {
    let result = try_accept(local, stream).await;
    if let Err(PeerError::Refused(refusal)) = &result {
        // Errors are ignored: the peer may be gone, and this node logs the refusal anyway.
        drop(send(stream, &Message::Refused(refusal.clone())).await);
        drop(stream.shutdown().await);
    }
    result
}

async fn try_accept(local: &Local, stream: &mut BoxedStream) -> Result<Agreed, PeerError> {
    let (hello, hello_bytes) = match receive(stream).await? {
        (Message::Hello(hello), bytes) => (hello, bytes),
        (message, _) => return out_of_turn(&message),
    };
    let (protocol, log_format) = choose(&local.versions(), &hello)?;
    let identity = local.directory.own();
    let token = local.security.token.as_ref();
    let challenge = Message::Challenge(Challenge {
        protocol,
        log_format,
        identity,
        has_token: token.is_some(),
        nonce: local.nonce(),
        acks: local.directory.prior_acks().report_for(hello.identity.member),
    });
    let challenge = send(stream, &challenge).await?;
    let proof = match receive(stream).await? {
        (Message::Proof(proof), _) => proof,
        (message, _) => return out_of_turn(&message),
    };
    let mut valid = token.into_iter().chain(&local.security.secondary_token);
    let proven = valid.find(|token| proves(token, DIALLER, &hello_bytes, &challenge, &proof));
    if token.is_some() && proven.is_none() {
        let reason = if proof == [0; 32] {
            "the caller has no join token, but this node has one"
        } else {
            "the caller has a different join token"
        };
        return refused(RefusalCode::Token, reason);
    }
    local.directory.check(&hello.identity, hello.purpose).map_err(PeerError::Refused)?;
    if hello.target != MemberId::NONE && hello.target != identity.member {
        let reason =
            format!("the caller wants member {}, this is {}", hello.target, name(&identity));
        return refused(RefusalCode::Member, reason);
    }
    local.directory.note_format(hello.identity.member, log_format);
    handle_report(local, hello.purpose, &hello.identity, hello.acks);
    let proof = prove(proven, ACCEPTOR, &hello_bytes, &challenge);
    send(stream, &Message::Welcome(proof)).await?;
    Ok(Agreed { peer: hello.identity, purpose: hello.purpose })
}

fn choose(own: &super::Versions, hello: &Hello) -> Result<(u16, u16), PeerError> {
    let theirs = &hello.versions;
    let none = |what: &str,
                own: &std::ops::RangeInclusive<u16>,
                theirs: &std::ops::RangeInclusive<u16>| {
        let older = if theirs.end() < own.start() { "the caller's node" } else { "this node" };
        format!(
            "no common {what}: this node supports {} to {}, the caller {} to {}; upgrade Isthmus on \
             {older}. Nodes before 0.5 are upgraded to 0.5 first, or all at once",
            own.start(),
            own.end(),
            theirs.start(),
            theirs.end()
        )
    };
    let Some(protocol) = highest_common(&own.protocol, &theirs.protocol) else {
        let reason = none("protocol version", &own.protocol, &theirs.protocol);
        return refused(RefusalCode::Protocol, reason);
    };
    let Some(log_format) = highest_common(&own.log_format, &theirs.log_format) else {
        let reason = none("log format", &own.log_format, &theirs.log_format);
        return refused(RefusalCode::LogFormat, reason);
    };
    Ok((protocol, log_format))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_nodes_that_lost_their_data() {
        let cluster = ClusterId([9; 16]);
        let identity = |cluster, member: MemberId, node| Identity { cluster, member, node };
        let own = identity(cluster, MemberId(2), 2);
        let (first, second) = (MemberId(1), MemberId::new(1, 1).expect("a valid incarnation"));
        let is_next = |peer, target| has_lost_data(&own, &peer, target);
        assert!(is_next(identity(cluster, second, 1), first));
        assert!(is_next(identity(ClusterId::NONE, MemberId::NONE, 1), first));
        // The same member, an earlier one, another node, another cluster, and no target.
        assert!(!is_next(identity(cluster, first, 1), first));
        assert!(!is_next(identity(cluster, first, 1), second));
        assert!(!is_next(identity(cluster, MemberId(3), 3), first));
        assert!(!is_next(identity(ClusterId::NONE, MemberId::NONE, 3), first));
        assert!(!is_next(identity(ClusterId([8; 16]), second, 1), first));
        assert!(!is_next(identity(cluster, second, 1), MemberId::NONE));
    }
}
