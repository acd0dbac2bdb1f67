//! How a connection begins, is kept alive, and ends (section 3.1, 3.2, 3.14, 4.13).

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use isthmus_contract::{
    CloseReason, Command, CommandError, Credentials, HANDSHAKE_GRACE, IdleTimer, OpenSession,
    Reply, Session,
};
use isthmus_model::mqtt::assigned_client_id;
use isthmus_model::{ClientProblem, IfOpen, NEVER_EXPIRES, Time, Token, Will};

use super::MqttSession;
use super::aliases::AssignedAliases;
use super::authenticate::{self, Method, Proof};
use super::client_id::session_name;
use super::incoming::{is_system, retaining};
use super::login::{ImplicitLogin, Login, Refusal, Vhosts};
use crate::ReasonCode;
use crate::codec::{
    self, ConnAck, Connect, Disconnect, Frame, Kind, Packet, PropertiesBuf, Property, Version,
    announced_version, announces_bridge, names_other_protocol,
};
use crate::convert::stored::{Message, store};
use crate::fault::{Fault, Problem, TooLong};

/// How far the conversation is.
#[derive(Debug)]
pub(super) enum Phase {
    /// The CONNECT is to come.
    Connect { deadline: Time, vhosts: Option<Arc<Vhosts>> },
    /// The broker looks at the credentials.
    Authenticating { token: Token, deadline: Time, is_anonymous: bool },
    /// The broker opens the virtual host.
    Entering { token: Token, deadline: Time },
    /// The broker opens the session.
    Opening { token: Token, deadline: Time },
    /// The client is accepted.
    Running,
    /// Over, and why ([`Session::close_reason`]).
    Closed(Option<Box<str>>),
}

/// What is known of the connection's other side.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) version: Version,
    /// Whether it is a bridge from another broker of a version before 5.0.
    pub(super) is_bridge: bool,
    /// The keep alive in seconds, if it differs from what the client has asked for.
    keep_alive_s: Option<u16>,
    pub(super) idle: IdleTimer,
    /// The largest packet that it takes, in bytes.
    pub(super) packet_max: u32,
    /// Its Receive Maximum, if it has stated one.
    pub(super) receive_max: Option<NonZeroU16>,
    /// Whether it asks for Response Information.
    wants_response_information: bool,
    /// Its Authentication Method, if it uses one.
    pub(super) method: Option<Method>,
    /// The token of a re-authentication that the broker is checking; [`Token::SILENT`] if there is
    /// none.
    pub(super) authenticating: Token,
}

impl Peer {
    pub(super) fn new(now: Time) -> Peer {
        Peer {
            version: Version::V3_1_1,
            is_bridge: false,
            keep_alive_s: None,
            idle: IdleTimer::new(now),
            packet_max: u32::MAX,
            receive_max: None,
            wants_response_information: false,
            method: None,
            authenticating: Token::SILENT,
        }
    }
}

/// What is known of the client, whose session may outlive the connection.
#[derive(Debug)]
pub(super) struct Client {
    /// The session's name: the client identifier, shortened by [`session_name`] if it is long, or
    /// scoped by the broker.
    pub(super) id: Arc<str>,
    /// Whether the server has made it.
    is_assigned: bool,
    is_clean: bool,
    /// Milliseconds that the session outlives its connection.
    expiry_ms: u64,
    /// Whether that is less than the client has asked for, so that it must be told.
    is_expiry_shortened: bool,
    /// Whether the session may exist before or after the connection, so that notes are needed.
    pub(super) lasts: bool,
    /// The will, until the broker has it.
    will: Option<Box<Will>>,
}

impl Default for Client {
    fn default() -> Client {
        Client {
            id: Arc::from(""),
            is_assigned: false,
            is_clean: true,
            expiry_ms: 0,
            is_expiry_shortened: false,
            lasts: false,
            will: None,
        }
    }
}

/// Session Expiry Interval in milliseconds (section 3.1.2.11.2).
fn expiry_ms(s: u32) -> u64 {
    if s == u32::MAX { NEVER_EXPIRES } else { u64::from(s) * 1000 }
}

