//! The log of refused clients: one line for each client that is refused or disconnected, with what
//! an operator needs to act.
//!
//! Thousands may fail at once, so each kind has a budget of lines per [`SPAN`] for each [`Novelty`]:
//! a client in a loop cannot use up the lines of other clients. The rest are counted, and the count
//! is logged at the first refusal or disconnect after that interval.

mod novelty;
mod recent;
mod watch;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use isthmus_contract::CloseReason;
use isthmus_model::CommandError;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::novelty::{Novelty, Seen};
use self::recent::Recent;
pub use self::recent::RecentRefusal;
pub use self::watch::RefusalWatch;

/// Refusals of one kind that are logged in a span, by [`Novelty`]. With its first line, a client in
/// a loop gets ten.
const IN_FULL: [u64; Novelty::COUNT] = [10, 9, 9, 9];

/// How long the refusals of a kind are counted together.
const SPAN: Duration = Duration::from_secs(60);

/// Characters of a name or a reason that are logged: clients may send names of 64 KiB.
const SHOWN_MAX: usize = 512;

/// Why clients are refused or disconnected. Each kind has its own line in the log and is bounded
/// by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// The connection was refused before its client could say anything.
    Connection,
    /// The TLS handshake failed.
    Tls,
    /// The client's first bytes belong to no protocol that is served here.
    UnknownProtocol,
    /// The login was refused.
    Login,
    /// The virtual host does not exist, or the user may not enter it.
    VirtualHost,
    /// The user has no permission for what the client asked for.
    Permission,
    /// A limit on connections, channels or anything else was reached.
    Limit,
    /// The protocol ended the connection: the client broke its rules, or was silent for too long.
    Protocol,
    /// The broker ended the connection, through no fault of the client.
    Disconnected,
    /// An authentication backend is overloaded or unreachable.
    Unavailable,
}

impl RefusalKind {
    const ALL: [RefusalKind; 10] = [
        RefusalKind::Connection,
        RefusalKind::Tls,
        RefusalKind::UnknownProtocol,
        RefusalKind::Login,
        RefusalKind::VirtualHost,
        RefusalKind::Permission,
        RefusalKind::Limit,
        RefusalKind::Protocol,
        RefusalKind::Disconnected,
        RefusalKind::Unavailable,
    ];

    /// The kind of a refusal with this error, where it would be `self` otherwise.
    pub(crate) fn or_limit(self, error: &CommandError) -> RefusalKind {
        match error {
            CommandError::Limit(_) => RefusalKind::Limit,
            CommandError::NotLeader => RefusalKind::Disconnected,
            CommandError::Unavailable(_) => RefusalKind::Unavailable,
            _ => self,
        }
    }

    /// What happened, as the log says it.
    fn what(self) -> &'static str {
        match self {
            RefusalKind::Connection => "connection refused",
            RefusalKind::Tls => "TLS handshake failed",
            RefusalKind::UnknownProtocol => "unrecognised protocol",
            RefusalKind::Login => "login refused",
            RefusalKind::VirtualHost => "virtual host refused",
            RefusalKind::Permission => "permission refused",
            RefusalKind::Limit => "limit reached",
            RefusalKind::Protocol => "client disconnected",
            RefusalKind::Disconnected => "connection closed by the broker",
            RefusalKind::Unavailable => "authentication unavailable",
        }
    }

    /// What usually helps.
    fn remedy(self) -> Option<&'static str> {
        match self {
            RefusalKind::Login => Some("check the client's credentials, or create the user"),
            RefusalKind::VirtualHost => {
                Some("create the virtual host, or give the user permissions in it")
            }
            RefusalKind::Permission => {
                Some("grant the user this permission, or fix the client's request")
            }
            RefusalKind::Limit => {
                Some("raise the limit, or find out which clients are exhausting it")
            }
            RefusalKind::Unavailable => {
                Some("if it persists, check the CPU load and the authentication backends")
            }
            RefusalKind::UnknownProtocol => Some(
                "check which protocol and port the client is set up for, and whether it uses TLS",
            ),
            RefusalKind::Connection
            | RefusalKind::Tls
            | RefusalKind::Protocol
            | RefusalKind::Disconnected => None,
        }
    }
}

/// A client that was refused or disconnected. It must not contain secrets or message bodies.
#[derive(Clone, Copy, Debug)]
pub struct Refusal<'a> {
    /// Which kind of refusal it is.
    pub kind: RefusalKind,
    /// The client's address.
    pub peer: SocketAddr,
    /// The protocol, as far as it is known.
    pub protocol: Option<&'a str>,
    /// The client ID, or the subject of a refused certificate.
    pub client: Option<&'a str>,
    /// The user's name, if the client gave one.
    pub user: Option<&'a str>,
    /// The virtual host, if the client named one.
    pub vhost: Option<&'a str>,
    /// Why, as exactly as it is known.
    pub reason: &'a str,
    /// What an operator can do about it, where that is more exact than what the kind says.
    pub remedy: Option<&'a str>,
    /// Whether a refused request has ended its connection.
    pub is_fatal: bool,
}

