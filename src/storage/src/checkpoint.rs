//! Checkpoints: the state at an index of the log, in one file.
//!
//! A checkpoint is written to a temporary file, synced, renamed, and the directory synced. Only
//! then are older checkpoints removed and the log purged up to its index. So the newest file with a
//! checkpoint's name is always complete, and if it does not read back, the disk has damaged it.
//! That is an error: an older checkpoint is no substitute, because the log entries after it are
//! purged.
//!
//! ```text
//! header, 40 bytes           block header, 32 bytes, then the content
//! offset size                offset size
//!      0    8  "ISTHCKP\0"        0    4  checksum of bytes 4..32 and the content
//!      8    4  format version     4    4  length of the content in bytes; 0 ends the file
//!     12    4  checksum of all    8    8  number of the block
//!              other bytes       16    8  bytes of content before this block
//!     16    8  index             24    8  index of the checkpoint
//!     24    8  term
//!     32    8  salt
//! ```
//!
//! Checksums are CRC32C, those of blocks seeded with the header's.
//!
//! In an encrypted checkpoint (version 2) a stamp follows the header, and a tag follows the content
//! of each block. The nonce is the number of the block plus 1, and the associated data is bytes
//! 4..32 of its header. The checksum covers ciphertext and tag.

use std::{
    io::{self, Read, Write},
    sync::Arc,
};

use crate::{
    encryption::{
        ActiveKey, FileKey, FileKind, KeyId, Protection, STAMP_BYTES, Stamp, TAG_BYTES, position,
        tampered,
    },
    error::{Error, Result},
    fs::{self, File, Pace, PacedWriter, Storage},
};

const MAGIC: [u8; 8] = *b"ISTHCKP\0";
const VERSION_PLAIN: u32 = 1;
const VERSION_ENCRYPTED: u32 = 2;
const HEADER_BYTES: usize = 40;
const BLOCK_HEADER_BYTES: usize = 32;
/// Content of a block in bytes, except the last.
const BLOCK_BYTES: usize = 256 << 10;

/// Identifies a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckpointMeta {
    /// The last index whose effects are in it.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// Size of the content in bytes.
    pub bytes: u64,
}

fn name_of(index: u64) -> String {
    format!("checkpoint-{index:020}.ckp")
}

/// The index in the name of a checkpoint.
pub(crate) fn parse_name(name: &str) -> Option<u64> {
    let index = name.strip_prefix("checkpoint-")?.strip_suffix(".ckp")?.parse().ok()?;
    (name_of(index) == name).then_some(index)
}

/// Index and name of the checkpoints, oldest first.
pub(crate) fn checkpoints(storage: &dyn Storage) -> Result<Vec<(u64, String)>> {
    let names = storage.list().map_err(|e| Error::io("list", &storage.location(), e))?;
    let mut found: Vec<_> =
        names.into_iter().filter_map(|name| Some((parse_name(&name)?, name))).collect();
    found.sort_unstable();
    Ok(found)
}

/// The index of the newest checkpoint, even if it is damaged; 0 if there is none.
///
/// # Errors
/// Errors of the operating system.
pub fn newest_index(storage: &dyn Storage) -> Result<u64> {
    Ok(checkpoints(storage)?.pop().map_or(0, |(index, _)| index))
}

