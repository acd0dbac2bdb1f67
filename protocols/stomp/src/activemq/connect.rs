//! CONNECT, heart-beats and DISCONNECT.

use std::time::Duration;

use isthmus_openwire::client::greet;

use super::receipts::{Outcome, Then};
use super::{ActiveMqSession, Phase, header};
use crate::codec::{Command, Frame, Rules, unescape_login, write_frame};
use crate::fault::Fault;
use crate::session::negotiate;

/// Libraries choose their durable subscription and prefetch headers by the product's name.
const SERVER: &str = concat!("ActiveMQ/5.17.2 (isthmus/", env!("CARGO_PKG_VERSION"), ")");

impl ActiveMqSession {
    pub(super) fn connect(&mut self, frame: &Frame<'_>) -> Result<Outcome, Fault> {
        let agreed = negotiate(frame.headers, &self.config)?;
        let get = |name| header(agreed.headers, name).map(|value| unescape_login(value.trim()));
        let client_id = get("client-id").unwrap_or_else(|| self.connection_id.clone().into());
        let beats = format!("{},{}", agreed.outgoing.as_millis(), agreed.incoming.as_millis());
        let request = get("request-id").or_else(|| get("receipt"));
        let mut headers = vec![
            ("server", SERVER),
            ("version", agreed.version.as_str()),
            ("heart-beat", &beats),
            ("session", &client_id),
        ];
        headers.extend(request.iter().flat_map(|id| [("response-id", &**id), ("receipt-id", id)]));
        let mut connected = Vec::new();
        write_frame(&mut connected, Command::Connected, Rules::Verbatim, &headers, b"");

        (self.phase, self.version) = (Phase::LoggingIn, Some(agreed.version));
        self.idle.set_timeout(agreed.idle_timeout());
        let (out, user, password) = (&mut self.translated, get("login"), get("passcode"));
        greet(out, 0);
        let id = self.commands.connect(out, &client_id, user.as_deref(), password.as_deref());
        Ok(Outcome::Awaited(id, Then::Accept(connected, agreed.send_interval())))
    }

    pub(super) fn accept(&mut self, connected: &[u8], heartbeat: Duration) {
        self.phase = Phase::Running;
        self.outbox.buf().extend_from_slice(connected);
        self.heartbeat.start(self.now, heartbeat);
        self.idle.reset(self.now);
    }

    pub(super) fn disconnect(&mut self) -> Outcome {
        while let Some(&consumer) = self.subscriptions.keys().next() {
            self.close_subscription(consumer);
        }
        self.phase = Phase::Closing;
        Outcome::of(self.commands.disconnect(&mut self.translated), true)
    }

    pub(super) fn keep_alive(&mut self) {
        if self.phase != Phase::Running {
            return;
        }
        if self.now >= self.heartbeat.deadline() {
            self.heartbeat.restart(self.now);
            if self.outbox.is_empty() {
                self.outbox.buf().push(b'\n');
            }
        }
        if !self.unread.is_empty() {
            // Its heart-beats are not being read.
            self.idle.reset(self.now);
        } else if self.now >= self.idle.deadline() {
            let ms = self.idle.timeout().as_millis();
            let detail = format!("nothing was received for {ms} ms (header 'heart-beat')");
            self.fail(Fault::new("Heart-beat missing", detail));
            self.exchange();
        }
    }
}
