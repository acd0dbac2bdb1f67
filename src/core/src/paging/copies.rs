//! Writes a body once per page file or checkpoint, however many queues have it (ADR 44).
//!
//! The first queue gets the original. The others refer to it, so a file stays self-contained.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use isthmus_model::{Annotations, Batch, QueueId, Sequence, Time};

use super::PageKey;
use crate::MessageRun;

/// Where an original is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source {
    /// The offset and length of its page in the same file; zero in a checkpoint.
    pub page: (u64, u32),
    /// Its queue.
    pub queue: QueueId,
    /// Its first sequence there.
    pub first: Sequence,
}

/// The state in which a copy may differ from its original.
#[derive(Clone, Debug, PartialEq)]
pub struct OwnState {
    /// When it was enqueued, in log time.
    pub enqueued_at: Time,
    /// Deliveries known to have failed.
    pub delivery_count: u32,
    /// Its annotations.
    pub annotations: Option<Arc<Annotations>>,
}

impl OwnState {
    fn of(run: &MessageRun) -> OwnState {
        let MessageRun { enqueued_at, delivery_count, .. } = *run;
        OwnState { enqueued_at, delivery_count, annotations: run.annotations.clone() }
    }
}

/// Messages of a queue, stored as a reference.
#[derive(Clone, Debug, PartialEq)]
pub struct CopiedRun {
    /// The queue.
    pub queue: QueueId,
    /// The first sequence.
    pub first: Sequence,
    /// How many messages.
    pub len: u32,
    /// The originals.
    pub source: Source,
    /// Set if it differs from theirs.
    pub own: Option<OwnState>,
}

impl CopiedRun {
    /// The messages; `None` if `find` lacks an original. It gets a sequence and a maximum length.
    pub(crate) fn resolve(
        &self,
        find: impl Fn(Sequence, u32) -> Option<MessageRun>,
    ) -> Option<Vec<MessageRun>> {
        let (mut runs, mut done) = (Vec::new(), 0);
        while done < self.len {
            let mut run = find(self.source.first + u64::from(done), self.len - done)?;
            (run.first, run.logged_at) = (self.first + u64::from(done), 0);
            if let Some(OwnState { enqueued_at, delivery_count, annotations }) = self.own.clone() {
                run = MessageRun { enqueued_at, delivery_count, annotations, ..run };
            }
            done += run.len;
            runs.push(run);
        }
        Some(runs)
    }

    fn continues_in(&self, next: &CopiedRun) -> bool {
        let len = u64::from(self.len);
        next.first == self.first + len
            && next.source == Source { first: self.source.first + len, ..self.source }
            && next.own == self.own
    }
}

/// A part of a run, as it is to be written.
pub(crate) enum Piece {
    Original(MessageRun),
    Copy(CopiedRun),
}

/// The messages whose bodies a page file or checkpoint has so far.
#[derive(Debug, Default)]
pub struct Originals {
    /// By the address of the batch and the first record.
    runs: BTreeMap<(usize, u32), Original>,
}

#[derive(Debug)]
struct Original {
    /// Keeps the address from being reused. A strong reference would keep every page in memory that
    /// a compaction reads.
    _batch: Weak<Batch>,
    record: u32,
    len: u32,
    state: OwnState,
    source: Source,
}

fn address(run: &MessageRun) -> usize {
    Arc::as_ptr(&run.batch).addr()
}

impl Originals {
    pub(crate) fn add(&mut self, page: PageKey, queue: QueueId, run: &MessageRun) {
        let source = Source { page: (page.offset, page.len), queue, first: run.first };
        let (record, len, state) = (run.record, run.len, OwnState::of(run));
        let original = Original { _batch: Arc::downgrade(&run.batch), record, len, state, source };
        self.runs.insert((address(run), record), original);
    }

    /// Appends a run to `pieces`, as copies where it has originals that `accepts` agrees to.
    pub(crate) fn split(
        &self,
        queue: QueueId,
        run: &MessageRun,
        mut accepts: impl FnMut(Source, &MessageRun) -> bool,
        pieces: &mut Vec<Piece>,
    ) {
        let (batch, end) = (address(run), run.record + run.len);
        let mut at = run.record;
        while at < end {
            let before = self.runs.range((batch, 0)..=(batch, at)).next_back();
            let known = before.map(|(_, known)| known).filter(|run| at < run.record + run.len);
            let until = match known {
                Some(original) => end.min(original.record + original.len),
                None => {
                    let next = self.runs.range((batch, at)..(batch, end)).next();
                    next.map_or(end, |((_, record), _)| *record)
                }
            };
            let part = run.part(run.first + u64::from(at - run.record), (until - at).into());
            at = until;
            let Some(original) = known.filter(|original| accepts(original.source, &part)) else {
                pieces.push(Piece::Original(part));
                continue;
            };
            let first = original.source.first + u64::from(part.record - original.record);
            let copy = CopiedRun {
                queue,
                first: part.first,
                len: part.len,
                source: Source { first, ..original.source },
                own: Some(OwnState::of(&part)).filter(|own| *own != original.state),
            };
            match pieces.last_mut() {
                Some(Piece::Copy(last)) if last.continues_in(&copy) => last.len += copy.len,
                _ => pieces.push(Piece::Copy(copy)),
            }
        }
    }
}
