//! Ends a migration, and answers whether the old broker can be switched off.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use isthmus_api::migrations::cutover::{FinishMigrationResult, SwitchBrokers};
use isthmus_api::migrations::{
    MoveKind, SwitchOff, SwitchOffAnswer, SwitchOffCheck as Check, SwitchOffItem,
};
use isthmus_bridge::old_broker::Alignment;
use isthmus_broker::Client;
use isthmus_model::CommandError;
use tokio::sync::watch;

use crate::Side;
use crate::backlogs::transfer_all;
use crate::brokers::Brokers;
use crate::coordinator::{Coordinator, refused};
use crate::live::Live;
use crate::planner::shortened;
use crate::record::Record;
use crate::snapshot::{Backlog, Role, Snapshot};
use crate::stage::Stage;

/// Statistics also count what RabbitMQ has delivered or delays. If they are late, they only delay a yes.
fn left(backlog: &Backlog) -> u64 {
    if backlog.role == Role::Copied { 0 } else { backlog.messages.max(backlog.reported_messages) }
}

fn describe(backlog: &Backlog) -> String {
    let hint = match (backlog.role, backlog.kind) {
        (Role::Timed, MoveKind::Queue) => ", which follow when their delay ends",
        (Role::Timed, _) => ", which follow when they are due",
        _ => "",
    };
    format!("{} has {} messages{hint}", backlog.key, left(backlog))
}

/// Whether waiting may end all that is left.
fn is_draining(snapshot: &Snapshot) -> bool {
    snapshot.backlogs.iter().any(|it| left(it) > 0 && it.role != Role::Subscribed)
}

fn items(check: Check, texts: Vec<String>) -> impl Iterator<Item = SwitchOffItem> {
    shortened(texts).map(move |text| SwitchOffItem { check, text })
}

/// The answer, and whether it only waits for backlogs.
async fn answer(live: &Live<'_>) -> (SwitchOff, bool) {
    let record = live.record.lock().clone();
    let is_serving = record.stage == Stage::Settled { at: Side::Here };
    let mut answer = SwitchOff {
        broker: record.address.origin.clone(),
        vhosts: Vec::new(),
        rolled_back: record.is_rolled_back,
        finished: !record.is_running(),
        answer: SwitchOffAnswer::No,
        blockers: Vec::new(),
        unchecked: Vec::new(),
        drift: Vec::new(),
    };
    let observed = async {
        // A client that has just left is then noticed by its messages.
        let clients = live.clients_of_old().await?;
        Ok::<_, String>((
            clients,
            live.observe(Side::Old, Alignment::Skip).await?,
            live.old.vhosts().await?,
        ))
    };
    let (clients, snapshot) = match observed.await {
        Ok((clients, snapshot, vhosts)) => {
            answer.vhosts = BTreeSet::from_iter(vhosts).into_iter().collect();
            (clients, snapshot)
        }
        Err(problem) => {
            answer.answer = if is_serving { SwitchOffAnswer::Unknown } else { SwitchOffAnswer::No };
            answer.unchecked.extend(items(Check::Backlogs, vec![problem]));
            return (answer, false);
        }
    };
    let draining = is_serving && is_draining(&snapshot);
    let filled = snapshot.backlogs.iter().filter(|it| left(it) > 0);
    let in_charge =
        (!is_serving).then(|| "it is in charge; `isthmus migrate cutover` ends that".to_owned());
    let others = in_charge.into_iter().chain(snapshot.unprepared).chain(live.manual_moves());
    answer.blockers.extend(items(Check::Moves, others.collect()));
    answer.blockers.extend(items(Check::Clients, clients));
    answer.blockers.extend(items(Check::Backlogs, filled.map(describe).collect()));
    if record.latest.has_accepted_loss {
        let accepted = snapshot.immovable.iter().map(|it| format!("{it}, whose loss was accepted"));
        answer.unchecked.extend(items(Check::Subscriptions, accepted.collect()));
    } else {
        answer.blockers.extend(items(Check::Subscriptions, snapshot.immovable));
    }
    let occasional = "applications that connect only occasionally, such as batch jobs".to_owned();
    answer.unchecked.extend(items(Check::Clients, vec![occasional]));
    answer.unchecked.extend(items(Check::Backlogs, snapshot.unchecked));
    let has_streams = snapshot.backlogs.iter().any(|it| it.role == Role::Copied);
    let streams = (has_streams && !record.is_running())
        .then(|| "messages added to streams after the finish".to_owned());
    answer.unchecked.extend(items(Check::Backlogs, Vec::from_iter(streams)));
    if answer.blockers.is_empty() {
        answer.answer = SwitchOffAnswer::Yes;
    }
    (answer, draining)
}

