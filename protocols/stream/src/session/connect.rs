//! How a connection begins, is kept alive, and ends.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use isthmus_contract::{
    Command, CommandError, Credentials, Description, HANDSHAKE_GRACE, HeartbeatTimer, IdleTimer,
    Secret,
};
use isthmus_model::stream::StreamOp;
use isthmus_model::{Reply, Table, Time, Value};

use super::requests::{Served, Step, last_reply, then};
use super::{SessionConfig, StreamSession};
use crate::codec::{Code, Fault, Writer, key};

/// Clients enable filters and super streams from RabbitMQ 3.13 on. AMQP 0-9-1 reports the same.
const COMPATIBLE_VERSION: &str = "3.13.7";

const LINGER: Duration = Duration::from_secs(1);

const PLAIN: &str = "PLAIN";
const EXTERNAL: &str = "EXTERNAL";

/// The commands that RabbitMQ lists, in its order: rstream finds Publish by its position.
const COMMANDS: [u16; 19] = [
    key::DECLARE_PUBLISHER,
    key::PUBLISH,
    key::QUERY_PUBLISHER_SEQUENCE,
    key::DELETE_PUBLISHER,
    key::SUBSCRIBE,
    key::CREDIT,
    key::STORE_OFFSET,
    key::QUERY_OFFSET,
    key::UNSUBSCRIBE,
    key::CREATE,
    key::DELETE,
    key::METADATA,
    key::CLOSE,
    key::HEARTBEAT,
    key::ROUTE,
    key::PARTITIONS,
    key::STREAM_STATS,
    key::CREATE_SUPER_STREAM,
    key::DELETE_SUPER_STREAM,
];

/// How far the conversation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The client has not logged in.
    Anonymous,
    /// It has not opened its virtual host.
    LoggedIn,
    Running,
    /// A frame was malformed. Close with this code follows the confirms of earlier publishes.
    Failing(Code),
    /// The client's Close was answered, and it has until this time to close its socket. RabbitMQ's
    /// JavaScript client may send a second Close meanwhile, and would wait for ever for the response.
    Lingering(Time),
    Closed,
}

impl Phase {
    /// Whether a frame with this key may come now.
    pub(super) fn accepts(self, key: u16) -> bool {
        match key & !key::RESPONSE {
            key::HEARTBEAT | key::CLOSE => true,
            key::PEER_PROPERTIES | key::SASL_HANDSHAKE => self == Phase::Anonymous,
            key::SASL_AUTHENTICATE => self != Phase::LoggedIn,
            key::TUNE | key::OPEN => self == Phase::LoggedIn,
            _ => self == Phase::Running,
        }
    }
}

/// What is known of the client.
pub(super) struct Peer {
    /// The key and the correlation id of its latest request.
    pub(super) request: (u16, u32),
    pub(super) vhost: Arc<str>,
    pub(super) frame_bytes_max: u32,
    /// Whether it accepts version 2 of Deliver.
    pub(super) takes_committed_chunk: bool,
    pub(super) idle: IdleTimer,
    properties: Table,
    /// The mechanism and the user name that it has logged in with.
    login: Option<(&'static str, String)>,
    /// The only `user-id` that its messages may have; `None` for an impersonator.
    pub(super) user_id: Option<Arc<str>>,
    heartbeat: HeartbeatTimer,
    heartbeat_s: u32,
    handshake_deadline: Time,
}

impl Peer {
    pub(super) fn new(config: &SessionConfig, now: Time) -> Peer {
        Peer {
            request: (0, 0),
            vhost: Arc::default(),
            frame_bytes_max: config.frame_bytes_max,
            takes_committed_chunk: false,
            idle: IdleTimer::new(now),
            properties: Table::default(),
            login: None,
            user_id: None,
            heartbeat: HeartbeatTimer::new(),
            heartbeat_s: config.heartbeat_s,
            handshake_deadline: now + config.handshake_timeout,
        }
    }

    /// The user name that it has logged in with.
    pub(super) fn user(&self) -> Option<&str> {
        self.login.as_ref().map(|(_, user)| user.as_str())
    }

    /// The name that it has given its connection.
    pub(super) fn name(&self) -> Option<&str> {
        self.properties.get("connection_name")?.as_str().filter(|name| !name.is_empty())
    }

