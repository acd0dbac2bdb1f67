//! Checks that conversions finish, and that they leave no plaintext.

use std::time::Duration;

use isthmus_storage::encryption::{KeyId, usage};
use isthmus_storage::fs::Rng;
use isthmus_storage::{SimStorage, Storage};
use tokio::time::Instant;

use super::backlog::QUEUE;
use super::{Encryption, TIMEOUT};
use crate::cluster::Cluster;
use crate::node::Node;
use crate::oracle::Violation;

/// How long a conversion may take in a healthy cluster.
const CONVERSION_MAX: Duration = Duration::from_secs(20);

/// Bodies are padded with at least this many equal bytes.
const RUN_BYTES: usize = 32;

/// The first files with the name of a queue, and with a body.
fn plaintext(disk: &SimStorage) -> [Option<String>; 2] {
    let has_name = |bytes: &[u8]| bytes.windows(QUEUE.len()).any(|at| at == QUEUE.as_bytes());
    let has_body = |bytes: &[u8]| {
        bytes.chunk_by(|a, b| a == b).any(|run| run[0] != 0 && run.len() >= RUN_BYTES)
    };
    let find = |is_in: &dyn Fn(&[u8]) -> bool| {
        let mut names = disk.list().unwrap_or_default().into_iter();
        names.find(|name| disk.contents(name).is_some_and(|bytes| is_in(&bytes)))
    };
    [find(&has_name), find(&has_body)]
}

/// Checks that `copy` has no plaintext, and no key but `active`.
fn check_encrypted(copy: &SimStorage, active: KeyId) -> Result<(), Violation> {
    if let Some(file) = plaintext(copy).into_iter().flatten().next() {
        return Err(format!("{file} has plaintext"));
    }
    let usage = usage(copy, &|_| None).map_err(|error| error.to_string())?;
    match usage.outside(Some(active)).files {
        0 => Ok(()),
        _ => Err(format!("there are files without key {active}: {usage:?}")),
    }
}

impl Encryption {
    /// Searches the disk of a node as soon as it has finished encrypting, also as a power cut would
    /// leave it. Later, checkpoints might remove what the conversion has missed.
    pub(crate) fn inspect(
        &mut self,
        number: usize,
        node: &Node,
        disk: &SimStorage,
    ) -> Result<(), Violation> {
        let settled = node.active_key().filter(|_| !node.is_converting());
        let inspected = std::mem::replace(&mut self.of(number).inspected, settled);
        let Some(active) = settled.filter(|_| inspected != settled) else { return Ok(()) };
        for copy in [disk.fork(), disk.crash(self.rng.next_u64())] {
            let checked = check_encrypted(&copy, active);
            checked.map_err(|what| format!("node {number} has finished encrypting, but {what}"))?;
        }
        Ok(())
    }
}

/// Waits for all conversions, without a key service.
async fn finish_conversions(cluster: &mut Cluster<'_>) -> Result<(), Violation> {
    let all = cluster.encryption.iter().flat_map(|encryption| encryption.nodes.values());
    all.for_each(|keys| keys.service.set_down(true));
    let begun = Instant::now();
    while let Some((number, node)) =
        cluster.running.all().into_iter().find(|(_, node)| node.is_converting())
    {
        if begun.elapsed() > CONVERSION_MAX {
            let status = node.broker.encryption_status().await;
            let usage = usage(&cluster.disk(number).fork(), &|_| None);
            return Err(format!("node {number} does not finish converting: {status:?}, {usage:?}"));
        }
        cluster.run_until(Instant::now() + Duration::from_millis(50)).await?;
    }
    Ok(())
}

/// In a healed cluster without clients: waits for the conversions that faults have interrupted, then
/// switches one node, rotates the data keys of all, and waits again.
pub(crate) async fn convert_while_idle(
    cluster: &mut Cluster<'_>,
    rng: &mut Rng,
) -> Result<(), Violation> {
    let lagging = "a node does not catch up";
    finish_conversions(cluster).await?;
    cluster.wait_until_replicated(TIMEOUT).await?.ok_or(lagging)?;
    let switched = rng.below(cluster.nodes() as u64) as usize;
    cluster.encryption.iter_mut().for_each(|encryption| encryption.switch(switched));
    cluster.end(switched, false, Duration::ZERO);
    cluster.wait_until_replicated(TIMEOUT).await?.ok_or(lagging)?;
    for (number, node) in cluster.running.all() {
        if let Some(encryption) = cluster.encryption.as_mut().filter(|_| node.broker.is_encrypted())
        {
            encryption.of(number).service.set_down(false);
            let rotated = node.broker.rotate_data_key().await;
            rotated.map_err(|error| format!("node {number} does not rotate its key: {error}"))?;
        }
    }
    finish_conversions(cluster).await
}

/// Checks that each node's status and disk are as configured, once all have the same entries.
pub(crate) async fn check_disks(cluster: &mut Cluster<'_>) -> Result<(), Violation> {
    for (number, node) in cluster.running.all() {
        let disk = cluster.disk(number);
        let Some(encryption) = &mut cluster.encryption else { return Ok(()) };
        let status = node.broker.encryption_status().await.map_err(|error| error.to_string())?;
        let copy = disk.fork();
        let is_enabled = encryption.of(number).is_enabled;
        let is_done = !status.is_converting && status.outdated.files == 0 && status.error.is_none();
        if !is_done || status.keys.len() != usize::from(is_enabled) {
            return Err(format!("node {number}, enabled: {is_enabled}, reports {status:?}"));
        }
        let mut tally = encryption.tally.lock();
        if let Some(active) = status.active {
            check_encrypted(&copy, active).map_err(|what| format!("node {number}: {what}"))?;
            tally.encrypted_disks += 1;
        } else if plaintext(&copy).contains(&None) {
            return Err(format!("the search finds no plaintext on the plain node {number}"));
        } else {
            tally.plain_disks += 1;
        }
    }
    Ok(())
}
