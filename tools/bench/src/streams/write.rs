//! `stream write`: publishes batches, with a bounded number of unconfirmed messages.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use isthmus_platform::Timer;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;

use super::{Progress, RUN_ID, StreamOutcome, Streams};
use crate::net::{Dialer, WriteHalf};
use crate::payload::Bodies;
use crate::plan::{Length, Schedule, Sizes};
use crate::wire::stream::{self, Frame};
use crate::wire::{Fault, Input, Link};

/// The options of `stream write`.
#[derive(Debug)]
pub(crate) struct WritePlan {
    pub(crate) sizes: Sizes,
    pub(crate) length: Length,
    pub(crate) schedule: Option<Schedule>,
    /// The most messages in one frame; at most `window`.
    pub(crate) batch: u32,
    /// The most unconfirmed messages of a connection.
    pub(crate) window: u32,
    /// The arguments of streams that are created.
    pub(crate) arguments: Vec<(String, String)>,
}

/// A batch that is not completely confirmed.
struct Unconfirmed {
    messages: u32,
    left: u32,
    bytes: u64,
    /// When its first message was due, in microseconds from the start.
    due_us: u64,
}

/// One connection, with a publisher for each of its streams.
struct Writer {
    plan: Arc<WritePlan>,
    bodies: Arc<Bodies>,
    /// Its number, among so many.
    number: u64,
    connections: u64,
    timeout: Duration,
    /// The most messages in one of its frames.
    batch: u32,
    /// A permit for each message that may be sent.
    window: Semaphore,
    /// For each publisher, oldest first.
    unconfirmed: Mutex<Vec<VecDeque<Unconfirmed>>>,
}

/// Creates the streams that do not exist, and writes to all of them.
pub(crate) async fn write(streams: &Streams, plan: WritePlan) -> Result<StreamOutcome, String> {
    let dialer = streams.dialer()?;
    let plan = Arc::new(plan);
    let writers = connect(streams, &dialer, &plan).await.map_err(|fault| fault.to_string())?;
    if writers.iter().any(|(writer, _)| writer.batch == 0) {
        let size = plan.sizes.max();
        return Err(format!("a message of {size} bytes exceeds the broker's maximum frame size"));
    }
    let duration = match plan.length {
        Length::Time(time) => Some(time),
        Length::Messages(_) => None,
    };
    streams.measure(writers, duration, |(writer, link), progress| writer.run(link, progress)).await
}

async fn connect(
    streams: &Streams,
    dialer: &Dialer,
    plan: &Arc<WritePlan>,
) -> Result<Vec<(Writer, Link)>, Fault> {
    let create = |out: &mut Vec<u8>, id, name: &str| stream::create(out, id, name, &plan.arguments);
    streams.ask_about_all(dialer, stream::STREAM_EXISTS, create).await?;
    let bodies = Arc::new(Bodies::new(RUN_ID, &plan.sizes));
    let mut writers = Vec::with_capacity(streams.connections);
    for number in 0..streams.connections {
        let (mut link, frame_max) = stream::login(dialer, &streams.access).await?;
        let names = streams.names_of(number);
        streams.ask_about(&mut link, &names, stream::OK, stream::declare_publisher).await?;
        // With a rate, consecutive messages go to different streams, so that each gets its share.
        let batch = if plan.schedule.is_some() && names.len() > 1 { 1 } else { plan.batch };
        let fitting = stream::messages_per_frame(frame_max, plan.sizes.max());
        let writer = Writer {
            plan: Arc::clone(plan),
            bodies: Arc::clone(&bodies),
            number: number as u64,
            connections: streams.connections as u64,
            timeout: streams.timeout,
            batch: fitting.min(batch as usize) as u32,
            window: Semaphore::new(plan.window as usize),
            unconfirmed: Mutex::new(names.iter().map(|_| VecDeque::new()).collect()),
        };
        writers.push((writer, link));
    }
    Ok(writers)
}

impl Writer {
    async fn run(self, mut link: Link, progress: Arc<Progress>) -> Result<Link, Fault> {
        tokio::select! {
            sent = self.send(&mut link.writer, &progress) => sent?,
            confirmed = self.read_confirms(&mut link.input, &progress) => confirmed?,
        }
        Ok(link)
    }

