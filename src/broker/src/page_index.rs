//! Writes page files with their index, and reads the index when a checkpoint is loaded.

use std::sync::Arc;

use isthmus_core::Fact;
use isthmus_core::paging::{
    IndexRef, IndexSlot, Originals, Page, PageKey, UnwrittenPage, WrittenRun, encode_index,
};
use isthmus_storage::fs::Pace;
use isthmus_storage::pages::{PageAddress, PageFile, PageOptions, PageWriter};
use isthmus_storage::{Error, SharedStorage, Storage};

/// A file with shared bodies may be this much larger, because the next one has to repeat them.
const SHARING_FILE_FACTOR: u64 = 8;

/// The pages of a file, which the ledger does not refer to yet.
type Placed = Vec<(Arc<Page>, Vec<WrittenRun>)>;

/// Writes one page file.
pub(crate) struct IndexingWriter {
    writer: PageWriter,
    placed: Placed,
    /// Set if later pages may refer to the bodies of earlier ones.
    originals: Option<Originals>,
}

impl IndexingWriter {
    pub(crate) fn create(storage: &SharedStorage, number: u64, pace: Pace) -> Result<Self, Error> {
        let writer = PageWriter::create(storage, number, PageOptions { pace })?;
        Ok(IndexingWriter { writer, placed: Placed::new(), originals: None })
    }

    /// Writes each body once from now on.
    pub(crate) fn share_bodies(&mut self) {
        self.originals.get_or_insert_default();
    }

    pub(crate) fn originals(&self) -> Option<&Originals> {
        self.originals.as_ref()
    }

    pub(crate) fn append(&mut self, mut page: UnwrittenPage) -> Result<(), Error> {
        let key = self.write(&page.content)?;
        if let Some(originals) = &mut self.originals {
            page.share(key, originals);
        }
        self.placed.push(page.stored_at(key));
        Ok(())
    }

    fn write(&mut self, content: &[u8]) -> Result<PageKey, Error> {
        let PageAddress { file, offset, len } = self.writer.append(content)?;
        Ok(PageKey { file, offset, len })
    }

    /// Whether to begin another file, given the usual size.
    pub(crate) fn is_full(&self, file_bytes: u64) -> bool {
        let factor = if self.originals.is_some() { SHARING_FILE_FACTOR } else { 1 };
        self.writer.bytes() >= file_bytes.saturating_mul(factor)
    }

    /// Makes the file durable. Its pages come from a ledger that had applied no entry after `applied`.
    pub(crate) fn finish(mut self, applied: u64) -> Result<(Arc<PageFile>, Placed), Error> {
        let index = self.write(&encode_index(&self.placed))?;
        let pages = self.placed.len() as u32;
        for (number, (page, _)) in (0..).zip(&mut self.placed) {
            let page = Arc::make_mut(page);
            page.as_of = applied;
            page.slot = Some(IndexSlot { index, number, pages });
        }
        Ok((self.writer.finish()?, self.placed))
    }
}

/// Reads the facts that a checkpoint's reference stands for.
pub(crate) fn resolve(storage: &dyn Storage, index: &IndexRef) -> Result<Vec<Fact>, Error> {
    let PageKey { file, offset, len } = index.key;
    let opened = PageFile::open(storage, file)?;
    let content = opened.read(PageAddress { file, offset, len })?;
    index.resolve(&content.into()).map_err(|error| Error::Corrupt {
        file: opened.name().to_owned(),
        offset,
        reason: format!("the index does not match the checkpoint: {error}"),
    })
}
