//! How a connection begins, is kept alive, and ends (1.2, "Connecting", "Heart-beating",
//! "DISCONNECT").

use std::sync::Arc;
use std::time::Duration;

use isthmus_contract::jms::TOPIC_EXCHANGE;
use isthmus_contract::{
    CloseReason, Command as BrokerCommand, CommandError, Credentials, HANDSHAKE_GRACE,
    HeartbeatTimer, IdleTimer, Reply, Secret,
};
use isthmus_model::{Time, Token, TopologyChange};

use super::{SessionConfig, StompSession};
use crate::codec::{Command, Frame, Headers, Rules, Version, write_frame};
use crate::fault::Fault;

/// How far the conversation is.
#[derive(Debug)]
pub(super) enum Phase {
    /// The CONNECT is to come.
    Connect { deadline: Time },
    /// The broker looks at the credentials.
    Authenticating { token: Token, deadline: Time },
    /// The broker opens the virtual host.
    Entering { token: Token, deadline: Time },
    /// The client is accepted.
    Running,
    /// The client has said goodbye and waits for its receipt.
    Disconnecting,
    /// A frame was wrong: the client is told behind the receipts of what came before it.
    Failing { fault: Box<Fault>, deadline: Time },
    /// Over.
    Closed,
}

/// What is known of the client.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) version: Version,
    /// The name by which the client's durable subscriptions are found again.
    pub(super) client_id: String,
    /// Who it says it is.
    user: String,
    /// The virtual host to enter if the one that the client has named does not exist.
    fallback: Option<Arc<str>>,
    pub(super) idle: IdleTimer,
    heartbeat: HeartbeatTimer,
    /// How often it is to be sent something; zero for never.
    heartbeat_interval: Duration,
}

impl Peer {
    pub(super) fn new(now: Time) -> Peer {
        Peer {
            version: Version::V1_2,
            client_id: String::new(),
            user: String::new(),
            fallback: None,
            idle: IdleTimer::new(now),
            heartbeat: HeartbeatTimer::new(),
            heartbeat_interval: Duration::ZERO,
        }
    }
}

/// The two numbers of a header `heart-beat`: what its sender can send and what it wants, in
/// milliseconds; 0 for nothing.
fn heart_beat(headers: Headers<'_>) -> Result<(u64, u64), Fault> {
    let Some(value) = headers.get("heart-beat") else { return Ok((0, 0)) };
    let numbers = value.split_once(',').and_then(|(can, wants)| {
        Some((can.trim().parse::<u32>().ok()?, wants.trim().parse::<u32>().ok()?))
    });
    let (can, wants) = numbers.ok_or_else(|| {
        let detail = "it is two numbers of milliseconds with a comma in between, '10000,10000', \
                      what the client can send and what it wants; 0 is for nothing";
        Fault::header("heart-beat", detail)
    })?;
    Ok((can.into(), wants.into()))
}

/// The result of a CONNECT's negotiation.
pub(crate) struct Agreed<'a> {
    pub(crate) version: Version,
    /// The frame's headers, as that version reads them.
    pub(crate) headers: Headers<'a>,
    /// The intervals of heart-beats from and to the client; zero for none.
    pub(crate) incoming: Duration,
    pub(crate) outgoing: Duration,
}

impl Agreed<'_> {
    /// The client and the network may be slow (1.2, "Heart-beating").
    pub(crate) fn idle_timeout(&self) -> Duration {
        self.incoming * 2
    }

    /// Earlier than agreed, since the timer may be late.
    pub(crate) fn send_interval(&self) -> Duration {
        self.outgoing * 3 / 4
    }
}

pub(crate) fn negotiate<'a>(
    headers: Headers<'a>,
    config: &SessionConfig,
) -> Result<Agreed<'a>, Fault> {
    let accepted = headers.get("accept-version");
    let spoken = config.versions;
    let version = Version::negotiate(accepted.as_deref(), spoken).ok_or_else(|| {
        let accepted = accepted.as_deref().unwrap_or(Version::V1_0.as_str());
        let detail = format!(
            "header 'accept-version': none of '{accepted}' is supported here: use one of {}",
            Version::list(&Version::ALL)
        );
        Fault::new("Unsupported version", detail).telling_versions()
    })?;
    // In 1.0, blanks before a value are not part of it.
    let trimmed = match version {
        Version::V1_0 => Headers::checked(headers.block(), Rules::V1_0),
        _ => headers,
    };
    let (can, wants) = heart_beat(trimmed)?;
    let min = config.heartbeat_min;
    let agreed =
        |ms: u64| if ms == 0 { Duration::ZERO } else { min.max(Duration::from_millis(ms)) };
    // In 1.0 there are no heart-beats. A client that also speaks later versions may offer them,
    // and sends none once it is told that it is 1.0.
    let can = if version == Version::V1_0 { 0 } else { can };
    Ok(Agreed { version, headers: trimmed, incoming: agreed(can), outgoing: agreed(wants) })
}

