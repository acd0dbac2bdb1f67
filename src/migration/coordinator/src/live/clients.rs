//! The old broker's clients: who bypasses the relay, and who would be refused here.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use isthmus_bridge::old_broker::{OldBroker, OldConnection, QueueUse};
use isthmus_broker::decide;
use isthmus_model::{Action, CommandError, Resource};
use isthmus_relay::{Relay, RelayedLogin};

/// The time for the old broker to notice that one of this broker's own connections has ended.
const CLOSED_WITHIN: Duration = Duration::from_millis(300);

/// The connections that the relay cannot account for.
async fn unrelayed(
    old: &OldBroker,
    relay: &Relay,
    with_names: bool,
) -> Result<Vec<OldConnection>, String> {
    let open_before = relay.open_connections();
    let (mut listed, sockets) = (old.connections(with_names).await?, relay.sockets());
    let own: HashSet<_> =
        sockets.iter().map(|it| (it.local.ip().to_canonical(), it.local.port())).collect();
    let (count, open) = (listed.len(), open_before.max(relay.open_connections()));
    listed.retain(|it| it.address.is_none_or(|at| !own.contains(&(at.ip(), at.port()))));
    // Address translation hides which connections are relayed, but not how many.
    if listed.len() == count && count <= open {
        listed.retain(|it| it.address.is_none());
    }
    Ok(listed)
}

/// The clients that connect to the old broker directly.
pub(super) async fn direct(old: &OldBroker, relay: &Relay) -> Result<Vec<String>, String> {
    if unrelayed(old, relay, false).await?.is_empty() {
        return Ok(Vec::new());
    }
    tokio::time::sleep(CLOSED_WITHIN).await;
    Ok(unrelayed(old, relay, true).await?.into_iter().map(|it| it.text).collect())
}

async fn check_use(
    login: &RelayedLogin,
    QueueUse { queue, consumes, .. }: &QueueUse,
) -> Result<(), CommandError> {
    let Ok(user) = &login.here else { return Ok(()) };
    let mut access = user.enter(&login.vhost.as_str().into()).await?;
    match consumes {
        true => decide(&mut *access, |it| it.check(Action::Read, Resource::Queue(queue))).await,
        false => decide(&mut *access, |it| it.check_direct_send(queue)).await,
    }
}

/// The relayed `logins` that would fail here, and their `uses` that would.
pub(super) async fn refusals(logins: &[RelayedLogin], uses: &[QueueUse]) -> Vec<String> {
    let mut all = BTreeSet::new();
    for login in logins {
        let RelayedLogin { protocol, user, vhost, here, .. } = login;
        if let Err(reason) = here {
            all.insert(format!(
                "user '{user}' ({}, vhost '{vhost}') could not log in here: {reason}",
                protocol.name()
            ));
        }
        for each in uses {
            if each.user == *user
                && let Err(error) = check_use(login, each).await
            {
                all.insert(format!("user '{user}' would lack a permission: {error}"));
            }
        }
    }
    all.into_iter().collect()
}
