//! A session with a stand-in for the broker, which has one stream under every name. The fuzz target
//! uses it too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Waker};

use isthmus_contract::{Command, Credit, Delivery, Event, Input, Reply, Session};
use isthmus_model::stream::{StreamCommand, StreamDescription, StreamOp, StreamOptions};
use isthmus_model::{Batch, ConsumerId, Encoding, IdSalt, LeaseEpoch, QueueId, Time, Token};
use isthmus_stream::{EntryEncoding, SessionConfig, StreamSession};

pub(crate) fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// A frame of version 1.
pub(crate) fn frame(key: u16, fields: &[&[u8]]) -> Vec<u8> {
    sized(&[&key.to_be_bytes()[..], &[0, 1], &fields.concat()].concat())
}

/// A request with correlation id 1.
pub(crate) fn request(key: u16, fields: &[&[u8]]) -> Vec<u8> {
    frame(key, &[&[0, 0, 0, 1], &fields.concat()])
}

/// Logs in with frames of up to 4 KiB and a heartbeat of 10 s, declares publisher 0, and subscribes
/// with a credit of 2 chunks.
pub(crate) fn opening() -> Vec<u8> {
    [
        request(17, &[&[0; 4]]),
        request(18, &[]),
        request(19, &[b"\0\x05PLAIN", &sized(b"\0guest\0guest")]),
        frame(20, &[&4096u32.to_be_bytes(), &10u32.to_be_bytes()]),
        request(21, &[b"\0\x01/"]),
        request(1, &[b"\0", b"\0\x01p", b"\0\x01s"]),
        request(7, &[b"\0", b"\0\x01s", &[0, 1], &[0, 2], &[0; 4]]),
    ]
    .concat()
}

pub(crate) struct Rig {
    pub(crate) session: StreamSession,
    pub(crate) now: Time,
    input: Input,
    /// The stream.
    pub(crate) batches: Vec<Arc<Batch>>,
    /// Whether each consumer has credit, and how many batches it has had.
    pub(crate) consumers: BTreeMap<ConsumerId, (bool, usize)>,
    /// If set, appends are not answered and their tokens gather here.
    pub(crate) unanswered: Option<Vec<Token>>,
}

impl Rig {
    pub(crate) fn new(config: SessionConfig) -> Rig {
        Rig {
            session: StreamSession::new(config, Time(0)),
            now: Time(0),
            input: Input::new(),
            batches: Vec::new(),
            consumers: BTreeMap::new(),
            unanswered: None,
        }
    }

    /// Hands the session `bytes`, and serves it until it is idle. Returns the frames that it has
    /// written, each as its key and its fields.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> Vec<(u16, Vec<u8>)> {
        self.input.extend(bytes);
        let mut written = Vec::new();
        loop {
            let mut moved = self.session.poll_shared(&mut Context::from_waker(Waker::noop()));
            self.session.handle_bytes(self.now, &mut self.input);
            while let Some(command) = self.session.poll_command() {
                moved = true;
                self.serve(command);
            }
            moved |= self.deliver();
            let outbox = self.session.outbox();
            moved |= !outbox.is_empty();
            written.extend(outbox.to_vec());
            outbox.advance(outbox.len());
            if !moved {
                break;
            }
        }
        let (mut rest, mut frames) = (&written[..], Vec::new());
        while let Some((size, after)) = rest.split_first_chunk() {
            let (frame, after) = after.split_at(u32::from_be_bytes(*size) as usize);
            frames.push((u16::from_be_bytes([frame[0], frame[1]]), frame[4..].to_vec()));
            rest = after;
        }
        frames
    }

    fn serve(&mut self, command: Command) {
        let (token, reply) = match command {
            Command::Stream(StreamCommand {
                token, op: StreamOp::Append { batch, .. }, ..
            }) => {
                for record in &batch.records {
                    EntryEncoding.properties(batch.head(record));
                    EntryEncoding.typed_body(batch.head(record), batch.body(record));
                }
                self.batches.extend((!batch.records.is_empty()).then_some(batch));
                if let Some(unanswered) = &mut self.unanswered {
                    return unanswered.push(token);
                }
                (token, Reply::Ok)
            }
            Command::Stream(StreamCommand { token, op: StreamOp::Describe, .. }) => {
                let stream = StreamDescription {
                    id: QueueId(1),
                    first: 0,
                    last_batch: 0,
                    next: 0,
                    end: None,
                    bytes: 0,
                    times_ms: None,
                    segments: 0,
                    options: StreamOptions::default(),
                };
                (token, Reply::Stream(Box::new(stream)))
            }
            Command::Attach(attach) => {
                self.consumers.insert(attach.consumer, (false, 0));
                (attach.token, Reply::Attached)
            }
            Command::Detach { token, consumer } => {
                self.consumers.remove(&consumer);
                (token, Reply::Ok)
            }
            Command::Credit { consumer, credit } => {
                self.consumers.entry(consumer).and_modify(|c| c.0 = credit == Credit::Unlimited);
                return;
            }
            Command::Stream(StreamCommand { token, .. })
            | Command::Authenticate { token, .. }
            | Command::Enter { token, .. }
            | Command::Topology { token, .. } => (token, Reply::Ok),
            other => panic!("unexpected command {other:?}"),
        };
        self.session.handle_event(self.now, Event::Done { token, result: Ok(reply) });
    }

    /// Delivers all new batches to the consumers with credit. Returns whether there were any.
    fn deliver(&mut self) -> bool {
        let mut deliveries = Vec::new();
        for (consumer, (_, had)) in self.consumers.iter_mut().filter(|(_, (credit, _))| *credit) {
            let mut first = 1;
            for (number, batch) in self.batches.iter().enumerate() {
                let len = batch.records.len() as u32;
                deliveries.extend((number >= *had).then(|| Delivery {
                    consumer: *consumer,
                    queue: QueueId(1),
                    salt: IdSalt::NONE,
                    first,
                    len,
                    epoch: LeaseEpoch(0),
                    deadline: Time::NEVER,
                    batch: Arc::clone(batch),
                    record: 0,
                    redelivered: false,
                    delivery_count: 0,
                    waited_ms: 0,
                    appended_at: Some(Time(0)),
                    annotations: None,
                }));
                first += u64::from(len);
            }
            *had = self.batches.len();
        }
        let are_any = !deliveries.is_empty();
        if are_any {
            self.session.handle_event(self.now, Event::Deliveries(deliveries));
        }
        are_any
    }
}
