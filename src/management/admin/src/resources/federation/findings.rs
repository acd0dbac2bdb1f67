//! Federation links and their upstreams. A problem is reported once per upstream or mesh member,
//! since all of its links usually fail alike.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_api::federation::{FederationLink, LinkKind, LinkState};
use isthmus_broker::Settings;
use isthmus_definitions::objects::parameter::{UPSTREAM_COMPONENT, UPSTREAM_SET_COMPONENT, VALUE};
use isthmus_model::{SettingKey, SettingKind, Table, Value};

use super::summary::Incoming;
use super::upstreams;
use crate::api::findings::finding::{About, Finding, GRACE, Kind, Name, Severity};
use crate::api::findings::words::{counted, quoted};

/// A failure that outlasts this is unlikely to pass by itself.
const URGENT_AFTER: Duration = Duration::from_secs(300);

/// How long diverted copies are reported, in milliseconds.
const DIVERTED_MEMORY_MS: u64 = 300_000;

/// The most queues and exchanges whose pages show one finding.
pub(crate) const RELATED_MAX: usize = 20;

pub(crate) fn check(links: &[FederationLink], settings: &Settings, now_ms: u64) -> Vec<Finding> {
    let groups = Incoming::group(links, |link| (&*link.vhost, &*link.upstream, link.mesh));
    let mut found = Vec::new();
    for all in groups.values() {
        let failing = all.0.iter().copied().filter(|link| link.state.is_failing());
        let by_kind = Incoming::group(failing, |link| link.state == LinkState::Refused);
        found.extend(by_kind.values().filter_map(|some| failure(some, all.0.len(), now_ms)));
    }
    found.extend(diverting(links, now_ms));
    // The pause after a restore has its own finding.
    for upstream in upstreams::all(settings).filter(|upstream| upstream.owner().is_none()) {
        let count =
            groups.get(&(&**upstream.vhost, upstream.name, false)).map_or(0, |all| all.0.len());
        found.push(paused((Arc::clone(upstream.vhost), upstream.name.into()), count));
    }
    found.extend(
        settings
            .of_kind(SettingKind::Policy)
            .filter_map(|(key, policy)| unknown(settings, key, policy)),
    );
    found
}

/// The finding for the `failing` ones of an upstream's `total` links.
fn failure(failing: &Incoming<'_>, total: usize, now_ms: u64) -> Option<Finding> {
    let worst = failing.worst()?;
    let (kind, what, advice) = match worst.state {
        LinkState::Refused => (
            Kind::FederationRefused,
            "were refused",
            "Fix the URI, credentials or permissions, or exclude a queue that cannot be federated.",
        ),
        LinkState::Full => (
            Kind::FederationFailing,
            "are waiting for a full queue",
            "Check the consumers of the local queue, or raise its limit.",
        ),
        LinkState::Blocked => {
            (Kind::FederationFailing, "are blocked", "Resolve this broker's memory or disk alarm.")
        }
        _ => (
            Kind::FederationFailing,
            "are down",
            "Check that the other broker is running and reachable. The links keep retrying.",
        ),
    };
    let name = (Arc::clone(&worst.vhost), Arc::clone(&worst.upstream));
    let (noun, about) = match worst.mesh {
        true => ("mesh member", About::MeshMember(name)),
        false => ("upstream", About::Upstream(name)),
    };
    let title = format!("Links from {noun} {} {what}", worst.upstream);
    let reason = format!(
        "{} of {} affected. The link of {} '{}' reports: {}",
        failing.0.len(),
        counted(total as u64, "link"),
        worst.kind.name(),
        worst.name,
        quoted(worst.error.as_deref().unwrap_or(worst.state.name())),
    );
    let object = |link: &&FederationLink| {
        let about = if link.kind == LinkKind::Queue { About::Queue } else { About::Exchange };
        about((Arc::clone(&link.vhost), Arc::clone(&link.name)))
    };
    let related = failing.0.iter().take(RELATED_MAX).map(object).collect();
    let finding = Finding { related, ..Finding::new(kind, about, title, reason, advice) };
    let is_long = Duration::from_millis(now_ms.saturating_sub(worst.since)) >= URGENT_AFTER;
    Some(match kind {
        // A broad pattern may match a few queues that cannot be federated.
        Kind::FederationRefused => finding.graded(Severity::Warning, failing.0.len() < total),
        _ => finding.graded(Severity::Urgent, is_long).after(GRACE),
    })
}

/// One finding for each queue from which links have recently diverted copies. Those that they have
/// discarded are in the record of losses.
fn diverting(links: &[FederationLink], now_ms: u64) -> Vec<Finding> {
    let mut by_queue: BTreeMap<Name, u64> = BTreeMap::new();
    for link in links.iter().filter(|link| link.diverted > link.discarded) {
        if let Some((at_ms, queue)) = &link.last_diverted
            && now_ms < at_ms + DIVERTED_MEMORY_MS
        {
            let name = (Arc::clone(&link.vhost), Arc::clone(queue));
            *by_queue.entry(name).or_default() += link.diverted - link.discarded;
        }
    }
    let finding = |(name, kept): (Name, u64)| {
        let title = format!("Queue {} is missing messages from other brokers", name.1);
        let reason = format!(
            "It stayed full, so its links stopped waiting. In total they have dead-lettered {}.",
            counted(kept, "message"),
        );
        let advice = "Check its consumers, or raise its limit. Then redrive the messages from its \
                      dead-letter queue, or from federation.dead-letters.";
        Finding::new(Kind::FederationDiverting, About::Queue(name), title, reason, advice)
    };
    by_queue.into_iter().map(finding).collect()
}

