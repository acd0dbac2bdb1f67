//! Reading pages.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::{CopiedRun, PageContent, PageKey};
use crate::codec::{self, DecodeError};
use crate::stream::{ReadError, ReadPage};
use crate::{Fact, MessageRun};

/// The limits of a reader's cache, in bytes and pages. The newest page stays, however large it is.
const CACHE_MAX: (u64, usize) = (8 << 20, 256);
const LARGE_CACHE_MAX: (u64, usize) = (256 << 20, 4096);

const OUT_OF_ORDER: &str = "messages of a page out of order";

/// Reads pages and the originals of their copies. It caches those, so that the queues of a fan-out
/// share the bodies in memory again.
#[derive(Debug, Default)]
pub struct PageReader {
    cache: VecDeque<(PageKey, Arc<PageContent>)>,
    is_large: bool,
}

impl PageReader {
    /// For rewriting whole backlogs: a body that leaves the cache is written again for the next queue.
    pub(crate) fn enlarge_cache(&mut self) {
        self.is_large = true;
    }

    /// Whether its cache is empty.
    pub fn is_empty(&self) -> bool {
        self.cache.is_empty()
    }

    /// All messages of a page.
    ///
    /// # Errors
    /// If it or a page with its originals cannot be read, or is invalid.
    pub fn read<E>(
        &mut self,
        key: PageKey,
        fetch: ReadPage<'_, E>,
    ) -> Result<PageContent, ReadError<E>> {
        let (mut runs, copies) =
            decode(&fetch(key)?).map_err(|error| ReadError::Invalid(key, error.to_string()))?;
        let mut sources = BTreeMap::new();
        for copy in &copies {
            let (offset, len) = copy.source.page;
            let source = PageKey { file: key.file, offset, len };
            let originals = match sources.remove(&source) {
                Some(originals) => originals,
                None => self.originals(source, fetch)?,
            };
            let resolved = copy.resolve(|first, len| originals.slice(first, len));
            runs.extend(
                resolved
                    .ok_or_else(|| ReadError::Invalid(key, "a copy without its original".into()))?,
            );
            sources.insert(source, originals);
        }
        runs.sort_by_key(|run| run.first);
        if !runs.is_sorted_by(|a, b| a.end() <= b.first) {
            return Err(ReadError::Invalid(key, OUT_OF_ORDER.into()));
        }
        Ok(PageContent::with_sources(runs, sources.keys().map(|key| u64::from(key.len)).sum()))
    }

    fn originals<E>(
        &mut self,
        key: PageKey,
        fetch: ReadPage<'_, E>,
    ) -> Result<Arc<PageContent>, ReadError<E>> {
        if let Some((_, content)) = self.cache.iter().find(|(cached, _)| *cached == key) {
            return Ok(Arc::clone(content));
        }
        let content =
            read(&fetch(key)?).map_err(|error| ReadError::Invalid(key, error.to_string()))?;
        let (content, mut bytes) = (Arc::new(content), u64::from(key.len));
        let (bytes_max, pages_max) = if self.is_large { LARGE_CACHE_MAX } else { CACHE_MAX };
        self.cache.truncate(pages_max - 1);
        self.cache.retain(|(cached, _)| {
            bytes += u64::from(cached.len);
            bytes <= bytes_max
        });
        self.cache.push_front((key, Arc::clone(&content)));
        Ok(content)
    }
}

/// The messages of a page without its copies.
pub(crate) fn read(content: &Bytes) -> Result<PageContent, DecodeError> {
    decode(content).map(|(runs, _)| PageContent::new(runs))
}

fn decode(content: &Bytes) -> Result<(Vec<MessageRun>, Vec<CopiedRun>), DecodeError> {
    let facts = codec::decode(content)?.facts;
    let (mut runs, mut copies) = (Vec::<MessageRun>::with_capacity(facts.len()), Vec::new());
    for fact in facts {
        match fact {
            Fact::Restore { first, batch, enqueued_at, delivery_count, annotations, .. } => {
                if batch.records.is_empty() || runs.last().is_some_and(|last| last.end() > first) {
                    return Err(DecodeError { offset: 0, what: OUT_OF_ORDER });
                }
                runs.push(MessageRun {
                    first,
                    len: batch.records.len() as u32,
                    batch,
                    record: 0,
                    enqueued_at,
                    delivery_count,
                    annotations,
                    logged_at: 0,
                });
            }
            Fact::Copy(copy) => copies.push(*copy),
            _ => {
                return Err(DecodeError {
                    offset: 0,
                    what: "a page that holds more than messages",
                });
            }
        }
    }
    Ok((runs, copies))
}
