//! A session with a mock broker, which agrees to everything and delivers what is published to the
//! last consumer. The fuzz target uses it too.

use std::sync::Arc;

use isthmus_amqp10::codec::frame::{self, AMQP_HEADER, Frame, SASL_HEADER};
use isthmus_amqp10::codec::{
    Attach, Begin, Binary, Coordinator, Encode, Encoded, Flow, Open, RECEIVER, SENDER, SaslInit,
    Source, Symbol, Target,
};
use isthmus_amqp10::{Amqp10Encoding, Amqp10Session, SessionConfig};
use isthmus_contract::{
    Command, CommandError, Delivery, Event, Input, Reply, Session, TopologyChange,
};
use isthmus_model::{Batch, ConsumerId, Encoding, LeaseEpoch, QueueId, SessionId, Time};

/// A login and these links: 0 sends to a queue, 1 anonymously, 2 to the coordinator and 3 to the
/// management node; 4 receives its responses, and 5 from the queue.
pub(crate) fn opening() -> Vec<u8> {
    let mut out = SASL_HEADER.to_vec();
    let (mechanism, initial_response) = (Symbol("PLAIN"), Some(Binary(b"\0user\0secret")));
    frame::write_sasl(&mut out, &SaslInit { mechanism, initial_response, hostname: None });
    out.extend_from_slice(AMQP_HEADER);
    let mut write = |performative: &dyn Encode| frame::write(&mut out, 0, performative, &[]);
    write(&Open { max_frame_size: Some(512), ..Open::default() });
    write(&Begin::default());
    let to = |address| Encoded::of(&Target { address, ..Target::default() });
    let coordinator = Encoded::of(&Coordinator::default());
    for (handle, target) in
        (0..).zip([to(Some("q")), to(None), coordinator, to(Some("/management"))])
    {
        write(&Attach { handle, role: SENDER, target: target.item(), ..Attach::default() });
    }
    for (handle, address) in [(4, Some("/management")), (5, Some("q"))] {
        let source = Encoded::of(&Source { address, ..Source::default() });
        write(&Attach { handle, role: RECEIVER, source: source.item(), ..Attach::default() });
        let (handle, link_credit) = (Some(handle), Some(u32::MAX));
        write(&Flow { incoming_window: u32::MAX, handle, link_credit, ..Flow::default() });
    }
    out
}

pub(crate) fn delivery(consumer: ConsumerId, first: u64, batch: Arc<Batch>) -> Delivery {
    Delivery {
        consumer,
        len: batch.records.len() as u32,
        batch,
        first,
        record: 0,
        queue: QueueId(1),
        epoch: LeaseEpoch(1),
        deadline: Time::NEVER,
        waited_ms: 0,
        appended_at: None,
        salt: isthmus_model::IdSalt::NONE,
        delivery_count: 0,
        redelivered: false,
        annotations: None,
    }
}

pub(crate) struct Echo {
    pub(crate) session: Amqp10Session,
    pub(crate) commands: Vec<Command>,
    input: Input,
    consumer: ConsumerId,
    sequence: u64,
}

impl Echo {
    pub(crate) fn new() -> Echo {
        let session = Amqp10Session::new(SessionConfig::new(SessionId(1)), Time(0));
        let (commands, input) = (Vec::new(), Input::new());
        Echo { session, commands, input, consumer: ConsumerId(0), sequence: 1 }
    }

    /// Hands over `bytes`, and returns the descriptors of the frames that the session writes.
    /// Panics if one of those is malformed.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> Vec<u64> {
        self.input.extend(bytes);
        self.session.handle_bytes(Time(0), &mut self.input);
        while let Some(command) = self.session.poll_command() {
            self.answer(&command);
            self.commands.push(command);
            self.session.handle_bytes(Time(0), &mut self.input);
        }
        let written = std::mem::take(self.session.outbox()).to_vec();
        let (mut rest, mut descriptors) = (&written[..], Vec::new());
        while !rest.is_empty() {
            if rest.starts_with(b"AMQP") {
                rest = &rest[AMQP_HEADER.len()..];
                continue;
            }
            let frame = Frame::read(rest, u32::MAX).expect("valid").expect("complete");
            let performative = frame.performative().expect("a performative");
            performative.fields.check().expect("valid fields");
            descriptors.push(performative.descriptor);
            rest = &rest[frame.len..];
        }
        descriptors
    }

    fn answer(&mut self, command: &Command) {
        let mut result = Ok(Reply::Ok);
        let token = match command {
            Command::Topology { token, change: TopologyChange::DescribeQueue { .. } } => {
                result = Err(CommandError::NotFound("no queue".into()));
                *token
            }
            Command::Authenticate { token, .. }
            | Command::Enter { token, .. }
            | Command::Topology { token, .. }
            | Command::Detach { token, .. }
            | Command::Settle { token, .. }
            | Command::Transact { token, .. }
            | Command::Manage { token, .. } => *token,
            Command::Attach(attach) => {
                self.consumer = attach.consumer;
                attach.token
            }
            Command::Publish(publish) => {
                let batch = &publish.batch;
                for record in &batch.records {
                    let properties = Amqp10Encoding::DEFAULT.properties(batch.head(record));
                    let is_text = str::from_utf8(batch.body(record)).is_ok();
                    assert!(is_text || properties.body_is_text.is_none());
                }
                let delivery = delivery(self.consumer, self.sequence, Arc::clone(batch));
                self.sequence += u64::from(delivery.len);
                self.session.handle_event(Time(0), Event::Deliveries(vec![delivery]));
                publish.token
            }
            _ => return,
        };
        self.session.handle_event(Time(0), Event::Done { token, result });
    }
}
