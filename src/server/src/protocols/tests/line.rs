//! A protocol of lines, the worked example of `docs/internals/adding-a-protocol.md`. It has all that a
//! protocol needs, and nothing more.
//!
//! ```text
//! C: LOGIN guest guest            S: OK
//! C: SUBSCRIBE jobs               S: OK
//! C: SEND jobs hello              S: OK
//!                                 S: MESSAGE text/plain hello
//! C: QUIT                         S: BYE
//! ```
//!
//! One request is answered before the next is read. A request that fails ends the connection with
//! `ERROR` and the reason.

use std::collections::VecDeque;
use std::sync::Arc;

use isthmus_contract::model::{
    Batch, ConsumerId, Encoding, EncodingId, Encodings, Lifetime, NO_TTL, Record, RecordFlags,
    Span, Table, Time,
};
use isthmus_contract::{
    Attach, AttachMode, Command, CommandError, Credentials, Credit, Delivery, Event, Input, Outbox,
    Publish, PublishGate, Reply, Secret, Session, Token, TokenCounter, TopologyChange, declare,
};
use isthmus_front::first::FirstBytes;
use isthmus_front::frames::Payload;
use isthmus_front::upgrade::Subprotocol;

use crate::protocols::{ListenerPair, NewClient, Protocol};

/// The row of the table.
pub(super) const ROW: Protocol = Protocol {
    name: "line",
    listeners: Some(ListenerPair::new(("line", 7070), ("lines", 7071), "Lines of text")),
    first_bytes: &[FirstBytes::word(b"LOGIN ")],
    alpn: &["line"],
    subprotocols: &[Subprotocol { name: "line", payload: Payload::Bytes }],
    encoding: (LINE, &LineEncoding),
    can_refer: false,
    relayed_as: None,
    sessions: |config, encodings| {
        let vhost: Arc<str> = config.amqp.default_vhost.as_str().into();
        Arc::new(move |client, now| {
            Box::new(LineSession::new(&client, now, Arc::clone(&vhost), encodings))
        })
    },
};

/// The longest line, its end included.
const LINE_BYTES_MAX: usize = 4096;

/// The encoding of messages that clients of this protocol publish. A protocol that is shipped has
/// its id in `isthmus_model::EncodingId`.
const LINE: EncodingId = EncodingId(255);

/// Messages have no properties: all of them are text.
struct LineEncoding;

impl Encoding for LineEncoding {
    fn headers(&self, _head: &[u8]) -> Table {
        Table::default()
    }

    fn more_routing_keys(&self, _head: &[u8]) -> Vec<String> {
        Vec::new()
    }

    fn property(&self, _head: &[u8], name: &str) -> Option<String> {
        (name == "content_type").then(|| "text/plain".to_owned())
    }
}

/// What the client waits for.
enum Awaited {
    /// Its login; then it enters the virtual host.
    Login,
    /// The queue of its SUBSCRIBE; then it consumes from that.
    Queue(Arc<str>),
    /// Anything else: it is told `OK`.
    Done,
}

struct LineSession {
    vhost: Arc<str>,
    encodings: Encodings,
    /// Until when the client must have logged in; [`Time::NEVER`] once it has.
    deadline: Time,
    awaited: Option<(Token, Awaited)>,
    tokens: TokenCounter,
    commands: VecDeque<Command>,
    outbox: Outbox,
    /// Holds back a SEND during a shortage, or beyond the user's rate.
    gate: PublishGate,
    has_ended: bool,
    close_reason: Option<String>,
    is_closed: bool,
}

impl LineSession {
    fn new(client: &NewClient, now: Time, vhost: Arc<str>, encodings: Encodings) -> LineSession {
        LineSession {
            vhost,
            encodings,
            deadline: now + client.handshake_timeout,
            awaited: None,
            tokens: TokenCounter::new(),
            commands: VecDeque::new(),
            outbox: Outbox::new(),
            gate: PublishGate::new(),
            has_ended: false,
            close_reason: None,
            is_closed: false,
        }
    }

    fn ask(&mut self, awaited: Awaited, command: impl FnOnce(Token) -> Command) {
        let token = self.tokens.make();
        self.awaited = Some((token, awaited));
        self.commands.push_back(command(token));
    }

    fn say(&mut self, line: &str) {
        self.outbox.buf().extend_from_slice(line.as_bytes());
        self.outbox.buf().push(b'\n');
    }

    fn fail(&mut self, reason: &str) {
        self.say(&format!("ERROR {reason}"));
        self.close_reason = Some(reason.to_owned());
        self.is_closed = true;
    }

    fn request(&mut self, line: &str) {
        let is_logged_in = self.deadline == Time::NEVER;
        let mut words = line.trim_end().splitn(3, ' ');
        let words = [words.next(), words.next(), words.next()].map(Option::unwrap_or_default);
        match words {
            ["LOGIN", user, password] if !is_logged_in => {
                let (user, password) = (user.to_owned(), Secret(password.to_owned()));
                let credentials = Credentials::Password { user, password };
                self.ask(Awaited::Login, |token| Command::Authenticate { token, credentials });
            }
            ["SEND", queue, text] if is_logged_in => {
                self.gate.count();
                let batch = Arc::new(message(queue, text));
                self.ask(Awaited::Done, |token| {
                    Command::Publish(Publish {
                        token,
                        batch,
                        transaction: None,
                        independent: false,
                    })
                });
            }
            ["SUBSCRIBE", queue, ""] if is_logged_in => self.subscribe(queue.into()),
            ["QUIT", "", ""] => {
                self.say("BYE");
                self.is_closed = true;
            }
            _ => self.fail("unknown request, or not in this order"),
        }
    }

