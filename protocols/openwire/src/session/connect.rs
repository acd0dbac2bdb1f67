//! How a connection begins, is kept alive, and ends.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use isthmus_contract::jms::{self, NAME_BYTES_MAX};
use isthmus_contract::{
    Command as BrokerCommand, Description, HANDSHAKE_GRACE, HeartbeatTimer, IdleTimer,
};
use isthmus_model::{
    CloseReason, CommandError, Credentials, IfOpen, OpenSession, Reply, Secret, Time, Value,
};

use super::OpenWireSession;
use super::answers::{Answer, Wait};
use super::idle::IdleSlot;
use crate::codec::{
    ConnectionInfo, MAGIC, Malformed, Put, Reader, Request, Text, VERSION_MAX, types, values,
};
use crate::fault::{Exception, Fault};

/// The shortest time between two keep-alives.
const KEEP_ALIVE_MIN: Duration = Duration::from_millis(50);

/// The longest time between two keep-alives to a connection that waits to log in. If its client has
/// turned off its own, a failed write shows that it is gone.
const IDLE_KEEP_ALIVE_MAX: Duration = Duration::from_secs(30);

/// The time that a failover client gets to restore its sessions and consumers. ActiveMQ's ignores a
/// close until it has sent them, and if it only consumes, it then never reconnects.
const RESTORE_TIME: Duration = Duration::from_millis(500);

/// How far the conversation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The client's `WireFormatInfo` is to come.
    Negotiating,
    /// Its `ConnectionInfo` is to come, or is being checked.
    Connecting,
    Running,
    Closed,
}

/// The steps of a login.
#[derive(Clone, Copy)]
pub(super) enum Login {
    Authenticate,
    Enter,
    ClaimClientId,
}

/// What is known of the client.
pub(super) struct Peer {
    /// The agreed version; 0 before that.
    pub(super) version: u8,
    pub(super) user: Arc<str>,
    pub(super) client_id: String,
    pub(super) connection_id: Arc<str>,
    /// The user name that the client gave. With a token or a certificate, `user` may differ.
    login_name: String,
    has_entered: bool,
    pub(super) description: Description,
    pub(super) idle: IdleTimer,
    keep_alive: HeartbeatTimer,
    /// When the login must be done.
    deadline: Time,
    /// Until when it may be restoring its state; see [`RESTORE_TIME`].
    pub(super) restores_until: Time,
    /// Set while it waits to log in, beyond the deadline.
    idle_slot: Option<IdleSlot>,
}

impl Peer {
    pub(super) fn new(now: Time, connect_timeout: Duration) -> Peer {
        Peer {
            version: 0,
            user: Arc::default(),
            client_id: String::new(),
            connection_id: Arc::default(),
            login_name: String::new(),
            has_entered: false,
            description: Description::default(),
            idle: IdleTimer::new(now),
            keep_alive: HeartbeatTimer::new(),
            deadline: now + connect_timeout,
            restores_until: now,
            idle_slot: None,
        }
    }

    pub(super) fn next_timeout(&self) -> Time {
        self.deadline.min(self.idle.deadline()).min(self.keep_alive.deadline())
    }

    /// Reads the client's version and options; returns its `MaxInactivityDuration`.
    fn read_options(&mut self, r: &mut Reader<'_>) -> Result<u32, Malformed> {
        let version = r.i32()?.clamp(1, VERSION_MAX.into());
        let (shown, mut idle_ms) = (&mut self.description.client_properties, 0);
        values::visit_map::<Malformed>(r.bytes()?.unwrap_or_default(), |name, value| {
            let name = match (name.0, value.long()) {
                (b"MaxInactivityDuration", Some(ms)) => {
                    idle_ms = ms.clamp(0, i32::MAX.into()) as u32;
                    return Ok(());
                }
                (b"ProviderName", _) => "product",
                (b"ProviderVersion", _) => "version",
                (b"PlatformDetails", _) => "platform",
                _ => return Ok(()),
            };
            if let (None, Some(text)) = (shown.get(name), value.text()) {
                let text = text.decode().chars().take(NAME_BYTES_MAX).collect();
                shown.0.push((name.to_owned(), Value::String(text)));
            }
            Ok(())
        })?;
        shown.0.push(("openwire_version".to_owned(), Value::Int(version.into())));
        self.version = version as u8;
        Ok(idle_ms)
    }
}

