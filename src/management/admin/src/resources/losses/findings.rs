//! The findings and metrics that show the record of losses. Each unacknowledged loss is in a finding:
//! of its object where that has a kind for it, and otherwise of its virtual host.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::losses::Row;
use isthmus_model::loss::{LossReason, Subject, SubjectKind};

use super::description;
use crate::api::findings::finding::{About, Finding, Kind, Name, Severity};
use crate::api::findings::words::{counted, duration, messages, quoted};
use crate::metrics::{Page, Type};

/// A loss is urgent for an hour after it, and then a warning.
const URGENT_MS: u64 = 3_600_000;

const ADVICE: &str = "Review the losses with `isthmus losses list`, and fix their cause. Then run \
                      `isthmus losses acknowledge`.";

const RETENTION_ADVICE: &str = "Raise the retention of its source, or keep it running. Then run \
                                `isthmus losses acknowledge`.";

const LOOP_ADVICE: &str = "Redrive its parked messages if they were republished, and remove the \
                           header x-isthmus-path before republishing. For bridges in a loop, set \
                           hops to the number of bridges that a message may cross.";

/// The finding of a row without its reason, if its object has a kind of finding for it.
fn of_subject(reason: LossReason, Subject { vhost, kind, name }: &Subject) -> Option<Finding> {
    let own: Name = (Arc::clone(vhost), Arc::clone(name));
    let (kind, about, title, advice) = match (kind, reason) {
        (SubjectKind::Bridge, LossReason::BridgeLoop) => (
            Kind::BridgeLoop,
            About::Bridge(own),
            format!("Bridge {name} has parked messages that came back"),
            LOOP_ADVICE,
        ),
        (SubjectKind::Bridge, _) => (
            Kind::StreamOvertaken,
            About::Bridge(own),
            format!("Bridge {name} has skipped part of its source stream"),
            RETENTION_ADVICE,
        ),
        (SubjectKind::Query, _) => (
            Kind::QueryMissed,
            About::Query(own),
            format!("Query {name} has missed records"),
            RETENTION_ADVICE,
        ),
        (SubjectKind::DeliveryStream, _) => (
            if reason == LossReason::Overtaken {
                Kind::DeliveryOvertaken
            } else {
                Kind::DeliveryRollback
            },
            About::DeliveryStream(own),
            format!("The destination of delivery stream {name} may lack records"),
            ADVICE,
        ),
        (SubjectKind::Subscription, LossReason::SnsUndeliverable) => {
            let topic = name.split(':').next().unwrap_or_default();
            let about = About::Topic((own.0, topic.into()));
            (Kind::SnsDropped, about, format!("Topic {topic} dropped messages"), ADVICE)
        }
        (SubjectKind::Queue, LossReason::LinkQueueFull) => (
            Kind::FederationDiverting,
            About::Queue(own),
            format!("Queue {name} is missing messages from other brokers"),
            ADVICE,
        ),
        (SubjectKind::Queue, LossReason::Discarded(_)) if reason.is_requested() => (
            Kind::DeadLettersDiscarded,
            About::Queue(own),
            format!("Dead letters of queue {name} are being discarded"),
            "Bind a queue to its dead-letter exchange.",
        ),
        _ => return None,
    };
    Some(Finding::new(kind, about, title, "", advice))
}

fn of_vhost(vhost: Option<&Arc<str>>) -> Finding {
    let (about, title) = match vhost {
        Some(name) => (
            About::Vhost((Arc::clone(name), Arc::clone(name))),
            format!("Messages were lost in virtual host {name}"),
        ),
        None => (About::Exchanges, "Messages were lost".to_owned()),
    };
    Finding::new(Kind::MessagesLost, about, title, "", ADVICE)
}

/// Completes the finding of some rows.
fn explain(finding: Finding, rows: &[&Row], now_ms: u64) -> Finding {
    let mut by_reason = BTreeMap::<LossReason, (u64, u64)>::new();
    for Row { loss, last_ms, .. } in rows {
        let sums = by_reason.entry(loss.reason).or_default();
        *sums = (sums.0.saturating_add(loss.count), sums.1.max(*last_ms));
    }
    let sentences = by_reason.iter().map(|(reason, (count, last_ms))| {
        let what = match (reason.counts_messages(), reason.is_requested()) {
            _ if *reason == LossReason::BridgeLoop => {
                format!("{} came back", counted(*count, "message"))
            }
            (true, true) => format!("{} dropped", messages(*count, "was", "were")),
            (true, false) => format!("{} lost", messages(*count, "was", "were")),
            (false, _) => format!("Messages may be missing after {}", counted(*count, "incident")),
        };
        let age = duration(Duration::from_millis(now_ms.saturating_sub(*last_ms)));
        format!("{what}, most recently {age} ago. {}", description(*reason))
    });
    let error =
        rows.iter().max_by_key(|row| row.last_ms).and_then(|row| row.loss.detail.as_deref());
    let is_urgent = |row: &&Row| {
        !row.loss.reason.is_requested() && now_ms.saturating_sub(row.last_ms) < URGENT_MS
    };
    Finding {
        severity: if rows.iter().any(is_urgent) { Severity::Urgent } else { Severity::Warning },
        reason: Vec::from_iter(sentences).join(" "),
        detail: error.map(|error| format!("Last error: {}", quoted(error))),
        ..finding
    }
}

