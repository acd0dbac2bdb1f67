//! The files, limits, tasks and settings that each node reports about itself.

use std::collections::BTreeMap;
use std::time::Duration;

use isthmus_auth::RingState;
use isthmus_broker::cluster::peer::{Expiry, NodeReport};
use isthmus_model::now_ms;

use super::nodes::name_of;
use crate::api::findings::finding::{About, Finding, GRACE, Kind, Severity};
use crate::api::findings::words::{bytes, counted, duration};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};
use crate::process::ProcessUsage;
use crate::resources::connections::certificate_findings;
use crate::resources::users::backend_findings;

const DAY_S: u64 = 24 * 3_600;

/// Certificates should be renewed this early.
const RENEW_WITHIN_S: u64 = 14 * DAY_S;

/// Keeps reports small if a provider has very many keys.
const SIGNING_KEYS_MAX: usize = 100;

/// Keeps reports small, whatever a source's files contain.
const SOURCE_ERROR_CHARS_MAX: usize = 1000;

/// How long a panic is reported.
const PANIC_SHOWN: Duration = Duration::from_secs(600);

impl Api {
    /// Sets or clears the reason why the source's definitions are not in effect.
    pub fn set_source_error(&self, error: Option<&str>) {
        *self.source_error.lock() =
            error.map(|error| error.chars().take(SOURCE_ERROR_CHARS_MAX).collect());
    }

    /// Builds this node's report, and offers it to the other members.
    pub(crate) async fn refresh_node_report(&self) -> Result<NodeReport, ApiError> {
        let metrics = self.metrics.get().cloned();
        let read = move || (metrics.map(|it| it.node_report()), ProcessUsage::read());
        let (report, usage) = spawn_blocking(read).await?;
        let failures = isthmus_tasks::failures().into_iter();
        let recent = failures.filter(|(_, it)| it.latest_at.elapsed() < PANIC_SHOWN);
        let repairable = self.broker()?.membership().filter(|it| it.status().peers.len() > 1);
        let verifier = self.auth_backends.get().and_then(|it| it.token_verifier());
        let mut report = NodeReport {
            repair_bytes: repairable.map_or(0, isthmus_broker::Membership::repair_bytes),
            failed_tasks: recent.map(|(task, it)| (task.to_owned(), it.count)).collect(),
            version: self.status.version().to_owned(),
            files: usage.open_fds.zip(usage.max_fds),
            is_key_ring_locked: self.key_ring().state() == RingState::Locked,
            source_error: self.source_error.lock().clone(),
            ..report.unwrap_or_default()
        };
        if let Some(verifier) = verifier {
            report.signing_key_ids =
                verifier.key_ids().into_iter().take(SIGNING_KEYS_MAX).collect();
            report.signing_key_error = verifier.refresh_error();
        }
        if let Some(membership) = self.broker()?.membership() {
            let health = membership.member().health();
            health.set_node_report(report.clone());
            // Only the leader sees the tokens that reveal a key rotation.
            if let Some(verifier) = verifier {
                let peers = membership.status().peers;
                let reports = peers.iter().filter_map(|peer| health.node_report(peer.peer.id));
                verifier.expect_keys(&reports.flat_map(|it| it.signing_key_ids).collect());
            }
        }
        Ok(report)
    }
}

pub(crate) fn check(api: &Api, own: &NodeReport) -> Result<Vec<Finding>, ApiError> {
    let mut found = of_node(own);
    let Some(membership) = api.broker()?.membership() else { return Ok(found) };
    let status = membership.status();
    let has_other_voters = status.peers.iter().filter(|peer| peer.is_established_voter).count() > 1;
    for peer in &status.peers {
        let name = name_of(&status, peer);
        let report = membership.member().health().node_report(peer.peer.id);
        let known = if peer.peer.id == status.id { Some(own) } else { report.as_ref() };
        if has_other_voters && peer.is_voter && known.is_some_and(|it| it.lists_only_itself) {
            found.push(short_node_list(&name));
        }
        let Some(report) = report else { continue };
        let mut findings = of_node(&report);
        findings.extend(report.signing_key_error.as_deref().map(backend_findings::of_standby));
        // A replica's site may differ on purpose.
        if !peer.is_replica && report.version == own.version {
            findings.extend(settings(&own.settings, &report.settings));
        }
        found.extend(findings.into_iter().map(|finding| Finding {
            about: About::Node(Some(name.clone())),
            title: format!("{} on node {name}", finding.title),
            ..finding
        }));
    }
    Ok(found)
}

