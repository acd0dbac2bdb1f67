//! openraft's log store over [`LogWriter`] and [`LogReader`].

mod damage;

use std::{
    collections::VecDeque,
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use futures_util::{Stream, stream};
use isthmus_storage::{
    Error, Log, LogEntry as StoredEntry, LogId, LogOptions, LogReader, LogWriter, Recovered,
    SharedStorage, Threads, WriterEvent, WriterOptions,
};
use openraft::{
    LogState, OptionalSend,
    async_runtime::OneshotSender,
    storage::{IOFlushed, RaftLogStorage},
    type_config::TypeConfigExt,
};
use parking_lot::Mutex;

use self::damage::DamageHook;
pub use self::damage::OnDamage;
use super::{
    RaftLogEntry, RaftLogId, RaftTypes, Vote, VoteTimer,
    convert::{
        Body, entry_from_log, id_from_log, id_to_log, index_to_log, invalid, vote_from_hard,
        vote_to_hard,
    },
    tail::{Part, SharedState, State, payload_bytes},
};

/// Options of the log store.
#[derive(Debug, Clone)]
pub struct RaftLogOptions {
    /// Layout of the log.
    pub log: LogOptions,
    /// Options of the log writer.
    pub writer: WriterOptions,
    /// How much of the end of the log is kept in memory, in bytes; 32 MiB by default. Entries that
    /// are not durable yet are always kept.
    pub memory_bytes: usize,
    /// Largest payload of one message to a follower, in bytes; 1 MiB by default. The last entry may
    /// exceed it.
    pub message_bytes: usize,
}

impl Default for RaftLogOptions {
    fn default() -> Self {
        Self {
            log: LogOptions::default(),
            writer: WriterOptions::default(),
            memory_bytes: 32 << 20,
            message_bytes: 1 << 20,
        }
    }
}

/// Why the log store could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The log or the hard state cannot be read or written.
    #[error(transparent)]
    Log(#[from] Error),
    /// The saved vote is invalid.
    #[error("invalid saved state: {0}")]
    HardState(#[source] io::Error),
    /// The operating system cannot start a thread.
    #[error("cannot start the log writer's thread: {0}")]
    Threads(#[source] io::Error),
}

/// The log store that openraft writes to. Clones share the log.
///
/// Dropping the last clone closes the log cleanly and waits for that; [`RaftLog::close`] also
/// returns the result.
#[derive(Clone, Debug)]
pub struct RaftLog {
    writer: Arc<LogWriter<Body>>,
    reader: RaftLogReader,
    pub(crate) vote_timer: VoteTimer,
}

/// The log store that openraft reads from.
///
/// It does not keep the writer alive. Completions on the writer's thread share its state, and if
/// one of them dropped the writer, that thread would wait for itself.
#[derive(Clone, Debug)]
pub struct RaftLogReader {
    file: LogReader,
    state: SharedState,
    message_bytes: usize,
    threads: Threads,
    damage: DamageHook,
}

impl RaftLog {
    /// Opens the log of a data directory, or creates one in an empty directory, and starts its
    /// writer. `on_event` is called on the writer's thread and must not block. After
    /// [`WriterEvent::Failed`] the process should abort; it is reported before openraft learns of
    /// the failure.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(
        storage: SharedStorage,
        options: RaftLogOptions,
        on_event: impl FnMut(WriterEvent) + Send + 'static,
    ) -> Result<(Self, Recovered), OpenError> {
        Self::open_behind(storage, options, None, on_event)
    }

    /// As [`RaftLog::open`], for a node that was interrupted while it installed a snapshot up to
    /// `behind`: the log continues after that entry.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_behind(
        storage: SharedStorage,
        options: RaftLogOptions,
        behind: Option<LogId>,
        on_event: impl FnMut(WriterEvent) + Send + 'static,
    ) -> Result<(Self, Recovered), OpenError> {
        let (mut log, mut recovered) = Log::open(storage, options.log)?;
        if let Some(behind) = behind {
            // Entries that are not known to be committed may conflict with the snapshot.
            if log.reader().term_of(behind.index).is_some_and(|term| term != behind.term) {
                log.truncate_from(recovered.hard_state.committed.max(recovered.purged.index) + 1)?;
            }
            log.purge_to(behind)?;
            recovered.last = log.last_log_id();
            recovered.purged = log.last_purged();
        }
        vote_from_hard(&recovered.hard_state).map_err(OpenError::HardState)?;
        let Recovered { hard_state, last, purged, .. } = recovered;
        let state = State::new(hard_state, last, purged, options.memory_bytes);
        let reader = RaftLogReader {
            file: log.reader(),
            state: Arc::new(Mutex::new(state)),
            message_bytes: options.message_bytes,
            threads: options.writer.threads.clone(),
            damage: DamageHook::default(),
        };
        let writer = LogWriter::start(log, options.writer, on_event).map_err(OpenError::Threads)?;
        Ok((Self { writer: Arc::new(writer), reader, vote_timer: VoteTimer::default() }, recovered))
    }

    /// A reader for any thread.
    #[must_use]
    pub fn reader(&self) -> RaftLogReader {
        self.reader.clone()
    }

    /// Reads the files, which contain at least all durable entries.
    #[must_use]
    pub fn file(&self) -> LogReader {
        self.reader.file.clone()
    }

    /// Closes the log if this is its last clone: executes submitted jobs and writes a seal.
    ///
    /// # Errors
    /// The error that ended the log, or that of the seal.
    pub fn close(self) -> isthmus_storage::Result<()> {
        Arc::into_inner(self.writer).map_or(Ok(()), LogWriter::shutdown)
    }

    /// Submits a job to the writer and waits until it is durable.
    async fn durable(
        &self,
        submit: impl FnOnce(&LogWriter<Body>, isthmus_storage::Completion),
    ) -> io::Result<()> {
        let (tx, rx) = RaftTypes::oneshot();
        submit(
            &self.writer,
            // The caller may be gone, for example when openraft shuts down.
            Box::new(move |result| drop(tx.send(result))),
        );
        let result = rx.await.map_err(|_| io::Error::other(Error::Stopped))?;
        result.map(drop).map_err(io::Error::other)
    }
}

impl RaftLogReader {
    /// The last entry that is durable on this node, or was purged.
    #[must_use]
    pub fn durable(&self) -> u64 {
        self.state.lock().durable
    }

    fn vote(&self) -> io::Result<Option<Vote>> {
        vote_from_hard(&self.state.lock().hard)
    }

    /// Reads the entries `from..to` (indexes of the log), as many as there are, until their
    /// payloads reach `bytes_max`; at least one if there is one. The second value is the end of the
    /// existing range.
    async fn read(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> io::Result<(Vec<RaftLogEntry>, u64)> {
        loop {
            // Memory first: entries that are no longer in memory are certainly in the file, but the
            // newest ones may not be in the file yet.
            let part = self.state.lock().read(from, to, bytes_max);
            let Part { from, to, memory_from, entries: memory } = part;
            if from >= memory_from {
                return Ok((memory, to));
            }
            let stored = match self.read_file(from, memory_from, bytes_max).await {
                // Purged meanwhile; the state has the new range.
                Err(Error::Purged { .. }) => continue,
                stored => stored.map_err(io::Error::other)?,
            };
            let mut entries =
                stored.into_iter().map(entry_from_log).collect::<io::Result<Vec<_>>>()?;
            let mut bytes = entries.iter().map(payload_bytes).sum::<usize>();
            // Adds entries from memory only without a gap. The part from the file may have ended at
            // `bytes_max`, or have been truncated since memory was read.
            if entries.len() as u64 == memory_from - from {
                for entry in memory {
                    if bytes >= bytes_max {
                        break;
                    }
                    bytes += payload_bytes(&entry);
                    entries.push(entry);
                }
            }
            return Ok((entries, to));
        }
    }

    /// Reads from the file on another thread: the disk may be slow and entries may be large, and
    /// openraft must send heartbeats meanwhile.
    async fn read_file(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> isthmus_storage::Result<Vec<StoredEntry>> {
        let file = self.file.clone();
        let read = move || file.read(from, to, bytes_max);
        if self.threads.is_simulated() {
            return read();
        }
        // The task is cancelled only when the runtime shuts down.
        tokio::task::spawn_blocking(read).await.unwrap_or(Err(Error::Stopped))
    }
}

/// Converts a range of openraft's indexes to `from..to` of the log.
fn log_range(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(&first) => index_to_log(first),
        Bound::Excluded(&before) => index_to_log(before) + 1,
        Bound::Unbounded => 1,
    };
    let to = match range.end_bound() {
        Bound::Included(&last) => index_to_log(last).saturating_add(1),
        Bound::Excluded(&behind) => index_to_log(behind),
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl openraft::RaftLogReader<RaftTypes> for RaftLogReader {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<RaftLogEntry>, io::Error> {
        let (from, to) = log_range(&range);
        let (entries, end) = self.read(from, to, usize::MAX).await?;
        let complete = entries.last().is_none_or(|e| id_to_log(&e.log_id).index + 1 == end);
        if !complete {
            return Err(io::Error::other("the log was truncated while it was read"));
        }
        Ok(entries)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<RaftLogEntry>, io::Error> {
        let (from, to) = log_range(&(start..end));
        self.read_to_send(from, to).await
    }

    /// Reads piece by piece, because a node that catches up may apply more than fits into memory.
    async fn entries_stream<R>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = Result<RaftLogEntry, io::Error>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = log_range(&range);
        let start = (self.clone(), VecDeque::new(), from);
        stream::try_unfold(start, move |(reader, mut piece, mut next)| async move {
            if piece.is_empty() && next < to {
                piece = reader.read_to_apply(next, to).await?.into();
            }
            let Some(entry): Option<RaftLogEntry> = piece.pop_front() else { return Ok(None) };
            next = id_to_log(&entry.log_id).index + 1;
            Ok(Some((entry, (reader, piece, next))))
        })
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.vote()
    }
}

impl RaftLogStorage<RaftTypes> for RaftLog {
    type LogReader = RaftLogReader;

    async fn get_log_state(&mut self) -> Result<LogState<RaftTypes>, io::Error> {
        let state = self.reader.state.lock();
        Ok(LogState {
            last_purged_log_id: id_from_log(state.purged),
            last_log_id: id_from_log(state.last),
        })
    }

    async fn get_log_reader(&mut self) -> RaftLogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let committed = self.reader.state.lock().hard.committed;
        let hard = vote_to_hard(vote, committed);
        let store = self.durable(|writer, done| writer.save_hard_state(hard, done));
        self.vote_timer.time(store).await?;
        self.reader.state.lock().hard = hard;
        Ok(())
    }

    /// Returns at once: the index is written in the header of a later record, at the latest in the
    /// seal of an idle log.
    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> Result<(), io::Error> {
        let Some(committed) = committed.map(|id| id_to_log(&id).index) else { return Ok(()) };
        {
            let mut state = self.reader.state.lock();
            state.hard.committed = state.hard.committed.max(committed);
        }
        self.writer.note_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<RaftLogId>, io::Error> {
        let index = {
            let state = self.reader.state.lock();
            // An entry may be committed by a majority without this node.
            let index = state.hard.committed.min(state.durable);
            if index <= state.purged.index {
                return Ok(id_from_log(state.purged));
            }
            index
        };
        let term = self.reader.file.term_of(index);
        let term =
            term.ok_or_else(|| invalid(format!("committed entry {index} is not in the log")))?;
        Ok(id_from_log(LogId { term, index }))
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<RaftTypes>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftLogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        let (records, last) = {
            let mut state = self.reader.state.lock();
            let records = state.append(entries)?;
            (records, state.last.index)
        };
        let state = Arc::clone(&self.reader.state);
        let done = move |result: isthmus_storage::Result<_>| {
            if result.is_ok() {
                state.lock().durable(last);
            }
            callback.io_completed(result.map(drop).map_err(io::Error::other));
        };
        self.writer.append(records, Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> Result<(), io::Error> {
        let last = last.map_or(0, |id| id_to_log(&id).index);
        if last >= self.reader.state.lock().last.index {
            return Ok(());
        }
        self.durable(|writer, done| writer.truncate_from(last + 1, done)).await?;
        // All earlier jobs are finished, so the file ends where the log ends.
        let last = self.reader.file.last_log_id();
        self.reader.state.lock().truncate(last);
        Ok(())
    }

    /// Returns at once: a durable checkpoint includes these entries, and the purge has to write and
    /// sync the state file.
    async fn purge(&mut self, id: RaftLogId) -> Result<(), io::Error> {
        let id = id_to_log(&id);
        {
            let mut state = self.reader.state.lock();
            if id.index <= state.purged.index {
                return Ok(());
            }
            state.purge(id);
        }
        // A failure ends the log, and the next append returns the error.
        self.writer.purge_to(id, Box::new(drop));
        Ok(())
    }
}
