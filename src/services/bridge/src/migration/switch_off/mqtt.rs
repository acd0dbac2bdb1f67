//! What is left at Mosquitto.

use std::collections::BTreeSet;

use isthmus_broker::clients::Clients;
use isthmus_contract::jms;
use isthmus_model::BRIDGE_CLIENT_PREFIX;

use super::{Check, Report, counted};
use crate::migration::fingerprints::Fingerprints;
use crate::migration::finished::Finished;
use crate::migration::import::{STATUS_SESSION, Status};
use crate::migration::retained::{RetainedSets, examples};
use crate::migration::{Move, topics};
use crate::mqtt::statistics::{Freshness, Statistics};
use crate::supervisor::Bridges;

impl Bridges {
    pub(super) async fn check_mqtt(
        &self,
        moves: &[Move],
        report: &mut Report,
    ) -> Result<(), String> {
        if let Some(Move { name, .. }) = moves.iter().find(|it| it.forward.has_one_client_id()) {
            return Err(format!(
                "a second connection could end the session of the move '{name}'; check the old \
                 broker yourself, and finish each move by name"
            ));
        }
        // First, because Mosquitto counts expired retained messages until somebody reads them.
        let sets = self.retained_sets(moves).await;
        let statistics = self.old_statistics(&moves[0].forward, Freshness::Next).await;
        match sets {
            Ok(sets) => {
                check_retained(&sets, statistics.as_ref().ok().and_then(|it| it.retained), report)
            }
            Err(failure) => report.unknown(Check::Retained, &*failure.text),
        }
        let mut losses = BTreeSet::new();
        for each in moves {
            match self.losses(each, statistics.as_ref().ok()).await {
                Ok(found) => losses.extend(found),
                Err(error) => report.unknown(Check::Moves, format!("lost messages: {error}")),
            }
        }
        report_losses(losses, report);
        let Statistics { connected, offline, dropped, .. } =
            statistics.map_err(|failure| failure.text.to_string())?;
        if dropped.is_none() {
            report.unknown(Check::Moves, "it does not report how many messages it has dropped");
        }
        let legs = moves.iter().flat_map(|each| each.back.iter().chain([&each.forward]));
        let own = legs.filter(|leg| leg.is_running()).count() as u64;
        if connected > own {
            report.block(
                Check::Clients,
                format!("it has {}", counted(connected - own, "connected client")),
            );
        }
        let clients = self.persistent_sessions().await.map_err(|error| error.to_string())?;
        check_sessions(&clients, moves, offline, report);
        Ok(())
    }

    /// The same with the filters of finished moves, of which none may count a topic twice.
    pub(super) async fn check_finished_mqtt(
        &self,
        finished: Vec<Finished>,
        report: &mut Report,
    ) -> Result<(), String> {
        let (mut moves, mut keys, mut losses) = (Vec::new(), Vec::<String>::new(), BTreeSet::new());
        for Finished { was, losses: own, .. } in finished {
            if !was.topics().iter().any(|one| keys.iter().any(|key| topics::overlap(one, key))) {
                keys.extend(was.topics());
                losses.extend(own);
                moves.push(was);
            }
        }
        report_losses(losses, report);
        self.check_mqtt(&moves, report).await
    }
}

fn report_losses(losses: BTreeSet<String>, report: &mut Report) {
    for text in losses {
        report.block(Check::Moves, format!("{text}. To accept the loss, finish the moves by name"));
    }
}

/// A device leaves its session behind when it moves, and Mosquitto only counts sessions.
fn check_sessions(clients: &Clients, moves: &[Move], offline: u64, report: &mut Report) {
    let (mut imported, mut incomplete, mut others) = (0, 0, 0);
    let jms_prefix = jms::session_name("");
    for vhost in BTreeSet::from_iter(moves.iter().map(|each| &each.forward.key.vhost)) {
        let statuses = Fingerprints::read(clients, vhost, STATUS_SESSION);
        for status in statuses.values().filter_map(Status::of) {
            match status {
                Status::Complete => imported += 1,
                Status::Pending | Status::Partial => incomplete += 1,
                Status::Skipped => {}
            }
        }
        let own = clients.iter().filter(|(key, _)| {
            key.vhost == *vhost
                && !key.client.starts_with(&*jms_prefix)
                && !key.client.starts_with(BRIDGE_CLIENT_PREFIX)
                && statuses
                    .get(&key.client)
                    .and_then(Status::of)
                    .is_none_or(|it| it == Status::Skipped)
        });
        others += own.count() as u64;
    }
    if incomplete > 0 {
        let sessions = counted(incomplete, "session");
        let text = format!("the import of {sessions} is incomplete; repeat it to see why");
        report.block(Check::Subscriptions, text);
    }
    let sessions = counted(offline, "offline session");
    if offline > imported + incomplete + others {
        let here = counted(others, "other persistent session");
        let text = format!(
            "it has {sessions}, and this broker has {imported} imported and {here}; see `isthmus migrate import`"
        );
        report.block(Check::Subscriptions, text);
    } else if offline > imported + incomplete {
        let text = format!(
            "the client ids and queued messages of its {sessions}, {imported} of them imported, because it only counts them; import them, or finish the moves by name if those clients have moved"
        );
        report.unknown(Check::Subscriptions, text);
    }
    if imported > 0 {
        let sessions = counted(imported, "imported session");
        let text = format!("changes to {sessions} since mosquitto.db was saved");
        report.unreported(Check::Subscriptions, text);
    }
}

/// `total` is Mosquitto's own count.
fn check_retained(sets: &RetainedSets, total: Option<u64>, report: &mut Report) {
    for reason in
        sets.why_outdated().into_iter().chain(total.and_then(|it| sets.why_incomplete(it)))
    {
        report.block(Check::Retained, reason);
    }
    match total {
        None => report.unknown(Check::Retained, "their number is not available"),
        Some(total) if total > sets.compared.there && sets.only_imported > 0 => {
            let topics = counted(sets.only_imported, "imported topic");
            report.unreported(Check::Retained, format!("{topics} that the moves cannot read"));
        }
        Some(_) => {}
    }
    if !sets.compared.kept.is_empty() {
        let topics = examples(&sets.compared.kept);
        let text = format!("whether the changes that were made here are the newer ones: {topics}");
        report.unreported(Check::Retained, text);
    }
}