fn of_node(report: &NodeReport) -> Vec<Finding> {
    let now_s = now_ms() / 1000;
    let expiries = report.expiries.iter().filter_map(|one| expiry(one, now_s));
    let mut found = Vec::from_iter(expiries);
    found.extend(certificate_findings::lockouts(&report.expired_clients));
    found.extend(report.reload_errors.iter().map(|error| reload(error)));
    found.extend(report.source_error.as_deref().map(source));
    found.extend(connections(report.connections));
    found.extend(
        report
            .files
            .and_then(|usage| files(usage).or_else(|| file_limit(usage.1, report.connections.1))),
    );
    found.extend(report.is_key_ring_locked.then(key_ring));
    found.extend(report.free_bytes.and_then(|free| repair_space(report.repair_bytes, free)));
    found.extend(tasks(&report.failed_tasks));
    found
}

fn expiry(Expiry { kind, file, at_s }: &Expiry, now_s: u64) -> Option<Finding> {
    let left_s = u64::try_from(*at_s).unwrap_or(0).saturating_sub(now_s);
    let advice = "Replace the file. The broker reloads it automatically.";
    if kind == "revocation_list" {
        let title = format!("The revocation list {file} has expired");
        let reason = "It is still enforced, but lacks certificates that were revoked since.";
        let finding = Finding::new(Kind::RevocationList, About::Node(None), title, reason, advice);
        return (left_s == 0).then_some(finding);
    }
    let subject = match kind.as_str() {
        "client_ca" => format!("A CA certificate in {file}"),
        _ => format!("The certificate {file}"),
    };
    let title = match left_s {
        0 => format!("{subject} has expired"),
        1..RENEW_WITHIN_S => {
            format!("{subject} expires in {}", duration(Duration::from_secs(left_s)))
        }
        _ => return None,
    };
    let reason = match (kind.as_str(), left_s) {
        ("client_ca", 0) => "Clients that depend on it are refused.",
        ("client_ca", _) => "Clients that depend on it will be refused.",
        (_, 0) => "TLS handshakes that need it fail.",
        _ => "TLS handshakes that need it will fail.",
    };
    let finding = Finding::new(Kind::Certificate, About::Node(None), title, reason, advice);
    Some(finding.graded(Severity::Urgent, left_s < 2 * DAY_S))
}

fn connections((open, max): (u64, u64)) -> Option<Finding> {
    (max > 0 && open as f64 > 0.9 * max as f64).then(|| {
        Finding::new(
            Kind::ConnectionLimit,
            About::Connections,
            "The connection limit is almost reached",
            format!("The node has {} and accepts at most {max}.", counted(open, "connection")),
            "Check for clients that leak connections, or raise limits.connections_max.",
        )
    })
}

fn files((open, max): (u64, u64)) -> Option<Finding> {
    (open as f64 > 0.8 * max as f64).then(|| {
        Finding::new(
            Kind::FileLimit,
            About::Node(None),
            "The open file limit is almost reached",
            format!("The node is using {} of {max}.", counted(open, "file descriptor")),
            "Raise the limit of the process: LimitNOFILE in systemd, or ulimit -n.",
        )
    })
}

/// The open file limit that a node needs for `limits.connections_max` and its other files.
pub const fn open_files_needed(connections_max: u64) -> u64 {
    const OTHER_FILES: u64 = 3072;
    // The default is a ceiling, and says nothing about how many clients are expected.
    OTHER_FILES + if connections_max == 100_000 { 10_000 } else { connections_max }
}

