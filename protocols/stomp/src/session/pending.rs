//! Frames that are not done yet, and the receipts that the client has asked for (1.2, "RECEIPT").
//!
//! Receipts are sent in the order of the frames: each means that everything before is done as well,
//! though the specification promises less.

use std::collections::{HashMap, VecDeque};

use isthmus_model::{ConsumerId, Token};

/// A frame's place among all of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameNumber(u64);

/// What follows from the answer to a command, beside the receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Nothing.
    Done,
    /// The broker has stopped a consumer.
    Detached(ConsumerId),
    /// Whether the queue of a SEND exists.
    TargetLookup,
    /// Whether the queue of a SUBSCRIBE exists.
    SourceLookup,
    /// The queue that a SEND waits for is there.
    Declared,
    /// The queue that a SUBSCRIBE waits for is there, and bound.
    Ready,
    /// The same for the queue of a virtual topic, whose user may have no right to bind it: somebody
    /// else may have done so.
    Bound,
    /// Whether a wildcard in a queue's name selects virtual topics.
    VirtualTopics(ConsumerId),
    /// It does not, and a queue with that literal name is looked up.
    Pattern(ConsumerId),
    /// There is none either, and the queues that match the wildcard are searched for.
    Search(ConsumerId),
    /// A consumer attaches to one of them.
    Match(ConsumerId),
}

/// A receipt that a client asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Receipt {
    /// The first record of the frame, in the batch of its run; 0 for a frame that publishes none.
    pub(super) first: u32,
    /// The last one; the highest number for a frame that publishes none, which fails as a whole.
    pub(super) last: u32,
    pub(super) id: String,
}

/// Frames in the order in which they came.
#[derive(Debug, Default)]
pub(super) struct Pending {
    entries: VecDeque<Entry>,
    /// The number of the first entry.
    first: u64,
    tokens: HashMap<Token, (FrameNumber, Purpose)>,
}

#[derive(Debug, Default)]
struct Entry {
    receipts: Vec<Receipt>,
    /// The last record of the run; the highest number for a frame that publishes none.
    last: u32,
    /// The receipt of a later frame that depends on this one, to be named in the error if this one
    /// fails.
    in_case: Option<String>,
    /// Commands that are not answered.
    left: u32,
}

impl Pending {
    /// Frames that wait.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Adds a frame, or a run of them up to the record `last`, with the receipts asked for.
    pub(super) fn add(&mut self, receipts: Vec<Receipt>, last: u32) -> FrameNumber {
        self.push(Entry { receipts, last, ..Entry::default() })
    }

    /// Adds a request on which a frame depends that has not been taken yet. `receipt` is that
    /// frame's.
    pub(super) fn add_before(&mut self, receipt: Option<String>) -> FrameNumber {
        self.push(Entry { in_case: receipt, ..Entry::default() })
    }

    fn push(&mut self, entry: Entry) -> FrameNumber {
        self.entries.push_back(entry);
        FrameNumber(self.first + self.entries.len() as u64 - 1)
    }

    fn entry(&mut self, FrameNumber(number): FrameNumber) -> Option<&mut Entry> {
        let at = number.checked_sub(self.first)?;
        self.entries.get_mut(usize::try_from(at).ok()?)
    }

    /// Notes that the frame waits for the answer to `token`.
    pub(super) fn wait(&mut self, frame: FrameNumber, token: Token, purpose: Purpose) {
        if let Some(entry) = self.entry(frame) {
            entry.left += 1;
        }
        self.tokens.insert(token, (frame, purpose));
    }

    /// The frame that waits for `token`, which is answered now.
    pub(super) fn answered(&mut self, token: Token) -> Option<(FrameNumber, Purpose)> {
        let (frame, purpose) = self.tokens.remove(&token)?;
        if let Some(entry) = self.entry(frame) {
            entry.left = entry.left.saturating_sub(1);
        }
        Some((frame, purpose))
    }

    /// The receipts of a frame before the one of `record`, and that one, if they were asked for. If
    /// it is not known which record failed (`None`), no receipt is named: the client could send
    /// messages again that were taken.
    pub(super) fn receipts_up_to(
        &mut self,
        frame: FrameNumber,
        record: Option<u32>,
    ) -> (Vec<String>, Option<String>) {
        let Some(entry) = self.entry(frame).map(std::mem::take) else { return (Vec::new(), None) };
        let Some(record) = record else {
            let is_all = |receipt: &Receipt| (receipt.first, receipt.last) == (0, entry.last);
            let own = entry.receipts.into_iter().find(is_all).map(|receipt| receipt.id);
            return (Vec::new(), own.or(entry.in_case));
        };
        let mut receipts = entry.receipts.into_iter().peekable();
        let mut before = Vec::new();
        while let Some(Receipt { id, .. }) = receipts.next_if(|receipt| receipt.last < record) {
            before.push(id);
        }
        let own = receipts.next().filter(|r| r.first <= record).map(|r| r.id);
        (before, own.or(entry.in_case))
    }

    /// Whether no frame before this one waits.
    pub(super) fn is_first(&self, FrameNumber(number): FrameNumber) -> bool {
        number == self.first
    }

    /// The receipts of the frames at the front that are done.
    pub(super) fn ready(&mut self) -> Vec<String> {
        let mut ready = Vec::new();
        while self.entries.front().is_some_and(|entry| entry.left == 0) {
            let receipts = self.entries.pop_front().map(|entry| entry.receipts);
            ready.extend(receipts.unwrap_or_default().into_iter().map(|receipt| receipt.id));
            self.first += 1;
        }
        ready
    }
}