impl<'a> Refusal<'a> {
    /// A refusal of a client of which only the address is known.
    pub fn new(kind: RefusalKind, peer: SocketAddr, reason: &'a str) -> Refusal<'a> {
        Refusal {
            kind,
            peer,
            protocol: None,
            client: None,
            user: None,
            vhost: None,
            reason,
            remedy: None,
            is_fatal: false,
        }
    }

    fn write(&self) {
        // Text from clients is only ever in fields, never in the message: log formats quote them.
        let peer = self.peer.to_string();
        let (protocol, user) = (self.protocol.map(printable), self.user.map(printable));
        let (vhost, reason) = (self.vhost.map(printable), printable(self.reason));
        let (protocol, user, vhost) = (protocol.as_deref(), user.as_deref(), vhost.as_deref());
        let client = self.client.map(printable);
        let remedy = self.remedy.or(self.kind.remedy());
        tracing::warn!(
            peer,
            protocol,
            client = client.as_deref(),
            user,
            vhost,
            reason = &*reason,
            remedy,
            "{}",
            self.kind.what()
        );
    }
}

/// Why the broker ends a connection, for operators.
pub(crate) fn why_closed(reason: CloseReason) -> &'static str {
    match reason {
        CloseReason::Shutdown => "the broker is shutting down",
        CloseReason::NotLeader => "this node is no longer the leader",
        CloseReason::Forced => "an operator closed the connection",
        CloseReason::Expired => "the client's credentials have expired or were changed",
        CloseReason::Revoked => "the certificate of the client has been revoked",
        CloseReason::PermissionRevoked => "a permission has been revoked",
        CloseReason::TakenOver => "another connection has opened the client's session",
        CloseReason::VhostDeleted => "the virtual host was deleted",
    }
}

/// Text as it may be logged: not longer than [`SHOWN_MAX`], and without characters that could
/// forge another line or change how this one is shown.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    let is_harmful =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let end = text.char_indices().nth(SHOWN_MAX).map(|(at, _)| at);
    if end.is_none() && !text.contains(is_harmful) {
        return Cow::Borrowed(text);
    }
    let mut shown = text[..end.unwrap_or(text.len())].replace(is_harmful, "\u{fffd}");
    if end.is_some() {
        shown.push('…');
    }
    Cow::Owned(shown)
}

/// Refusals of one kind since a span began.
#[derive(Clone, Copy, Debug, Default)]
struct Count {
    /// When the span began; `None` before the first refusal.
    since: Option<Instant>,
    logged: [u64; Novelty::COUNT],
    unlogged: u64,
    /// Since the start.
    total: u64,
}

/// Refusals that were counted and not logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Unlogged {
    kind: RefusalKind,
    count: u64,
    during: Duration,
}

impl Unlogged {
    fn write(self) {
        let Unlogged { kind, count, during } = self;
        let seconds = during.as_secs();
        tracing::warn!(count, seconds, "{}: more clients, not logged individually", kind.what());
    }
}

/// Logs refused clients. One log is shared by all who refuse clients, so that its bounds hold for
/// them together.
#[derive(Debug, Default)]
pub struct RefusalLog {
    counts: Mutex<[Count; RefusalKind::ALL.len()]>,
    /// Whether there may be refusals whose number is still to be logged.
    has_unlogged: AtomicBool,
    seen: Seen,
    recent: Recent,
    watches: Mutex<Vec<Weak<RefusalWatch>>>,
}

impl RefusalLog {
    /// Logs a refusal, or counts it if there were many of its kind lately. Returns whether it was
    /// logged.
    pub fn log(&self, refusal: &Refusal<'_>) -> bool {
        let is_logged = self.record(refusal);
        if is_logged {
            refusal.write();
        }
        is_logged
    }

    /// Lists and counts a refusal. Returns whether the rate limit allows the caller to log it.
    pub fn record(&self, refusal: &Refusal<'_>) -> bool {
        let now = Instant::now();
        self.log_unlogged_at(now);
        let novelty = self.seen.add(refusal, now);
        self.recent.add(refusal, novelty, now);
        // Port scans and shutdowns say nothing about an application.
        if !matches!(refusal.kind, RefusalKind::UnknownProtocol | RefusalKind::Disconnected) {
            self.notify_watches(refusal.vhost, refusal.user, refusal.protocol, refusal.reason);
        }
        self.count(refusal.kind, novelty, now)
    }

    /// Logs how many refusals were not logged, of the kinds whose span has ended.
    pub fn log_unlogged(&self) {
        // Without a lock: this is called whenever a connection ends.
        if self.has_unlogged.load(Ordering::Relaxed) {
            self.log_unlogged_at(Instant::now());
        }
    }

    /// The latest refusals, logged or not.
    pub fn recent(&self) -> Vec<RecentRefusal> {
        self.recent.list()
    }

