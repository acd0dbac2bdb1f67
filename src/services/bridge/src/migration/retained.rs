//! Whether the retained messages of an old MQTT broker have all arrived.

use std::collections::BTreeSet;
use std::time::Duration;

use isthmus_model::CommandError;

use super::fingerprints::Fingerprints;
use super::import::RETAINED_SESSION;
use super::{Leg, Move};
use crate::context::Context;
use crate::definition::{Input, Uri};
use crate::end::Failure;
use crate::mqtt::retained::{Comparison, TRUNCATED, compare};
use crate::mqtt::statistics::{self, Freshness, Statistics};
use crate::supervisor::Bridges;

/// How long a check waits for a move to copy what it has missed.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);

const EXAMPLES_MAX: usize = 5;

/// The comparisons of all moves from one broker.
pub(super) struct RetainedSets {
    pub(super) compared: Comparison,
    /// Imported retained messages that the moves cannot read.
    pub(super) only_imported: u64,
}

pub(super) fn examples(topics: &[String]) -> String {
    let first: Vec<_> = topics.iter().take(EXAMPLES_MAX).map(|it| format!("'{it}'")).collect();
    match topics.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

impl RetainedSets {
    pub(super) fn why_outdated(&self) -> Option<String> {
        if self.compared.is_truncated {
            return Some(TRUNCATED.to_owned());
        }
        let topics = Some(&self.compared.outdated).filter(|topics| !topics.is_empty())?;
        Some(format!("retained messages are missing or out of date here: {}", examples(topics)))
    }

    /// `total` is the old broker's own count.
    pub(super) fn why_incomplete(&self, total: u64) -> Option<String> {
        let read = self.compared.there;
        (total > read + self.only_imported).then(|| {
            format!(
                "it has {total} retained messages, and the moves can read {read}; check their \
                 topic filters, their user's ACL and max_queued_messages, or import mosquitto.db"
            )
        })
    }
}

impl Leg {
    pub(super) fn has_one_client_id(&self) -> bool {
        matches!(self.definition.input, Input::Mqtt(..))
            && self.definition.migration.as_ref().is_some_and(|it| it.has_one_client_id)
    }

    fn reconciles(&self) -> bool {
        self.definition.migration.as_ref().is_some_and(|it| it.reconciles_retained)
    }
}

impl Bridges {
    /// Refuses a test or a tap whose clean session would replace a move's, and delete its backlog.
    pub(crate) fn protect_sessions(&self, cx: &Context) -> Result<(), CommandError> {
        let is_shared = |uri: &Uri| {
            cx.definition.uris().any(|it| it.origin() == uri.origin() && it.user == uri.user)
        };
        for Move { forward, .. } in self.moves(None, None) {
            if forward.has_one_client_id() && forward.definition.uris().any(is_shared) {
                let text = "a second connection could end the session of a move with \
                            migration-reconcile-retained=false; connect as another user";
                return Err(CommandError::Precondition(text.into()));
            }
        }
        Ok(())
    }

    pub(super) async fn old_statistics(
        &self,
        leg: &Leg,
        freshness: Freshness,
    ) -> Result<Statistics, Failure> {
        let cx = self.context_of(leg).await?;
        match &cx.definition.input {
            Input::Mqtt(server, _) => statistics::get(&cx, server, freshness).await,
            _ => Err(Failure::refused("it is not an MQTT broker")),
        }
    }

    /// If something is out of date, the move gets a chance to copy it.
    async fn compare_retained(&self, leg: &Leg) -> Result<Comparison, Failure> {
        let cx = self.context_of(leg).await?;
        let Input::Mqtt(server, topics) = &cx.definition.input else {
            return Ok(Comparison::default());
        };
        let first = compare(&cx, server, topics).await?;
        if first.outdated.is_empty() || !leg.reconciles() || !leg.is_running() {
            return Ok(first);
        }
        leg.meter.lock().is_reconciling = true;
        let copied = async {
            while leg.meter.lock().is_reconciling {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(COPY_TIMEOUT, copied).await.ok();
        compare(&cx, server, topics).await
    }

    pub(super) async fn retained_sets(&self, moves: &[Move]) -> Result<RetainedSets, Failure> {
        let mut compared = Comparison::default();
        for each in moves {
            let one = self.compare_retained(&each.forward).await?;
            compared.there += one.there;
            compared.is_truncated |= one.is_truncated;
            compared.imported += one.imported;
            compared.outdated.extend(one.outdated);
            compared.kept.extend(one.kept);
        }
        let clients = self.persistent_sessions().await?;
        let vhosts: BTreeSet<_> = moves.iter().map(|each| &each.forward.key.vhost).collect();
        let count = |vhost| Fingerprints::read(&clients, vhost, RETAINED_SESSION).values().count();
        let imported = vhosts.into_iter().map(count).sum::<usize>() as u64;
        Ok(RetainedSets { only_imported: imported.saturating_sub(compared.imported), compared })
    }

    /// Why finishing the move would leave retained messages behind.
    pub(super) async fn why_retained_remain(&self, each: &Move) -> Result<Option<String>, Failure> {
        if !each.forward.reconciles() {
            return Ok(None);
        }
        // The old broker counts only all topics together.
        if each.name != "#" {
            return Ok(self.retained_sets(std::slice::from_ref(each)).await?.why_outdated());
        }
        let origin = |it: &Move| it.forward.definition.uris().next().map(|uri| uri.origin());
        let mut moves = self.moves(Some(&each.forward.key.vhost), None);
        moves.retain(|other| origin(other) == origin(each) && !other.forward.has_one_client_id());
        let sets = self.retained_sets(&moves).await?;
        // Only the switch-off check requires access to the statistics.
        let last = self.old_statistics(&each.forward, Freshness::Last).await;
        let mut reason = last.ok().and_then(|it| sets.why_incomplete(it.retained?));
        if reason.is_some() {
            let total = self.old_statistics(&each.forward, Freshness::Next).await?.retained;
            reason = total.and_then(|total| sets.why_incomplete(total));
        }
        Ok(sets.why_outdated().or(reason.map(|why| format!("the old broker: {why}"))))
    }
}
