//! Prepares the persistent sessions and JMS subscriptions of users who are being deleted (ADR 68).

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_broker::clients::{ClientKey, Clients};
use isthmus_broker::{Settings, Topology};
use isthmus_contract::{Command, ManageOp};
use isthmus_model::{BRIDGE_CLIENT_PREFIX, CommandError, SettingKey, Table, users};

use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};
use crate::pace;

/// What a deletion must change.
struct Orphans {
    /// The users who own a session or a subscription.
    owners: HashSet<String>,
    /// Their sessions that have a will, each with its owner, who may be one of their devices.
    wills: Vec<(ClientKey, Arc<str>)>,
    /// The records of earlier deletions that have left nothing behind by now.
    outdated: Vec<SettingKey>,
}

impl Orphans {
    fn of(
        names: &HashSet<String>,
        clients: &Clients,
        topology: &Topology,
        settings: &Settings,
    ) -> Orphans {
        let records = settings.starting_at(users::deletion_key(""));
        let mut outdated: HashSet<&str> =
            records.map_while(|(key, _)| key.name.strip_prefix(users::DELETED_PREFIX)).collect();
        let (mut owners, mut wills) = (HashSet::new(), Vec::new());
        // Returns whether the owner is being deleted.
        let mut note = |owner: &str| {
            for account in users::accounts(owner) {
                outdated.remove(account);
                owners.extend(names.get(account).cloned());
            }
            users::accounts(owner).any(|account| names.contains(account))
        };
        for (key, client) in pace::each(clients.iter()) {
            if !key.client.starts_with(BRIDGE_CLIENT_PREFIX) && note(&client.user) {
                wills
                    .extend(client.will.is_some().then(|| (key.clone(), Arc::clone(&client.user))));
            }
        }
        for vhost in topology.vhosts() {
            for queue in pace::each(topology.unsorted_queues(vhost).into_iter().flatten()) {
                if let Some(owner) = users::subscription_owner(&queue.def) {
                    note(owner);
                }
            }
        }
        Orphans { owners, wills, outdated: outdated.into_iter().map(users::deletion_key).collect() }
    }
}

/// Lets other users replace the sessions and subscriptions of `names`, and drops their waiting wills.
pub(super) async fn release(api: &Api, names: &HashSet<String>) -> Result<(), ApiError> {
    let snapshot = api.inspect(|leader| {
        let (ledger, topology) = (leader.ledger(), leader.dispatcher().topology());
        (ledger.clients().clone(), topology.clone(), ledger.settings().clone())
    });
    let ((clients, topology, settings), own) = (snapshot.await?, names.clone());
    let orphans = spawn_blocking(move || Orphans::of(&own, &clients, &topology, &settings)).await?;
    // It is not signed, so neither the audit log nor an undo sees this bookkeeping.
    let operator = api.broker()?.operator().await?;
    for key in orphans.outdated {
        operator.set(key, None).await?;
    }
    for name in &orphans.owners {
        operator.set(users::deletion_key(name), Some(Table::default())).await?;
    }
    for (key, user) in orphans.wills {
        // A transfer drops the will. That of a connected client has lost its permission already.
        let op = ManageOp::SetSessionOwner { vhost: key.vhost, client: key.client, user };
        match operator.ask(|token| Command::Manage { token, op }).await {
            Ok(_) | Err(CommandError::NotFound(_) | CommandError::Precondition(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
