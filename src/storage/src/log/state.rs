//! The state file: the vote and other state that must survive truncations and purges of the log.
//!
//! It is a separate file with two slots of 4 KiB. A vote could also be a record in the log and
//! would then need no sync of its own. But damage to the last sync of the log looks like a torn
//! write, and if recovery dropped the vote with it, the node could vote twice in one term. The vote
//! would also have to be copied whenever its segment is purged. Votes are rare, so two more syncs
//! for each are cheap.
//!
//! Saving writes the state to one slot and syncs, then to the other and syncs. If a power cut tears
//! one slot, the other is whole and has the old or the new state. Once saving has returned, both
//! slots are equal: the next start repairs a damaged one from the other. If both are damaged, it
//! refuses.
//!
//! After a failed sync, a slot may read back from the page cache although it never reached the
//! disk. So the first save after a start writes a new file and replaces the old one, which is
//! unchanged until then.
//!
//! ```text
//! offset size (within a slot)
//!      0    8  magic "ISTHSTA\0"
//!      8    4  format version: 1, or 2 while there is a vote floor
//!     12    4  flags: 1 voted for someone, 2 the vote is granted by a quorum
//!     16    8  save count: the higher one of the slots is newer
//!     24    8  term
//!     32    8  voted for
//!     40    8  committed index
//!     48    8  purged index
//!     56    8  purged term
//!     64    8  durable sequence of the log
//!   4092    4  checksum of bytes 0..4092
//! ```
//!
//! The [`EndMark`] follows the slots, in a block of its own so that writing it cannot tear them.
//! Earlier releases ignore it.

use std::{
    io,
    sync::{Arc, mpsc::RecvTimeoutError},
    time::Duration,
};

use super::{LogId, mark::EndMark, record::checksum};
use crate::{
    error::{Error, Result},
    fs::{self, File, Storage},
    threads::{Receiver, Sender, Threads},
};

/// Name of the file.
pub(crate) const STATE_NAME: &str = "state";
const SLOT_BYTES: usize = 4096;
/// Where the slots are, by offset in bytes.
const SLOTS: [u64; 2] = [0, SLOT_BYTES as u64];
const MARK_AT: usize = 2 * SLOT_BYTES;
const CRC_AT: usize = SLOT_BYTES - 4;
const MAGIC: [u8; 8] = *b"ISTHSTA\0";
const VERSION: u32 = 1;
/// Earlier releases refuse this version. They would ignore the vote floor.
const VERSION_WITH_FLOOR: u32 = 2;
const FLAG_VOTED: u32 = 1;
const FLAG_VOTE_COMMITTED: u32 = 2;

/// The state that a node must remember to vote only once in each term, and its committed index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HardState {
    /// The highest term seen.
    pub term: u64,
    /// The node voted for in that term.
    pub voted_for: Option<u64>,
    /// Whether a quorum granted that vote, so that the node voted for leads the term.
    pub vote_committed: bool,
    /// The last index known to be committed; 0 for none. The stored value is at most the last
    /// durable index and may be older than the saved one, because the leader sends it again.
    pub committed: u64,
}

impl HardState {
    /// Whether only the committed index differs, which needs no write of its own.
    pub(crate) fn same_vote(&self, other: &Self) -> bool {
        (self.term, self.voted_for, self.vote_committed)
            == (other.term, other.voted_for, other.vote_committed)
    }
}

/// Everything in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Saved {
    pub(crate) hard: HardState,
    pub(crate) purged: LogId,
    /// Last sequence of the log known to be durable.
    pub(crate) durable: u64,
    pub(crate) has_vote_floor: bool,
    /// Not part of the slots: [`StateFile::write_mark`] changes it.
    pub(crate) mark: EndMark,
}

/// The open file.
#[derive(Debug)]
pub(crate) struct StateFile {
    file: Arc<dyn File>,
    count: u64,
    /// The slots in the order in which they are to be written, by offset.
    order: [u64; 2],
    pub(crate) saved: Saved,
    /// The result of a [`DeferredSave`]. Until it arrives the file is left alone: the kernel reports
    /// a lost write only once, possibly to the wrong thread.
    deferred: Option<Receiver<Result<()>>>,
}

/// A save that another thread runs.
pub(crate) struct DeferredSave {
    file: Arc<dyn File>,
    slot: Vec<u8>,
    order: [u64; 2],
    done: Sender<Result<()>>,
}

