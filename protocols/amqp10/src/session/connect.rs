//! Protocol headers (2.2), SASL (5.3), and opening, keeping alive and closing a connection (2.4).

use std::sync::Arc;
use std::time::Duration;

use isthmus_contract::jms::session_name;
use isthmus_contract::{
    Command, CommandError, Credentials, HeartbeatTimer, IdleTimer, OpenSession, Secret, Session,
};
use isthmus_model::{IfOpen, Time};

use super::Amqp10Session;
use super::attach::DELAYED_DELIVERY;
use super::detach::Ending;
use super::operation::{Goal, Task};
use super::publish::Node;
use crate::address::Rules;
use crate::codec::frame::{self, AMQP_HEADER, HEARTBEAT, MIN_MAX_BYTES, SASL_HEADER};
use crate::codec::{
    Close, Encode, Encoded, Item, Map, Open, SaslChallenge, SaslInit, SaslMechanisms, SaslOutcome,
    SaslResponse, Symbol, Symbols, descriptor,
};
use crate::fault::{FORCED, Fault, ILLEGAL_STATE, INVALID_FIELD, LIMIT_EXCEEDED, UNAUTHORIZED};

/// RabbitMQ's clients refuse other products, and turn features on by the version: token renewal
/// and property filters from 4.1, SQL filters and direct reply-to from 4.2, delayed retries from 4.3.
const COMPATIBLE_PRODUCT: &str = "RabbitMQ";
const COMPATIBLE_VERSION: &str = "4.3.0";

const SOLE_CONNECTION: &str = "sole-connection-for-container";
const CAPABILITIES: [&str; 5] =
    ["ANONYMOUS-RELAY", DELAYED_DELIVERY, "SHARED-SUBS", SOLE_CONNECTION, "LINK_PAIR_V1_0"];

/// The value of `sole-connection-enforcement-policy` that closes the existing connection.
const CLOSE_EXISTING: u64 = 1;

/// The shortest idle time-out that a client may ask for.
const IDLE_MS_MIN: u32 = 100;

const SASL_OK: u8 = 0;
const SASL_AUTH: u8 = 1;
const SASL_SYS_TEMP: u8 = 4;

/// What the client sends next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Header,
    SaslInit,
    /// The credentials of PLAIN, which were not in its `sasl-init`.
    SaslResponse,
    HeaderAfterSasl,
    Open,
    Running,
    Closed,
}

/// What is known of the client.
pub(super) struct Peer {
    pub(super) user: Arc<str>,
    pub(super) impersonates: bool,
    /// Whether a `JMSXUserID` property must be its login.
    pub(super) verifies_jms_user: bool,
    pub(super) mechanism: Option<&'static str>,
    pub(super) container_id: String,
    pub(super) properties: Encoded,
    pub(super) is_jms: bool,
    /// Whether it names its virtual host as RabbitMQ's clients do, and is not known to be another.
    expects_rabbitmq: bool,
    /// The largest frame that it accepts.
    pub(super) frame_bytes_max: usize,
    pub(super) handshake_deadline: Time,
    pub(super) idle: IdleTimer,
    pub(super) heartbeat: HeartbeatTimer,
}

impl Peer {
    pub(super) fn new(now: Time, handshake_timeout: Duration) -> Peer {
        Peer {
            user: Arc::default(),
            impersonates: false,
            verifies_jms_user: false,
            mechanism: None,
            container_id: String::new(),
            properties: Encoded::default(),
            is_jms: false,
            expects_rabbitmq: false,
            frame_bytes_max: MIN_MAX_BYTES as usize,
            handshake_deadline: now + handshake_timeout,
            idle: IdleTimer::new(now),
            heartbeat: HeartbeatTimer::new(),
        }
    }
}

/// Reads the response of PLAIN (RFC 4616). The identity to act as is ignored.
fn plain(response: &[u8]) -> Result<Credentials, Fault> {
    let parts =
        str::from_utf8(response).ok().and_then(|text| text.split_once('\0')?.1.split_once('\0'));
    let (user, password) = parts.ok_or_else(|| {
        Fault::new(UNAUTHORIZED, "SASL PLAIN needs a user name and a password, each after a NUL")
    })?;
    Ok(Credentials::Password { user: user.to_owned(), password: Secret(password.to_owned()) })
}

