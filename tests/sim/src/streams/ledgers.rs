//! Looks at the streams in the ledger and on the disk of each node.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use isthmus_broker::Engine;
use isthmus_core::paging::PageKey;
use isthmus_core::stream::{ReadError, Segment};
use isthmus_core::{Ledger, MessageRun, Part, QueueLedger, codec};
use isthmus_model::stream::offset_of;
use isthmus_storage::Storage;
use isthmus_storage::pages::{PageAddress, PageFile};
use tokio::time::{sleep, timeout};

use super::history::{History, Record, Records};
use super::{CONSUMER, EVENTS, STREAMS, Streams};
use crate::disk::DiskReader;
use crate::node::{Node, VHOST};
use crate::oracle::{StreamTally, Violation};
use crate::workload::ClientContext;

const LOOK_EVERY: Duration = Duration::from_millis(50);

fn stream_of<'l>(ledger: &'l Ledger, name: &str) -> Option<&'l QueueLedger> {
    ledger.queue(ledger.topology().queue(VHOST, name).ok()?.id)
}

/// What a node has at one moment.
struct Look {
    gaps: Result<(), String>,
    /// The offset of the named consumer.
    stored: Option<u64>,
    segments: [Vec<Segment>; STREAMS.len()],
}

impl Look {
    fn of(engine: &mut Engine) -> Look {
        let ledger = engine.ledger();
        let events = stream_of(ledger, EVENTS).and_then(|queue| queue.stream.as_deref());
        let segments = |name| stream_of(ledger, name).into_iter().flat_map(QueueLedger::segments);
        Look {
            gaps: ledger.check_streams(),
            stored: events.and_then(|events| events.offsets.get(CONSUMER).copied()),
            segments: STREAMS.map(|name| segments(name).copied().collect()),
        }
    }

    fn check(&self, history: &History) -> Result<(), Violation> {
        self.gaps.clone()?;
        history.check_stored(self.stored.unwrap_or(0))
    }
}

/// Tells from consecutive looks what the nodes do with segments.
#[derive(Default)]
struct Segments {
    /// By node and stream.
    last: BTreeMap<(usize, usize), Vec<Segment>>,
    /// The node that first had each file. A file keeps its number in a snapshot.
    writers: BTreeMap<u64, usize>,
}

impl Segments {
    fn follow(&mut self, node: usize, stream: usize, now: Vec<Segment>, tally: &mut StreamTally) {
        let before = self.last.entry((node, stream)).or_default();
        for new in now.iter().filter(|new| before.iter().all(|old| old.index != new.index)) {
            let replaced = before.iter().rfind(|old| new.first < old.end && old.end <= new.end);
            *match replaced {
                _ if *self.writers.entry(new.index.file).or_insert(node) != node => &mut tally.sent,
                None => &mut tally.written,
                Some(old) if old.end == new.end && old.first <= new.first => &mut tally.moved,
                Some(_) => &mut tally.merged,
            } += 1;
        }
        *before = now;
    }
}

/// Until the run ends, checks that no node has a gap or a stored offset that is too high.
pub(super) async fn watch(streams: Streams, context: ClientContext) {
    let mut segments = Segments::default();
    while !context.stops() {
        for (number, node) in context.running.all() {
            let Ok(Some(look)) = timeout(LOOK_EVERY, node.look(Look::of)).await else { continue };
            streams.record(|history| {
                look.check(history).map_err(|what| format!("node {number}: {what}"))?;
                for (stream, now) in look.segments.into_iter().enumerate() {
                    segments.follow(number, stream, now, &mut history.tally);
                }
                Ok(())
            });
        }
        sleep(LOOK_EVERY).await;
    }
}

/// All messages of each stream, as `node` has them in its memory and on its `disk`.
pub(super) async fn contents(
    node: &Node,
    disk: DiskReader,
) -> Result<BTreeMap<&'static str, Records>, Violation> {
    // Within a turn, so that no file of the ledger is removed meanwhile.
    let read = move |engine: &mut Engine| {
        let (ledger, disk) = (engine.ledger(), disk.copy()?);
        ledger.check_streams()?;
        let each = STREAMS.into_iter().map(|name| {
            let queue = stream_of(ledger, name).ok_or_else(|| "it is missing".to_owned());
            let records = queue.and_then(|queue| records(ledger, queue, &*disk));
            Ok((name, records.map_err(|what| format!("stream '{name}': {what}"))?))
        });
        each.collect()
    };
    node.look(read).await.ok_or("it has ended")?
}

pub(super) fn records(
    ledger: &Ledger,
    queue: &QueueLedger,
    disk: &dyn Storage,
) -> Result<Records, Violation> {
    let first = queue.stream.as_deref().ok_or("it is an ordinary queue")?.first.sequence;
    let mut records = Records::new();
    let mut add = |run: &MessageRun, from: u64| {
        for sequence in run.first.max(from)..run.end() {
            let record = &run.batch.records[run.record as usize + (sequence - run.first) as usize];
            let record =
                Record::new(&run.batch, record, ledger.calendar().to_unix(run.enqueued_at))?;
            if records.insert(offset_of(sequence), record).is_some() {
                return Err(format!("it has offset {} twice", offset_of(sequence)));
            }
        }
        Ok(())
    };
    for segment in queue.segments() {
        for run in runs(segment, disk)? {
            add(&run, segment.first.sequence.max(first))?;
        }
    }
    for part in queue.runs.iter() {
        let Part::Here(run) = part else { return Err("its tail is paged out".to_owned()) };
        add(run, 0)?;
    }
    if !records.keys().copied().eq(offset_of(first)..offset_of(queue.next)) {
        return Err(format!("its offsets are {:?}", records.keys()));
    }
    Ok(records)
}

/// The runs of a segment's chunks, which must match its index.
fn runs(segment: &Segment, disk: &dyn Storage) -> Result<Vec<MessageRun>, Violation> {
    let file = PageFile::open(disk, segment.index.file).map_err(|error| error.to_string())?;
    let mut runs = Vec::new();
    let mut read = |key: PageKey| {
        let address = PageAddress { file: key.file, offset: key.offset, len: key.len };
        let content = Bytes::from(file.read(address).map_err(ReadError::Storage)?);
        if key != segment.index {
            // The verification reports a chunk that is invalid.
            runs.extend(codec::decode_chunk(&content).unwrap_or_default());
        }
        Ok(content)
    };
    segment.verify(&mut read).map_err(|error| format!("{segment:?}: {error:?}"))?;
    Ok(runs)
}