/// Splits `VHOST:USER`, as for MQTT: OpenWire has no field for a virtual host.
fn vhost_and_user(name: &str) -> (&str, &str) {
    name.rsplit_once(':').unwrap_or(("", name))
}

impl OpenWireSession {
    /// Answers the client's `WireFormatInfo`.
    pub(super) fn negotiate(&mut self, kind: u8, r: &mut Reader<'_>) -> Result<(), Fault> {
        if kind != types::WIRE_FORMAT_INFO || r.array().as_ref() != Ok(MAGIC) {
            return Err(Exception::Jms.with("the first frame is not OpenWire's WireFormatInfo"));
        }
        let malformed = |error| Exception::Jms.with(format!("malformed WireFormatInfo: {error}"));
        let idle_ms = self.peer.read_options(r).map_err(malformed)?;
        if idle_ms > 0 {
            let interval = (Duration::from_millis(idle_ms.into()) / 3).max(KEEP_ALIVE_MIN);
            self.peer.keep_alive.start(self.now, interval);
            self.peer.idle.set_timeout(interval * 4);
            self.peer.description.heartbeat_s = idle_ms.div_ceil(1000);
        }
        let mut options = Vec::new();
        values::write_options(&mut options, idle_ms);
        self.outbox.buf().put_frame(types::WIRE_FORMAT_INFO, |out| {
            out.extend_from_slice(MAGIC);
            out.put_i32(self.peer.version.into());
            out.put_bytes(Some(&options));
        });
        self.write_broker_info();
        self.peer.restores_until = self.now + RESTORE_TIME;
        self.phase = Phase::Connecting;
        Ok(())
    }

    fn write_broker_info(&mut self) {
        // XA coordinators join the branches of connections that report the same id. Those may belong
        // to different users, so each connection gets its own.
        let id = format!("ID:isthmus-{}-{}", self.config.unix_ms_at_zero, self.config.id);
        self.outbox.buf().put_command(types::BROKER_INFO, |out| {
            out.put_object(types::BROKER_ID);
            out.put_str(&id);
            out.put_unset(2); // brokerURL, peerBrokerInfos
            out.put_str("isthmus");
            match self.peer.version {
                1 => out.put_unset(3), // slaveBroker, masterBroker, faultTolerantConfiguration
                2 => out.put_unset(13), // and duplexConnection, networkConnection, connectionId
                _ => out.put_unset(15), // and brokerUploadUrl, networkProperties
            }
        });
    }

    /// Takes a `ConnectionInfo`.
    pub(super) fn connect(&mut self, request: Request, info: &ConnectionInfo<'_>) {
        if self.phase == Phase::Running && *info.id.decode() == *self.peer.connection_id {
            // A failover client may send it twice.
            return self.respond(request);
        }
        let credentials = match self.credentials(info) {
            Ok(credentials) => credentials,
            Err(fault) => return self.fail(request, &fault),
        };
        self.peer.login_name = info.user.unwrap_or_default().decode().into();
        let (vhost, _) = vhost_and_user(&self.peer.login_name);
        if !vhost.is_empty() {
            self.config.vhost = vhost.into();
        }
        self.peer.connection_id = info.id.decode().into();
        self.peer.client_id =
            info.client_id.filter(|id| !id.0.is_empty()).unwrap_or(info.id).decode().into();
        let mechanism = match credentials {
            Credentials::Password { .. } => "PLAIN",
            Credentials::Certificate => "EXTERNAL",
            Credentials::Anonymous => "ANONYMOUS",
        };
        self.peer.description.auth_mechanism = Some(mechanism.to_owned());
        self.peer.description.client_name = Some(self.peer.client_id.clone());
        let id = isthmus_model::Value::String(info.id.decode().into());
        let properties = &mut self.peer.description.client_properties.0;
        properties.retain(|(name, _)| name != "connection_id");
        properties.push(("connection_id".to_owned(), id));
        self.failover.connect(info);
        self.peer.restores_until = if info.reconnects { self.now + RESTORE_TIME } else { self.now };
        if self.peer.idle_slot.take().is_some() {
            self.peer.deadline = self.now + HANDSHAKE_GRACE.max(self.config.connect_timeout);
        }
        let wait = Wait::Login(request, Login::Authenticate);
        self.ask_first(wait, |token| BrokerCommand::Authenticate { token, credentials });
    }

