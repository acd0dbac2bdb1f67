//! Which key covers how much of a directory. It reads only headers, and needs no key.

use std::{collections::BTreeMap, io, sync::Arc};

use super::{KeyId, StoredKeys};
use crate::{
    checkpoint,
    error::{Error, Result},
    fs::Storage,
    log::{self, SegmentHeader},
    pages::{self, PageFile},
};

/// A number of files and their size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Coverage {
    /// How many files.
    pub files: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

/// The log segments, page files and checkpoints of a directory, by key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Usage {
    /// The files that are not encrypted.
    pub plain: Coverage,
    /// The files of each data key.
    pub keys: BTreeMap<KeyId, Coverage>,
    /// The key of each segment and the last entry before it, oldest first.
    segments: Vec<(Option<KeyId>, u64)>,
    checkpoints: Vec<Option<KeyId>>,
    page_files: Vec<(u64, Option<KeyId>)>,
    /// The name of one file of each key.
    examples: BTreeMap<KeyId, String>,
}

impl Usage {
    /// The files that are outdated if new files use `active`.
    #[must_use]
    pub fn outside(&self, active: Option<KeyId>) -> Coverage {
        let all =
            self.keys.iter().map(|(id, files)| (Some(*id), files)).chain([(None, &self.plain)]);
        all.filter(|(key, _)| *key != active).fold(Coverage::default(), |sum, (_, more)| Coverage {
            files: sum.files + more.files,
            bytes: sum.bytes + more.bytes,
        })
    }

    /// The numbers of the outdated page files.
    #[must_use]
    pub fn outdated_page_files(&self, active: Option<KeyId>) -> Vec<u64> {
        self.page_files
            .iter()
            .filter(|(_, key)| *key != active)
            .map(|(number, _)| *number)
            .collect()
    }

    /// The entry up to which the log must be purged, after a new checkpoint, so that no outdated
    /// segment or checkpoint remains. `None` if there is none, or the log still writes to one.
    #[must_use]
    pub fn purge_needed(&self, active: Option<KeyId>) -> Option<u64> {
        match self.segments.iter().rposition(|(key, _)| *key != active) {
            Some(last) => self.segments[last + 1..].iter().map(|(_, before)| *before).min(),
            None => self.checkpoints.iter().any(|key| *key != active).then_some(0),
        }
    }

    /// Fails if a file needs a key that `stored` lacks.
    pub(super) fn check_covered_by(&self, stored: &StoredKeys) -> Result<()> {
        let is_missing = |id: &KeyId| stored.keys.iter().all(|key| key.id != *id);
        match self.examples.iter().find(|(id, _)| is_missing(id)) {
            Some((key, file)) => Err(Error::UnknownKey { file: file.clone(), key: *key }),
            None => Ok(()),
        }
    }

    /// Counts a file; returns its key.
    fn add(&mut self, name: &str, key: Option<KeyId>, bytes: u64) -> Option<KeyId> {
        if let Some(id) = key {
            self.examples.entry(id).or_insert_with(|| name.to_owned());
        }
        let coverage = key.map_or(&mut self.plain, |id| self.keys.entry(id).or_default());
        coverage.files += 1;
        coverage.bytes += bytes;
        key
    }

    fn add_file(&mut self, storage: &dyn Storage, name: &str, opened: Opened<'_>) -> Result<()> {
        let open = || {
            let file = storage.open(name).map_err(|e| Error::io("open", name, e))?;
            let size = file.size().map_err(|e| Error::io("measure", name, e))?;
            Ok::<_, Error>((file, size))
        };
        if let Some(number) = pages::parse_file_name(name) {
            let (key, bytes) = match opened(number) {
                Some(file) => (file.key(), file.bytes()),
                None => pages::key_and_size(storage, number)?,
            };
            let key = self.add(name, key, bytes);
            self.page_files.push((number, key));
        } else if log::parse_segment_name(name).is_some() {
            let (file, size) = open()?;
            let header = SegmentHeader::read(&*file, name)?;
            let key = self.add(name, header.key(), size);
            self.segments.push((key, header.previous_index));
        } else if checkpoint::parse_name(name).is_some() {
            let (file, size) = open()?;
            let key = self.add(name, checkpoint::key_of(&*file, name)?, size);
            self.checkpoints.push(key);
        }
        Ok(())
    }
}

/// Finds a page file that is open already.
type Opened<'a> = &'a dyn Fn(u64) -> Option<Arc<PageFile>>;

/// Counts the files of a directory, which may be in use. It skips files whose key cannot be read
/// because they are unfinished or damaged. Page files that `opened` has are not read again.
///
/// # Errors
/// Errors of the operating system, and [`Error::UnknownVersion`].
pub fn usage(storage: &dyn Storage, opened: Opened<'_>) -> Result<Usage> {
    let mut usage = Usage::default();
    for name in storage.list().map_err(|e| Error::io("list", &storage.location(), e))? {
        match usage.add_file(storage, &name, opened) {
            Err(Error::Corrupt { .. }) => {}
            Err(Error::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {}
            result => result?,
        }
    }
    Ok(usage)
}