fn paused(name: Name, links: usize) -> Finding {
    let title = format!("Upstream {} is paused", name.1);
    let reason = format!(
        "It was imported, or stored by a release without federation. Paused: {}.",
        counted(links as u64, "link")
    );
    let advice = "Once no other broker with this cluster name uses the upstream, run \
                  `isthmus federation resume`.";
    Finding::new(Kind::FederationPaused, About::Upstream(name), title, reason, advice)
        .graded(Severity::Note, links == 0)
}

/// The finding for a policy that names an upstream or a set which does not exist.
fn unknown(settings: &Settings, key: &SettingKey, policy: &Table) -> Option<Finding> {
    let Value::Map(definition) = policy.get("definition")? else { return None };
    let stored =
        |component, name| settings.get(&SettingKey::parameter(&key.vhost, component, name));
    let named = |component| definition.get(component).and_then(Value::as_str);
    let reason = if let Some(name) = named(UPSTREAM_COMPONENT) {
        stored(UPSTREAM_COMPONENT, name)
            .is_none()
            .then(|| format!("There is no upstream '{name}'."))?
    } else {
        let name = named(UPSTREAM_SET_COMPONENT).filter(|name| *name != "all")?;
        match stored(UPSTREAM_SET_COMPONENT, name).map(|set| set.get(VALUE)) {
            None => format!("There is no upstream set '{name}'."),
            Some(Some(Value::List(entries))) => {
                let missing = entries
                    .iter()
                    .filter_map(|entry| match entry {
                        Value::Map(entry) => entry.get("upstream")?.as_str(),
                        _ => None,
                    })
                    .find(|name| stored(UPSTREAM_COMPONENT, name).is_none())?;
                format!("Its upstream set '{name}' lists '{missing}', which does not exist.")
            }
            Some(_) => format!("Its upstream set '{name}' is not a list."),
        }
    };
    let title = format!("Policy {} names an unknown upstream", key.name);
    let about = About::Policy((Arc::clone(&key.vhost), Arc::clone(&key.name)));
    let advice = "Define the upstream or the set, or fix its name in the policy.";
    Some(Finding::new(Kind::UnknownUpstream, about, title, reason, advice).after(GRACE))
}

/// All links together, for `/metrics`, which shows no names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) by_state: BTreeMap<LinkState, u64>,
    pub(crate) rate: f64,
    /// Messages that wait here for other brokers.
    pub(crate) buffered: u64,
}

impl Totals {
    pub(crate) fn of(links: &[FederationLink], buffered: u64) -> Totals {
        let all = Incoming(links.iter().collect());
        Totals { by_state: all.states(), rate: all.rate(), buffered }
    }

    /// The number of links whose state `accepts`.
    pub(crate) fn count(&self, accepts: impl Fn(LinkState) -> bool) -> u64 {
        self.by_state.iter().filter(|(state, _)| accepts(**state)).map(|(_, count)| count).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(name: &str, state: LinkState) -> FederationLink {
        FederationLink {
            id: name.to_owned(),
            vhost: "/".into(),
            kind: LinkKind::Queue,
            name: name.into(),
            remote_name: name.into(),
            upstream: "west".into(),
            mesh: true,
            uri: "amqp://west".into(),
            state,
            error: Some("connection refused".into()),
            since: 0,
            consuming: false,
            forwarded: 0,
            bytes: 0,
            repeated: 0,
            dropped: 0,
            rejected: 0,
            diverted: 0,
            discarded: 0,
            last_diverted: None,
            rate: 0.0,
            backlog: None,
        }
    }

    #[test]
    fn links_that_fail_alike_share_a_finding() {
        use LinkState::{Paused, Refused, Retrying, Running};
        let found = |states: [LinkState; 2], now_ms| {
            let links = [link("a", states[0]), link("b", states[1])];
            let found = check(&links, &Settings::default(), now_ms);
            found.iter().map(|one| (one.kind, one.severity, one.related.len())).collect::<Vec<_>>()
        };
        let (failing, refused) = (Kind::FederationFailing, Kind::FederationRefused);
        assert_eq!(found([Running, Paused], 0), []);
        assert_eq!(found([Retrying, Retrying], 0), [(failing, Severity::Warning, 2)]);
        assert_eq!(found([Running, Retrying], 300_000), [(failing, Severity::Urgent, 1)]);
        assert_eq!(found([Refused, Refused], 0), [(refused, Severity::Urgent, 2)]);
        assert_eq!(found([Running, Refused], 0), [(refused, Severity::Warning, 1)]);
    }
}
