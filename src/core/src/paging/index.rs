//! The index of a page file: its last page, which describes all the others.
//!
//! The index is written once. A checkpoint only names it and says which pages are unchanged, so it
//! grows by a few bytes for each file, and not for each page or message.
//!
//! The content is a log entry with a [`Fact::Page`] and a [`Fact::Paged`] for each page.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use isthmus_model::Time;

use super::{Page, PageKey, PagedRun, WrittenRun};
use crate::codec::{self, DecodeError};
use crate::{Fact, LogEntry};

/// A page's place in the index of its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexSlot {
    /// Where the index is.
    pub index: PageKey,
    /// The page's number in the index.
    pub number: u32,
    /// How many pages the index describes.
    pub pages: u32,
}

/// A checkpoint's reference to an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexRef {
    /// Where the index is.
    pub key: PageKey,
    /// [`Page::as_of`] of its pages.
    pub as_of: u64,
    /// The numbers of the pages whose messages are all as they were written.
    pub unchanged: Vec<Range<u32>>,
}

/// Encodes the index of a file with these pages.
pub fn encode_index(pages: &[(Arc<Page>, Vec<WrittenRun>)]) -> Vec<u8> {
    let facts = pages.iter().flat_map(|(page, written)| {
        let positions: Vec<(u32, u32)> =
            written.iter().map(|run| ((run.first - page.first) as u32, run.len)).collect();
        let run = PagedRun::whole(Arc::clone(page), &positions);
        [Fact::Page(Arc::clone(page)), run.to_fact(page.queue)]
    });
    let mut content = Vec::new();
    codec::encode(&LogEntry { time: Time(0), facts: facts.collect() }, &mut content);
    content
}

impl IndexRef {
    pub(crate) fn add_unchanged(&mut self, number: u32) {
        match self.unchanged.last_mut() {
            Some(last) if last.end == number => last.end += 1,
            _ => self.unchanged.push(number..number + 1),
        }
    }

    /// The facts that this reference stands for, given the content of the index.
    ///
    /// # Errors
    /// If the content is not this index.
    pub fn resolve(&self, content: &Bytes) -> Result<Vec<Fact>, DecodeError> {
        let mismatch = || DecodeError { offset: 0, what: "an index of other pages" };
        let (mut facts, runs): (Vec<Fact>, Vec<Fact>) = codec::decode(content)?
            .facts
            .into_iter()
            .partition(|fact| !matches!(fact, Fact::Paged { .. }));
        let pages = facts.len() as u32;
        for (number, fact) in (0..).zip(&mut facts) {
            let Fact::Page(page) = fact else { return Err(mismatch()) };
            let page = Arc::make_mut(page);
            page.as_of = self.as_of;
            page.slot = Some(IndexSlot { index: self.key, number, pages });
        }
        for range in &self.unchanged {
            let unchanged = runs.get(range.start as usize..range.end as usize);
            facts.extend_from_slice(unchanged.ok_or_else(mismatch)?);
        }
        Ok(facts)
    }
}
