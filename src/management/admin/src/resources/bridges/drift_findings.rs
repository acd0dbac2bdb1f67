//! Definitions that differ between the brokers of a running migration.

use std::time::Duration;

use isthmus_api::drift::Drift;

use crate::api::Api;
use crate::api::findings::finding::{About, Finding, Kind};
use crate::api::findings::words::{counted, quoted};

/// An operator needs time to repeat a change at the other broker.
const GRACE: Duration = Duration::from_secs(60);

pub(crate) fn check(api: &Api) -> Option<Finding> {
    of(&api.bridges.get()?.drift())
}

fn of(all: &[Drift]) -> Option<Finding> {
    let first = all.iter().find(|drift| drift.blocking > 0)?;
    let count: usize = all.iter().map(|drift| drift.blocking).sum();
    let reason = format!(
        "The migration cannot resolve {}. In vhost {}: {}",
        counted(count as u64, "difference"),
        first.vhost,
        quoted(&first.items.first()?.text),
    );
    let advice = "Applications may get different messages at each broker. `isthmus migrate status` \
                  lists the differences; make each change at both brokers.";
    let title = "Definitions differ from those of the old broker";
    Some(Finding::new(Kind::MigrationDrift, About::Exchanges, title, reason, advice).after(GRACE))
}

#[cfg(test)]
mod tests {
    use isthmus_api::drift::DriftItem;

    use super::*;

    #[test]
    fn only_blocking_drift_is_reported() {
        let drift = |blocks: bool| Drift {
            count: 1,
            blocking: blocks.into(),
            items: vec![DriftItem { text: "queue 'a' exists only here".to_owned(), blocks }],
            ..Drift::default()
        };
        assert_eq!(of(&[drift(false)]), None);
        let found = of(&[drift(false), drift(true)]).expect("a finding");
        assert!(found.reason.contains("1 difference") && found.reason.contains("queue 'a'"));
    }
}
