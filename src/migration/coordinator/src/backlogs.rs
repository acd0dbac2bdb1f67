//! Moves backlogs to the broker that is in charge: some while clients wait, and the rest afterwards.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use isthmus_backoff::backoff;
use isthmus_bridge::old_broker::Alignment;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::Side;
use crate::brokers::Brokers;
use crate::snapshot::{Backlog, QueueKey, Role};
use crate::stage::Stage;

/// Transfers that run at a time, each with up to two connections: while clients wait, and afterwards.
const POOL_IN_PAUSE: usize = 16;
const POOL: usize = 4;

/// Retry queues can keep adding to a backlog, and ActiveMQ can count messages that it does not have.
const ROUNDS_MAX: usize = 5;
const FRUITLESS_ROUNDS_MAX: usize = 2;

/// The time for messages that a polling client held to return to their queue.
const RETURN_WITHIN: Duration = Duration::from_millis(100);

const RETRY_AFTER: Duration = Duration::from_millis(250);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);

/// The pause between two searches for late messages grows with their duration, to spare the old broker.
const SEARCH_INTERVAL_MIN: Duration = Duration::from_secs(1);
const SEARCH_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Returns how many messages were moved. The others are moved also if one fails.
pub(crate) async fn transfer_all(
    brokers: &impl Brokers,
    from: Side,
    mut backlogs: Vec<&Backlog>,
    stop: &watch::Receiver<bool>,
) -> Result<u64, String> {
    // The longest begins first.
    backlogs.sort_by_key(|it| it.messages);
    let (mut running, mut total) = (FuturesUnordered::new(), Ok(0));
    loop {
        while running.len() < POOL_IN_PAUSE
            && let Some(backlog) = backlogs.pop().filter(|_| !*stop.borrow())
        {
            running.push(brokers.transfer(from, backlog, stop.clone()));
        }
        let Some(moved) = running.next().await else { return total };
        total = total.and_then(|total| Ok(total + moved?));
    }
}

/// Moves all backlogs but the `later` ones, and adds to the messages that were `moved`.
async fn drain(
    brokers: &impl Brokers,
    from: Side,
    (counted, later): (Option<Vec<Backlog>>, &BTreeSet<QueueKey>),
    stop: &watch::Receiver<bool>,
    moved: &mut u64,
) -> Result<(), String> {
    let mut backlogs = match counted {
        Some(counted) => counted,
        // An interrupted transfer holds messages until the broker notices that.
        None => {
            let mut all = brokers.observe(from, Alignment::Skip).await?.backlogs;
            all.iter_mut().for_each(|it| it.is_used |= it.consumers > 0);
            all
        }
    };
    backlogs.retain(|it| {
        let has_work = it.messages > 0 || it.is_used || it.role == Role::Copied;
        has_work && !later.contains(&it.key) && it.role != Role::Subscribed
    });
    let (began, mut rounds, mut fruitless) = (Instant::now(), 0, 0);
    while rounds < ROUNDS_MAX && fruitless < FRUITLESS_ROUNDS_MAX && !*stop.borrow() {
        if let Some(held) = backlogs.iter().find(|it| it.consumers > 0) {
            if began.elapsed() >= RETRY_AFTER_MAX {
                return Err(format!(
                    "{} has a consumer at the old broker, which may hold messages",
                    held.key
                ));
            }
            sleep(RETRY_AFTER).await;
        } else {
            let filled = Vec::from_iter(
                backlogs.iter().filter(|it| it.messages > 0 || it.role == Role::Copied),
            );
            if filled.is_empty() && rounds > 0 {
                break;
            }
            let count = transfer_all(brokers, from, filled, stop).await?;
            (*moved, rounds) = (*moved + count, rounds + 1);
            fruitless = if count == 0 && rounds > 1 { fruitless + 1 } else { 0 };
            backlogs.retain(|it| it.role != Role::Copied);
            sleep(RETURN_WITHIN.saturating_sub(began.elapsed())).await;
        }
        brokers.count(from, &mut backlogs).await?;
    }
    Ok(())
}