impl MqttSession {
    /// Replaces the configured virtual host for a client that names none.
    #[must_use]
    pub fn with_default_vhost(mut self, vhost: Option<&Arc<str>>) -> MqttSession {
        if let Some(vhost) = vhost {
            Arc::make_mut(&mut self.config).vhost = Arc::clone(vhost);
        }
        self
    }

    /// Takes the CONNECT.
    pub(super) fn first_packet(&mut self, frame: &Frame<'_>) {
        if names_other_protocol(frame) {
            // [MQTT-3.1.2-1 of 3.1.1] forbids going on with the packet, so there is no CONNACK.
            self.phase = Phase::Closed(Some("the CONNECT's protocol name is not MQTT".into()));
            return;
        }
        self.peer.version = announced_version(frame).unwrap_or(Version::V3_1_1);
        self.peer.is_bridge = announces_bridge(frame);
        match Connect::read(frame) {
            Ok(connect) => self.connect(&connect),
            Err(fault) => self.fail(&fault),
        }
    }

    fn connect(&mut self, connect: &Connect<'_>) {
        let Phase::Connect { deadline, vhosts } = &mut self.phase else { return };
        let (deadline, vhosts) = (*deadline, vhosts.take());
        if let Some(reference) = self.config.elsewhere.clone() {
            return self.redirect(&reference);
        }
        let (method, login) = match self.login(connect, vhosts.as_deref()) {
            Ok(login) => login,
            Err(Refusal { reason, why }) => {
                // The log names the client.
                self.client.id = session_name(connect.client_id);
                return self.refuse(reason, why);
            }
        };
        let max = self.config.payload_bytes_max as usize;
        if connect.will.as_ref().is_some_and(|will| will.payload.len() > max) {
            self.client.id = session_name(connect.client_id);
            let is_v5 = self.version() == Version::V5;
            let reason =
                if is_v5 { ReasonCode::PACKET_TOO_LARGE } else { ReasonCode::NOT_AUTHORIZED };
            return self.refuse(reason, "the will exceeds mqtt.payload_bytes_max");
        }
        if let Some(vhost) = login.vhost {
            // Few clients name a virtual host, so few need settings of their own.
            Arc::make_mut(&mut self.config).vhost = vhost.into();
        }
        self.peer.method = method;
        self.keep_alive(connect);
        for property in connect.properties {
            match property {
                Property::ReceiveMaximum(n) => self.peer.receive_max = NonZeroU16::new(n),
                Property::MaximumPacketSize(n) => self.peer.packet_max = n,
                Property::RequestResponseInformation(n) => {
                    self.peer.wants_response_information = n == 1;
                }
                Property::TopicAliasMaximum(n) => {
                    self.assigned_aliases =
                        AssignedAliases::new(n.min(self.config.topic_alias_max));
                }
                _ => {}
            }
        }
        self.client = self.client_of(connect);
        let token = self.tokens.make();
        let credentials = login.credentials;
        let is_anonymous = credentials == Credentials::Anonymous;
        self.phase = Phase::Authenticating { token, deadline, is_anonymous };
        self.commands.push_back(Command::Authenticate { token, credentials });
    }

