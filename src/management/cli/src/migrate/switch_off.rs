//! Whether the old brokers can be switched off.

use isthmus_api::drift::Drift;
use isthmus_api::migrations::{SwitchOff, SwitchOffAnswer};
use serde_json::json;

use super::progress;
use crate::api_client::Reply;
use crate::table::{cell, printable};
use crate::{Broker, ManageError, complain, say};

/// The answers for the old brokers that have moves into `vhost`, or into any.
fn ask(broker: &Broker, vhost: Option<&str>) -> Result<Vec<Reply<SwitchOff>>, ManageError> {
    let get = || broker.get_rows::<SwitchOff>("/api/old-brokers");
    let mut all = progress::during("checking the old broker", get)?;
    all.retain(|one| vhost.is_none_or(|vhost| one.vhosts.iter().any(|each| each == vhost)));
    Ok(all)
}

/// The differences between the definitions of both brokers, if there is anything to say.
pub(super) fn describe_drift(drift: &Drift) -> Option<String> {
    let Drift { broker, vhost, count, items, error, .. } = drift;
    let mut lines = vec![format!("Drift between {} and vhost '{}':", cell(broker), cell(vhost))];
    lines.extend(items.iter().map(|it| {
        format!("  {}{}", printable(&it.text), if it.blocks { "" } else { " (optional)" })
    }));
    lines.extend((*count > items.len()).then(|| format!("  and {} more", count - items.len())));
    lines.extend(error.iter().map(|error| format!("  not compared: {}", printable(error))));
    (!drift.is_empty()).then(|| lines.join("\n"))
}

pub(super) fn describe(one: &SwitchOff) -> String {
    let mut lines =
        vec![format!("Can {} be switched off? {}", cell(&one.broker), cell(&one.answer))];
    for (title, items) in [("Remaining", &one.blockers), ("Not checked", &one.unchecked)] {
        lines.extend((!items.is_empty()).then(|| format!("{title}:")));
        lines.extend(
            items.iter().map(|it| format!("  {}: {}", cell(&it.check), printable(&it.text))),
        );
    }
    lines.extend(one.drift.iter().filter_map(describe_drift));
    lines.join("\n")
}

/// Prints the answers, and fails unless all are yes. A broker whose moves are finished may be off
/// already, so it counts only if there is no other.
pub(super) fn run(broker: &Broker, vhost: Option<&str>) -> Result<(), ManageError> {
    let all = ask(broker, vhost)?;
    if all.is_empty() {
        return Err(ManageError::Usage(
            "no move comes from another broker, so there is none to check".to_owned(),
        ));
    }
    if broker.json {
        say(&format!("{:#}", json!(all)));
    } else {
        all.iter().for_each(|one| say(&describe(one)));
    }
    let are_finished = all.iter().all(|one| one.finished);
    let mut deciding = all.iter().filter(|one| are_finished || !one.finished);
    match deciding.all(|one| one.answer == SwitchOffAnswer::Yes) {
        true => Ok(()),
        false => Err(ManageError::Usage("keep the old broker running".to_owned())),
    }
}

/// The condition of `finish --all`. After a complete rollback, the old broker is meant to stay.
pub(super) fn require(broker: &Broker, vhost: &str) -> Result<(), ManageError> {
    let mut all = ask(broker, Some(vhost))?;
    all.retain(|one| !one.rolled_back && !one.finished);
    all.iter().for_each(|one| complain(&describe(one)));
    match all.iter().all(|one| one.answer == SwitchOffAnswer::Yes) {
        true => Ok(()),
        false => Err(ManageError::Usage(
            "no move was finished; `finish NAME` checks only that move, and --force skips all checks".to_owned(),
        )),
    }
}
