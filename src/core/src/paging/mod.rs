//! Paging: messages that were written to disk and are no longer in memory.
//!
//! A page has messages of one queue. The ledger remembers where each of them is, its size, its priority
//! and its failed deliveries ([`Page`], [`PagedRun`]). The rest is read from the page ([`read`]).
//!
//! Each node has pages of its own: no fact in the log refers to one.

mod column;
mod index;
mod page;
#[cfg(test)]
mod tests;
mod write;

pub use column::Column;
pub use index::{IndexRef, IndexSlot, encode_index};
pub use page::{Moved, Over, Page, PageContent, PageKey, PagedRun};
pub use write::{Gathered, UnwrittenPage, WrittenRun, read};
