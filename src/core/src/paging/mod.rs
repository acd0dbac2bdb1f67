//! Paging: messages that were written to disk and are no longer in memory.
//!
//! A page has messages of one queue. The ledger remembers where each of them is, its size, its priority
//! and its failed deliveries ([`Page`], [`PagedRun`]). The rest is read from the page ([`PageReader`]).
//!
//! Each node has pages of its own: no fact in the log refers to one.

mod column;
mod copies;
mod index;
mod page;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub use column::Column;
pub(crate) use copies::Piece;
pub use copies::{CopiedRun, Originals, OwnState, Source};
pub use index::{IndexRef, IndexSlot, encode_index};
pub use page::{Moved, Over, Page, PageContent, PageKey, PagedRun};
pub use read::PageReader;
#[cfg(test)]
pub(crate) use read::read;
pub use write::{Gathered, UnwrittenPage, WrittenRun};