    /// How many refusals of this kind there were since the start, logged or not.
    pub fn total(&self, kind: RefusalKind) -> u64 {
        self.counts.lock()[kind as usize].total
    }

    /// Counts a refusal; returns whether it is to be logged.
    fn count(&self, kind: RefusalKind, novelty: Novelty, now: Instant) -> bool {
        let mut counts = self.counts.lock();
        let count = &mut counts[kind as usize];
        count.since.get_or_insert(now);
        count.total += 1;
        let is_logged = count.logged[novelty as usize] < IN_FULL[novelty as usize];
        if is_logged {
            count.logged[novelty as usize] += 1;
        } else {
            count.unlogged += 1;
            self.has_unlogged.store(true, Ordering::Relaxed);
        }
        is_logged
    }

    fn log_unlogged_at(&self, now: Instant) {
        // Outside the lock, because logging may block.
        self.end_spans(now).into_iter().for_each(Unlogged::write);
    }

    /// Ends the spans that are over; returns what was not logged in them.
    fn end_spans(&self, now: Instant) -> Vec<Unlogged> {
        let mut counts = self.counts.lock();
        let mut unlogged = Vec::new();
        for (kind, count) in RefusalKind::ALL.into_iter().zip(counts.iter_mut()) {
            let Some(during) = count.since.map(|since| now.saturating_duration_since(since)) else {
                continue;
            };
            if during < SPAN {
                continue;
            }
            if count.unlogged > 0 {
                unlogged.push(Unlogged { kind, count: count.unlogged, during });
            }
            *count = Count { total: count.total, ..Count::default() };
        }
        let has_more = counts.iter().any(|count| count.unlogged > 0);
        self.has_unlogged.store(has_more, Ordering::Relaxed);
        unlogged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_counted_at_their_own_place() {
        for (at, kind) in RefusalKind::ALL.into_iter().enumerate() {
            assert_eq!(kind as usize, at);
        }
    }

    #[test]
    fn a_flood_is_logged_as_a_few_lines_and_a_number() {
        let log = RefusalLog::default();
        let start = Instant::now();
        let count = |kind, now| log.count(kind, Novelty::Address, now);
        assert_eq!((0..5000).filter(|_| count(RefusalKind::Login, start)).count(), 10);
        assert!(count(RefusalKind::Limit, start), "another kind has its own bound");
        assert_eq!(log.end_spans(start + SPAN / 2), [], "the span goes on");
        let late = start + SPAN;
        let rest = Unlogged { kind: RefusalKind::Login, count: 4990, during: SPAN };
        assert_eq!(log.end_spans(late), [rest]);
        assert_eq!(log.end_spans(late), [], "it is told once");
        assert!(count(RefusalKind::Login, late), "a new span has begun");
        assert_eq!(log.total(RefusalKind::Login), 5001);
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_is_logged_once_the_span_is_over() {
        let log = RefusalLog::default();
        let peer = ([192, 0, 2, 1], 4000).into();
        for _ in 0..=10 {
            log.log(&Refusal::new(RefusalKind::Tls, peer, "unknown certificate authority"));
        }
        log.log_unlogged();
        assert!(log.has_unlogged.load(Ordering::Relaxed));
        tokio::time::advance(SPAN).await;
        log.log_unlogged();
        assert!(!log.has_unlogged.load(Ordering::Relaxed));
        assert!(log.log(&Refusal::new(RefusalKind::Tls, peer, "unknown certificate authority")));
    }

    #[tokio::test(start_paused = true)]
    async fn clients_in_a_loop_do_not_crowd_out_others_behind_the_same_address() {
        let log = RefusalLog::default();
        let refuse = |user: &str, client: &str| {
            let refusal = Refusal::new(RefusalKind::Login, ([192, 0, 2, 1], 4000).into(), "wrong");
            log.record(&Refusal { user: Some(user), client: Some(client), ..refusal })
        };
        let is_listed =
            |user: &str| log.recent().iter().any(|entry| entry.user.as_deref() == Some(user));
        let flood = |round: u32| {
            let logged = (0..200).filter(|n| {
                refuse("new-ids", &format!("{round}-{n}")) | refuse(&format!("old-{n}"), "meter")
            });
            logged.count()
        };
        assert!(flood(0) <= 20);
        tokio::time::advance(SPAN).await;
        assert!(flood(1) <= 20);
        assert!(refuse("billing", "worker"), "its line is logged");
        assert_eq!(flood(2), 0);
        assert!(is_listed("billing"));
    }

    #[test]
    fn text_from_clients_stays_on_its_line() {
        assert_eq!(printable("anna"), Cow::Borrowed("anna"));
        assert_eq!(
            printable("a\r\n\u{1b}[2Jb\u{2028}\u{202e}"),
            "a\u{fffd}\u{fffd}\u{fffd}[2Jb\u{fffd}\u{fffd}"
        );
        let long = "é".repeat(60_000);
        assert_eq!(printable(&long).chars().count(), SHOWN_MAX + 1);
    }
}
