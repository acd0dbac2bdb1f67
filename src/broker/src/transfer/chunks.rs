//! Connects the blocking reads and writes of a snapshot to the chunks of its connection.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes, BytesMut};
use isthmus_cluster::raft::{Chunk, Chunks};
use isthmus_storage::threads::{Receiver, Threads};
use tokio::sync::mpsc;

/// Bytes of a chunk, about.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// Chunks that wait to be sent.
const CHUNKS_MAX: usize = 4;

/// Gathers what is written into chunks. It waits for room as threads wait, real or simulated; a
/// task hands the chunks on.
pub(super) struct ChunkWriter {
    sender: mpsc::UnboundedSender<io::Result<Chunk>>,
    /// One for each chunk there is room for; disconnected if nobody takes any more.
    room: Receiver<()>,
    buffer: BytesMut,
}

impl ChunkWriter {
    pub(super) fn start(threads: &Threads) -> (ChunkWriter, Chunks) {
        let (to, chunks) = mpsc::channel(1);
        let (sender, mut from) = mpsc::unbounded_channel();
        let (give, room) = threads.channel();
        (0..CHUNKS_MAX).for_each(|_| give.send(()).unwrap_or_default());
        isthmus_tasks::reported("snapshot", async move {
            while let Some(chunk) = from.recv().await {
                if to.send(chunk).await.is_err() {
                    return;
                }
                // Nobody waits for room behind the last: what is still here goes on all the same.
                give.send(()).ok();
            }
        })
        .spawn();
        (ChunkWriter { sender, room, buffer: BytesMut::new() }, chunks)
    }

    pub(super) fn put(&self, chunk: io::Result<Chunk>) -> io::Result<()> {
        let room = self.room.recv().is_ok();
        let sent = room && self.sender.send(chunk).is_ok();
        if sent { Ok(()) } else { Err(io::Error::other("the other node stopped receiving")) }
    }

    pub(super) fn end(&mut self) -> io::Result<()> {
        self.flush()?;
        self.put(Ok(Chunk::End))
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let chunk = self.buffer.split().freeze();
        if chunk.is_empty() { Ok(()) } else { self.put(Ok(Chunk::Data(chunk))) }
    }
}

/// Reads what is in chunks. It waits for them as threads wait, real or simulated; a task hands them
/// on.
pub(crate) struct ChunkReader {
    chunks: Receiver<io::Result<Chunk>>,
    /// Asks for another one.
    wanted: mpsc::UnboundedSender<()>,
    rest: Bytes,
    ended: bool,
}

impl ChunkReader {
    /// Reads chunks that have all arrived.
    #[cfg(test)]
    pub(super) fn of(arrived: &[Chunk]) -> ChunkReader {
        let (sender, chunks) = Threads::real().channel();
        arrived.iter().for_each(|chunk| drop(sender.send(Ok(chunk.clone()))));
        ChunkReader {
            chunks,
            wanted: mpsc::unbounded_channel().0,
            rest: Bytes::new(),
            ended: false,
        }
    }

    /// Reads `chunks`, handed on by a task of the current runtime.
    pub(crate) fn start(threads: &Threads, mut chunks: Chunks) -> ChunkReader {
        let (sender, handed) = threads.channel();
        let (wanted, mut asked) = mpsc::unbounded_channel();
        (0..CHUNKS_MAX).for_each(|_| wanted.send(()).unwrap_or_default());
        isthmus_tasks::reported("snapshot", async move {
            while asked.recv().await.is_some()
                && let Some(chunk) = chunks.recv().await
                && sender.send(chunk).is_ok()
            {}
        })
        .spawn();
        ChunkReader { chunks: handed, wanted, rest: Bytes::new(), ended: false }
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() && !self.ended {
            match self.chunks.recv() {
                Ok(Ok(Chunk::Data(bytes))) => self.rest = bytes,
                Ok(Ok(Chunk::End)) => self.ended = true,
                Ok(Err(error)) => return Err(error),
                Err(_) => return Err(io::ErrorKind::UnexpectedEof.into()),
            }
            // Nobody hears it behind the last.
            self.wanted.send(()).ok();
        }
        let len = self.rest.len().min(buf.len());
        buf[..len].copy_from_slice(&self.rest[..len]);
        self.rest.advance(len);
        Ok(len)
    }
}