/// The credentials of a CONNECT.
fn credentials(headers: Headers<'_>, config: &SessionConfig) -> Result<Credentials, Fault> {
    let (login, passcode) = (headers.get("login"), headers.get("passcode"));
    // Some libraries send empty headers for what is not set.
    let has_none =
        [&login, &passcode].iter().all(|header| header.as_deref().is_none_or(str::is_empty));
    match (login, passcode) {
        _ if has_none && config.has_certificate => Ok(Credentials::Certificate),
        _ if has_none && config.allows_anonymous => Ok(Credentials::Anonymous),
        (login, Some(passcode)) => Ok(Credentials::Password {
            user: login.unwrap_or_default().into_owned(),
            password: Secret(passcode.into_owned()),
        }),
        _ if config.allows_anonymous && config.anonymous_fallback => Ok(Credentials::Anonymous),
        (Some(_), None) => {
            Err(Fault::new("Access refused", "header 'passcode' is missing: it is the password"))
        }
        (None, None) => Err(Fault::new(
            "Access refused",
            "headers 'login' and 'passcode' are missing, and this listener has no anonymous user",
        )),
    }
}

impl StompSession {
    /// Takes the CONNECT.
    pub(super) fn connect(&mut self, frame: &Frame<'_>) -> Result<(), Fault> {
        let Phase::Connect { deadline } = self.phase else { return Ok(()) };
        let agreed = negotiate(frame.headers, &self.config)?;
        self.peer.version = agreed.version;
        self.peer.idle.set_timeout(agreed.idle_timeout());
        self.peer.heartbeat_interval = agreed.send_interval();
        let trimmed = agreed.headers;
        let credentials = credentials(trimmed, &self.config)?;
        if let Credentials::Password { user, .. } = &credentials {
            self.peer.user = user.clone();
        }
        self.peer.client_id = trimmed.get("client-id").unwrap_or_default().into_owned();
        let host = trimmed.get("host").filter(|host| !host.is_empty());
        if let Some(host) = host.filter(|_| self.config.host_is_vhost) {
            let fallback = std::mem::replace(&mut self.config.vhost, (&*host).into());
            self.peer.fallback = Some(fallback).filter(|vhost| **vhost != *host);
        }
        let token = self.tokens.make();
        self.phase = Phase::Authenticating { token, deadline };
        self.commands.push_back(BrokerCommand::Authenticate { token, credentials });
        Ok(())
    }

    /// Takes the answers by which a client is let in; returns whether this was one.
    pub(super) fn logged_in(&mut self, token: Token, result: &Result<Reply, CommandError>) -> bool {
        match self.phase {
            Phase::Authenticating { token: asked, deadline } if asked == token => match result {
                Ok(_) => {
                    let token = self.tokens.make();
                    let deadline = deadline.max(self.now + HANDSHAKE_GRACE);
                    self.phase = Phase::Entering { token, deadline };
                    let vhost = self.config.vhost.clone();
                    self.commands.push_back(BrokerCommand::Enter { token, vhost });
                }
                Err(error) if error.is_temporary() => self.fail(&Fault::refused(error)),
                Err(error) => {
                    let detail = format!("login of user '{}' failed: {error}", self.peer.user);
                    self.fail(&Fault::new("Access refused", detail));
                }
            },
            Phase::Entering { token: asked, deadline } if asked == token => match result {
                Ok(_) => self.accept(),
                // Most clients send the name of the broker's machine as `host`, as the
                // specification suggests, and there is no such virtual host. If there is one, the
                // client means it, even if it may not enter.
                Err(CommandError::NotFound(_)) if self.peer.fallback.is_some() => {
                    self.config.vhost = self.peer.fallback.take().unwrap_or_default();
                    let (token, vhost) = (self.tokens.make(), self.config.vhost.clone());
                    self.phase = Phase::Entering { token, deadline };
                    self.commands.push_back(BrokerCommand::Enter { token, vhost });
                }
                Err(error) => {
                    let detail = format!(
                        "virtual host '{}' (header 'host', or the default if there is none): {error}",
                        self.config.vhost
                    );
                    self.fail(&Fault { detail, ..Fault::refused(error) });
                }
            },
            _ => return false,
        }
        true
    }

