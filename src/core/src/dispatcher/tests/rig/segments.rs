//! The segments of streams: writing them, and the reads that the dispatcher asks for.

use super::*;
use crate::stream::{ReadError, Segment};

fn read(pages: &HashMap<PageKey, Bytes>, key: PageKey) -> Result<Bytes, ReadError<!>> {
    pages.get(&key).cloned().ok_or(ReadError::Gone(key))
}

impl Rig {
    /// Writes a stream's segments as a round does: small ones count only once all are written.
    pub(super) fn write_segments(&mut self, id: QueueId, wanted: &PagingScope) {
        let (mut from, mut shared) = (Some(0), Vec::new());
        while let Some(plan) = from.and_then(|from| self.ledger.plan_segment(id, from, wanted)) {
            from = plan.continues_at();
            let file = 1 + self.pages.keys().map(|key| key.file).max().unwrap_or(0);
            let mut written = Vec::new();
            let mut append = |content: &[u8]| {
                let key = PageKey { file, offset: written.len() as u64, len: content.len() as u32 };
                written.push((key, Bytes::copy_from_slice(content)));
                Ok(key)
            };
            let segment = plan.write(ENCODINGS, &mut |key| read(&self.pages, key), &mut append);
            self.pages.extend(written);
            if plan.has_own_file() {
                self.ledger.add_segment(id, segment.unwrap());
            } else {
                shared.push(segment.unwrap());
            }
        }
        shared.into_iter().for_each(|segment| self.ledger.add_segment(id, segment));
    }

    /// Does the reads that are wanted. Returns how many pages they read, if there were any.
    pub(crate) fn read_streams(&mut self) -> Option<usize> {
        let (reads, mut pages) = (self.dispatcher.take_stream_reads(), 0);
        let are_any = !reads.is_empty();
        for each in reads {
            let result = each.run(&mut |key| {
                pages += 1;
                read(&self.pages, key)
            });
            self.dispatcher.stream_read(&self.ledger, result.unwrap());
        }
        are_any.then_some(pages)
    }

    /// Removes the files that the ledger does not need.
    pub(crate) fn remove_unused_files(&mut self) {
        let needed = self.ledger.page_files();
        let newest = self.pages.keys().map(|key| key.file).max();
        self.pages.retain(|key, _| needed.contains_key(&key.file) || Some(key.file) == newest);
        self.page_out(1, usize::MAX, |_, _| false);
    }

    /// Bytes of all pages.
    pub(crate) fn written_bytes(&self) -> usize {
        self.pages.values().map(Bytes::len).sum()
    }

    /// The messages that a stream has in segments.
    pub(super) fn stored_runs(&self, ledger: &Ledger, id: QueueId) -> Vec<MessageRun> {
        let Some(stream) = ledger.queue(id).and_then(|queue| queue.stream.as_ref()) else {
            return Vec::new();
        };
        let runs_of = |segment: &Segment| {
            let from = segment.first.max(stream.first).sequence;
            let runs =
                segment.read(from..u64::MAX, u64::MAX, None, &mut |key| read(&self.pages, key));
            runs.unwrap().runs.into_iter().map(move |run| run.part(from, u64::MAX))
        };
        stream.segments.iter().flat_map(runs_of).collect()
    }

    /// Replaces the ledger with that of a standby which has applied `applied` entries, has written
    /// segments after each of `rounds`, and has then received a snapshot. Returns the segments sent.
    pub(crate) fn catch_up(&mut self, rounds: &[usize], applied: usize, page_bytes: u64) -> usize {
        let leader = std::mem::take(&mut self.ledger);
        for index in 1..=applied {
            self.ledger.apply_at(index as u64, &codec::decode(&self.log[index - 1]).unwrap());
            if rounds.contains(&index) {
                let wanted =
                    PagingScope { logged_upto: u64::MAX, page_bytes, ..Default::default() };
                self.write_pages(&wanted, &|_, _| false);
            }
        }
        let mut sent = leader.clone();
        sent.omit_stored(&self.ledger.stored_ends());
        let mut received = replay(&sent, &[]);
        received.restore_stored(&self.ledger);
        received.check_streams().unwrap();
        assert_eq!(self.state(&received), self.state(&leader), "the standby differs");
        self.ledger = received;
        sent.page_files().len()
    }
}