    fn credentials(&self, info: &ConnectionInfo<'_>) -> Result<Credentials, Fault> {
        if self.phase == Phase::Running {
            return Err(Exception::IllegalState.with("a socket carries one connection at a time"));
        }
        if info.id.0.len().max(info.client_id.unwrap_or_default().0.len()) > NAME_BYTES_MAX {
            let text =
                format!("the client id or connection id is longer than {NAME_BYTES_MAX} bytes");
            return Err(Exception::InvalidClientId.with(text));
        }
        let text = |text: Option<Text<'_>>| text.unwrap_or_default().decode().into_owned();
        let name = text(info.user);
        match (vhost_and_user(&name).1.to_owned(), text(info.password)) {
            _ if self.peer.has_entered && name != self.peer.login_name => {
                Err(Exception::Security.with("another user must log in on a new socket"))
            }
            (user, password) if !password.is_empty() => {
                Ok(Credentials::Password { user, password: Secret(password) })
            }
            (user, _) if user.is_empty() && self.config.has_certificate => {
                Ok(Credentials::Certificate)
            }
            (user, _)
                if (user.is_empty() || self.config.anonymous_fallback)
                    && self.config.allows_anonymous =>
            {
                Ok(Credentials::Anonymous)
            }
            _ => Err(Exception::Security.with(
                "a user name and a password are required: set them on the connection factory, or \
                 add jms.userName and jms.password to the URL",
            )),
        }
    }

    pub(super) fn go_on_with_login(&mut self, request: Request, step: Login, answer: Answer) {
        match (step, answer) {
            (Login::Authenticate, Ok(Reply::Authenticated { user, .. }))
                if !self.peer.has_entered =>
            {
                self.destinations.set_user(&user);
                self.peer.user = user;
                self.peer.deadline = self.peer.deadline.max(self.now + HANDSHAKE_GRACE);
                let vhost = Arc::clone(&self.config.vhost);
                self.ask_first(Wait::Login(request, Login::Enter), |token| BrokerCommand::Enter {
                    token,
                    vhost,
                });
            }
            (Login::Authenticate | Login::Enter, Ok(_)) => {
                self.peer.has_entered = true;
                let client = jms::session_name(&self.peer.client_id);
                let if_open = IfOpen::TakeOverSame(Arc::clone(&self.peer.connection_id));
                let (clean, expiry_ms) = (!self.failover.reconnects, self.failover.expiry_ms());
                self.ask_first(Wait::Login(request, Login::ClaimClientId), |token| {
                    BrokerCommand::OpenSession(OpenSession {
                        token,
                        client,
                        clean,
                        expiry_ms,
                        will: None,
                        if_open,
                    })
                });
            }
            (Login::ClaimClientId, Ok(reply)) => {
                if let Reply::Session { notes, .. } = reply {
                    self.restore_notes(&notes);
                }
                self.phase = Phase::Running;
                self.peer.deadline = Time::NEVER;
                self.respond(request);
            }
            (Login::ClaimClientId, Err(CommandError::Refused(why))) => {
                self.fail(request, &Exception::InvalidClientId.with(why));
            }
            (Login::ClaimClientId, Err(CommandError::Locked(_))) => {
                let text =
                    format!("client id '{}' is in use by another connection", self.peer.client_id);
                self.fail(request, &Exception::InvalidClientId.with(text));
            }
            (_, Err(error @ CommandError::Limit(_))) => self.fail(request, &error.into()),
            (_, Err(error)) => {
                self.fail(request, &Exception::Security.with(format!("login failed: {error}")));
            }
        }
    }