impl DeferredSave {
    pub(crate) fn run(self) -> Result<()> {
        let result = write_slots(&*self.file, &self.slot, self.order);
        drop(self.done.send(result.clone()));
        result
    }
}

fn write_slots(file: &dyn File, slot: &[u8], order: [u64; 2]) -> Result<()> {
    order.into_iter().try_for_each(|at| {
        fs::write_all_at(file, STATE_NAME, slot, at)?;
        file.sync_data().map_err(|e| Error::io("sync", STATE_NAME, e))
    })
}

fn number(slot: &[u8], at: usize) -> u64 {
    let mut out = [0; 8];
    out.copy_from_slice(&slot[at..at + 8]);
    u64::from_le_bytes(out)
}

fn encode(saved: &Saved, count: u64) -> Vec<u8> {
    let mut slot = vec![0; SLOT_BYTES];
    let hard = &saved.hard;
    let voted = if hard.voted_for.is_some() { FLAG_VOTED } else { 0 };
    let committed = if hard.vote_committed { FLAG_VOTE_COMMITTED } else { 0 };
    slot[..8].copy_from_slice(&MAGIC);
    let version = if saved.has_vote_floor { VERSION_WITH_FLOOR } else { VERSION };
    slot[8..12].copy_from_slice(&version.to_le_bytes());
    slot[12..16].copy_from_slice(&(voted | committed).to_le_bytes());
    let numbers = [
        count,
        hard.term,
        hard.voted_for.unwrap_or(0),
        hard.committed,
        saved.purged.index,
        saved.purged.term,
        saved.durable,
    ];
    for (i, n) in numbers.iter().enumerate() {
        slot[16 + i * 8..24 + i * 8].copy_from_slice(&n.to_le_bytes());
    }
    let crc = checksum(0, &slot[..CRC_AT]);
    slot[CRC_AT..].copy_from_slice(&crc.to_le_bytes());
    slot
}

fn whole_file(slot: &[u8], mark: EndMark) -> Vec<u8> {
    [slot, slot, mark.encode().as_slice()].concat()
}

/// `None` if the slot is damaged or torn.
fn decode(slot: &[u8], mark: EndMark) -> Result<Option<(Saved, u64)>> {
    if slot.len() != SLOT_BYTES || slot[..8] != MAGIC {
        return Ok(None);
    }
    if checksum(0, &slot[..CRC_AT]).to_le_bytes() != slot[CRC_AT..] {
        return Ok(None);
    }
    let word = number(slot, 8);
    let (version, flags) = (word as u32, (word >> 32) as u32);
    let has_vote_floor = version == VERSION_WITH_FLOOR;
    if version != VERSION && !has_vote_floor {
        return Err(Error::UnknownVersion {
            file: STATE_NAME.to_owned(),
            found: version.to_string(),
            supported: VERSION_WITH_FLOOR,
        });
    }
    let hard = HardState {
        term: number(slot, 24),
        voted_for: (flags & FLAG_VOTED != 0).then(|| number(slot, 32)),
        vote_committed: flags & FLAG_VOTE_COMMITTED != 0,
        committed: number(slot, 40),
    };
    let purged = LogId { index: number(slot, 48), term: number(slot, 56) };
    let saved = Saved { hard, purged, durable: number(slot, 64), has_vote_floor, mark };
    Ok(Some((saved, number(slot, 16))))
}

/// What the slots hold; `None` for one that is damaged or torn.
fn read_slots(file: &dyn File) -> Result<[Option<(Saved, u64)>; 2]> {
    let bytes = fs::read_whole(file, STATE_NAME)?;
    let mark = bytes.get(MARK_AT..).and_then(EndMark::decode).unwrap_or_default();
    let slot = |at: usize| decode(bytes.get(at..at + SLOT_BYTES).unwrap_or_default(), mark);
    Ok([slot(0)?, slot(SLOT_BYTES)?])
}

impl StateFile {
    /// The offsets of damaged or torn slots.
    pub(crate) fn bad_slots(&self) -> Result<Vec<u64>> {
        let slots = read_slots(&*self.file)?;
        Ok(SLOTS
            .into_iter()
            .zip(slots)
            .filter_map(|(at, slot)| slot.is_none().then_some(at))
            .collect())
    }