    fn subscribe(&mut self, queue: Arc<str>) {
        let arguments = Table::default();
        let name = Arc::clone(&queue);
        match declare::queue(name, Lifetime::Durable, false, arguments, &self.vhost) {
            Ok(def) => {
                let change = TopologyChange::DeclareQueue(def);
                self.ask(Awaited::Queue(queue), |token| Command::Topology { token, change });
            }
            Err(error) => self.fail(&error.to_string()),
        }
    }

    fn consume(&mut self, queue: Arc<str>) {
        let consumer = ConsumerId(self.tokens.count());
        self.ask(Awaited::Done, |token| {
            Command::Attach(Attach {
                token,
                consumer,
                queue,
                // There is no request to acknowledge messages. See `isthmus_contract::Unacked`.
                mode: AttachMode::ConsumeSettled,
                credit: Credit::Unlimited,
                lease_ms: None,
                exclusive: false,
                look: false,
                no_local: false,
                filter: None,
                arguments: Table::default(),
                tag: "line".into(),
            })
        });
    }

    fn answered(&mut self, token: Token, result: Result<Reply, CommandError>) {
        let Some((_, awaited)) = self.awaited.take_if(|(awaited, _)| *awaited == token) else {
            return;
        };
        match (result, awaited) {
            (Err(error), _) => self.fail(&error.to_string()),
            (Ok(_), Awaited::Login) => {
                self.deadline = Time::NEVER;
                let vhost = Arc::clone(&self.vhost);
                self.ask(Awaited::Done, |token| Command::Enter { token, vhost });
            }
            (Ok(_), Awaited::Queue(queue)) => self.consume(queue),
            (Ok(_), Awaited::Done) => self.say("OK"),
        }
    }

    /// Messages of any protocol: what this one does not know of them is left out.
    fn deliver(&mut self, delivery: &Delivery) {
        let batch = &delivery.batch;
        let first = delivery.record as usize;
        for record in &batch.records[first..first + delivery.len as usize] {
            let encoding = self.encodings.get(batch.encoding);
            let properties = encoding.map(|encoding| encoding.properties(batch.head(record)));
            let content_type = properties.and_then(|properties| properties.content_type);
            let body = String::from_utf8_lossy(batch.body(record)).replace('\n', " ");
            self.say(&format!("MESSAGE {} {body}", content_type.as_deref().unwrap_or("-")));
        }
    }
}

/// A persistent message for `queue`, through the default exchange.
fn message(queue: &str, text: &str) -> Batch {
    let record = Record {
        exchange: Span::default(),
        routing_key: Span::new(0, queue.len()),
        head: Span::default(),
        body: Span::new(queue.len(), text.len()),
        ttl_ms: NO_TTL,
        priority: 0,
        flags: RecordFlags::DURABLE,
    };
    Batch::new(LINE, [queue, text].concat().into_bytes().into(), vec![record])
}

impl Session for LineSession {
    fn handle_bytes(&mut self, _now: Time, input: &mut Input) {
        self.gate.look_again();
        while self.awaited.is_none() && !self.is_closed {
            let Some(end) = input.bytes().iter().position(|byte| *byte == b'\n') else {
                if input.len() >= LINE_BYTES_MAX {
                    self.fail("the line is too long");
                }
                break;
            };
            if input.bytes().starts_with(b"SEND ") && !self.gate.admit() {
                break;
            }
            let line = input.take(end + 1);
            match std::str::from_utf8(&line) {
                Ok(line) => self.request(line),
                Err(_) => self.fail("the line is not UTF-8"),
            }
        }
    }

    fn handle_eof(&mut self, _now: Time) {
        self.has_ended = true;
    }

    fn handle_event(&mut self, _now: Time, event: Event) {
        match event {
            Event::Done { token, result } => self.answered(token, result),
            Event::Deliveries(deliveries) => deliveries.iter().for_each(|d| self.deliver(d)),
            Event::Pressure(shortage) => self.gate.set_shortage(shortage),
            Event::Detached { .. } => self.fail("the queue was deleted"),
            Event::Closed(_) => self.fail("the broker closes the connection"),
            // Only consumers with explicit credit get it.
            Event::CreditState { .. } => {}
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        if now >= self.deadline {
            self.fail("no login in time");
        }
    }

    fn poll_command(&mut self) -> Option<Command> {
        self.commands.pop_front()
    }

    fn outbox(&mut self) -> &mut Outbox {
        &mut self.outbox
    }

    fn poll_timeout(&self) -> Time {
        self.deadline
    }

    fn is_closed(&self) -> bool {
        self.is_closed || (self.has_ended && self.awaited.is_none())
    }

    fn is_holding(&self) -> bool {
        self.gate.is_holding()
    }

    fn limit_publishes(&mut self, messages: u64) {
        self.gate.set_allowance(messages);
    }

    fn close_reason(&self) -> Option<&str> {
        self.close_reason.as_deref()
    }

    fn protocol(&self) -> &'static str {
        "LINE"
    }
}