pub(super) fn authenticate(credentials: Credentials) -> Task {
    Task::command(|token| Command::Authenticate { token, credentials })
}

impl Amqp10Session {
    /// The mechanisms that this client may use, the preferred one first.
    fn mechanisms(&self) -> Vec<&'static str> {
        let external = self.config.has_certificate.then_some("EXTERNAL");
        let anonymous = self.config.anonymous.as_ref().map(|_| "ANONYMOUS");
        [Some("PLAIN"), external, anonymous].into_iter().flatten().collect()
    }

    /// What a client that skips SASL is logged in with.
    fn implicit_credentials(&self) -> Option<Credentials> {
        let certificate = self.config.has_certificate.then_some(Credentials::Certificate);
        certificate.or_else(|| self.config.anonymous.clone())
    }

    /// Answers a protocol header. One that is not served gets one that is.
    pub(super) fn header(&mut self, header: &[u8; 8]) -> Result<(), Fault> {
        let skips_sasl = header == AMQP_HEADER && self.implicit_credentials().is_some();
        let is_amqp = self.phase == Phase::HeaderAfterSasl || skips_sasl;
        let answer = if is_amqp { AMQP_HEADER } else { SASL_HEADER };
        self.outbox.buf().extend_from_slice(answer);
        if header == AMQP_HEADER && !is_amqp {
            let text = "the client did not log in: give it a user name and a password, or set \
                        listeners.anonymous_users";
            return Err(Fault::new(UNAUTHORIZED, text));
        }
        if header != answer {
            let text = format!("unsupported protocol header {}", header.escape_ascii());
            return Err(Fault::new(ILLEGAL_STATE, text));
        }
        self.phase = if is_amqp { Phase::Open } else { Phase::SaslInit };
        if !is_amqp {
            let offered = Encoded::of(&Symbols(&self.mechanisms()));
            let mechanisms = SaslMechanisms { sasl_server_mechanisms: offered.item() };
            frame::write_sasl(self.outbox.buf(), &mechanisms);
        }
        Ok(())
    }

    /// Takes a frame before the connection is open.
    pub(super) fn handshake(&mut self, descriptor: u64, fields: Item<'_>) -> Result<(), Fault> {
        let credentials = match (self.phase, descriptor) {
            (Phase::Open, descriptor::OPEN) => return self.open(&Open::from_list(fields)?),
            (Phase::Open, _) => {
                return Err(Fault::new(ILLEGAL_STATE, "the first frame must be open"));
            }
            (Phase::SaslResponse, descriptor::SASL_RESPONSE) => {
                plain(SaslResponse::from_list(fields)?.response.0)?
            }
            (Phase::SaslInit, descriptor::SASL_INIT) => {
                let init = SaslInit::from_list(fields)?;
                let offered = self.mechanisms();
                self.peer.mechanism = offered.iter().copied().find(|m| *m == init.mechanism.0);
                match (self.peer.mechanism, init.initial_response, &self.config.anonymous) {
                    (Some("PLAIN"), Some(response), _) => plain(response.0)?,
                    (Some("PLAIN"), None, _) => {
                        self.phase = Phase::SaslResponse;
                        frame::write_sasl(self.outbox.buf(), &SaslChallenge::default());
                        return Ok(());
                    }
                    (Some("EXTERNAL"), ..) => Credentials::Certificate,
                    (Some("ANONYMOUS"), _, Some(anonymous)) => anonymous.clone(),
                    _ => {
                        let (asked, offered) = (init.mechanism.0, offered.join(" or "));
                        let text = format!("use the SASL mechanism {offered}, not {asked:?}");
                        return Err(Fault::new(UNAUTHORIZED, text));
                    }
                }
            }
            _ => return Err(Fault::new(ILLEGAL_STATE, "unexpected SASL frame")),
        };
        self.start([authenticate(credentials)], Goal::Login);
        Ok(())
    }

    pub(super) fn logged_in(&mut self, error: Option<CommandError>) {
        let code = match error {
            None => SASL_OK,
            Some(
                CommandError::Limit(_) | CommandError::NotLeader | CommandError::Unavailable(_),
            ) => SASL_SYS_TEMP,
            Some(_) => SASL_AUTH,
        };
        frame::write_sasl(self.outbox.buf(), &SaslOutcome { code });
        self.phase = Phase::HeaderAfterSasl;
        if let Some(error) = error {
            self.fail(&error.into());
        }
    }

    fn open(&mut self, open: &Open<'_>) -> Result<(), Fault> {
        let frame_bytes_max = open.max_frame_size.unwrap_or(u32::MAX);
        if frame_bytes_max < MIN_MAX_BYTES {
            let text = format!("max-frame-size must be at least {MIN_MAX_BYTES}");
            return Err(Fault::new(INVALID_FIELD, text));
        }
        let idle_ms = open.idle_time_out.unwrap_or(0);
        if (1..IDLE_MS_MIN).contains(&idle_ms) {
            let text = format!("idle-time-out must be 0, or at least {IDLE_MS_MIN} milliseconds");
            return Err(Fault::new(INVALID_FIELD, text));
        }
        // Some clients enforce exactly what they announce.
        self.peer.heartbeat.start(self.now, Duration::from_millis(idle_ms.into()) / 2);
        self.peer.frame_bytes_max = frame_bytes_max as usize;
        self.peer.container_id = open.container_id.unwrap_or_default().to_owned();
        self.peer.properties = Encoded::of(&open.properties);
        let product = open.properties.get("product").as_str().unwrap_or_default().to_lowercase();
        self.peer.is_jms = product.contains("jms") || product.contains("nms");
        self.config.channel_max = self.config.channel_max.min(open.channel_max.unwrap_or(u16::MAX));
        if let Some(vhost) = open.hostname.and_then(|name| name.strip_prefix("vhost:")) {
            self.config.vhost = vhost.into();
            self.peer.expects_rabbitmq = product.is_empty() || product.contains("rabbitmq");
        }

        let login = self.implicit_credentials().filter(|_| self.peer.mechanism.is_none());
        let vhost = Arc::clone(&self.config.vhost);
        let mut tasks = Vec::from_iter(login.map(authenticate));
        tasks.push(Task::command(|token| Command::Enter { token, vhost }));
        if open.desired_capabilities.contains(SOLE_CONNECTION) {
            let if_open = match open.properties.get("sole-connection-enforcement-policy").as_u64() {
                Some(CLOSE_EXISTING) => IfOpen::TakeOver,
                _ => IfOpen::Refuse,
            };
            let client = session_name(&self.peer.container_id);
            tasks.push(Task::command(|token| {
                let (clean, expiry_ms, will) = (false, 0, None);
                Command::OpenSession(OpenSession { token, client, clean, expiry_ms, will, if_open })
            }));
        }
        self.start(tasks, Goal::Open);
        Ok(())
    }

    pub(super) fn opened(&mut self, error: Option<CommandError>) {
        match error {
            None => {
                self.send_open(false);
                self.phase = Phase::Running;
                self.peer.idle.set_timeout(self.config.heartbeat * 2);
            }
            // Qpid JMS turns this into an InvalidClientIDException.
            Some(CommandError::Locked(text)) => {
                let info = Encoded::of(&Map(&[(Symbol("invalid-field"), &Symbol("container-id"))]));
                self.fail(&Fault { info, ..Fault::new(INVALID_FIELD, text) });
            }
            // RabbitMQ hangs up without an `open`. After one, its Python client reconnects for ever.
            Some(error) if self.peer.expects_rabbitmq && !error.is_temporary() => {
                self.close_reason = Some(Fault::from(error).to_string());
                self.phase = Phase::Closed;
            }
            Some(error) => self.fail(&error.into()),
        }
    }

    fn send_open(&mut self, has_failed: bool) {
        let config = &self.config;
        let properties: [(Symbol<'_>, &dyn Encode); 6] = [
            (Symbol("amqp:connection-establishment-failed"), &true),
            (Symbol("product"), &COMPATIBLE_PRODUCT),
            (Symbol("version"), &COMPATIBLE_VERSION),
            (Symbol("product_name"), &"Isthmus"),
            (Symbol("product_version"), &env!("CARGO_PKG_VERSION")),
            (Symbol("node"), &&*config.node),
        ];
        let properties = Encoded::of(&Map(&properties[usize::from(!has_failed)..]));
        let capabilities = Encoded::of(&Symbols(&CAPABILITIES));
        // uamqp splits messages by the broker's maximum, but cannot write a frame above its own.
        let usable = (self.peer.frame_bytes_max as u32).max(64 * 1024);
        let open = Open {
            container_id: Some(&config.node),
            max_frame_size: Some(config.frame_bytes_max.min(usable)),
            channel_max: Some(config.channel_max),
            idle_time_out: u32::try_from(config.heartbeat.as_millis()).ok().filter(|ms| *ms > 0),
            offered_capabilities: capabilities.item(),
            properties: properties.item(),
            ..Open::default()
        };
        frame::write(self.outbox.buf(), 0, &open, &[]);
    }

    /// The client closes. It first gets the outcomes of what it has sent.
    pub(super) fn close(&mut self, ending: Ending) {
        for channel in self.channels.keys().copied().collect::<Vec<_>>() {
            self.remove_links(channel, ending);
        }
        self.start([Task::barrier()], Goal::Close);
    }

    /// Whether it is no JMS client, and uses none of RabbitMQ's addresses. Proton's `product` is up to
    /// the application. RabbitMQ's Python client recovers only after a `close`.
    fn may_be_proton(&self) -> bool {
        let sends_to_rabbitmq = self.publishers.values().any(|link| match &link.node {
            Node::Messages(router) => router.address.rules != Rules::Jms,
            Node::Management(_) => true,
            Node::Coordinator { .. } => false,
        });
        !self.peer.is_jms
            && !self.peer.expects_rabbitmq
            && !sends_to_rabbitmq
            && !self.consumers.values().any(|link| link.audience.is_rabbitmq)
    }

    /// Ends the connection, with the frames that its phase allows.
    pub(super) fn send_close(&mut self, fault: Option<&Fault>) {
        // After this error, Proton reconnects only when a heartbeat fails. ActiveMQ hangs up too.
        if matches!(self.phase, Phase::Open | Phase::Running)
            && fault.is_some_and(|fault| fault.condition == FORCED)
            && self.may_be_proton()
        {
            self.phase = Phase::Closed;
        }
        if self.phase == Phase::Open {
            self.send_open(true);
        }
        let out = self.outbox.buf();
        match std::mem::replace(&mut self.phase, Phase::Closed) {
            Phase::Open | Phase::Running => {
                frame::write(out, 0, &Close { error: fault.map(Fault::error) }, &[]);
            }
            Phase::SaslInit | Phase::SaslResponse => {
                let is_final = fault.is_some_and(|fault| fault.condition == UNAUTHORIZED);
                let code = if is_final { SASL_AUTH } else { SASL_SYS_TEMP };
                frame::write_sasl(out, &SaslOutcome { code });
            }
            Phase::Header | Phase::HeaderAfterSasl | Phase::Closed => {}
        }
    }

    /// Ends the connection because of the client.
    pub(super) fn fail(&mut self, fault: &Fault) {
        if !self.is_closed() {
            self.close_reason = Some(fault.to_string());
            self.send_close(Some(fault));
        }
    }

    pub(super) fn timeout(&mut self) {
        if self.now < self.poll_timeout() {
            return;
        }
        if self.phase != Phase::Running {
            let text = "handshake not completed within limits.handshake_timeout";
            return self.fail(&Fault::new(LIMIT_EXCEEDED, text));
        }
        if self.now >= self.peer.heartbeat.deadline() {
            self.peer.heartbeat.restart(self.now);
            if self.outbox.is_empty() {
                self.outbox.buf().extend_from_slice(HEARTBEAT);
            }
        }
        if self.gate.is_holding() {
            // Its heartbeats are not being read.
            self.peer.idle.reset(self.now);
        } else if self.now >= self.peer.idle.deadline() {
            let ms = self.peer.idle.timeout().as_millis();
            let text = format!("idle time-out: nothing was received for {ms} ms (amqp.heartbeat)");
            self.fail(&Fault::new(LIMIT_EXCEEDED, text));
        }
    }
}