    /// Who the client says it is. An Authentication Method takes precedence over the user name.
    fn login<'a>(
        &self,
        connect: &Connect<'a>,
        vhosts: Option<&Vhosts>,
    ) -> Result<(Option<Method>, Login<'a>), Refusal> {
        let Some(Proof { method, user, password }) = authenticate::proof(connect.properties)?
        else {
            return Ok((None, Login::of(connect, self.implicit_login, vhosts)?));
        };
        let password = Some(password.as_bytes());
        let login = Login::of(
            &Connect { user_name: Some(user), password, ..*connect },
            ImplicitLogin::None,
            vhosts,
        )?;
        Ok((Some(method), login))
    }

    /// Sets how long the client may be silent: one and a half keep alives [MQTT-3.1.2-22]. In 5.0
    /// the server may choose another keep alive [MQTT-3.2.2-21].
    fn keep_alive(&mut self, connect: &Connect<'_>) {
        let (mut wanted, max) = (connect.keep_alive_s, self.config.keep_alive_s_max);
        if connect.version == Version::V5 && max > 0 && (wanted == 0 || wanted > max) {
            wanted = max;
            self.peer.keep_alive_s = Some(max);
        }
        self.peer.idle.set_timeout(Duration::from_secs(wanted.into()) * 3 / 2);
    }

    fn client_of(&self, connect: &Connect<'_>) -> Client {
        let is_assigned = connect.client_id.is_empty();
        let id = if is_assigned {
            assigned_client_id(u128::from_le_bytes(self.name_secret)).into()
        } else {
            session_name(connect.client_id)
        };
        let max = self.config.session_expiry_ms_max;
        let asked = match connect.version {
            Version::V5 => connect.properties.find(|p| match p {
                Property::SessionExpiryInterval(s) => Some(expiry_ms(s)),
                _ => None,
            }),
            // Clean Session: it ends with the connection; else never by itself.
            _ => (!connect.clean_start).then_some(NEVER_EXPIRES),
        };
        let asked = asked.unwrap_or(0);
        let expiry_ms = asked.min(max);
        Client {
            id,
            is_assigned,
            is_clean: connect.clean_start,
            expiry_ms,
            is_expiry_shortened: expiry_ms < asked,
            lasts: expiry_ms > 0,
            // Topics that only the broker publishes to are closed to wills as well. The client gets
            // in all the same: every bridge of Mosquitto has such a will.
            will: connect
                .will
                .as_ref()
                .filter(|will| !is_system(will.topic))
                .map(|will| Box::new(self.will_of(will, connect.keep_alive_s))),
        }
    }

    /// A will as the broker keeps it [MQTT-3.1.2-7].
    fn will_of(&self, will: &codec::Will<'_>, keep_alive_s: u16) -> Will {
        let batch = store(&Message::of_will(will), &self.config.exchange);
        let retained: &[usize] = if will.retain { &[0] } else { &[] };
        let delay_s = will.properties.find(|p| match p {
            Property::WillDelayInterval(s) => Some(s),
            _ => None,
        });
        Will {
            batch: Arc::new(retaining(Arc::unwrap_or_clone(batch), retained)),
            delay_ms: u64::from(delay_s.unwrap_or(0)) * 1000,
            keep_alive_s: self.peer.keep_alive_s.unwrap_or(keep_alive_s),
        }
    }

    /// Refuses the connection for `reason`; `why` is for the log.
    fn refuse(&mut self, reason: ReasonCode, why: &str) {
        self.refuse_with(reason, &PropertiesBuf::new());
        self.note_close_reason(reason, Some(why));
    }

    /// Notes why the session has closed, for [`Session::close_reason`]: the name of `reason`, and
    /// `why` if more is known. The first note is the cause and stays.
    pub(super) fn note_close_reason(&mut self, reason: ReasonCode, why: Option<&str>) {
        if let Phase::Closed(noted @ None) = &mut self.phase {
            let name = reason.name().unwrap_or("Unknown reason");
            let text = why.map_or_else(|| name.to_owned(), |why| format!("{name}: {why}"));
            *noted = Some(text.into());
        }
    }

    fn refuse_with(&mut self, reason: ReasonCode, properties: &PropertiesBuf) {
        let ack =
            ConnAck { session_present: false, reason, properties: properties.as_properties() };
        // With so few properties it is never too long.
        let _ = ack.write(self.version(), self.outbox.buf());
        self.phase = Phase::Closed(None);
    }

    /// Sends the client to another server (section 4.11). Before 5.0 it cannot be told to which.
    fn redirect(&mut self, reference: &str) {
        let why = "this node does not serve MQTT clients";
        if self.version() != Version::V5 {
            return self.refuse(ReasonCode::SERVER_UNAVAILABLE, why);
        }
        let mut properties = PropertiesBuf::new();
        if !reference.is_empty() {
            // It is configured, and short.
            let _ = properties.push(Property::ServerReference(reference));
        }
        self.refuse_with(ReasonCode::USE_ANOTHER_SERVER, &properties);
        self.note_close_reason(ReasonCode::USE_ANOTHER_SERVER, Some(why));
    }

    /// Refuses the connection because the broker refused the session. Before 5.0 the return code is
    /// the closest one.
    fn refuse_session(&mut self, error: &CommandError) {
        let (reason, before) = match error {
            CommandError::Refused(_) => (ReasonCode::NOT_AUTHORIZED, ReasonCode::NOT_AUTHORIZED),
            CommandError::Invalid(_) => {
                let reason = ReasonCode::CLIENT_IDENTIFIER_NOT_VALID;
                (reason, reason)
            }
            CommandError::Limit(_) => (ReasonCode::QUOTA_EXCEEDED, ReasonCode::SERVER_UNAVAILABLE),
            CommandError::NotLeader => {
                (ReasonCode::USE_ANOTHER_SERVER, ReasonCode::SERVER_UNAVAILABLE)
            }
            _ => (ReasonCode::SERVER_UNAVAILABLE, ReasonCode::SERVER_UNAVAILABLE),
        };
        let reason = if self.version() == Version::V5 { reason } else { before };
        self.refuse(reason, &error.to_string());
    }

    /// Tells the client that it is accepted, and whether its session was there.
    pub(super) fn accept(&mut self, session_present: bool) {
        let mut written = Vec::new();
        let properties = self.capabilities();
        let result = properties.and_then(|properties| {
            let ack = ConnAck {
                session_present,
                reason: ReasonCode::SUCCESS,
                properties: properties.as_properties(),
            };
            ack.write(self.version(), &mut written)
        });
        debug_assert!(result.is_ok(), "nothing in it is long");
        // [MQTT-3.1.2-24]. A client that cannot read the server's limits cannot be served.
        if written.len() > self.peer.packet_max as usize {
            let why = "the CONNACK is larger than the client's Maximum Packet Size";
            return self.refuse(ReasonCode::PACKET_TOO_LARGE, why);
        }
        self.outbox.buf().extend_from_slice(&written);
        self.phase = Phase::Running;
    }

    /// What the CONNACK tells of the server (section 3.2.2.3); nothing before 5.0. QoS 2, retained
    /// messages, wildcards, Subscription Identifiers and shared subscriptions are available unless
    /// a server says otherwise.
    fn capabilities(&self) -> Result<PropertiesBuf, TooLong> {
        let mut properties = PropertiesBuf::new();
        if self.client.is_expiry_shortened {
            let s = u32::try_from(self.client.expiry_ms / 1000).unwrap_or(u32::MAX - 1);
            properties.push(Property::SessionExpiryInterval(s))?;
        }
        if self.config.receive_max < u16::MAX {
            properties.push(Property::ReceiveMaximum(self.config.receive_max))?;
        }
        properties.push(Property::MaximumPacketSize(self.config.packet_bytes_max))?;
        if self.client.is_assigned {
            properties.push(Property::AssignedClientIdentifier(&self.client.id))?;
        }
        properties.push(Property::TopicAliasMaximum(self.config.topic_alias_max))?;
        if let Some(s) = self.peer.keep_alive_s {
            properties.push(Property::ServerKeepAlive(s))?;
        }
        let information = &self.config.response_information;
        if self.peer.wants_response_information && !information.is_empty() {
            properties.push(Property::ResponseInformation(information))?;
        }
        if let Some(method) = self.peer.method {
            // [MQTT-4.12.0-5].
            properties.push(Property::AuthenticationMethod(method.name()))?;
        }
        Ok(properties)
    }

    /// Handles a packet after the CONNACK, except publishes that [`MqttSession::publish_run`] has
    /// taken.
    pub(super) fn running_packet(
        &mut self,
        frame: &Frame<'_>,
        packet: &Packet<'_>,
    ) -> Result<(), Fault> {
        match packet {
            Packet::Publish(publish) => self.publish_one(publish),
            Packet::Subscribe(subscribe) => self.subscribe(subscribe),
            Packet::Unsubscribe(unsubscribe) => {
                self.unsubscribe(unsubscribe);
                Ok(())
            }
            Packet::Ack(kind, ack) => self.acknowledged(*kind, ack),
            Packet::PingReq => {
                self.outbox.buf().extend_from_slice(&[Kind::PingResp.first_byte(), 0]);
                Ok(())
            }
            Packet::Disconnect(disconnect) => self.goodbye(disconnect),
            Packet::Auth(auth) => self.authenticate_again(auth),
            // What only servers send.
            _ => Err(Fault::protocol(
                frame.kind(),
                "packet type",
                Problem::NotAllowed("from a client"),
            )),
        }
    }

    fn goodbye(&mut self, disconnect: &Disconnect<'_>) -> Result<(), Fault> {
        let asked = disconnect.properties.find(|p| match p {
            Property::SessionExpiryInterval(s) => Some(s),
            _ => None,
        });
        // Section 3.14.2.2.2.
        if asked.is_some_and(|s| s > 0) && self.client.expiry_ms == 0 {
            let problem = Problem::Without("one in the CONNECT");
            return Err(Fault::protocol(Kind::Disconnect, "Session Expiry Interval", problem));
        }
        self.flush();
        self.commands.push_back(Command::CloseSession {
            token: Token::SILENT,
            expiry_ms: asked.map(|s| expiry_ms(s).min(self.config.session_expiry_ms_max)),
            // [MQTT-3.14.4-3].
            publish_will: disconnect.reason != ReasonCode::SUCCESS,
            is_last: true,
        });
        self.end();
        Ok(())
    }

    /// Ends the connection for `fault`, and tells the client where its version lets it.
    pub(super) fn fail(&mut self, fault: &Fault) {
        match self.phase {
            Phase::Running => {
                if let Problem::TooLarge { .. } = fault.problem {
                    let subject = format!("a {} of {}", fault.packet, fault.problem);
                    self.report(ClientProblem::PacketTooLarge, &subject);
                }
                self.disconnect(fault.reason, Some(&fault.to_string()));
            }
            Phase::Closed(_) => {}
            _ => self.refuse(fault.reason, &fault.to_string()),
        }
    }

    /// Ends the connection for `reason`, because of the client or what it asked for.
    pub(super) fn disconnect(&mut self, reason: ReasonCode, text: Option<&str>) {
        self.send_disconnect(reason, text);
        self.note_close_reason(reason, text);
    }

    /// Ends the connection, and tells the client why where its version lets it.
    pub(super) fn send_disconnect(&mut self, reason: ReasonCode, text: Option<&str>) {
        // Answers that are ready go first: nothing may follow a DISCONNECT [MQTT-3.14.4-1].
        if let Phase::Running = self.phase {
            self.flush();
        }
        if self.version() == Version::V5 && matches!(self.phase, Phase::Running) {
            let mut properties = PropertiesBuf::new();
            let fits = text.is_some_and(|text| text.len() + 16 < self.peer.packet_max as usize);
            if let Some(text) = text.filter(|_| fits) {
                // Texts of faults are short.
                let _ = properties.push(Property::ReasonString(text));
            }
            let packet = Disconnect { reason, properties: properties.as_properties() };
            let _ = packet.write(Version::V5, self.outbox.buf());
        }
        self.end();
    }

    /// Ends the connection. What the client has sent before still counts, and the broker publishes
    /// the will [MQTT-3.1.2-8].
    pub(super) fn end(&mut self) {
        let was_running = matches!(self.phase, Phase::Running);
        if !self.is_closed() {
            self.phase = Phase::Closed(None);
        }
        if was_running {
            self.flush();
            self.discard_unnoted_claims();
        }
    }

    pub(super) fn closed(&mut self, reason: CloseReason) {
        let reason = match reason {
            CloseReason::Shutdown => ReasonCode::SERVER_SHUTTING_DOWN,
            CloseReason::NotLeader => ReasonCode::USE_ANOTHER_SERVER,
            CloseReason::Forced | CloseReason::VhostDeleted => ReasonCode::ADMINISTRATIVE_ACTION,
            CloseReason::Expired | CloseReason::Revoked | CloseReason::PermissionRevoked => {
                ReasonCode::NOT_AUTHORIZED
            }
            CloseReason::TakenOver => ReasonCode::SESSION_TAKEN_OVER,
        };
        self.send_disconnect(reason, None);
    }

    /// The queue of the client's subscriptions was deleted.
    pub(super) fn queue_deleted(&mut self) {
        self.disconnect(ReasonCode::ADMINISTRATIVE_ACTION, Some("its queue was deleted"));
    }

    pub(super) fn done(&mut self, token: Token, result: Result<Reply, CommandError>) {
        match self.phase {
            Phase::Authenticating { token: asked, deadline, is_anonymous } if asked == token => {
                match result {
                    Ok(_) => {
                        let token = self.tokens.make();
                        let deadline = deadline.max(self.now + HANDSHAKE_GRACE);
                        self.phase = Phase::Entering { token, deadline };
                        let vhost = self.config.vhost.clone();
                        self.commands.push_back(Command::Enter { token, vhost });
                    }
                    Err(error) if error.is_temporary() => {
                        self.refuse(ReasonCode::SERVER_UNAVAILABLE, &error.to_string())
                    }
                    Err(error) if is_anonymous => self.refuse_session(&error),
                    Err(error) => {
                        self.refuse(ReasonCode::BAD_USER_NAME_OR_PASSWORD, &error.to_string());
                    }
                }
            }
            Phase::Entering { token: asked, deadline } if asked == token => match result {
                Ok(_) => self.open(deadline),
                Err(error) if error.is_temporary() => {
                    self.refuse(ReasonCode::SERVER_UNAVAILABLE, &error.to_string())
                }
                Err(error @ CommandError::Limit(_)) => self.refuse_session(&error),
                Err(error) => self.refuse(ReasonCode::NOT_AUTHORIZED, &error.to_string()),
            },
            Phase::Opening { token: asked, .. } if asked == token => match result {
                Ok(Reply::Session { present, notes, scoped }) => {
                    if let Some(name) = scoped {
                        self.client.id = name;
                    }
                    self.opened(present, &notes);
                }
                Ok(_) => self.opened(false, &[]),
                Err(error) => self.refuse_session(&error),
            },
            _ => self.running_done(token, result),
        }
    }

    fn open(&mut self, deadline: Time) {
        let token = self.tokens.make();
        self.phase = Phase::Opening { token, deadline };
        self.commands.push_back(Command::OpenSession(OpenSession {
            token,
            client: self.client.id.clone(),
            clean: self.client.is_clean,
            expiry_ms: self.client.expiry_ms,
            will: self.client.will.take().map(|will| *will),
            if_open: IfOpen::TakeOver,
        }));
    }

    fn running_done(&mut self, token: Token, result: Result<Reply, CommandError>) {
        if self.authenticated_again(token, &result) || self.resume_done(token, &result) {
            return;
        }
        if let Err(result) = self.subscription_done(token, result) {
            self.gathered_done(token, result);
        }
    }

    /// When the client counts as gone, has taken too long to be accepted, or another timer is due.
    pub(super) fn next_timeout(&self) -> Time {
        match self.phase {
            Phase::Connect { deadline, .. }
            | Phase::Authenticating { deadline, .. }
            | Phase::Entering { deadline, .. }
            | Phase::Opening { deadline, .. } => deadline,
            Phase::Running => self
                .peer
                .idle
                .deadline()
                .min(self.window_stalls_at())
                .min(self.retries_at())
                .min(self.checks_refused_at()),
            Phase::Closed(_) => Time::NEVER,
        }
    }

    pub(super) fn timeout(&mut self) {
        if let Phase::Running = self.phase
            && self.now >= self.window_stalls_at()
        {
            self.grow_window();
            self.deliver_waiting();
            self.flush();
            self.watch_window();
        }
        if self.now >= self.retries_at() {
            self.retry_suspended();
        }
        if self.now >= self.checks_refused_at() {
            self.check_refused();
        }
        if self.now < self.next_timeout() {
            return;
        }
        match self.phase {
            // Its pings are left unread.
            Phase::Running if self.gate.is_holding() => self.peer.idle.reset(self.now),
            // [MQTT-3.1.2-22].
            Phase::Running => self.disconnect(ReasonCode::KEEP_ALIVE_TIMEOUT, None),
            Phase::Entering { .. } | Phase::Opening { .. } => {
                self.refuse(ReasonCode::SERVER_UNAVAILABLE, "the session was not opened in time")
            }
            _ => {
                self.phase = Phase::Closed(Some("handshake not completed in time".into()));
            }
        }
    }
}
