//! The damage note: a file that remembers damage found while the broker was running.
//!
//! At a start the broker reads the whole log, the state file and the newest checkpoint, but only
//! part of the page files, so that a large backlog does not delay it. Damage in the other pages is
//! found later, when a page is read or scrubbed, and ends the process. Without a note the next
//! start would not know about it and serve until the page is read again. So the location is stored
//! durably before the process ends. The next start verifies that page file first and refuses while
//! it is damaged.
//!
//! A cluster member keeps running instead. Its note makes a restart continue the repair.
//!
//! ```text
//! isthmus damage note, version 1
//! pages-00000000000000000003.pag 65576 a page does not match its checksum
//! checksum 5d0c91f2
//! ```
//!
//! Each location has a line: file, offset in bytes, reason. The checksum is the CRC32C of all lines
//! before it. The failing disk may damage the note too. A note that does not read back means that
//! there is damage somewhere.

use std::io;

use crate::{
    error::{Error, Result},
    fs::{self, Storage},
    pages,
};

/// Name of the file with the note.
pub const NOTE_NAME: &str = "DAMAGE";

const TITLE: &str = "isthmus damage note, version 1";
const CHECKSUM: &str = "checksum ";

/// Most locations in a note. The process ends when it finds one, so there are few.
const LOCATIONS_MAX: usize = 64;
/// Longest stored reason, in characters; the rest is cut off.
const REASON_CHARS_MAX: usize = 300;
/// A note is smaller than this, in bytes.
const NOTE_BYTES_MAX: u64 = 64 << 10;

/// Where a page file did not read back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamageLocation {
    /// Name of the page file.
    pub file: String,
    /// Number of the page file.
    pub number: u64,
    /// Offset in it, in bytes.
    pub offset: u64,
    /// What was found there.
    pub reason: String,
}

/// The content of a data directory's damage note.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Note {
    /// There is no note.
    Nothing,
    /// Damage was found at these locations.
    Locations(Vec<DamageLocation>),
    /// There is a note, but it does not read back.
    Unreadable,
}

/// Reads the note.
///
/// # Errors
/// What the operating system says.
pub fn read(storage: &dyn Storage) -> Result<Note> {
    let file = match storage.open(NOTE_NAME) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Note::Nothing),
        Err(e) => return Err(Error::io("open", NOTE_NAME, e)),
    };
    if file.size().map_err(|e| Error::io("measure", NOTE_NAME, e))? > NOTE_BYTES_MAX {
        return Ok(Note::Unreadable);
    }
    let bytes = fs::read_whole(&*file, NOTE_NAME)?;
    let locations = std::str::from_utf8(&bytes).ok().and_then(decode);
    Ok(locations.map_or(Note::Unreadable, Note::Locations))
}

/// Adds the location of `error` to the note, if it is in a page file; returns whether it is. Every
/// start reads all other files anyway. The note is durable when this returns.
///
/// # Errors
/// What the operating system says.
pub fn note(storage: &dyn Storage, error: &Error) -> Result<bool> {
    let Some(location) = location_of(error) else { return Ok(false) };
    let mut locations = match read(storage)? {
        Note::Nothing => Vec::new(),
        Note::Locations(locations) => locations,
        // Because of it the next start verifies all page files.
        Note::Unreadable => return Ok(true),
    };
    let is_same = |l: &DamageLocation| (l.number, l.offset) == (location.number, location.offset);
    if !locations.iter().any(is_same) && locations.len() < LOCATIONS_MAX {
        locations.push(location);
        fs::replace(storage, NOTE_NAME, encode(&locations).as_bytes())?;
    }
    Ok(true)
}

/// Removes the note, durably.
///
/// # Errors
/// What the operating system says.
pub fn clear(storage: &dyn Storage) -> Result<()> {
    match storage.remove(NOTE_NAME) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => {
            return Err(Error::io("remove", NOTE_NAME, e));
        }
        _ => {}
    }
    fs::sync_dir(storage)
}