    fn accept(&mut self) {
        self.phase = Phase::Running;
        self.peer.heartbeat.start(self.now, self.peer.heartbeat_interval);
        self.peer.idle.reset(self.now);
        let min = self.config.heartbeat_min.as_millis();
        let (session, beats) = (self.config.id.to_string(), format!("{min},{min}"));
        let server = concat!("isthmus/", env!("CARGO_PKG_VERSION"));
        let all = [
            ("version", self.peer.version.as_str()),
            ("heart-beat", &beats),
            ("session", &session),
            ("server", server),
        ];
        // 1.0 does not define the first two, and its clients ignore them.
        write_frame(self.outbox.buf(), Command::Connected, Rules::Verbatim, &all, b"");
    }

    /// Handles a DISCONNECT, which is answered once everything before it is done.
    pub(super) fn disconnect(&mut self, frame: &Frame<'_>) -> Result<(), Fault> {
        if frame.headers.get("receipt").is_none() {
            self.phase = match self.pending.len() {
                0 => Phase::Closed,
                _ => Phase::Disconnecting,
            };
            return Ok(());
        }
        let number = self.begin(frame);
        self.phase = Phase::Disconnecting;
        // The answer to this look-up comes after those to all earlier commands, also silent ones.
        let change = TopologyChange::LookUpExchange { name: TOPIC_EXCHANGE.into() };
        self.ask(number, |token| BrokerCommand::Topology { token, change });
        Ok(())
    }

    pub(super) fn closed(&mut self, reason: CloseReason) {
        let (message, detail) = match reason {
            CloseReason::Shutdown => ("Server shutdown", "the broker is shutting down: reconnect"),
            CloseReason::NotLeader => (
                "Try again",
                "this node is no longer the leader: reconnect; what was asked for without getting a \
                 receipt may have been done or not",
            ),
            CloseReason::TakenOver => {
                ("Connection closed", "another connection has taken over this client's session")
            }
            CloseReason::Forced => ("Connection closed", "an operator has closed the connection"),
            CloseReason::Expired => {
                ("Access refused", "the credentials have expired: log in again")
            }
            CloseReason::Revoked => ("Access refused", "the certificate has been revoked"),
            CloseReason::PermissionRevoked => ("Access refused", "a permission has been revoked"),
            CloseReason::VhostDeleted => ("Not found", "the virtual host was deleted"),
        };
        self.send_error(&Fault::new(message, detail));
    }

    /// When the client counts as gone, is sent a heart-beat, or has taken too long to be accepted.
    pub(super) fn next_timeout(&self) -> Time {
        match self.phase {
            Phase::Connect { deadline }
            | Phase::Authenticating { deadline, .. }
            | Phase::Entering { deadline, .. }
            | Phase::Failing { deadline, .. } => deadline,
            Phase::Running => self
                .peer
                .heartbeat
                .deadline()
                .min(self.peer.idle.deadline())
                .min(self.wildcards.next_search()),
            Phase::Disconnecting | Phase::Closed => Time::NEVER,
        }
    }

    pub(super) fn timeout(&mut self) {
        if self.now < self.next_timeout() {
            return;
        }
        match &self.phase {
            Phase::Running => {}
            Phase::Failing { fault, .. } => return self.fail(&fault.clone()),
            _ => {
                let seconds = self.config.connect_timeout.as_secs_f64();
                self.close_reason =
                    Some(format!("handshake not completed within {seconds} s").into());
                self.phase = Phase::Closed;
                return;
            }
        }
        self.search_if_due();
        if self.now >= self.peer.heartbeat.deadline() {
            self.peer.heartbeat.restart(self.now);
            // Bytes that wait to be written serve as a heart-beat as well.
            if self.outbox.is_empty() {
                self.outbox.buf().push(b'\n');
            }
        }
        if self.now < self.peer.idle.deadline() {
            return;
        }
        if self.gate.is_holding() {
            // Its heart-beats are left unread.
            self.peer.idle.reset(self.now);
            return;
        }
        let timeout = self.peer.idle.timeout();
        let detail = format!(
            "nothing was received for {} ms, and the client promised to send something every {} ms \
             at the least (header 'heart-beat' of CONNECT)",
            timeout.as_millis(),
            (timeout / 2).as_millis()
        );
        self.fail(&Fault::new("Heart-beat missing", detail));
    }
}
