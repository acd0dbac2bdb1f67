//! A snapshot that its receiver requests, to repair its data.

use std::io;

use bytes::Bytes;
use isthmus_storage::LogId;
use tokio::sync::{mpsc, oneshot};

use super::{CHUNKS_AHEAD, Ended, PIECE_WITHIN, SILENCE_MAX, next, send_chunks, stage};
use crate::member::{MemberAddress, Stage};
use crate::peer::conn::{Conn, expect, unexpected};
use crate::peer::frame::Kind;
use crate::peer::{Dialer, Handler, MemberId, Purpose, rpc};
use crate::raft::convert::{id_from_log, id_to_log};
use crate::raft::{Incoming, Install};

impl Dialer {
    /// Requests a snapshot from `peer`, and passes it to `store`.
    pub(crate) async fn fetch_snapshot(
        &self,
        peer: &MemberAddress,
        store: Stage<'_>,
    ) -> io::Result<Install> {
        let (mut conn, _) = self.connect(&peer.addr, Purpose::Snapshot, peer.id).await?;
        conn.out.frame(Kind::SnapshotRequest, 1, Bytes::new());
        let offer = expect(next(&mut conn, SILENCE_MAX).await?, Kind::SnapshotOffer)?;
        let last = rpc::offer(offer)?.as_ref().map_or(LogId::ZERO, id_to_log);
        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
        let (inventory, listed) = oneshot::channel();
        // No other transfer replaces this one.
        let (_running, ended) = oneshot::channel();
        let staging = store(last, Incoming { inventory, chunks });
        stage(&mut conn, 1, listed, sender, staging, ended).await
    }
}

/// Responds to the request of the member `to`.
pub(super) async fn serve(mut conn: Conn, to: MemberId, handler: &dyn Handler) -> io::Result<()> {
    let (last, outgoing) = match handler.offer_snapshot(to).await {
        Ok(offer) => offer,
        Err(error) => {
            conn.fail(1, &error.to_string()).await;
            return Ok(());
        }
    };
    conn.out.frame(Kind::SnapshotOffer, 1, rpc::put_offer(id_from_log(last).as_ref()));
    let inventory = expect(next(&mut conn, PIECE_WITHIN).await?, Kind::SnapshotInventory)?;
    match send_chunks(&mut conn, outgoing(inventory), PIECE_WITHIN, PIECE_WITHIN).await {
        Ok(()) => {}
        Err(Ended::Early(frame)) => return Err(unexpected(&frame)),
        Err(Ended::Conn(error)) => return Err(error),
        Err(Ended::Source(_)) => {
            conn.out.frame(Kind::SnapshotAbort, 1, Bytes::from_static(b"it cannot read its data"));
        }
    }
    // The receiver closes the connection once it has stored everything.
    next(&mut conn, PIECE_WITHIN).await.map_or(Ok(()), |frame| Err(unexpected(&frame)))
}
