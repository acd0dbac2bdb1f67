//! `stream replay`: reads streams from their first offset, and verifies them.

use std::sync::Arc;
use std::time::Duration;

use super::{Progress, RUN_ID, StreamOutcome, Streams, refusal};
use crate::payload::{self, Checked};
use crate::wire::stream::{self, Chunk, Frame};
use crate::wire::{Fault, Link};

/// The options of `stream replay`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplayPlan {
    /// How many messages all connections together must receive.
    pub(crate) messages: Option<u64>,
    pub(crate) duration: Option<Duration>,
    /// A connection ends if nothing arrives for this time.
    pub(crate) drain: Duration,
    /// Chunks in flight for each subscription.
    pub(crate) credit: u16,
    /// Whether the checksums of bodies are verified.
    pub(crate) check: bool,
    pub(crate) allow_gaps: bool,
}

/// What a replay has found wrong.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Defects {
    /// Chunks that do not begin where the previous one ended.
    pub(crate) offset_gaps: u64,
    /// Messages that a producer's sequence numbers skip.
    pub(crate) missing: u64,
    /// Messages with a sequence number that has been passed.
    pub(crate) out_of_order: u64,
    pub(crate) corrupt: u64,
}

/// How far a subscription has come.
#[derive(Debug, Default)]
struct Cursor {
    next_offset: Option<u64>,
    /// Whether retention has removed messages, so that sequence numbers may begin anywhere.
    is_trimmed: bool,
    /// The next sequence number of each producer.
    sequences: Vec<Option<u64>>,
}

impl Cursor {
    /// Verifies the next chunk, and returns the bytes of its bodies.
    fn verify(
        &mut self,
        mut chunk: Chunk<'_>,
        check: bool,
        defects: &mut Defects,
    ) -> Result<u64, Fault> {
        match self.next_offset.replace(chunk.first_offset.saturating_add(chunk.count.into())) {
            None => self.is_trimmed = chunk.first_offset > 0,
            Some(expected) => defects.offset_gaps += u64::from(expected != chunk.first_offset),
        }
        let mut bytes = 0;
        for _ in 0..chunk.count {
            let body = stream::body_of(chunk.next_message()?).unwrap_or_default();
            bytes += body.len() as u64;
            let Checked::Ok(header) = payload::check(RUN_ID, body, check) else {
                defects.corrupt += 1;
                continue;
            };
            let (producer, sequence) = (usize::from(header.producer), header.sequence);
            if producer >= self.sequences.len() {
                self.sequences.resize(producer + 1, None);
            }
            let first = if self.is_trimmed { sequence } else { 0 };
            let next = self.sequences[producer].get_or_insert(first);
            // Each `stream write` begins at 0 again.
            if sequence < *next && sequence > 0 {
                defects.out_of_order += 1;
            } else {
                defects.missing += sequence.saturating_sub(*next);
                *next = sequence + 1;
            }
        }
        Ok(bytes)
    }
}

/// Replays the streams.
pub(crate) async fn replay(streams: &Streams, plan: ReplayPlan) -> Result<StreamOutcome, String> {
    let dialer = streams.dialer()?;
    let mut readers = Vec::with_capacity(streams.connections);
    for number in 0..streams.connections {
        let login = stream::login(&dialer, &streams.access).await;
        readers.push((login.map_err(|fault| fault.to_string())?.0, streams.names_of(number)));
    }
    let work = |(link, names), progress| read(plan, link, names, progress);
    let mut outcome = streams.measure(readers, plan.duration, work).await?;
    let Defects { offset_gaps, missing, out_of_order, corrupt } = outcome.defects;
    let (received, expected) = (outcome.messages, plan.messages.unwrap_or(outcome.messages));
    let failures = [
        (if plan.allow_gaps { 0 } else { offset_gaps }, "gaps in the offsets"),
        (missing.max(expected.saturating_sub(received)), "messages missing"),
        (received.saturating_sub(expected), "messages more than expected"),
        (out_of_order, "messages repeated or out of order"),
        (corrupt, "messages corrupt"),
    ];
    let failed = failures.iter().filter(|(count, _)| *count > 0);
    outcome.failures.extend(failed.map(|(count, what)| format!("{count} {what}")));
    Ok(outcome)
}

