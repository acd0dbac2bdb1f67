//! Copies what is readable of a damaged data directory into a new one, which is like a
//! [backup](crate::backup). All messages are written to new pages.

use std::ops::RangeInclusive;

use bytes::Bytes;
use isthmus_cluster::raft::EntryKind;
use isthmus_core::paging::PageKey;
use isthmus_core::stream::{ReadError, SegmentPlan};
use isthmus_core::{DamagedPages, Salvage, codec};
pub use isthmus_core::{LOST_AND_FOUND, SalvagedQueue};
use isthmus_model::Encodings;
use isthmus_storage::fs::Pace;
use isthmus_storage::pages::{self, PageAddress, PageFile, PageOptions, PageWriter};
use isthmus_storage::{Error, LogId, SalvagedLog, SharedStorage, Storage, checkpoint};
use tokio::sync::watch;

use crate::backup::{verify_copy, write_alone, write_log};
use crate::offline::Offline;
use crate::page_index::IndexingWriter;
use crate::pager::read_failure;
use crate::recovery::RecoveryError;

const PAGE_BYTES: u64 = 256 << 10;
const FILE_BYTES: u64 = 32 << 20;

/// What a salvage has kept and lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Salvaged {
    /// Every queue in the new directory.
    pub queues: Vec<SalvagedQueue>,
    /// Whether some or all of the checkpoint is lost, and the log could not replace it.
    pub is_checkpoint_lost: bool,
    /// The lost log entries after the checkpoint.
    pub lost_entries: Vec<RangeInclusive<u64>>,
    /// Whether an unknown number of entries may be lost at the end of the log.
    pub is_log_end_lost: bool,
    /// Whether the log ends without a seal, so that a loss after its end would leave no trace.
    pub is_log_end_unverified: bool,
    /// Lost pages whose queue is unknown.
    pub unattributed_pages: u64,
}

impl Salvaged {
    /// Whether changes of any kind may be lost, such as definitions and acknowledgements.
    pub fn may_lack_changes(&self) -> bool {
        self.is_checkpoint_lost || self.is_log_end_lost || !self.lost_entries.is_empty()
    }

    /// Whether no loss was found.
    pub fn is_complete(&self) -> bool {
        !self.may_lack_changes()
            && !self.is_log_end_unverified
            && self.queues.iter().all(|queue| queue.lost == Some(0))
    }
}

/// Whether a salvage gets past the cause of `error`.
pub fn helps_with(error: &RecoveryError) -> bool {
    match error {
        RecoveryError::Storage(Error::Io { action, source, .. }) => {
            *action == "read" || source.kind() == std::io::ErrorKind::NotFound
        }
        RecoveryError::Storage(Error::Corrupt { .. })
        | RecoveryError::CheckpointRead { .. }
        | RecoveryError::Gap { .. }
        | RecoveryError::Short { .. }
        | RecoveryError::Missing { .. }
        | RecoveryError::Noted(_) => true,
        _ => false,
    }
}

/// Salvages `source` into the empty `target`, and verifies the result. The caller holds the lock of
/// `source`, and has unwrapped its keys. Blocks.
///
/// # Errors
/// If `source` cannot be listed, or `target` cannot be written.
pub fn salvage(
    source: &dyn Storage,
    target: SharedStorage,
    encodings: Encodings,
) -> Result<Salvaged, RecoveryError> {
    let target = match source.keyring() {
        Some(keyring) => keyring.share_with(target)?,
        None => target,
    };
    let mut pages = Pages { storage: source, files: pages::list(source)?, open: None };
    let (mut salvage, mut report) = (Salvage::default(), Salvaged::default());
    let log = SalvagedLog::read(source)?;
    let covered = restore(&mut salvage, &log, &mut pages, &mut report)?;
    replay(&mut salvage, &log, covered, &mut report);
    if let Some(format) = isthmus_storage::stated_format(source) {
        salvage.restore_format(format);
    }
    let at = LogId {
        index: log.last.index.max(covered).max(1),
        term: log.last.term.max(salvage.ledger().term()),
    };
    rewrite(&mut salvage, &mut pages, &target, encodings, at.index)?;
    write_alone(&*target, salvage.ledger(), at, &watch::channel(false).1)?;
    write_log(&target, at, salvage.ledger().checkpoint_format())?;
    report.queues = salvage.report();
    report.unattributed_pages = salvage.unattributed_pages();
    drop(salvage);
    verify_copy(&*target, Offline::read(SharedStorage::clone(&target))?.page_files())?;
    Ok(report)
}

/// Reads the checkpoint up to its first damage; returns the last log entry that it covers.
fn restore(
    salvage: &mut Salvage,
    log: &SalvagedLog,
    pages: &mut Pages<'_>,
    report: &mut Salvaged,
) -> Result<u64, Error> {
    let checkpoint::Remains { index, content, mut is_whole } = checkpoint::remains(pages.storage)?;
    if !is_whole && log.has_all_to(index.max(1)) {
        return Ok(0);
    }
    let mut rest = Bytes::from(content);
    while let Some(len) = rest.first_chunk().map(|len| u32::from_le_bytes(*len) as usize) {
        let payload = rest.split_to(rest.len().min(4 + len)).slice(4..);
        let Ok(entry) = codec::decode(&payload) else {
            codec::decode_truncated(&payload).iter().for_each(|part| salvage.restore(part, pages));
            is_whole = false;
            break;
        };
        salvage.restore(&entry, pages);
    }
    if !is_whole {
        report.is_checkpoint_lost = true;
        salvage.lose_checkpoint(pages);
    }
    Ok(index)
}