fn file_limit(max: u64, connections_max: u64) -> Option<Finding> {
    let needed = open_files_needed(connections_max);
    (connections_max > 0 && max < needed).then(|| {
        Finding::new(
            Kind::FileLimit,
            About::Node(None),
            "The open file limit is too low",
            format!("The node may open {}, and needs {needed}.", counted(max, "file")),
            "Raise LimitNOFILE in systemd or ulimit -n, or lower limits.connections_max.",
        )
    })
}

fn repair_space(needed: u64, free: u64) -> Option<Finding> {
    let finding = Finding::new(
        Kind::RepairSpace,
        About::Node(None),
        "A repair would not fit on the disk",
        format!(
            "Repairing damaged data needs up to {}, and {} is free.",
            bytes(needed),
            bytes(free)
        ),
        "Enlarge the disk or reduce the backlog. Otherwise, a damaged node must rejoin empty.",
    );
    (needed > free).then(|| finding.after(GRACE))
}

fn source(error: &str) -> Finding {
    Finding::new(
        Kind::ReloadFailed,
        About::Node(None),
        "The source configuration could not be applied",
        format!("The previous users, permissions and other definitions still apply: {error}"),
        "Fix the files and send SIGHUP, or restart the node if settings have changed.",
    )
}

fn reload(error: &str) -> Finding {
    Finding::new(
        Kind::ReloadFailed,
        About::Node(None),
        "Certificates could not be reloaded",
        format!("The node still uses the previous ones, and may not start again: {error}"),
        "Fix the files. The broker reloads them when they change, and on SIGHUP.",
    )
}

fn tasks(failed: &BTreeMap<String, u64>) -> Option<Finding> {
    let each = failed.iter().map(|(task, count)| format!("{task} ({})", counted(*count, "time")));
    (!failed.is_empty()).then(|| {
        Finding::new(
            Kind::TaskFailed,
            About::Node(None),
            "A task has failed with an internal error",
            format!("Failed: {}. Workers restart automatically.", Vec::from_iter(each).join(", ")),
            "Search the node's log for \"panicked\", and report the error as a bug.",
        )
    })
}

fn key_ring() -> Finding {
    Finding::new(
        Kind::KeyRingLocked,
        About::KeyRing,
        "Access keys do not work",
        "The key ring is encrypted with a secret that this node does not have.",
        "Set auth.secret_file to that secret. If no node has it and it is lost, reset the key ring.",
    )
}

fn settings(leader: &BTreeMap<String, u32>, other: &BTreeMap<String, u32>) -> Option<Finding> {
    let differing = leader.iter().filter(|(key, own)| other.get(*key).is_some_and(|it| it != *own));
    let keys = Vec::from_iter(differing.map(|(key, _)| key.as_str()));
    let finding = Finding::new(
        Kind::SettingsDiffer,
        About::Node(None),
        "Settings differ from the leader's",
        format!("A failover would change {}.", keys.join(", ")),
        "Use the same values on all nodes, and restart those that you change.",
    );
    (!keys.is_empty()).then(|| finding.after(GRACE))
}

fn short_node_list(name: &str) -> Finding {
    let finding = Finding::new(
        Kind::SettingsDiffer,
        About::Node(Some(name.to_owned())),
        format!("Node {name} lists only itself in cluster.nodes"),
        "If it loses its data, it will not rejoin. It will form a second cluster, create the \
         default user and accept messages.",
        "Add the other nodes to its cluster.nodes, and restart it.",
    );
    finding.after(GRACE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_reported_early_and_revocation_lists_once_expired() {
        let found = |kind: &str, days: i64| {
            let at_s = (100 + days) * DAY_S as i64;
            let found =
                expiry(&Expiry { kind: kind.into(), file: "a.pem".into(), at_s }, 100 * DAY_S);
            found.map(|finding| finding.severity)
        };
        assert_eq!(found("certificate", 30), None);
        assert_eq!(found("certificate", 3), Some(Severity::Warning));
        assert_eq!(found("cluster_ca", -1), Some(Severity::Urgent));
        assert_eq!(found("revocation_list", 3), None);
        assert_eq!(found("revocation_list", -1), Some(Severity::Warning));
    }
}
