//! Clients whose certificates expire soon or have expired. Expiry closes no connection, so a
//! failover would lock them all out at once.

use std::collections::HashSet;
use std::time::Duration;

use isthmus_broker::{ConnectionStatus, Peer};
use isthmus_model::now_ms;

use crate::api::findings::finding::{About, Finding, Kind};
use crate::api::findings::words::{counted, duration};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};

/// How early a certificate is reported, unless that is more than a third of its lifetime.
const RENEW_WITHIN_S: i64 = 30 * 86_400;

/// The certificates that the finding names.
const NAMED_MAX: usize = 5;

/// The characters of a subject that it shows.
const SUBJECT_CHARS_MAX: usize = 80;

pub(crate) async fn check(api: &Api) -> Result<Option<Finding>, ApiError> {
    let (broker, now_s) = (api.broker()?.clone(), (now_ms() / 1000).cast_signed());
    let is_due = move |peer: &Peer| {
        let validity = peer.certificate().and_then(|certificate| certificate.validity);
        validity.is_some_and(|(from, until)| until - now_s < RENEW_WITHIN_S.min((until - from) / 3))
    };
    spawn_blocking(move || finding(&broker.connections_where(&is_due), now_s)).await
}

/// Reports the `subjects` of expired certificates that a node has refused clients for.
pub(crate) fn lockouts(subjects: &[String]) -> Option<Finding> {
    let named = Vec::from_iter(subjects.iter().map(|subject| shortened(subject))).join("; ");
    (!subjects.is_empty()).then(|| {
        Finding::new(
            Kind::ClientCertificates,
            About::Node(None),
            "Clients with expired certificates are refused",
            format!("The latest expired certificates: {named}."),
            "Renew the certificates. `isthmus connections refused` lists the clients.",
        )
    })
}

fn shortened(subject: &str) -> String {
    subject.chars().take(SUBJECT_CHARS_MAX).collect()
}

fn finding(connections: &[ConnectionStatus], now_s: i64) -> Option<Finding> {
    let mut seen = HashSet::new();
    let certificates = connections.iter().filter_map(|connection| connection.peer.certificate());
    let distinct = certificates.filter(|it| seen.insert((&it.issuer, &it.serial, &it.subject)));
    let mut due = Vec::from_iter(
        distinct.filter_map(|it| Some((it.validity?.1, &it.subject, it.expiring_ca.as_deref()))),
    );
    if due.is_empty() {
        return None;
    }
    due.sort_unstable();
    let expired = due.partition_point(|(until, ..)| *until < now_s);
    let count = |count: usize| counted(count as u64, "client certificate");
    let title = match (expired, due.len() - expired) {
        (0, soon) => format!("{} will expire soon", count(soon)),
        (expired, 0) => format!("{} expired while connected", count(expired)),
        (expired, soon) => {
            format!("{} expired while connected, and {soon} will expire soon", count(expired))
        }
    };
    let named = due.iter().take(NAMED_MAX).map(|(until, subject, ca)| {
        let subject = match ca {
            Some(ca) => format!("{} with its CA {}", shortened(subject), shortened(ca)),
            None => shortened(subject),
        };
        let time = duration(Duration::from_secs(until.abs_diff(now_s)));
        if *until < now_s {
            format!("{subject} ({time} ago)")
        } else {
            format!("{subject} (in {time})")
        }
    });
    let mut named = Vec::from_iter(named).join("; ");
    if due.len() > NAMED_MAX {
        named = format!("{named}; and {} more", due.len() - NAMED_MAX);
    }
    Some(Finding::new(
        Kind::ClientCertificates,
        About::Connections,
        title,
        format!(
            "Clients stay connected, but cannot reconnect with an expired certificate: {named}."
        ),
        "Renew the certificates, and have the clients reconnect. `isthmus connections list` shows \
         each expiry.",
    ))
}
