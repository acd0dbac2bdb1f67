//! Puts the other broker in charge: a cutover, or a rollback.

use std::time::Duration;

use isthmus_api::migrations::cutover::{SwitchBrokers, SwitchCheck};
use isthmus_bridge::old_broker::Alignment;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::Side;
use crate::backlogs::transfer_all;
use crate::brokers::Brokers;
use crate::planner::{Plan, plan};
use crate::snapshot::{Backlog, Role, Snapshot};
use crate::stage::Stage;

/// How long queues that must be empty may take to get there, while clients still work.
const EMPTY_WITHIN: Duration = Duration::from_secs(15);

/// How long a broker may take to notice that its clients have gone.
const GONE_WITHIN: Duration = Duration::from_secs(5);

/// How long clients may be held before a message has moved, beside the estimate of the pause.
const HOLD_MAX: Duration = Duration::from_secs(15);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What a request to switch has come to.
pub(crate) struct Decision {
    pub(crate) check: SwitchCheck,
    /// When clients were disconnected, if they were.
    pub(crate) paused_at: Option<Instant>,
    /// If the other broker is in charge now: the backlogs as they were counted.
    pub(crate) counted: Option<Vec<Backlog>>,
}

/// Counts the `chosen` backlogs again until none `is_pending`, or the time is up.
async fn await_counts(
    brokers: &impl Brokers,
    at: Side,
    snapshot: &mut Snapshot,
    chosen: fn(&Backlog) -> bool,
    is_pending: fn(&Backlog) -> bool,
    within: Duration,
) -> Result<(), String> {
    let deadline = Instant::now() + within;
    let mut watched = Vec::from_iter(snapshot.backlogs.extract_if(.., |it| chosen(it)));
    while watched.iter().any(is_pending) && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        brokers.count(at, &mut watched).await?;
    }
    snapshot.backlogs.append(&mut watched);
    Ok(())
}

/// Does all that can be done while clients work.
async fn prepare(
    brokers: &impl Brokers,
    from: Side,
    terms: &SwitchBrokers,
) -> Result<Snapshot, String> {
    let mut snapshot = brokers.observe(from, Alignment::Copy).await?;
    if !plan(&snapshot, from, terms).is_only_busy() {
        return Ok(snapshot);
    }
    let streams = Vec::from_iter(snapshot.backlogs.iter().filter(|it| it.role == Role::Copied));
    if !streams.is_empty() {
        // A stream that is never quiet is copied until the pause.
        let (stop, stopped) = watch::channel(false);
        let longest = streams.iter().map(|it| it.messages).max().unwrap_or(0);
        let mut copying = std::pin::pin!(transfer_all(brokers, from, streams, &stopped));
        let patience = EMPTY_WITHIN + Duration::from_millis(longest / 10);
        if let Ok(copied) = timeout(patience, &mut copying).await {
            copied?;
        } else {
            stop.send_replace(true);
            copying.await?;
        }
    }
    if !terms.force {
        let is_filled = |it: &Backlog| it.messages > 0;
        await_counts(brokers, from, &mut snapshot, Backlog::must_be_empty, is_filled, EMPTY_WITHIN)
            .await?;
    }
    Ok(snapshot)
}

/// Disconnects the clients of `from`, and reads it at rest.
async fn settle(brokers: &impl Brokers, from: Side, before: &Snapshot) -> Result<Snapshot, String> {
    let deadline = Instant::now() + GONE_WITHIN;
    loop {
        let direct_clients = brokers.disconnect(from).await?;
        if direct_clients.is_empty() {
            break;
        } else if Instant::now() >= deadline {
            return Ok(Snapshot { direct_clients, ..before.clone() });
        }
        sleep(POLL_INTERVAL).await;
    }
    let mut now = brokers.observe(from, Alignment::CatchUp).await?;
    now.inherit(before);
    // A queue gets its unacknowledged messages back when it notices that their consumer has gone.
    let consumed: fn(&Backlog) -> bool = |it| it.consumers > 0;
    await_counts(brokers, from, &mut now, consumed, consumed, GONE_WITHIN).await?;
    let remaining = now.backlogs.iter().filter(|it| consumed(it));
    now.direct_clients.extend(remaining.map(|it| format!("a consumer of {}", it.key)));
    Ok(now)
}

/// Puts the other broker in charge, unless there is an obstacle. Clients then wait until
/// [`crate::backlogs::end_pause`] has moved the backlogs.
///
/// After an error the stage may be [`Stage::Holding`], which that function ends too.
pub(crate) async fn switch(
    brokers: &impl Brokers,
    from: Side,
    terms: &SwitchBrokers,
) -> Result<Decision, String> {
    let before = prepare(brokers, from, terms).await?;
    let Plan { check: expected, .. } = plan(&before, from, terms);
    if !expected.ready {
        return Ok(Decision { check: expected, paused_at: None, counted: None });
    }
    brokers.forget_transfers().await?;
    let paused_at = Some(Instant::now());
    brokers.store(Stage::Holding { at: from }).await?;
    let limit = HOLD_MAX + Duration::from_secs(expected.pause_seconds);
    let now = timeout(limit, settle(brokers, from, &before)).await;
    let now =
        now.map_err(|_| format!("the old broker has not answered within {} s", limit.as_secs()))??;
    let Plan { mut check, later } = plan(&now, from, terms);
    if !check.ready {
        brokers.store(Stage::Settled { at: from }).await?;
        return Ok(Decision { check, paused_at, counted: None });
    }
    brokers.store(Stage::Draining { at: from.other(), later }).await?;
    // Logins, users and policies are not read again during the pause.
    let unseen =
        Vec::from_iter(expected.accepted.into_iter().filter(|it| !check.accepted.contains(it)));
    check.accepted.extend(unseen);
    Ok(Decision { check, paused_at, counted: Some(now.backlogs) })
}