/// Whether `stop` is true, or becomes so within `pause`.
pub(crate) async fn stops_within(stop: &watch::Receiver<bool>, pause: Duration) -> bool {
    tokio::time::timeout(pause, stop.clone().wait_for(|it| *it)).await.is_ok()
}

/// Ends the pause of `stage`, if it has one. Returns the messages that it has moved for that, or
/// `None` if `stop` came first.
pub(crate) async fn end_pause(
    brokers: &impl Brokers,
    stage: &Stage,
    mut counted: Option<Vec<Backlog>>,
    stop: &watch::Receiver<bool>,
) -> Option<u64> {
    let (at, mut moved, mut failures) = (stage.in_charge(), 0, 0);
    loop {
        let drained = match stage {
            Stage::Settled { .. } => return Some(0),
            // Only the request that began it knew which queues had consumers.
            Stage::Holding { .. } => Ok(()),
            Stage::Draining { later, .. } => {
                let drained =
                    drain(brokers, at.other(), (counted.take(), later), stop, &mut moved).await;
                if *stop.borrow() {
                    return None;
                }
                drained
            }
        };
        let stored = match drained {
            Ok(()) => brokers.store(Stage::Settled { at }).await,
            failed => failed,
        };
        let Err(error) = stored else { return Some(moved) };
        brokers.report(Err(error));
        if stops_within(stop, backoff(RETRY_AFTER, failures, RETRY_AFTER_MAX)).await {
            return None;
        }
        failures += 1;
    }
}

/// Moves what is left at the broker `from`, and what arrives there, until `stop` is true.
pub(crate) async fn keep_moving(brokers: &impl Brokers, from: Side, stop: &watch::Receiver<bool>) {
    type Moved = (QueueKey, Result<u64, String>);
    let mut running = FuturesUnordered::<BoxFuture<'_, Moved>>::new();
    let (mut busy, mut waiting) = (BTreeSet::new(), Vec::<Backlog>::new());
    let (mut pause, mut failure) = (Duration::ZERO, None);
    while !*stop.borrow() {
        let mut search = pin!(async move {
            if stops_within(stop, pause).await {
                return None;
            }
            let began = Instant::now();
            Some((brokers.observe(from, Alignment::Skip).await, began.elapsed()))
        });
        // A transfer that ends during the search may have emptied what that has counted.
        let mut ended = BTreeSet::new();
        let found = loop {
            while running.len() < POOL
                && let Some(backlog) = waiting.pop().filter(|_| !*stop.borrow())
            {
                busy.insert(backlog.key.clone());
                running.push(Box::pin(async move {
                    let moved = brokers.transfer(from, &backlog, stop.clone()).await;
                    (backlog.key, moved)
                }));
            }
            tokio::select! {
                biased;
                Some((key, moved)) = running.next() => {
                    busy.remove(&key);
                    failure = moved.err().or(failure);
                    ended.insert(key);
                }
                found = &mut search => break found,
            }
        };
        let Some((found, took)) = found else { break };
        let has_failed = found.is_err() || failure.is_some();
        let has_work = found.as_ref().is_ok_and(|it| {
            it.backlogs.iter().any(|it| it.messages > 0 && it.role != Role::Copied)
        });
        brokers.report(found.and_then(|snapshot| {
            let left = snapshot.backlogs.iter().filter(|it| it.role != Role::Copied);
            let remaining = left.map(|it| it.messages).sum();
            waiting = snapshot.backlogs;
            waiting.retain(|it| {
                it.can_follow() && !busy.contains(&it.key) && !ended.contains(&it.key)
            });
            // Late messages of working queues go before dead letters.
            waiting.sort_by_key(|it| it.role != Role::Later);
            failure.take().map_or(Ok(remaining), Err)
        }));
        let least = match (has_failed, has_work) {
            (true, _) => RETRY_AFTER_MAX,
            (false, true) => SEARCH_INTERVAL_MIN,
            // Each search is a connection in the old broker's log, for days until the finish.
            (false, false) => {
                (pause + SEARCH_INTERVAL_MIN / 4).clamp(SEARCH_INTERVAL_MIN, RETRY_AFTER_MAX)
            }
        };
        pause = (took * 5).clamp(least, SEARCH_INTERVAL_MAX);
    }
    while running.next().await.is_some() {}
}
