//! Checks that abandoning a migration leaves no client and no message at this broker.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_model::CommandError;
use isthmus_model::internal::Internal;

use super::local;
use super::stored::Migration;
use crate::migration::warnings::listed;
use crate::migration::{Kind, Move};
use crate::stored::Key;
use crate::supervisor::Bridges;

/// The protocols of this broker's own sessions.
const OWN_PROTOCOLS: [&str; 2] = ["bridge", "federation"];

impl Migration {
    /// Whether an operator has rolled back all its queues, or without queues, all its topics.
    pub(super) fn is_abandoned(&self, moves: &[Move]) -> bool {
        let has = |kind: &Kind| moves.iter().any(|it| it.kind() == *kind);
        [Kind::Queue, Kind::Topic].into_iter().find(has).is_some_and(|kind| {
            let mut all = moves.iter().filter(|it| it.kind() == kind);
            all.all(|it| self.is_manual(&it.id()) && it.rollback().is_some())
        })
    }
}

/// Whether the messages in a queue of this class are meant for applications.
fn is_for_applications(class: Option<Internal>) -> bool {
    class.is_none_or(|it| {
        it.is_subscription() || matches!(it, Internal::Temporary | Internal::DeadLetters)
    })
}

impl Bridges {
    /// The applications that are connected to `vhosts`.
    fn applications(&self, vhosts: &BTreeSet<&str>) -> BTreeSet<String> {
        let all = self.shared.broker.each_connection();
        all.filter(|it| it.vhost.as_deref().is_some_and(|vhost| vhosts.contains(vhost)))
            .filter(|it| !OWN_PROTOCOLS.contains(&it.protocol))
            .map(|it| {
                format!("{} at {}", it.user.as_deref().unwrap_or("a client"), it.peer.address)
            })
            .collect()
    }

    /// The queues whose messages no rollback forwards, with their counts.
    async fn unforwarded(
        &self,
        vhosts: &BTreeSet<&str>,
        moves: &[Move],
    ) -> Result<BTreeSet<String>, CommandError> {
        let moves: BTreeMap<Key, &Move> = moves.iter().map(|it| (it.id(), it)).collect();
        let (topology, mut keys) = (local::topology(&self.shared).await?, BTreeSet::new());
        for vhost in vhosts {
            let queues = topology.queues(vhost).unwrap_or_default().into_iter();
            let queues = queues.filter(|it| is_for_applications(Internal::guess(&it.def)));
            keys.extend(queues.map(|it| Key::new(vhost, &it.def.name)));
        }
        keys.retain(|key| moves.get(key).is_none_or(|it| it.kind() != Kind::Queue));
        let sources = local::sources(&self.shared, &topology, &keys, &[]).await?;
        let describe = |(key, source): (Key, local::LocalSource)| {
            // The old broker still has what was copied from a stream.
            let copied = moves.get(&key).and_then(|it| it.forward.totals().stored);
            let count = source.receivers.messages.saturating_sub(copied.map_or(0, |it| it.count));
            (count > 0).then(|| format!("{count} in '{}' of vhost '{}'", key.name, key.vhost))
        };
        Ok(sources.into_iter().filter_map(describe).collect())
    }

    /// Why deleting the rolled-back `moves` would strand messages here. The checks follow the path
    /// of a message, so that none slips between them.
    pub(super) async fn why_not_abandoned(
        &self,
        moves: &[Move],
    ) -> Result<Option<String>, CommandError> {
        let vhosts: BTreeSet<&str> = moves.iter().map(|it| &*it.forward.key.vhost).collect();
        let applications = listed(self.applications(&vhosts));
        if !applications.is_empty() {
            return Ok(Some(format!(
                "applications are still connected to this broker ({applications}). Point them at \
                 the old broker"
            )));
        }
        let queues = listed(self.unforwarded(&vhosts, moves).await?);
        if !queues.is_empty() {
            return Ok(Some(format!(
                "messages that are not forwarded would stay at this broker ({queues}). Wait for \
                 delay queues to empty, and consume or delete the other messages"
            )));
        }
        for each in moves {
            let reason = match each.kind() {
                Kind::Queue => self.why_unfinished(each).await,
                // The old broker's publishers keep it busy, so it is drained when it is deleted.
                Kind::Topic if each.rollback().is_some() && !each.is_connected_both_ways() => {
                    Some("it is not connected to the old broker".to_owned())
                }
                _ => None,
            };
            if let Some(reason) = reason {
                return Ok(Some(format!("{}: {reason}", each.name)));
            }
        }
        Ok(None)
    }
}