    /// When its message `n` is due, in microseconds from the start; `None` if there is no such message.
    fn due_us(&self, n: u64) -> Option<u64> {
        let of_all = n * self.connections + self.number;
        if matches!(self.plan.length, Length::Messages(all) if of_all >= all) {
            return None;
        }
        let Some(schedule) = &self.plan.schedule else { return Some(0) };
        schedule.time_of(of_all).map(|time| time.as_micros() as u64)
    }

    /// Takes room for so many messages from the window.
    async fn reserve(&self, messages: u32) {
        // The semaphore is never closed.
        if let Ok(permits) = self.window.acquire_many(messages).await {
            permits.forget();
        }
    }

    /// Sends a batch to each stream in turn. Returns when all messages are confirmed.
    async fn send(&self, socket: &mut WriteHalf, progress: &Progress) -> Result<(), Fault> {
        let mut sequences = vec![0_u64; self.unconfirmed.lock().len()];
        let (mut timer, mut out, mut sent) = (Timer::new()?, Vec::new(), 0);
        for publisher in (0..sequences.len()).cycle() {
            let Some(due_us) = self.due_us(sent) else { break };
            let wait_us = due_us.saturating_sub(progress.now_us());
            if wait_us > 0 {
                tokio::select! {
                    slept = timer.sleep(Duration::from_micros(wait_us)) => slept?,
                    () = progress.stopped() => {}
                }
            }
            if *progress.stop.borrow() {
                break;
            }
            let now_us = progress.now_us().max(due_us);
            let is_due = |n: &u32| self.due_us(sent + u64::from(*n)).is_some_and(|us| us <= now_us);
            let messages = (0..self.batch).take_while(is_due).count() as u32;
            self.reserve(messages).await;
            let due_us = if self.plan.schedule.is_some() { due_us } else { progress.now_us() };
            let (first, mut bytes) = (sequences[publisher], 0);
            let bodies = (0..messages).map(|n| {
                let sequence = first + u64::from(n);
                let body = self.bodies.body(self.number as u16, sequence, due_us as u32);
                bytes += body.len() as u64;
                (sequence, body)
            });
            out.clear();
            stream::publish(&mut out, publisher as u8, bodies);
            let batch = Unconfirmed { messages, left: messages, bytes, due_us };
            self.unconfirmed.lock()[publisher].push_back(batch);
            sequences[publisher] += u64::from(messages);
            sent += u64::from(messages);
            socket.write_all(&out).await?;
            socket.flush().await?;
        }
        self.reserve(self.plan.window).await;
        Ok(())
    }

    /// Returns only with an error.
    async fn read_confirms(&self, input: &mut Input, progress: &Progress) -> Result<(), Fault> {
        loop {
            while let Some((frame, used)) = stream::decode(input.bytes())? {
                if let Frame::Confirm { publisher, count } = frame {
                    self.confirm(publisher, count, progress)?;
                }
                input.consume(used);
            }
            let began_us = progress.now_us();
            match tokio::time::timeout(self.timeout, input.read()).await {
                Ok(read) => read?,
                Err(_) => {
                    let is_overdue = |batch: &Unconfirmed| batch.due_us <= began_us;
                    if self.unconfirmed.lock().iter().flatten().any(is_overdue) {
                        return Err(Fault::Timeout("the wait for a confirm"));
                    }
                }
            }
        }
    }

    /// Counts a publisher's oldest messages as confirmed.
    fn confirm(&self, publisher: u8, count: u32, progress: &Progress) -> Result<(), Fault> {
        let surplus = || Fault::Protocol("more messages were confirmed than sent".to_owned());
        let mut unconfirmed = self.unconfirmed.lock();
        let batches = unconfirmed.get_mut(usize::from(publisher)).ok_or_else(surplus)?;
        let (now_us, mut left) = (progress.now_us(), count);
        while left > 0 {
            let batch = batches.front_mut().ok_or_else(surplus)?;
            let taken = left.min(batch.left);
            let latency_us = now_us.saturating_sub(batch.due_us);
            progress.confirm.lock().saturating_record_n(latency_us, taken.into());
            left -= taken;
            batch.left -= taken;
            if batch.left == 0 {
                progress.add(batch.messages.into(), batch.bytes);
                batches.pop_front();
            }
        }
        self.window.add_permits(count as usize);
        Ok(())
    }
}
