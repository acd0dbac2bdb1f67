//! Detects paths that pass heartbeats and health reports but no data, as with a wrong MTU.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::{Dialer, MemberId, Purpose, conn::Conn, frame::Kind};

/// A control request that is larger than a jumbo frame. The receiver echoes it.
pub(super) static REQUEST: [u8; 10 << 10] = [b' '; 10 << 10];

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(3);

impl Dialer {
    /// Probes the path to `member` until the future is dropped.
    pub(crate) async fn probe_mtu(self, member: MemberId, address: String) {
        let health = self.local().directory.health();
        let (mut conn, mut failed_before) = (None, false);
        loop {
            sleep(INTERVAL).await;
            let was_reachable = health.is_reachable(member);
            let result = timeout(TIMEOUT, self.send_probe(&mut conn, member, &address)).await;
            // Lost packets cause a timeout, not an error. A firewall makes connecting time out too,
            // so the first timeout must be on an open connection.
            let is_lost = result.is_err() && (conn.is_some() || failed_before);
            let failed = is_lost && was_reachable && health.is_reachable(member);
            conn.take_if(|_| !matches!(result, Ok(Ok(()))));
            // A single failure may be that of a connection that a short outage has broken.
            health.set_loses_large_packets(member, failed && failed_before);
            failed_before = failed;
        }
    }

    async fn send_probe(
        &self,
        conn: &mut Option<Conn>,
        member: MemberId,
        address: &str,
    ) -> io::Result<()> {
        let conn = match conn {
            Some(conn) => conn,
            None => conn.insert(self.connect(address, Purpose::Control, member).await?.0),
        };
        conn.ask(Kind::ControlRequest, Bytes::from_static(&REQUEST), Kind::ControlAnswer).await?;
        Ok(())
    }
}
