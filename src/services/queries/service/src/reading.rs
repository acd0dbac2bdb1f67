//! Reads the records that a job asks for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use isthmus_backoff::backoff;
use isthmus_broker::{Client, Message};
use isthmus_model::stream::{Offset, Start, StreamDescription, offset_of};
use isthmus_model::{Calendar, CommandError, QueueId, Time};
use isthmus_query_protocol::{self as protocol, Endpoint, Fetched, Read, frame};
use tokio::time::{Instant, sleep_until};

use crate::Error;
use crate::job::{Job, Run};
use crate::records::Records;
use crate::sources::Partition;
use crate::term::Term;

const WAIT_MAX: Duration = Duration::from_secs(1);
const BYTES_MAX: u64 = 8 << 20;

/// What a record counts beside its key and body.
const RECORD_BYTES: u64 = 16;

/// While it waits, a read looks for records after these pauses, which double.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Hands consecutive messages of a stream to `take`, from `from` or else the oldest, until that returns
/// false. It asks for about `bytes`, and for none beyond the end of `held`.
pub(crate) async fn browse(
    client: &Client,
    (stream, held): (&str, &StreamDescription),
    from: Offset,
    bytes: u64,
    mut take: impl FnMut(Offset, &Message) -> bool,
) -> Result<(), CommandError> {
    let average = held.bytes / (held.next - held.first).max(1) + RECORD_BYTES;
    let count = (bytes / average + 1).min(held.next.saturating_sub(from));
    let Ok(count @ 1..) = u32::try_from(count) else { return Ok(()) };
    let mut consumer = client.browse_stream(stream, Start::Offset(from), count, None).await?;
    let mut expected = None;
    loop {
        let messages = consumer.next_up_to(1_024).await?;
        for message in &messages {
            let (id, offset) = (message.delivery().queue, offset_of(message.delivery().first));
            // The stream may have been trimmed, or deleted and created again.
            let follows = id == held.id && expected.is_none_or(|next| next == offset);
            if !follows || offset >= held.next || !take(offset, message) {
                return Ok(());
            }
            expected = Some(offset + 1);
        }
        if messages.is_empty() {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

/// A partition, and where the job is in it.
struct Cursor {
    input: usize,
    partition: Partition,
    next: Offset,
    /// It is neither paused nor waiting for its parents.
    is_wanted: bool,
    waits: bool,
}

impl Cursor {
    fn has_records(&self) -> bool {
        self.is_wanted && self.next < self.partition.held.next
    }
}

impl Run {
    /// The frame that answers `read`, and whether it has records.
    pub(crate) async fn read(
        &self,
        term: &Term,
        job: &Job,
        read: &Read,
    ) -> Result<(Vec<u8>, bool), Error> {
        let deadline = Instant::now() + Duration::from_millis(read.wait_ms).min(WAIT_MAX);
        let (mut now_ms, mut calendar) = committed_ms(term).await?;
        let mut cursors = self.look(term, job, read).await?;
        if !cursors.iter().any(Cursor::has_records) {
            let has_news = wait(term, &cursors, deadline).await?;
            (now_ms, calendar) = committed_ms(term).await?;
            if let Some(cursor) = cursors.first().filter(|_| !has_news) {
                // The log may be idle, so its time is estimated. Records from before then may be in
                // flight, and the answer to any stream command waits for them.
                now_ms = term.log_time_ms(now_ms);
                self.client.describe_stream(&cursor.partition.stream).await.ok();
            }
            cursors = self.look(term, job, read).await?;
        }
        let streams = Vec::from_iter(cursors.iter().map(|cursor| cursor.partition.held.id));
        let upstream = term.upstream(&job.vhost, &streams).await?;
        if !upstream.is_empty() || self.sources.len() > 1 {
            refresh(term, &mut cursors).await?;
        }
        let now_ms = self.now_ms.fetch_max(now_ms, Ordering::Relaxed).max(now_ms);
        let now_ms = calendar.to_unix(Time::from_millis(now_ms)).as_millis();
        let mut readers = cursors.iter().filter(|cursor| cursor.has_records()).count() as u64;
        let (mut partitions, mut tails, mut used) = (Vec::new(), Vec::new(), 0);
        let bytes_max = read.bytes_max.min(BYTES_MAX);
        // Large records may exhaust the budget early, so the first partition to be read varies.
        let turn = self.reads.fetch_add(1, Ordering::Relaxed) % cursors.len().max(1);
        let mut parts: Vec<_> = cursors.iter().map(|it| Records::starting_at(it.next)).collect();
        for at in (turn..cursors.len()).chain(0..turn) {
            if cursors[at].has_records() && (used == 0 || used < bytes_max) {
                let share = bytes_max.saturating_sub(used) / readers;
                parts[at] = self.fetch(term, &cursors[at], share, read).await?;
                (used, readers) = (used + parts[at].bytes(), readers - 1);
            }
        }
        for (Cursor { input, partition, waits, .. }, part) in cursors.iter().zip(parts) {
            let Records { first, count, tail, unpacked, metadata, .. } = part;
            tails.push(tail);
            let name = match &self.sources[*input].input.source {
                Endpoint::Topic { name }
                | Endpoint::Exchange { name, .. }
                | Endpoint::Firehose { name } => name.clone(),
                _ => partition.stream.to_string(),
            };
            let (id, end, is_closed) = (partition.id(), partition.held.next, partition.is_closed());
            let input = *input;
            partitions.push(protocol::Partition {
                input,
                id,
                name,
                first,
                count,
                unpacked,
                metadata,
                end,
                is_closed,
                waits_for_parents: *waits,
                upstream: upstream.get(&partition.held.id).cloned(),
            });
        }
        tails.insert(0, frame::encode(&Fetched { partitions, now_ms }));
        Ok((tails.concat(), used > 0))
    }

    /// All partitions now, if the owner may read them.
    async fn look(&self, term: &Term, job: &Job, read: &Read) -> Result<Vec<Cursor>, Error> {
        let asked = read.partitions.iter();
        let asked: BTreeMap<_, _> =
            asked.map(|it| ((it.position.input, it.position.partition.as_str()), it)).collect();
        let (mut access, mut cursors) = (job.owner.access(term, &job.vhost).await?, Vec::new());
        for (input, source) in self.sources.iter().enumerate() {
            source.check_bound(term, &job.vhost).await?;
            let partitions = source.partitions(term, &self.client, &job.vhost).await?;
            source.permit(&mut *access, &partitions).await?;
            let mut unfinished = BTreeSet::new();
            for partition in partitions {
                let asked = asked.get(&(input, partition.id().as_str())).copied();
                let next = asked.map_or(0, |it| it.position.offset).max(partition.held.first);
                let waits = partition.parents.iter().any(|parent| unfinished.contains(parent));
                if waits || !partition.is_closed() || next < partition.held.next {
                    unfinished.insert(partition.held.id);
                }
                let is_wanted = !waits && !asked.is_some_and(|it| it.is_paused);
                cursors.push(Cursor { input, partition, next, is_wanted, waits });
            }
        }
        Ok(cursors)
    }

    /// The next records of a partition, about `bytes` of them.
    async fn fetch(
        &self,
        term: &Term,
        cursor: &Cursor,
        bytes: u64,
        read: &Read,
    ) -> Result<Records, Error> {
        let needs = read.needs.get(cursor.input).copied().unwrap_or_default();
        let mut records = Records::starting_at(cursor.next);
        let take = |offset, message: &Message| {
            records.add(&term.shared, (&self.sources[cursor.input], needs), offset, message);
            records.bytes() < bytes
        };
        let Partition { stream, held, .. } = &cursor.partition;
        match browse(&self.client, (stream, held), cursor.next, bytes, take).await {
            // The next read sees that it is gone.
            Ok(()) | Err(CommandError::NotFound(_)) => Ok(records),
            Err(error) => Err(error.into()),
        }
    }
}

/// Takes the ends of all partitions at one moment, so that a commit is seen whole or not at all.
async fn refresh(term: &Term, cursors: &mut [Cursor]) -> Result<(), CommandError> {
    let ids = Vec::from_iter(cursors.iter().map(|cursor| cursor.partition.held.id));
    let now = term.shared.broker.inspect(move |leader| {
        let end =
            |id| Some(leader.dispatcher().stream_status(leader.ledger(), id)?.description.next);
        Vec::from_iter(ids.into_iter().map(end))
    });
    for (cursor, now) in cursors.iter_mut().zip(now.await.ok_or(CommandError::NotLeader)?) {
        cursor.partition.held.next = now.unwrap_or(cursor.partition.held.next);
    }
    Ok(())
}

/// The log time of the last committed entry. Records that are committed later are not older.
async fn committed_ms(term: &Term) -> Result<(u64, Arc<Calendar>), CommandError> {
    let time = term.shared.broker.inspect(|leader| {
        (leader.ledger().time().as_millis(), Arc::clone(leader.ledger().calendar()))
    });
    time.await.inspect(|(ms, _)| _ = term.log_time_ms(*ms)).ok_or(CommandError::NotLeader)
}

/// Waits until a wanted partition has grown or is gone. Returns false at the deadline.
async fn wait(term: &Term, cursors: &[Cursor], deadline: Instant) -> Result<bool, CommandError> {
    let wanted = cursors.iter().filter(|cursor| cursor.is_wanted).map(|it| it.partition.held);
    let ends: std::sync::Arc<[(QueueId, Offset)]> = wanted.map(|it| (it.id, it.next)).collect();
    let mut polls = 0;
    while Instant::now() < deadline {
        sleep_until(deadline.min(Instant::now() + backoff(PAUSE_MIN, polls, PAUSE_MAX))).await;
        polls += 1;
        let ends = ends.clone();
        let has_changed = term.shared.broker.inspect(move |leader| {
            let end_of = |id| leader.ledger().queue(id).map(|queue| offset_of(queue.next));
            ends.iter().any(|(id, end)| end_of(*id) != Some(*end))
        });
        if has_changed.await.ok_or(CommandError::NotLeader)? {
            return Ok(true);
        }
    }
    Ok(false)
}
