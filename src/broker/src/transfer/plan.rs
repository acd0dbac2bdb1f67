//! How two nodes agree on what a snapshot leaves out. Every field is a little-endian `u64`.

use std::collections::BTreeSet;
use std::io::{self, Read};

use bytes::Bytes;
use isthmus_cluster::raft::INVENTORY_BYTES_MAX;
use isthmus_core::{Omitted, StoredEnds};
use isthmus_model::QueueId;

/// What the receiver has: `applied`; the count of files, and the number and salt of each; the count
/// of streams, and for each its id and the sequence at which its segments end.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    /// The last log entry in its ledger.
    pub(super) applied: u64,
    pub(super) files: BTreeSet<(u64, u64)>,
    pub(super) streams: StoredEnds,
}

/// What the sender leaves out: the count of files and their numbers; then the count of queues, and
/// for each its id, the count of ranges, and their starts and ends.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Page files of the inventory that the snapshot refers to.
    pub(super) reused: BTreeSet<u64>,
    pub(super) omitted: Omitted,
}

impl Inventory {
    pub(super) fn encode(&self) -> Bytes {
        // What is not listed is merely sent again.
        let max = INVENTORY_BYTES_MAX / 32 - 1;
        let (files, streams) = (self.files.iter().take(max), self.streams.iter().take(max));
        let mut fields = vec![self.applied, files.len() as u64];
        fields.extend(files.flat_map(|(number, salt)| [number, salt]));
        fields.push(streams.len() as u64);
        fields.extend(streams.flat_map(|(id, end)| [id.0, *end]));
        encode(fields)
    }

    pub(super) fn decode(input: &mut impl Read) -> io::Result<Inventory> {
        let applied = read_u64(input)?;
        let files = read_list(input, |i| Ok((read_u64(i)?, read_u64(i)?)))?;
        let streams = read_list(input, |i| Ok((QueueId(read_u64(i)?), read_u64(i)?)))?;
        Ok(Inventory { applied, files, streams })
    }
}

impl Plan {
    pub(super) fn encode(&self) -> Bytes {
        let mut fields = vec![self.reused.len() as u64];
        fields.extend(&self.reused);
        fields.push(self.omitted.len() as u64);
        for (queue, ranges) in &self.omitted {
            fields.extend([queue.0, ranges.len() as u64]);
            fields.extend(ranges.iter().flat_map(|range| [range.start, range.end]));
        }
        encode(fields)
    }

    pub(super) fn decode(input: &mut impl Read) -> io::Result<Plan> {
        let reused = read_list(input, read_u64)?;
        let omitted = read_list(input, |i| {
            let queue = QueueId(read_u64(i)?);
            Ok((queue, read_list(i, |i| Ok(read_u64(i)?..read_u64(i)?))?))
        })?;
        Ok(Plan { reused, omitted })
    }
}

fn encode(fields: Vec<u64>) -> Bytes {
    fields.into_iter().flat_map(u64::to_le_bytes).collect()
}

pub(super) fn read_u64(input: &mut impl Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    input.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

/// Reads a count and as many items. Memory grows with the items that arrive, not with the count.
fn read_list<R: Read, T, C: FromIterator<T>>(
    input: &mut R,
    item: impl Fn(&mut R) -> io::Result<T>,
) -> io::Result<C> {
    (0..read_u64(input)?).map(|_| item(input)).collect()
}