/// Where in a page file an error occurred: damage, or a failed read.
fn location_of(error: &Error) -> Option<DamageLocation> {
    let (file, offset, reason) = match error {
        Error::Corrupt { file, offset, reason } => (file, *offset, reason.clone()),
        Error::Io { action: action @ ("open" | "measure" | "read"), file, offset, source } => {
            (file, offset.unwrap_or(0), format!("cannot {action} it: {source}"))
        }
        _ => return None,
    };
    let number = pages::parse_file_name(file)?;
    let is_plain = |c: char| if c.is_control() { ' ' } else { c };
    let reason = reason.chars().take(REASON_CHARS_MAX).map(is_plain).collect();
    Some(DamageLocation { file: file.clone(), number, offset, reason })
}

fn encode(locations: &[DamageLocation]) -> String {
    let mut text = format!("{TITLE}\n");
    for DamageLocation { file, offset, reason, .. } in locations {
        text.push_str(&format!("{file} {offset} {reason}\n"));
    }
    let checksum = crc32c::crc32c(text.as_bytes());
    text.push_str(&format!("{CHECKSUM}{checksum:08x}\n"));
    text
}

fn decode(text: &str) -> Option<Vec<DamageLocation>> {
    let checked = text.rfind(CHECKSUM).filter(|&at| text[..at].ends_with('\n'))?;
    let (lines, checksum) = text.split_at(checked);
    if checksum != format!("{CHECKSUM}{:08x}\n", crc32c::crc32c(lines.as_bytes())) {
        return None;
    }
    let mut lines = lines.lines();
    if lines.next() != Some(TITLE) {
        return None;
    }
    lines.map(decode_location).collect()
}

fn decode_location(line: &str) -> Option<DamageLocation> {
    let mut words = line.splitn(3, ' ');
    let file = words.next()?.to_owned();
    let number = pages::parse_file_name(&file)?;
    let offset = words.next()?.parse().ok()?;
    Some(DamageLocation { file, number, offset, reason: words.next()?.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::SimStorage;

    fn damaged(number: u64, offset: u64) -> Error {
        Error::corrupt(&pages::file_name(number), offset, "wrong\nchecksum")
    }

    #[test]
    fn notes_each_location_once_until_cleared() {
        let sim = SimStorage::new(1);
        assert_eq!(read(&sim).expect("read"), Note::Nothing);
        for error in [damaged(3, 100), damaged(3, 100), damaged(4, 0)] {
            assert!(note(&sim, &error).expect("noted"));
        }
        let sim = sim.crash(7);
        let Note::Locations(noted) = read(&sim).expect("read") else { panic!("no locations") };
        let found: Vec<_> = noted.iter().map(|l| (l.number, l.offset)).collect();
        assert_eq!(found, [(3, 100), (4, 0)]);
        assert_eq!(noted[0].reason, "wrong checksum");
        clear(&sim).expect("cleared");
        assert_eq!(read(&sim.crash(8)).expect("read"), Note::Nothing);
    }

    #[test]
    fn notes_only_unreadable_pages() {
        let sim = SimStorage::new(1);
        let full = Error::io("write", &pages::file_name(3), io::ErrorKind::StorageFull.into());
        for error in [Error::corrupt("log-0000000000000001.seg", 4096, "x"), full, Error::Stopped] {
            assert!(!note(&sim, &error).expect("looked at"));
        }
        assert_eq!(read(&sim).expect("read"), Note::Nothing);
        let unread = Error::io_at("read", &pages::file_name(3), 5, io::Error::other("bad sector"));
        assert!(note(&sim, &unread).expect("noted"));
        let Note::Locations(noted) = read(&sim).expect("read") else { panic!("no locations") };
        assert_eq!((noted[0].offset, &*noted[0].reason), (5, "cannot read it: bad sector"));
    }

    #[test]
    fn detects_every_flipped_bit_in_the_note() {
        let sim = SimStorage::new(1);
        note(&sim, &damaged(3, 100)).expect("noted");
        for offset in 0..sim.contents(NOTE_NAME).expect("there").len() as u64 {
            for bit in 0..8 {
                let disk = sim.fork();
                disk.flip_bit(NOTE_NAME, offset, bit);
                assert_eq!(read(&disk).expect("read"), Note::Unreadable, "bit {bit} of {offset}");
            }
        }
        let name = NOTE_NAME;
        sim.flip_bit(name, 3, 1);
        assert!(note(&sim, &damaged(5, 1)).expect("left alone"));
        assert_eq!(read(&sim).expect("read"), Note::Unreadable);
    }
}