    /// Writes `saved` durably to a new file `name`.
    pub(crate) fn write(storage: &dyn Storage, name: &str, saved: &Saved) -> Result<()> {
        fs::replace(storage, name, &whole_file(&encode(saved, 1), saved.mark))
    }

    /// Creates the file with an empty state.
    pub(crate) fn create(storage: &dyn Storage) -> Result<Self> {
        Self::write(storage, STATE_NAME, &Saved::default())?;
        let file = storage.open(STATE_NAME).map_err(|e| Error::io("open", STATE_NAME, e))?;
        Ok(Self { file, count: 1, order: SLOTS, saved: Saved::default(), deferred: None })
    }

    /// Opens the file; `None` if there is none.
    pub(crate) fn open(storage: &dyn Storage) -> Result<Option<Self>> {
        let file = match storage.open(STATE_NAME) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other.map_err(|e| Error::io("open", STATE_NAME, e))?,
        };
        let [first, second] = read_slots(&*file)?;
        let count = |found: &Option<(Saved, u64)>| found.map_or(0, |(_, count)| count);
        let (newest, order) = if count(&first) > count(&second) {
            (first, [SLOTS[1], SLOTS[0]])
        } else {
            (second, SLOTS)
        };
        let Some((saved, count)) = newest else {
            return Err(Error::corrupt(STATE_NAME, 0, "both copies do not match their checksums"));
        };
        Ok(Some(Self { file, count, order, saved, deferred: None }))
    }

    /// Makes `saved` durable in a new file that replaces this one.
    pub(crate) fn renew(&mut self, storage: &dyn Storage, saved: Saved) -> Result<()> {
        let slot = self.next(&saved);
        match fs::prepare(storage, STATE_NAME, &whole_file(&slot, saved.mark)) {
            // A node must start on a full disk too: the old file already has its space.
            Err(error) if error.is_disk_full() => return self.save(saved),
            prepared => prepared?,
        }
        fs::put_in_place(storage, STATE_NAME)?;
        self.file = storage.open(STATE_NAME).map_err(|e| Error::io("open", STATE_NAME, e))?;
        self.saved = saved;
        Ok(())
    }

    /// Writes the mark without a sync.
    pub(super) fn write_mark(&mut self, mark: EndMark) -> Result<()> {
        self.wait()?;
        self.saved.mark = mark;
        match fs::write_all_at(&*self.file, STATE_NAME, &mark.encode(), MARK_AT as u64) {
            // A node must start on a full disk, where an earlier release's file cannot grow.
            Err(error) if error.is_disk_full() => Ok(()),
            written => written,
        }
    }

    pub(super) fn sync(&self) -> Result<()> {
        self.file.sync_data().map_err(|e| Error::io("sync", STATE_NAME, e))
    }

    /// The next slot to be written.
    fn next(&mut self, saved: &Saved) -> Vec<u8> {
        assert!(saved.hard.term >= self.saved.hard.term, "the term decreases");
        assert!(saved.purged.index >= self.saved.purged.index, "the purged index decreases");
        self.count += 1;
        encode(saved, self.count)
    }

    /// Makes `saved` durable in both slots.
    pub(crate) fn save(&mut self, saved: Saved) -> Result<()> {
        self.wait()?;
        let slot = self.next(&saved);
        write_slots(&*self.file, &slot, self.order)?;
        self.saved = saved;
        Ok(())
    }

    /// As [`StateFile::save`], but leaves the writes and syncs to another thread.
    pub(super) fn defer_save(&mut self, saved: Saved, threads: &Threads) -> Result<DeferredSave> {
        self.wait()?;
        let slot = self.next(&saved);
        let (done, result) = threads.channel();
        (self.saved, self.deferred) = (saved, Some(result));
        Ok(DeferredSave { file: Arc::clone(&self.file), slot, order: self.order, done })
    }

    /// Waits until a deferred save is durable.
    pub(super) fn wait(&mut self) -> Result<()> {
        self.deferred.take().map_or(Ok(()), |result| result.recv().unwrap_or(Err(Error::Stopped)))
    }

    /// Whether a deferred save is still running.
    pub(super) fn is_busy(&mut self) -> Result<bool> {
        let Some(deferred) = &self.deferred else { return Ok(false) };
        match deferred.recv_timeout(Duration::ZERO) {
            Err(RecvTimeoutError::Timeout) => return Ok(true),
            result => result.unwrap_or(Err(Error::Stopped))?,
        }
        self.deferred = None;
        Ok(false)
    }
}