/// Subscribes to the streams of one connection, and reads them.
async fn read(
    plan: ReplayPlan,
    mut link: Link,
    names: Vec<String>,
    progress: Arc<Progress>,
) -> Result<Link, Fault> {
    let mut cursors: Vec<Cursor> = names.iter().map(|_| Cursor::default()).collect();
    let mut out = Vec::new();
    for (id, name) in names.iter().enumerate() {
        stream::subscribe(&mut out, id as u8, name, plan.credit);
    }
    let mut stopped = std::pin::pin!(progress.stopped());
    loop {
        if !out.is_empty() {
            link.send(&out).await?;
            out.clear();
        }
        tokio::select! {
            biased;
            () = &mut stopped => break,
            read = link.input.read() => read?,
            () = tokio::time::sleep(plan.drain) => break,
        }
        while let Some((frame, used)) = stream::decode(link.input.bytes())? {
            match frame {
                Frame::Response { correlation, code } if code != stream::OK => {
                    return Err(refusal(&names, correlation, code));
                }
                Frame::Deliver { subscription, chunk } => {
                    let unknown = || Fault::Protocol("an unknown subscription".to_owned());
                    let cursor = cursors.get_mut(usize::from(subscription)).ok_or_else(unknown)?;
                    let (count, mut defects) = (chunk.count, Defects::default());
                    let bytes = cursor.verify(chunk, plan.check, &mut defects)?;
                    progress.defects.lock().add(defects);
                    let total = progress.add(count.into(), bytes);
                    if plan.messages.is_some_and(|expected| total >= expected) {
                        progress.finish();
                    }
                    stream::credit(&mut out, subscription);
                }
                _ => {}
            }
            link.input.consume(used);
        }
    }
    Ok(link)
}

impl Defects {
    fn add(&mut self, other: Defects) {
        self.offset_gaps += other.offset_gaps;
        self.missing += other.missing;
        self.out_of_order += other.out_of_order;
        self.corrupt += other.corrupt;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::Bodies;
    use crate::plan::Sizes;
    use crate::wire::stream::tests::deliver;

    /// The defects of chunks, each given by its first offset and the sequence numbers in it.
    fn defects(run_id: u32, chunks: &[(u64, &[u64])]) -> Defects {
        let bodies = Bodies::new(run_id, &Sizes::parse("16-200").expect("sizes"));
        let (mut cursor, mut defects) = (Cursor::default(), Defects::default());
        for (first_offset, sequences) in chunks {
            let body = |sequence: &u64| {
                let mut body = Vec::new();
                bodies.body(1, *sequence, 0).write(&mut body);
                body
            };
            let input = deliver(*first_offset, &sequences.iter().map(body).collect::<Vec<_>>());
            let Ok(Some((Frame::Deliver { chunk, .. }, _))) = stream::decode(&input) else {
                panic!("not a delivery");
            };
            cursor.verify(chunk, true, &mut defects).expect("a whole chunk");
        }
        defects
    }

    #[test]
    fn a_stream_may_be_trimmed_and_written_again() {
        assert_eq!(defects(RUN_ID, &[(7, &[7, 8]), (9, &[9, 0, 1])]), Defects::default());
    }

    #[test]
    fn each_defect_is_counted() {
        let none = Defects::default();
        assert_eq!(defects(RUN_ID, &[(0, &[0]), (2, &[1])]), Defects { offset_gaps: 1, ..none });
        assert_eq!(defects(RUN_ID, &[(0, &[1, 4])]), Defects { missing: 3, ..none });
        assert_eq!(defects(RUN_ID, &[(0, &[0, 1, 1, 2])]), Defects { out_of_order: 1, ..none });
        assert_eq!(defects(RUN_ID + 1, &[(0, &[0])]), Defects { corrupt: 1, ..none });
    }
}
