//! Allocates unique numbers for page files.

use std::ops::Range;

use isthmus_cluster::member::MemberId;
use isthmus_storage::{Error, SharedStorage, small};
use parking_lot::Mutex;

/// Page files that a member can number: more than it writes in a lifetime.
const FILE_BITS: u32 = 24;

/// How many numbers are reserved at a time.
const RESERVED_AT_ONCE: u64 = 256;

/// Says from where on numbers are not reserved (u64, little-endian).
const NAME: &str = "page-numbers";

/// Gives each page file of a member a number that none of its files ever had.
///
/// A file that was sent to another node keeps its number there and may outlast the one here, so
/// numbers are reserved durably before they are given. For the same reason each member numbers its
/// own, and each of its lives.
pub(crate) struct PageNumbers {
    storage: SharedStorage,
    /// All numbers of this member.
    own: Range<u64>,
    /// Those that are reserved and not given.
    left: Mutex<Range<u64>>,
}

impl PageNumbers {
    /// The numbers of `member`; `files` are the page files that are there.
    ///
    /// # Errors
    /// What the operating system says.
    pub(crate) fn open(
        storage: &SharedStorage,
        member: MemberId,
        files: &[u64],
    ) -> Result<PageNumbers, Error> {
        let own = first_of(member)..first_of(member) + (1 << FILE_BITS);
        let last = files.iter().filter(|file| own.contains(file)).max();
        let seen = last.map_or(own.start + 1, |last| last + 1);
        let reserved = match small::read(&**storage, NAME) {
            Ok(note) => note.and_then(|note| Some(u64::from_le_bytes(note.try_into().ok()?))),
            // Far beyond all that can have been given.
            Err(Error::Corrupt { .. }) => Some(seen + (own.end - seen) / 2),
            Err(error) => return Err(error),
        };
        let next = reserved.filter(|at| own.contains(at)).map_or(seen, |at| at.max(seen));
        Ok(PageNumbers {
            storage: SharedStorage::clone(storage),
            own,
            left: Mutex::new(next..next),
        })
    }

    /// Whether this member wrote the file, rather than received it.
    pub(crate) fn is_own(&self, file: u64) -> bool {
        self.own.contains(&file)
    }

    /// A number that no file ever had. Blocks.
    ///
    /// # Errors
    /// What the operating system says; none is given then.
    pub(crate) fn take(&self) -> Result<u64, Error> {
        let mut left = self.left.lock();
        if left.is_empty() {
            let end = left.end + RESERVED_AT_ONCE;
            small::write(&*self.storage, NAME, &end.to_le_bytes())?;
            left.end = end;
        }
        let number = left.start;
        left.start += 1;
        Ok(number)
    }
}

/// Before the first number of the page files that a member writes. A node that is alone has the
/// lowest numbers.
pub(crate) fn first_of(member: MemberId) -> u64 {
    // The low 24 bits: lives of one node that are so many apart have no files in common.
    let life = member.incarnation() & 0xff_ffff;
    (life << 16 | u64::from(member.node())) << FILE_BITS
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use isthmus_storage::SimStorage;

    use super::*;

    #[test]
    fn page_file_numbers_are_never_reused() {
        let disk = SimStorage::new(1);
        let storage: SharedStorage = Arc::new(disk.clone());
        let member = MemberId::new(2, 3).expect("a valid incarnation");
        let open = |files: &[u64]| PageNumbers::open(&storage, member, files).expect("opens");
        let numbers = open(&[]);
        let mut last =
            (0..300).map(|_| numbers.take().expect("a number")).last().expect("300 of them");
        assert_eq!(last, first_of(member) + 300);
        for _ in 0..3 {
            let next = open(&[]).take().expect("a number");
            assert!(next > last);
            last = next;
        }
        // What was written before there were notes, and other members' files.
        let other = first_of(MemberId::new(7, 0).expect("no life")) + 5;
        assert_eq!(open(&[last + 1000, other]).take().expect("a number"), last + 1001);
        let file = storage.open(NAME).expect("is there");
        file.write_at(&[0xff], 9).expect("written");
        assert!(open(&[]).take().expect("a number") > last + 1001 + RESERVED_AT_ONCE);
    }
}