    pub(super) fn open_session(&mut self, request: Request, number: i64) {
        // Clients do not wait for a response, so only closing the connection enforces a limit.
        if !self.sessions.contains_key(&number) {
            if self.sessions.len() >= self.config.consumers_max {
                return self.fail(request, &Fault::limit(self.config.consumers_max, "sessions"));
            }
            match self.quota.acquire() {
                Ok(permit) => self.sessions.insert(number, permit),
                Err(max) => {
                    let text = format!("the user may have at most {max} sessions (max-channels)");
                    return self.fail(request, &Exception::ResourceAllocation.with(text));
                }
            };
        }
        self.respond(request);
    }

    /// Ends the JMS connection. Application servers keep the socket, and log in on it again.
    pub(super) fn disconnect(&mut self, request: Request) {
        self.roll_back_local();
        self.delete_temporaries();
        self.sessions.clear();
        self.sending.windowed.clear();
        self.phase = Phase::Connecting;
        self.ask(Wait::Nothing, |token| BrokerCommand::CloseSession {
            token,
            expiry_ms: Some(0),
            publish_will: false,
            is_last: false,
        });
        self.wait_for_broker(Wait::Respond(request));
    }

    /// The broker ends the connection.
    pub(super) fn closed(&mut self, reason: CloseReason) {
        let text = match reason {
            // An error would reach the application, from which the failover transport hides these.
            CloseReason::Shutdown | CloseReason::NotLeader | CloseReason::TakenOver => None,
            CloseReason::Forced => Some("an operator has closed the connection"),
            CloseReason::Expired => Some("the credentials have expired: log in again"),
            CloseReason::Revoked => Some("the certificate has been revoked"),
            CloseReason::PermissionRevoked => Some("a permission has been revoked"),
            CloseReason::VhostDeleted => Some("the virtual host was deleted"),
        };
        if let Some(text) = text.filter(|_| self.phase != Phase::Negotiating) {
            self.refuse(Request::default(), &Exception::Jms.with(text));
        }
        self.phase = Phase::Closed;
    }

    /// Lifts the deadline if the client has not begun to log in, and idle connections are allowed.
    fn become_idle(&mut self) {
        let (peer, config) = (&mut self.peer, &self.config);
        let has_begun = self.blocked_by.is_some() || peer.idle.has_input_left();
        if self.phase != Phase::Connecting || has_begun || config.idle_connections_max == 0 {
            return;
        }
        peer.idle_slot =
            Some(config.idle_connections.add(config.address, config.idle_connections_max));
        peer.deadline = Time::NEVER;
        if peer.keep_alive.deadline() > self.now + IDLE_KEEP_ALIVE_MAX {
            peer.keep_alive.start(self.now, IDLE_KEEP_ALIVE_MAX);
        }
    }

    /// Closes an idle connection that has lost its place; returns whether it did.
    pub(super) fn close_if_evicted(&mut self, waker: &Waker) -> bool {
        if self.peer.idle_slot.take_if(|slot| slot.is_evicted(waker)).is_none() {
            return false;
        }
        let max = self.config.idle_connections_max;
        let reason = format!(
            "more than {max} idle connections have not logged in (openwire.idle_connections_max)"
        );
        self.close_reason = Some(reason.into());
        self.phase = Phase::Closed;
        true
    }

    /// Sends a keep-alive if one is due, and closes a connection that is silent or has not logged in.
    pub(super) fn keep_alive(&mut self) {
        if self.now >= self.peer.deadline {
            self.become_idle();
        }
        let peer = &mut self.peer;
        if self.now >= peer.keep_alive.deadline() {
            peer.keep_alive.restart(self.now);
            if self.outbox.is_empty() {
                self.outbox.buf().put_command(types::KEEP_ALIVE_INFO, |_| {});
            }
        }
        if self.gate.is_holding() {
            // Its keep-alives are not read.
            peer.idle.reset(self.now);
        }
        let reason = if self.now >= peer.deadline {
            format!(
                "handshake not completed within {} s",
                self.config.connect_timeout.as_secs_f64()
            )
        } else if self.now >= peer.idle.deadline() {
            let ms = peer.idle.timeout().as_millis();
            format!("nothing was received for {ms} ms (wireFormat.maxInactivityDuration)")
        } else {
            return;
        };
        self.close_reason = Some(reason.into());
        self.phase = Phase::Closed;
    }
}