/// Writes the checkpoint at `index` and removes older ones. The callback `content` writes its
/// content. The checkpoint is durable when this returns.
///
/// # Errors
/// Errors of `content` and of the operating system. Older checkpoints are kept then, and a partly
/// written file is removed. After [`Error::Io`] from a sync the process should stop.
pub fn write(
    storage: &dyn Storage,
    index: u64,
    term: u64,
    content: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<CheckpointMeta> {
    write_paced(storage, index, term, Pace { rest_percent: 0, ..Pace::default() }, content)
}

/// As [`write()`], at `pace`.
///
/// # Errors
/// Those of [`write()`].
pub fn write_paced(
    storage: &dyn Storage,
    index: u64,
    term: u64,
    pace: Pace,
    content: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<CheckpointMeta> {
    let older = checkpoints(storage)?;
    if let Some((newest, _)) = older.last().filter(|(newest, _)| *newest > index) {
        let reason = format!("a checkpoint at {index} is older than the one at {newest}");
        return Err(Error::misuse(reason));
    }
    let name = name_of(index);
    let temporary = format!("{name}.tmp");
    let file = fs::create_temporary(storage, &temporary)?;
    let file = PacedWriter::new(file, temporary.clone(), pace);
    let written = write_file(storage, file, index, term, content);
    // The data key must count as in use until the file has its name.
    let (bytes, _key) = match written {
        Ok(written) => written,
        Err(e) => {
            // Frees the space; if that fails too, the next checkpoint removes the file.
            drop(storage.remove(&temporary));
            return Err(e);
        }
    };
    storage.rename(&temporary, &name).map_err(|e| Error::io("rename", &temporary, e))?;
    fs::sync_dir(storage)?;
    let leftover = |n: &String| n.starts_with("checkpoint-") && n.ends_with(".ckp.tmp");
    let names = storage.list().map_err(|e| Error::io("list", &storage.location(), e))?;
    let older = older.into_iter().map(|(_, old)| old).filter(|old| *old != name);
    for old in older.chain(names.into_iter().filter(leftover)) {
        storage.remove(&old).map_err(|e| Error::io("remove", &old, e))?;
    }
    Ok(CheckpointMeta { index, term, bytes })
}

fn write_file(
    storage: &dyn Storage,
    mut file: PacedWriter,
    index: u64,
    term: u64,
    content: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<(u64, Option<FileKey>)> {
    let key = ActiveKey::of(storage);
    let version = if key.is_some() { VERSION_ENCRYPTED } else { VERSION_PLAIN };
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(&MAGIC);
    header[8..12].copy_from_slice(&version.to_le_bytes());
    header[16..24].copy_from_slice(&index.to_le_bytes());
    header[24..32].copy_from_slice(&term.to_le_bytes());
    header[32..40].copy_from_slice(&storage.entropy().to_le_bytes());
    let seed = header_crc(&header);
    header[12..16].copy_from_slice(&seed.to_le_bytes());
    let (stamp, key) = key.map(|key| key.stamp(FileKind::Checkpoint, &header)).unzip();
    let head = [&header[..], &stamp.map(|stamp| stamp.encode()).unwrap_or_default()].concat();
    file.append(&head)?;
    let mut writer = BlockWriter {
        file,
        seed,
        index,
        key,
        number: 0,
        bytes: 0,
        buffer: vec![0; BLOCK_HEADER_BYTES],
        error: None,
    };
    let result = content(&mut writer);
    // This error has the file and offset, which the caller's I/O error has lost.
    if let Some(e) = writer.error.take() {
        return Err(e);
    }
    result.map_err(|e| Error::io("write the content of", writer.file.name(), e))?;
    if writer.buffer.len() > BLOCK_HEADER_BYTES {
        writer.block()?;
    }
    writer.block()?;
    writer.file.sync()?;
    Ok((writer.bytes, writer.key))
}

fn header_crc(header: &[u8; HEADER_BYTES]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&header[..12]), &header[16..])
}

struct BlockWriter {
    file: PacedWriter,
    seed: u32,
    index: u64,
    key: Option<FileKey>,
    number: u64,
    bytes: u64,
    /// Space for a block header, then content.
    buffer: Vec<u8>,
    error: Option<Error>,
}

impl BlockWriter {
    /// Writes the buffer as a block.
    fn block(&mut self) -> Result<()> {
        let len = self.buffer.len() - BLOCK_HEADER_BYTES;
        assert!(len <= BLOCK_BYTES, "a checkpoint block is too long");
        self.buffer[4..8].copy_from_slice(&(len as u32).to_le_bytes());
        self.buffer[8..16].copy_from_slice(&self.number.to_le_bytes());
        self.buffer[16..24].copy_from_slice(&self.bytes.to_le_bytes());
        self.buffer[24..32].copy_from_slice(&self.index.to_le_bytes());
        if let Some(key) = &self.key {
            let (header, content) = self.buffer.split_at_mut(BLOCK_HEADER_BYTES);
            let tag = key.encrypt(position(self.number + 1), &header[4..], content);
            self.buffer.extend(tag);
        }
        let crc = crc32c::crc32c_append(self.seed, &self.buffer[4..]);
        self.buffer[..4].copy_from_slice(&crc.to_le_bytes());
        self.file.append(&self.buffer)?;
        self.number += 1;
        self.bytes += len as u64;
        self.buffer.truncate(BLOCK_HEADER_BYTES);
        Ok(())
    }
}

impl Write for BlockWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(e) = &self.error {
            return Err(io::Error::other(e.clone()));
        }
        let room = BLOCK_BYTES - (self.buffer.len() - BLOCK_HEADER_BYTES);
        let taken = room.min(bytes.len());
        self.buffer.extend_from_slice(&bytes[..taken]);
        if taken == room
            && let Err(e) = self.block()
        {
            self.error = Some(e.clone());
            return Err(io::Error::other(e));
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Opens the newest checkpoint and verifies all of it; `None` if there is none. It is durable when
/// this returns.
///
/// # Errors
/// [`Error::Corrupt`] with file and offset if it is damaged, [`Error::UnknownVersion`], and errors
/// of the operating system.
pub fn open_latest(storage: &dyn Storage) -> Result<Option<CheckpointReader>> {
    // A process that died before it synced the directory may have left the name in the page cache
    // only. From here on the log may be purged because this checkpoint exists.
    fs::sync_dir(storage)?;
    let Some((index, name)) = checkpoints(storage)?.pop() else { return Ok(None) };
    let mut reader = CheckpointReader::open(storage, name, index)?;
    reader.protection.check_unlocked(&reader.name)?;
    while reader.next_block()? {}
    let bytes = reader.bytes;
    reader.rewind();
    reader.meta.bytes = bytes;
    Ok(Some(reader))
}

/// What is readable of a checkpoint.
#[derive(Debug, Default)]
pub struct Remains {
    /// Its index; 0 if there is no checkpoint.
    pub index: u64,
    /// Its content up to the first damaged block.
    pub content: Vec<u8>,
    /// Whether that is all of it.
    pub is_whole: bool,
}

/// Reads the newest checkpoint as far as it is intact. Changes nothing.
///
/// # Errors
/// If the directory cannot be listed.
pub fn remains(storage: &dyn Storage) -> Result<Remains> {
    let Some((index, name)) = checkpoints(storage)?.pop() else { return Ok(Remains::default()) };
    let mut content = Vec::new();
    let read = CheckpointReader::open(storage, name, index).and_then(|mut reader| {
        reader.protection.check_unlocked(&reader.name)?;
        // Only the last block is short, so the end marker after it is not needed.
        while content.len().is_multiple_of(BLOCK_BYTES) && reader.next_block()? {
            content.extend_from_slice(&reader.buffer);
        }
        Ok(())
    });
    Ok(Remains { index, content, is_whole: read.is_ok() })
}

/// The verified header of a checkpoint, and its stamp if it is encrypted.
fn read_header(file: &dyn File, name: &str) -> Result<([u8; HEADER_BYTES], Option<Stamp>)> {
    let mut header = [0; HEADER_BYTES];
    let read = fs::read_full_at(file, name, &mut header, 0)?;
    let damaged = |offset| Error::corrupt(name, offset, "the header does not match its checksum");
    let word = number(&header, 8);
    if read < HEADER_BYTES || header[..8] != MAGIC || (word >> 32) as u32 != header_crc(&header) {
        return Err(damaged(0));
    }
    match word as u32 {
        VERSION_PLAIN => Ok((header, None)),
        VERSION_ENCRYPTED => {
            let mut stamp = [0; STAMP_BYTES];
            let read = fs::read_full_at(file, name, &mut stamp, HEADER_BYTES as u64)?;
            let stamp =
                Stamp::decode(&stamp[..read]).ok_or_else(|| damaged(HEADER_BYTES as u64))?;
            Ok((header, Some(stamp)))
        }
        found => {
            let (file, found) = (name.to_owned(), found.to_string());
            Err(Error::UnknownVersion { file, found, supported: VERSION_ENCRYPTED })
        }
    }
}

fn number(header: &[u8; HEADER_BYTES], at: usize) -> u64 {
    let mut out = [0; 8];
    out.copy_from_slice(&header[at..at + 8]);
    u64::from_le_bytes(out)
}

/// The data key of a checkpoint; `None` if it is plain.
pub(crate) fn key_of(file: &dyn File, name: &str) -> Result<Option<KeyId>> {
    Ok(read_header(file, name)?.1.map(|stamp| stamp.key))
}

/// Reads the content of a checkpoint and verifies each block again.
#[derive(Debug)]
pub struct CheckpointReader {
    file: Arc<dyn File>,
    name: String,
    meta: CheckpointMeta,
    protection: Protection,
    seed: u32,
    offset: u64,
    number: u64,
    bytes: u64,
    /// The content of the current block.
    buffer: Vec<u8>,
    taken: usize,
    ended: bool,
}

impl CheckpointReader {
    /// Index, term and size.
    #[must_use]
    pub fn meta(&self) -> CheckpointMeta {
        self.meta
    }

    /// Opens a checkpoint and verifies only its header.
    pub(crate) fn open(storage: &dyn Storage, name: String, index: u64) -> Result<Self> {
        let file = storage.open(&name).map_err(|e| Error::io("open", &name, e))?;
        let (header, stamp) = read_header(&*file, &name)?;
        if number(&header, 16) != index {
            return Err(Error::corrupt(
                &name,
                16,
                "the index differs from the one in the file name",
            ));
        }
        let meta = CheckpointMeta { index, term: number(&header, 24), bytes: 0 };
        let protection =
            Protection::open(storage, FileKind::Checkpoint, &name, &header, stamp.as_ref())?;
        let mut reader = Self {
            file,
            name,
            meta,
            protection,
            seed: header_crc(&header),
            offset: 0,
            number: 0,
            bytes: 0,
            buffer: Vec::new(),
            taken: 0,
            ended: false,
        };
        reader.rewind();
        Ok(reader)
    }

    /// `bytes` if the checkpoint is encrypted, otherwise 0.
    fn if_encrypted(&self, bytes: usize) -> usize {
        self.protection.key_id().map_or(0, |_| bytes)
    }

    fn rewind(&mut self) {
        self.offset = (HEADER_BYTES + self.if_encrypted(STAMP_BYTES)) as u64;
        self.number = 0;
        self.bytes = 0;
        self.buffer.clear();
        self.taken = 0;
        self.ended = false;
    }

    /// Skips a damaged block; false if none can follow. All blocks but the last have the same size.
    pub(crate) fn skip_block(&mut self) -> Result<bool> {
        let size = self.file.size().map_err(|e| Error::io("measure", &self.name, e))?;
        self.offset += (BLOCK_HEADER_BYTES + BLOCK_BYTES + self.if_encrypted(TAG_BYTES)) as u64;
        self.number += 1;
        self.bytes += BLOCK_BYTES as u64;
        Ok(self.offset < size)
    }

    /// Reads and verifies the next block; false at the end.
    pub(crate) fn next_block(&mut self) -> Result<bool> {
        if self.ended {
            return Ok(false);
        }
        let damaged = |reason: &str| Error::corrupt(&self.name, self.offset, reason);
        let mut header = [0; BLOCK_HEADER_BYTES];
        let read = fs::read_full_at(&*self.file, &self.name, &mut header, self.offset)?;
        if read < BLOCK_HEADER_BYTES {
            return Err(damaged("the file ends before the end of the checkpoint"));
        }
        let [c0, c1, c2, c3, l0, l1, l2, l3, ..] = header;
        let crc = u32::from_le_bytes([c0, c1, c2, c3]);
        let len = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        if len > BLOCK_BYTES {
            return Err(damaged("a block states a length above the maximum"));
        }
        let stored_len = len + self.if_encrypted(TAG_BYTES);
        self.buffer.resize(stored_len, 0);
        let body = self.offset + BLOCK_HEADER_BYTES as u64;
        let read = fs::read_full_at(&*self.file, &self.name, &mut self.buffer, body)?;
        let computed = crc32c::crc32c_append(self.seed, &header[4..]);
        let damaged = |reason: &str| Error::corrupt(&self.name, self.offset, reason);
        if read < stored_len || crc32c::crc32c_append(computed, &self.buffer) != crc {
            return Err(damaged("a block does not match its checksum"));
        }
        let expected = [self.number.to_le_bytes(), self.bytes.to_le_bytes()].concat();
        if header[8..24] != expected || header[24..] != self.meta.index.to_le_bytes() {
            return Err(damaged("a block of another position or checkpoint is stored here"));
        }
        if let Some(key) = self.protection.key()
            && key.decrypt(position(self.number + 1), &header[4..], &mut self.buffer).is_none()
        {
            return Err(tampered(&self.name, self.offset, "a block"));
        }
        self.buffer.truncate(len);
        self.offset = body + stored_len as u64;
        self.number += 1;
        self.bytes += len as u64;
        self.taken = 0;
        self.ended = len == 0;
        if self.ended {
            let size = self.file.size().map_err(|e| Error::io("measure", &self.name, e))?;
            if size != self.offset {
                return Err(Error::corrupt(
                    &self.name,
                    self.offset,
                    "there is data after the end of the checkpoint",
                ));
            }
        }
        Ok(!self.ended)
    }
}

impl Read for CheckpointReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.taken == self.buffer.len() && !self.next_block().map_err(io::Error::other)? {
            return Ok(0);
        }
        let len = out.len().min(self.buffer.len() - self.taken);
        out[..len].copy_from_slice(&self.buffer[self.taken..self.taken + len]);
        self.taken += len;
        Ok(len)
    }
}