impl Coordinator {
    /// Whether the old broker of the latest migration can be switched off; `None` if it is not checked.
    #[inline(never)]
    pub fn switch_off<'a>(&'a self, operator: &'a Client) -> BoxFuture<'a, Option<SwitchOff>> {
        Box::pin(async move {
            let live = self.latest(operator).ok().filter(|it| !it.old.address().from.is_empty())?;
            Some(answer(&live).await.0)
        })
    }

    /// Stores the end, unless the stage is no longer the one that was `checked`.
    async fn end(&self, operator: &Client, checked: Option<Stage>) -> Result<(), CommandError> {
        let live = self.latest(operator)?;
        let mut record = live.record.lock().clone();
        if checked.as_ref().is_some_and(|it| *it != record.stage) {
            return Err(refused("the brokers were switched meanwhile; try again"));
        }
        if checked.is_some() && record.stage.in_charge() == Side::Here {
            // No count shows whether a stream has been copied to its end.
            let all = live.observe(Side::Old, Alignment::Skip).await.map_err(refused)?.backlogs;
            let (_stop, stopped) = watch::channel(false);
            let streams = all.iter().filter(|it| it.role == Role::Copied).collect();
            transfer_all(&live, Side::Old, streams, &stopped).await.map_err(refused)?;
        }
        if record.stage.in_charge() == Side::Old {
            record = record.without_passwords();
        }
        let finished_ms = record.finished_ms.or(Some(self.broker.environment().now_ms()));
        Record { finished_ms, ..record }.store(&self.broker, operator).await?;
        live.old.forget(true).await.map_err(refused)
    }

    /// Whether backlogs are still going back to an old broker that stays.
    async fn check_abandonment(&self, live: &Live<'_>) -> Result<bool, CommandError> {
        if let count @ 1.. = self.relay.open_connections() {
            return Err(refused(format!(
                "{count} connections are still relayed. To stay at the old broker, point their applications \
                 at it; to leave it, run `isthmus migrate cutover`"
            )));
        }
        let snapshot = live.observe(Side::Here, Alignment::Skip).await.map_err(refused)?;
        let staying = snapshot.backlogs.iter().find(|it| it.messages > 0 && !it.can_follow());
        match staying {
            Some(backlog) => Err(refused(format!(
                "messages would stay at this broker: {}. Wait for them or delete them, or use --force",
                describe(backlog)
            ))),
            None => Ok(is_draining(&snapshot)),
        }
    }

    /// Performs a missing cutover, and ends the migration once nothing is left at the old broker. After
    /// a rollback, it ends it once nothing is left here. `operators` gives the caller's sessions.
    ///
    /// # Errors
    /// If there is no migration, or it cannot end without an operator.
    #[inline(never)]
    pub fn finish(
        &self,
        operators: [Client; 2],
        is_forced: bool,
    ) -> BoxFuture<'_, Result<FinishMigrationResult, CommandError>> {
        Box::pin(async move {
            let ([operator, switching], mut result) = (operators, FinishMigrationResult::default());
            let record = self.latest(&operator)?.record.into_inner();
            let mut checked = None;
            if record.is_running() && !is_forced {
                if record.is_rolled_back && record.stage.reached() == Some(Side::Old) {
                    result.draining = self.check_abandonment(&self.live(&operator)?).await?;
                    checked = Some(record.stage);
                } else {
                    if record.stage.reached() != Some(Side::Here) {
                        let cutover =
                            self.switch(switching, Side::Here, SwitchBrokers::default()).await?;
                        if !result.cutover.insert(cutover).switched {
                            return Ok(result);
                        }
                    }
                    let (answer, draining) = answer(&self.live(&operator)?).await;
                    result.draining = draining;
                    if result.switch_off.insert(answer).answer != SwitchOffAnswer::Yes {
                        return Ok(result);
                    }
                    checked = Some(Stage::Settled { at: Side::Here });
                }
            }
            if !result.draining {
                self.exclusively(move |this| {
                    Box::pin(async move { this.end(&operator, checked).await })
                })
                .await?;
                result.finished = true;
            }
            Ok(result)
        })
    }
}
