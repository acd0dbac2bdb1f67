//! Ends a migration.

use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_api::migrations::following::FinishMigrationResult;
use isthmus_api::migrations::{SwitchOffAnswer, SwitchOffCheck};
use isthmus_broker::{Client, User};
use isthmus_model::CommandError;
use tokio::time::Instant;

use super::stored::Migration;
use super::{local, not_running};
use crate::migration::actions::Acting;
use crate::migration::subscribers::Hold;
use crate::migration::{Kind, Move};
use crate::supervisor::Bridges;

/// How long backlogs without consumers are moved after a request to finish.
const DRAINS_FOR: Duration = Duration::from_secs(60);

fn refused(reason: &str) -> CommandError {
    CommandError::Precondition(format!("{reason}; force it (--force) to finish anyway"))
}

impl Bridges {
    fn moves_of(&self, migration: &Migration) -> Vec<Move> {
        let mut moves = self.moves(None, None);
        moves.retain(|each| migration.covers(each));
        moves
    }

    /// Whether it may end. If only backlogs are left, this has the follower move them.
    async fn check_finish(
        &self,
        migration: &Migration,
    ) -> Result<FinishMigrationResult, CommandError> {
        let moves = self.moves_of(migration);
        if migration.is_abandoned(&moves) {
            if let Some(reason) = self.why_not_abandoned(&moves).await? {
                return Err(refused(&reason));
            }
            return Ok(FinishMigrationResult { finished: true, ..Default::default() });
        }
        let answer = self.switch_off().await.into_iter().find(|it| it.broker == migration.origin);
        let answer =
            answer.ok_or_else(|| refused("without a move, the old broker is not checked"))?;
        let mut items = answer.blockers.iter();
        let has_clients = items.any(|it| it.check == SwitchOffCheck::Clients);
        // A topic's bridge back must be emptied first, and then the backlogs that it has filled.
        let is_two_way = |it: &Move| it.kind() == Kind::Topic && it.rollback().is_some();
        let has_two_way = moves.iter().any(is_two_way);
        let draining = !has_clients && (has_two_way || answer.answer == SwitchOffAnswer::No);
        if draining || has_clients {
            self.following.view.lock().drains_until = draining.then(|| Instant::now() + DRAINS_FOR);
        }
        let finished = answer.answer == SwitchOffAnswer::Yes && !has_two_way;
        Ok(FinishMigrationResult { finished, draining, switch_off: Some(answer), kept: Vec::new() })
    }

    /// Deletes the migration's moves, once the old broker can be switched off or all queues are
    /// rolled back.
    ///
    /// # Errors
    /// If there is no migration, or a move cannot be deleted.
    #[inline(never)]
    pub fn finish_migration<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        is_forced: bool,
    ) -> BoxFuture<'a, Result<FinishMigrationResult, CommandError>> {
        Box::pin(async move {
            let migration = self.shared.migration().ok_or_else(not_running)?;
            let mut result = match is_forced || migration.finished_ms.is_some() {
                true => FinishMigrationResult { finished: true, ..Default::default() },
                false => self.check_finish(&migration).await?,
            };
            if !result.finished {
                return Ok(result);
            }
            let _copying = self.following.copying.lock().await;
            let _exclusive = self.exclusive().await;
            let Some(migration) = self.shared.unfinished_migration() else { return Ok(result) };
            // After a rollback, the old broker is meant to stay.
            let is_checked = is_forced || result.switch_off.is_some();
            // If this is interrupted, the follower defines the deleted moves again.
            for each in self.moves_of(&migration) {
                let vhost = &*each.forward.key.vhost;
                let acting = Acting { bridges: self, user, operator, vhost };
                if is_checked {
                    self.remember_finished(&each, is_forced).await?;
                    if is_forced {
                        result.kept.extend(acting.delete_by_force(&each).await?);
                    } else {
                        acting.delete(&each).await?;
                    }
                } else {
                    acting.retire(&each).await?;
                }
            }
            if migration.is_activemq {
                self.hold_subscriptions(&migration.vhost, Hold::Followed, &[]).await?;
            }
            let topology = local::topology(&self.shared).await?;
            for vhost in topology.vhosts() {
                if !migration.is_activemq || **vhost == *migration.vhost {
                    // It fails in a virtual host that the user may not enter.
                    let Ok(cx) = self.template(&migration, user, vhost).await else { continue };
                    self.forget_definitions(&cx).await?;
                }
            }
            let Migration { origin, hold_seconds, started_ms, .. } = migration;
            let finished_ms = Some(self.shared.env.now_ms());
            let finished =
                Migration { origin, hold_seconds, started_ms, finished_ms, ..Migration::default() };
            finished.store(&self.shared, operator).await?;
            Ok(result)
        })
    }
}
