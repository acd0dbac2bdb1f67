//! Reading pages: the files that are open, and the thread that reads what the engine asks for.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use isthmus_core::paging::{PageContent, PageKey, PageReader};
use isthmus_core::stream::ReadError;
use isthmus_storage::pages::{self, PageAddress, PageFile};
use isthmus_storage::threads::{Receiver, Threads};
use isthmus_storage::{Error, SharedStorage};
use parking_lot::Mutex;

use crate::broker::OnFailure;
use crate::driver::Driver;
use crate::engine::{Engine, Input};

/// Page files by their numbers.
#[derive(Debug, Default)]
pub(crate) struct Pager {
    files: Mutex<HashMap<u64, Arc<PageFile>>>,
    /// Until a checkpoint has this log entry, an interrupted snapshot transfer may be resumed.
    received_until: Mutex<Option<u64>>,
}

impl Pager {
    /// Opens every file that is needed.
    ///
    /// # Errors
    /// If one is missing, damaged or not whole.
    pub(crate) fn open(
        storage: &SharedStorage,
        needed: impl IntoIterator<Item = u64>,
    ) -> Result<Pager, Error> {
        let pager = Pager::default();
        for number in needed {
            pager.add(PageFile::open(&**storage, number)?);
        }
        Ok(pager)
    }

    /// Verifies every page of the first files, as many as have `bytes` together; returns which.
    ///
    /// # Errors
    /// If a page is damaged, with file and offset, and what the operating system says.
    pub(crate) fn verify(&self, bytes: u64) -> Result<BTreeSet<u64>, Error> {
        let mut files: Vec<_> = self.files.lock().values().cloned().collect();
        files.sort_by_key(|file| file.number());
        let mut left = bytes;
        let mut verified = BTreeSet::new();
        for file in files {
            let Some(rest) = left.checked_sub(file.bytes()) else { break };
            left = rest;
            file.verify()?;
            verified.insert(file.number());
        }
        Ok(verified)
    }

    /// A file was written.
    pub(crate) fn add(&self, file: Arc<PageFile>) {
        self.files.lock().insert(file.number(), file);
    }

    /// Forgets all files but `needed`.
    pub(crate) fn keep(&self, needed: &BTreeSet<u64>) {
        self.files.lock().retain(|number, _| needed.contains(number));
    }

    /// Those of the files that are among `numbers`, by number.
    pub(crate) fn files(&self, numbers: impl IntoIterator<Item = u64>) -> Vec<Arc<PageFile>> {
        let files = self.files.lock();
        numbers.into_iter().filter_map(|number| files.get(&number).cloned()).collect()
    }

    /// Whether a checkpoint could free no page file.
    pub(crate) fn is_empty(&self) -> bool {
        self.files.lock().is_empty() && self.received_until.lock().is_none()
    }

    /// Keeps files from other nodes on disk, even if unused, until a checkpoint reaches `index`.
    pub(crate) fn keep_received_until(&self, index: u64) {
        *self.received_until.lock() = Some(index);
    }

    /// Whether they are still kept after a checkpoint at `index`.
    pub(crate) fn keeps_received_at(&self, index: u64) -> bool {
        let mut until = self.received_until.lock();
        *until = until.filter(|until| index < *until);
        until.is_some()
    }

    /// The numbers of the files, and the bytes of content in each.
    pub(crate) fn sizes(&self) -> HashMap<u64, u64> {
        self.files.lock().iter().map(|(number, file)| (*number, file.content_bytes())).collect()
    }

    /// Reads a page; `None` if its file is not needed any more.
    ///
    /// # Errors
    /// If it is damaged, with file and offset, and what the operating system says.
    pub(crate) fn read(
        &self,
        reader: &mut PageReader,
        key: PageKey,
    ) -> Result<Option<PageContent>, Error> {
        match reader.read(key, &mut |key| self.content(key)) {
            Ok(content) => Ok(Some(content)),
            Err(ReadError::Gone(_)) => Ok(None),
            Err(error) => Err(read_failure(error)),
        }
    }

    /// Reads a page without decoding it.
    pub(crate) fn content(&self, key: PageKey) -> Result<Bytes, ReadError<Error>> {
        let file = self.files.lock().get(&key.file).cloned();
        let address = PageAddress { file: key.file, offset: key.offset, len: key.len };
        let content = file.ok_or(ReadError::Gone(key))?.read(address);
        content.map(Bytes::from).map_err(ReadError::Storage)
    }

    /// Starts the thread that reads what is asked for. It ends when nobody can ask any more.
    ///
    /// # Errors
    /// If no thread can be started.
    pub(crate) fn serve(
        self: &Arc<Self>,
        threads: &Threads,
        asked: Receiver<PageKey>,
        driver: Weak<dyn Driver>,
        on_failure: Arc<OnFailure>,
    ) -> std::io::Result<()> {
        let pager = Arc::clone(self);
        let serve = move || {
            let mut reader = PageReader::default();
            while let Some(key) = next_request(&asked, &mut reader) {
                let read =
                    pager.read(&mut reader, key).map(|page| page.map(PageContent::compacted));
                let Some(driver) = driver.upgrade() else { return };
                let answer: Box<dyn FnOnce(&mut Engine) + Send> = match read {
                    Ok(Some(content)) => Box::new(move |engine| engine.page_read(key, content)),
                    // Since it was asked for, its messages have gone, or into another page.
                    Ok(None) => Box::new(move |engine| engine.page_gone(key)),
                    // What cannot be read cannot be delivered, nor passed over.
                    Err(error) => {
                        let on_failure = Arc::clone(&on_failure);
                        Box::new(move |engine| on_failure.handle(engine, error))
                    }
                };
                driver.submit(Input::Inspect(answer));
            }
        };
        threads.spawn("pages", || crate::abort_on_panic(serve)).map(drop)
    }
}

/// Waits for a request, and frees the reader's cache if none comes soon.
fn next_request(asked: &Receiver<PageKey>, reader: &mut PageReader) -> Option<PageKey> {
    if !reader.is_empty()
        && let Ok(key) = asked.recv_timeout(Duration::from_secs(1))
    {
        return Some(key);
    }
    *reader = PageReader::default();
    asked.recv().ok()
}

/// The error for a segment that the ledger needs and that cannot be read.
pub(crate) fn read_failure(error: ReadError<Error>) -> Error {
    let (key, reason) = match error {
        ReadError::Storage(error) => return error,
        ReadError::Gone(key) => (key, "the file of a stream's segment is missing".to_owned()),
        ReadError::Invalid(key, what) => (key, format!("the page is invalid: {what}")),
    };
    Error::Corrupt { file: pages::file_name(key.file), offset: key.offset, reason }
}