    pub(super) fn describe(&self) -> Description {
        Description {
            client_properties: self.properties.clone(),
            client_name: self.name().map(str::to_owned),
            auth_mechanism: self.login.as_ref().map(|(mechanism, _)| (*mechanism).to_owned()),
            heartbeat_s: self.heartbeat_s,
            frame_bytes_max: Some(self.frame_bytes_max),
            ..Description::default()
        }
    }
}

/// Properties as a table of strings.
pub(super) fn table_of(pairs: &[(&str, &str)]) -> Table {
    let entry = |&(name, value): &(&str, &str)| (name.to_owned(), Value::String(value.to_owned()));
    Table(pairs.iter().map(entry).collect())
}

/// The user and the password of a PLAIN response (RFC 4616).
fn plain(response: &[u8]) -> Option<(&str, &str)> {
    let (_identity, rest) = str::from_utf8(response).ok()?.split_once('\0')?;
    rest.split_once('\0')
}

/// A temporary failure must not look like wrong credentials, or clients would stop retrying.
fn refused(code: Code, what: &str, error: &CommandError) -> Fault {
    let code = if error.is_temporary() { Code::InternalError } else { code };
    Fault::new(code, format!("{what}: {error}"))
}

impl StreamSession {
    pub(super) fn peer_properties(&mut self, properties: &[(&str, &str)]) -> Step {
        self.peer.properties = table_of(properties);
        let version = env!("CARGO_PKG_VERSION");
        let information =
            format!("Isthmus {version}, compatible with RabbitMQ {COMPATIBLE_VERSION}");
        self.respond(Code::Ok).pairs(&[
            ("information", &information),
            ("platform", "Rust"),
            ("product", "RabbitMQ"),
            ("version", COMPATIBLE_VERSION),
            ("product_name", "Isthmus"),
            ("product_version", version),
        ]);
        Step::Responded
    }

    fn mechanisms(&self) -> &'static [&'static str] {
        if self.config.has_certificate { &[PLAIN, EXTERNAL] } else { &[PLAIN] }
    }

    pub(super) fn sasl_handshake(&mut self) -> Step {
        let mechanisms = self.mechanisms();
        self.respond(Code::Ok).list(mechanisms, |w, mechanism| w.str(mechanism));
        Step::Responded
    }

    /// Logs the client in, or refreshes its secret.
    pub(super) fn authenticate(&mut self, mechanism: &str, response: &[u8]) -> Served {
        if self.peer.login.as_ref().is_some_and(|(before, _)| *before != mechanism) {
            return Err(Fault::new(
                Code::CannotChangeMechanism,
                "the SASL mechanism cannot change",
            ));
        }
        let Some(&mechanism) = self.mechanisms().iter().find(|known| **known == mechanism) else {
            let text = format!("use the SASL mechanism {}", self.mechanisms().join(" or "));
            return Err(Fault::new(Code::SaslMechanismNotSupported, text));
        };
        let (user, credentials) = match (mechanism, plain(response)) {
            (EXTERNAL, _) => ("", Credentials::Certificate),
            (_, Some((user, password))) => {
                let password = Secret(password.to_owned());
                (user, Credentials::Password { user: user.to_owned(), password })
            }
            (_, None) => return Err(Fault::new(Code::SaslError, "invalid PLAIN response")),
        };
        if self.peer.login.as_ref().is_some_and(|(_, before)| before != user) {
            return Err(Fault::new(Code::CannotChangeUsername, "the user cannot change"));
        }
        let login = (mechanism, user.to_owned());
        self.commands.ask(|token| Command::Authenticate { token, credentials });
        then(move |session, answers| {
            let reply = last_reply(answers)
                .map_err(|e| refused(Code::AuthenticationFailure, "login failed", &e))?;
            if let Reply::Authenticated { user, impersonates } = reply {
                session.peer.user_id = (!impersonates).then_some(user);
            }
            session.respond(Code::Ok);
            if session.peer.login.replace(login).is_none() {
                session.offer_tuning();
            }
            Ok(Step::Responded)
        })
    }

    fn offer_tuning(&mut self) {
        self.phase = Phase::LoggedIn;
        self.peer.handshake_deadline = self.peer.handshake_deadline.max(self.now + HANDSHAKE_GRACE);
        let SessionConfig { frame_bytes_max, heartbeat_s, .. } = self.config;
        Writer::new(self.outbox.buf(), key::TUNE).u32(frame_bytes_max).u32(heartbeat_s);
    }