/// Applies the log, whose entries up to `covered` are in the checkpoint.
fn replay(salvage: &mut Salvage, log: &SalvagedLog, covered: u64, report: &mut Salvaged) {
    let entries = log.entries().filter_map(|entry| {
        let content = match EntryKind::from_byte(entry.meta.kind)? {
            EntryKind::Normal => Some(codec::decode_at(&entry.payload.into()).ok()?),
            EntryKind::Membership | EntryKind::Blank => None,
        };
        Some((entry.meta.index, content))
    });
    let mut entries = entries.peekable();
    while let Some((index, content)) = entries.next_if(|(index, _)| *index <= covered) {
        content.iter().for_each(|(_, entry)| salvage.recall(index, entry));
    }
    salvage.end_checkpoint();
    let mut expected = covered + 1;
    for (index, content) in entries.chain([(log.last.index + 1, None)]) {
        if index > expected {
            report.lost_entries.push(expected..=index - 1);
            salvage.skip_entries();
        }
        content.iter().for_each(|(position, entry)| salvage.apply(*position, entry));
        expected = index + 1;
    }
    report.is_log_end_lost = log.is_end_lost || log.last.index < covered;
    report.is_log_end_unverified = !report.is_log_end_lost && !log.is_sealed;
    if report.is_log_end_lost {
        salvage.skip_entries();
    }
}

/// Writes all readable messages to page files in `target`.
fn rewrite(
    salvage: &mut Salvage,
    pages: &mut Pages<'_>,
    target: &SharedStorage,
    encodings: Encodings,
    applied: u64,
) -> Result<(), Error> {
    let mut number = 0;
    salvage.rewrite_streams(PAGE_BYTES, pages, &mut |plan: &SegmentPlan| {
        number += 1;
        let mut writer = PageWriter::create(target, number, PageOptions::default())?;
        let mut append = |content: &[u8]| writer.append(content).map(key_of);
        let segment = plan.write(encodings, &mut |key| Err(ReadError::Gone(key)), &mut append);
        let segment = segment.map_err(read_failure)?;
        writer.finish().map(|_| segment)
    })?;
    let finish = |salvage: &mut Salvage, writer: IndexingWriter| -> Result<(), Error> {
        let (_, placed) = writer.finish(applied)?;
        placed.iter().for_each(|(page, written)| salvage.page_out(page, written));
        Ok(())
    };
    let (queues, scope) = salvage.queues_to_rewrite(PAGE_BYTES);
    let mut file = None;
    for id in queues {
        let mut from = 0;
        while let Some(page) = salvage.next_page(
            (id, &mut from),
            &scope,
            file.as_ref().and_then(IndexingWriter::originals),
            encodings,
            pages,
        ) {
            let mut writer = match file.take() {
                Some(writer) => writer,
                None => {
                    number += 1;
                    IndexingWriter::create(target, number, Pace::default())?
                }
            };
            if salvage.has_copies() {
                writer.share_bodies();
            }
            writer.append(page)?;
            if writer.is_full(FILE_BYTES) {
                finish(salvage, writer)?;
            } else {
                file = Some(writer);
            }
        }
    }
    file.map_or(Ok(()), |writer| finish(salvage, writer))
}

fn key_of(PageAddress { file, offset, len }: PageAddress) -> PageKey {
    PageKey { file, offset, len }
}

/// The page files of the source, of which one is open at a time.
struct Pages<'a> {
    storage: &'a dyn Storage,
    files: Vec<u64>,
    open: Option<PageFile>,
}

impl Pages<'_> {
    fn file(&mut self, number: u64) -> Option<&PageFile> {
        if self.open.as_ref().is_none_or(|file| file.number() != number) {
            self.open = PageFile::open_damaged(self.storage, number);
        }
        self.open.as_ref()
    }
}

impl DamagedPages for Pages<'_> {
    fn files(&self) -> Vec<u64> {
        self.files.clone()
    }

    fn read(&mut self, PageKey { file, offset, len }: PageKey) -> Option<Bytes> {
        self.file(file)?.read(PageAddress { file, offset, len }).ok().map(Bytes::from)
    }

    fn find(&mut self, file: u64) -> Vec<(u64, PageKey)> {
        let found = self.file(file).map(PageFile::find_pages).unwrap_or_default();
        found.into_iter().map(|(number, address)| (number, key_of(address))).collect()
    }

    fn find_before(&mut self, key: PageKey, bytes: u64) -> Vec<PageKey> {
        let found = self.file(key.file).map(|file| file.find_pages_before(key.offset, bytes));
        found.into_iter().flatten().map(key_of).collect()
    }
}
