//! A session, and a broker that allows everything and delivers each batch to the last consumer. The
//! fuzz targets use it too.

use std::sync::Arc;

use isthmus_contract::{Command, Delivery, Event, Input, Reply, Session};
use isthmus_model::{
    Batch, ConsumerId, Encoding, EncodingId, Encodings, LeaseEpoch, QueueId, SessionId, Time,
};
use isthmus_openwire::codec::{MAGIC, Put, types};
use isthmus_openwire::{OpenWireEncoding, OpenWireSession, SessionConfig};

/// Under this id, OpenWire's own messages are converted like those of another protocol.
const FOREIGN: EncodingId = EncodingId(255);

pub(crate) struct Rig<S = OpenWireSession> {
    pub(crate) session: S,
    pub(crate) converts: bool,
    /// The commands that the session has given.
    pub(crate) asked: Vec<Command>,
    input: Input,
    consumer: Option<ConsumerId>,
    sequence: u64,
}

/// A handshake that asks for keep-alives within 30 s, and a login.
pub(crate) fn login(version: u8) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_frame(types::WIRE_FORMAT_INFO, |out| {
        out.extend_from_slice(MAGIC);
        out.put_i32(version.into());
        out.put_bytes(Some(b"\0\0\0\x01\0\x15MaxInactivityDuration\x06\0\0\0\0\0\0\x75\x30"));
    });
    out.put_command(types::CONNECTION_INFO, |out| {
        out.put_object(types::CONNECTION_ID);
        ["ID:1", "client", "password", "user"].iter().for_each(|text| out.put_str(text));
        out.put_unset(7);
    });
    out
}

impl Rig {
    pub(crate) fn new() -> Rig {
        Rig::around(|config| OpenWireSession::new(config, Time(0)))
    }
}

impl<S: Session> Rig<S> {
    pub(crate) fn around(open: impl FnOnce(SessionConfig) -> S) -> Self {
        let encodings = Encodings(&[(FOREIGN, &OpenWireEncoding)]);
        let config = SessionConfig {
            encodings,
            message_bytes_max: 2 << 20,
            ..SessionConfig::new(SessionId(1))
        };
        let session = open(config);
        Rig {
            session,
            converts: false,
            asked: Vec::new(),
            input: Input::new(),
            consumer: None,
            sequence: 0,
        }
    }

    /// Hands the session bytes and answers its commands; returns what it has written.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.input.extend(bytes);
        let mut written = Vec::new();
        loop {
            self.session.handle_bytes(Time(0), &mut self.input);
            let asked = self.asked.len();
            while let Some(command) = self.session.poll_command() {
                self.answer(&command);
                self.asked.push(command);
            }
            written.extend(std::mem::take(self.session.outbox()).to_vec());
            if self.asked.len() == asked {
                return written;
            }
        }
    }

    fn answer(&mut self, command: &Command) {
        let (token, reply) = match command {
            Command::Authenticate { token, .. } => {
                (*token, Reply::Authenticated { user: "user".into(), impersonates: false })
            }
            Command::Attach(attach) => {
                self.consumer = Some(attach.consumer);
                (attach.token, Reply::Attached)
            }
            Command::Publish(publish) => {
                self.deliver(&publish.batch);
                (publish.token, Reply::Published { exceptions: Vec::new() })
            }
            Command::OpenSession(open) => (open.token, Reply::Ok),
            Command::Enter { token, .. }
            | Command::Topology { token, .. }
            | Command::Settle { token, .. }
            | Command::Transact { token, .. }
            | Command::TwoPhase { token, .. } => (*token, Reply::Ok),
            _ => return,
        };
        self.session.handle_event(Time(0), Event::Done { token, result: Ok(reply) });
    }

    fn deliver(&mut self, batch: &Batch) {
        for record in &batch.records {
            let properties = OpenWireEncoding.properties(batch.head(record));
            assert!(properties.message_id.is_some(), "what is stored can be read");
            assert!(
                properties.body_is_text != Some(true) || str::from_utf8(batch.body(record)).is_ok()
            );
        }
        let Some(consumer) = self.consumer else { return };
        let encoding = if self.converts { FOREIGN } else { batch.encoding };
        let delivery = Delivery {
            consumer,
            queue: QueueId(1),
            first: self.sequence + 1,
            len: batch.records.len() as u32,
            epoch: LeaseEpoch(1),
            deadline: Time::NEVER,
            batch: Arc::new(Batch { encoding, ..batch.clone() }),
            record: 0,
            redelivered: false,
            delivery_count: 0,
            waited_ms: 0,
            appended_at: None,
            salt: isthmus_model::IdSalt::NONE,
            annotations: None,
        };
        self.sequence += u64::from(delivery.len);
        self.session.handle_event(Time(0), Event::Deliveries(vec![delivery]));
    }
}