    pub(super) fn tune(&mut self, frame_bytes_max: u32, heartbeat_s: u32) {
        if frame_bytes_max != 0 {
            self.peer.frame_bytes_max = frame_bytes_max.min(self.config.frame_bytes_max);
        }
        self.peer.heartbeat_s = heartbeat_s;
    }

    pub(super) fn open_vhost(&mut self, vhost: &str) -> Served {
        let vhost: Arc<str> = vhost.into();
        self.peer.vhost = Arc::clone(&vhost);
        self.commands.ask(|token| Command::Enter { token, vhost });
        then(|session, answers| {
            let what = "cannot open the virtual host";
            last_reply(answers).map_err(|e| refused(Code::VhostAccessFailure, what, &e))?;
            session.phase = Phase::Running;
            let interval = Duration::from_secs(session.peer.heartbeat_s.into());
            session.peer.heartbeat.start(session.now, interval / 2);
            // Some clients send one heartbeat per interval, and one may be late.
            session.peer.idle.set_timeout(interval * 5 / 2);
            session.peer.idle.reset(session.now);
            let host = Arc::clone(&session.config.advertised_host);
            let port = session.config.advertised_port.to_string();
            session
                .respond(Code::Ok)
                .pairs(&[("advertised_host", &host), ("advertised_port", &port)]);
            Ok(Step::Responded)
        })
    }

    pub(super) fn command_versions(&mut self, versions: &[(u16, u16)]) -> Step {
        self.peer.takes_committed_chunk = versions.iter().any(|v| matches!(v, (key::DELIVER, 2..)));
        self.respond(Code::Ok).list(&COMMANDS, |w, command| {
            w.u16(*command).u16(1).u16(if *command == key::PUBLISH { 2 } else { 1 })
        });
        Step::Responded
    }

    /// Responds to Close once earlier publishes and stored offsets are committed.
    pub(super) fn close(&mut self) -> Served {
        if self.phase != Phase::Running {
            if !matches!(self.phase, Phase::Lingering(_)) {
                self.phase = Phase::Closed;
            }
            return Ok(Step::Ok);
        }
        // Every stream command is answered after what came before it is committed.
        self.commands.stream("", StreamOp::Describe);
        then(|session, _| {
            let publishers = take(&mut session.publishers).into_values().map(|p| p.consumer);
            let subscriptions = take(&mut session.subscriptions).into_values().map(|s| s.consumer);
            publishers.chain(subscriptions).for_each(|id| session.commands.detach_silently(id));
            session.phase = Phase::Lingering(session.now + LINGER);
            Ok(Step::Ok)
        })
    }

    pub(super) fn next_timeout(&self) -> Time {
        match self.phase {
            Phase::Anonymous | Phase::LoggedIn => self.peer.handshake_deadline,
            Phase::Running => {
                let Peer { heartbeat, idle, .. } = &self.peer;
                heartbeat.deadline().min(idle.deadline()).min(self.update_deadline())
            }
            Phase::Lingering(until) => until,
            Phase::Failing(_) | Phase::Closed => Time::NEVER,
        }
    }

    pub(super) fn timeout(&mut self) {
        if self.now < self.next_timeout() {
            return;
        }
        if let Phase::Lingering(_) = self.phase {
            self.phase = Phase::Closed;
            return;
        }
        if self.now >= self.peer.heartbeat.deadline() {
            self.peer.heartbeat.restart(self.now);
            // Bytes that wait to be written serve as a heartbeat too.
            if self.outbox.is_empty() {
                Writer::new(self.outbox.buf(), key::HEARTBEAT);
            }
        }
        if self.gate.is_holding() {
            // Its heartbeats are left unread.
            self.peer.idle.reset(self.now);
        }
        let reason = if self.phase != Phase::Running {
            let seconds = self.config.handshake_timeout.as_secs_f64();
            format!("handshake not completed within {seconds} s")
        } else if self.now >= self.peer.idle.deadline() {
            format!("missed heartbeats; the interval is {} s", self.peer.heartbeat_s)
        } else if self.now >= self.update_deadline() {
            "a single active consumer did not respond to ConsumerUpdate in time".to_owned()
        } else {
            return;
        };
        (self.phase, self.close_reason) = (Phase::Closed, Some(reason));
    }
}