/// Adds the findings of the record to those that were `found`, unless one of them already shows it.
pub(crate) fn add(
    found: &mut Vec<Finding>,
    rows: &[Row],
    vhosts: &BTreeSet<Arc<str>>,
    now_ms: u64,
) {
    let mut groups = BTreeMap::<(Kind, Option<&Arc<str>>, String), (Finding, Vec<&Row>)>::new();
    for row in rows {
        let (reason, vhost) = (row.loss.reason, vhosts.get(&row.loss.subject.vhost));
        let own = vhost.and_then(|_| of_subject(reason, &row.loss.subject));
        let finding = match reason.is_requested() {
            true => own.filter(|_| row.is_recent(now_ms) || reason == LossReason::BridgeLoop),
            false => own.or_else(|| Some(of_vhost(vhost))),
        };
        if let Some(finding) = finding {
            let key = (finding.kind, vhost, finding.title.clone());
            groups.entry(key).or_insert((finding, Vec::new())).1.push(row);
        }
    }
    let places = found.iter().enumerate().map(|(at, it)| ((it.kind, it.about.clone()), at));
    let places = HashMap::<_, _>::from_iter(places);
    for (finding, rows) in groups.into_values() {
        let finding = explain(finding, &rows, now_ms);
        match places.get(&(finding.kind, finding.about.clone())).map(|at| &mut found[*at]) {
            // That of a delivery stream knows whether rows are missing, and how to reload them.
            Some(known)
                if known.severity <= finding.severity || known.kind == Kind::DeliveryRollback => {}
            Some(known) => *known = finding,
            None => found.push(finding),
        }
    }
}

/// The unacknowledged rows and their counts by reason, for `/metrics`, which shows no names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Totals(BTreeMap<LossReason, (u64, u64)>);

impl Totals {
    pub(crate) fn of(rows: &[Row]) -> Totals {
        let mut totals = Totals::default();
        for Row { loss, .. } in rows {
            let sums = totals.0.entry(loss.reason).or_default();
            *sums = (sums.0 + 1, sums.1.saturating_add(loss.count));
        }
        totals
    }

    pub(crate) fn write(&self, page: &mut Page) {
        let reasons = || LossReason::all().filter(|reason| !reason.is_requested());
        let of = |reason| self.0.get(&reason).copied().unwrap_or_default();
        let name = "isthmus_unacknowledged_losses";
        page.family(name, Type::Gauge, "Objects with unacknowledged losses, by reason");
        reasons().for_each(|it| page.sample(name, &[("reason", it.label())], of(it).0));
        let name = "isthmus_lost_messages";
        page.family(name, Type::Gauge, "Messages in unacknowledged losses, by reason");
        for reason in reasons().filter(|reason| reason.counts_messages()) {
            page.sample(name, &[("reason", reason.label())], of(reason).1);
        }
    }
}

#[cfg(test)]
mod tests {
    use isthmus_model::loss::{Loss, LossId};

    use super::*;

    fn found(kind: SubjectKind, vhost: &str, reason: LossReason, now_ms: u64) -> Vec<Finding> {
        let loss = Loss::new(Subject::new(kind, vhost, "a"), reason, 2);
        let row = Row { loss, id: LossId { row: 1, total: 2 }, first_ms: 0, last_ms: 0 };
        let mut found = Vec::new();
        add(&mut found, &[row], &BTreeSet::from(["/".into()]), now_ms);
        found
    }

    #[test]
    fn every_loss_has_a_finding_for_ever_and_requested_discards_do_not() {
        for (kind, reason) in
            SubjectKind::all().flat_map(|it| LossReason::all().map(move |why| (it, why)))
        {
            for vhost in ["/", "deleted"] {
                let severities = [0, 1_000 * URGENT_MS].map(|now_ms| {
                    found(kind, vhost, reason, now_ms).first().map(|finding| finding.severity)
                });
                match reason.is_requested() {
                    false => {
                        assert_eq!(severities, [Some(Severity::Urgent), Some(Severity::Warning)])
                    }
                    true => assert!(severities[1].is_none() || reason == LossReason::BridgeLoop),
                }
            }
        }
    }

    #[test]
    fn a_finding_has_the_count_and_the_cause() {
        let [gap] = &found(SubjectKind::Bridge, "/", LossReason::Overtaken, 120_000)[..] else {
            panic!("not one finding");
        };
        assert_eq!(gap.kind, Kind::StreamOvertaken);
        assert_eq!(
            gap.reason,
            "2 messages were lost, most recently 2 minutes ago. Retention removed them before they were read."
        );
    }
}
