//! Makes the snapshot of the old broker.

use std::collections::BTreeMap;

use isthmus_api::migrations::MoveKind;
use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_bridge::old_broker::{Alignment, Contents, DEAD_LETTERS, SCHEDULER};
use isthmus_broker::Topology;
use isthmus_model::CommandError;
use isthmus_relay::RelayedLogin;

use super::here::Local;
use super::roles::{Use, roles};
use super::{Live, clients, shown};
use crate::Side;
use crate::snapshot::{Backlog, QueueKey, Role, Snapshot};

impl Live<'_> {
    /// Manual moves would take messages from the broker in charge.
    pub(crate) fn manual_moves(&self) -> Option<String> {
        let names = self.old.moves();
        let first = names.first()?;
        Some(format!(
            "{} manual moves come from the old broker, such as '{first}'; finish them with `isthmus \
             migrate finish NAME`",
            names.len()
        ))
    }

    /// Those that connect directly.
    pub(crate) async fn clients_of_old(&self) -> Result<Vec<String>, String> {
        let _observing = self.coordinator.observing.lock().await;
        clients::direct(&self.old, &self.coordinator.relay).await
    }

    async fn add_backlogs(
        &self,
        snapshot: &mut Snapshot,
        (topology, vhost): (&Topology, &str),
        contents: &Contents,
    ) -> Result<(), CommandError> {
        let here = self.locals(topology.queues(vhost).unwrap_or_default()).await?;
        let mut uses = BTreeMap::new();
        for queue in contents.queues.iter().filter(|it| it.kind == MoveKind::Queue) {
            let local = here.get(&queue.name).map(|it| it.uses.clone()).unwrap_or_default();
            let has_consumers = local.has_consumers || queue.consumers > 0;
            uses.insert(
                queue.name.clone(),
                Use { has_consumers, was_read: local.was_read || queue.was_read, ..local },
            );
        }
        let roles = roles(topology, vhost, &uses);
        snapshot.backlogs.extend(contents.queues.iter().map(|queue| Backlog {
            key: QueueKey { vhost: vhost.to_owned(), name: queue.name.clone() },
            kind: queue.kind,
            role: match queue.kind {
                MoveKind::Queue => roles[queue.name.as_str()],
                MoveKind::Stream => Role::Copied,
                MoveKind::Scheduled if queue.name == SCHEDULER => Role::Later,
                MoveKind::Scheduled => Role::Timed,
                MoveKind::Subscriptions | MoveKind::Topic => Role::Ordered,
            },
            messages: queue.messages,
            consumers: queue.consumers,
            reported_messages: queue.reported_messages,
            reported_bytes: queue.reported_bytes,
            room: here.get(&queue.name).map(Local::room).unwrap_or_default(),
            is_used: queue.consumers > 0 || queue.was_read || queue.reported_messages > 0,
        }));
        if let Some(count @ 1..) = here.get(DEAD_LETTERS).map(|it| it.stats.messages()) {
            snapshot.unchecked.push(format!(
                "{count} messages that could not be moved unchanged; they are in queue '{DEAD_LETTERS}' \
                 of vhost '{vhost}'"
            ));
        }
        Ok(())
    }

    /// Creates ActiveMQ's durable subscriptions here, for the users that their subscribers log in as.
    async fn copy_subscriptions(
        &self,
        snapshot: &mut Snapshot,
        (vhost, contents): (&str, &Contents),
        logins: &[RelayedLogin],
        alignment: Alignment,
    ) {
        for subscriber in &contents.subscribers {
            let login = logins.iter().find(|it| it.client_ids.contains(&subscriber.client_id));
            let seen = login.and_then(|it| it.here.as_ref().ok().cloned());
            let owner = seen.as_ref().map(|it| it.name().to_string());
            let owner = owner.or_else(|| subscriber.user.clone()).or_else(|| self.owner.clone());
            let client = (vhost, subscriber.client_id.as_str());
            if let Some(name) = &owner
                && let Err(error) = self.old.check_subscriber(client, contents, (name, seen)).await
            {
                snapshot.refusals.push(format!(
                    "user '{name}' could not read the durable subscriptions of '{}': {error}; see \
                     client-ids in the plan's report",
                    client.1
                ));
            }
            let copied =
                self.old.copy_subscriptions(client, contents, owner, alignment == Alignment::Check);
            if let Err(problem) = copied.await {
                snapshot
                    .unprepared
                    .push(format!("the durable subscriptions of '{}': {problem}", client.1));
            }
        }
    }

    pub(super) async fn observe_old(&self, alignment: Alignment) -> Result<Snapshot, String> {
        let mut snapshot = Snapshot::default();
        let with_clients = matches!(alignment, Alignment::Check | Alignment::Copy);
        let (relay, mut uses) = (&self.coordinator.relay, Vec::new());
        if with_clients {
            snapshot.direct_clients = clients::direct(&self.old, relay).await?;
        }
        let needs_owners = alignment == Alignment::CatchUp && self.old.address().is_activemq;
        let logins = if with_clients || needs_owners { relay.logins().await } else { Vec::new() };
        let only_amqp091 =
            !logins.is_empty() && logins.iter().all(|it| it.protocol == RelayProtocol::Amqp091);
        for vhost in &self.old.vhosts().await? {
            if !self.topology().await.map_err(shown)?.vhost_names().contains(vhost.as_str()) {
                snapshot.unprepared.push(format!(
                    "vhost '{vhost}' does not exist here; create it, or apply the plan (`isthmus migrate apply`)"
                ));
                continue;
            }
            let mut contents = self.old.contents(vhost, Side::Old, alignment).await?;
            let topology = self.topology().await.map_err(shown)?;
            self.add_backlogs(&mut snapshot, (&topology, vhost), &contents).await.map_err(shown)?;
            if alignment != Alignment::Skip {
                self.copy_subscriptions(&mut snapshot, (vhost, &contents), &logins, alignment)
                    .await;
            }
            snapshot
                .drift
                .extend(contents.drift.iter().map(|it| format!("in vhost '{vhost}', {it}")));
            snapshot
                .immovable
                .extend(contents.immovable.iter().map(|it| format!("{it} in vhost '{vhost}'")));
            let unreadable = contents
                .queues
                .iter()
                .filter(|it| it.needs_protocol && with_clients && !only_amqp091);
            snapshot.unprepared.extend(unreadable.map(|it| {
                format!(
                    "the delivery limit or the delayed retries of '{}' in vhost '{vhost}' prevent reading its \
                     messages in both versions of AMQP; repeat `isthmus migrate start` with --option \
                     migration-protocol=amqp091 or amqp10, whichever the publishers use",
                    it.name
                )
            }));
            uses.append(&mut contents.uses);
        }
        if !with_clients {
            return Ok(snapshot);
        }
        snapshot.refusals.extend(clients::refusals(&logins, &uses).await);
        snapshot.unprepared.extend(self.manual_moves());
        let retained = "retained MQTT messages, which the old broker does not list";
        match logins.iter().any(|it| it.protocol == RelayProtocol::Mqtt) {
            true => snapshot.immovable.push(retained.to_owned()),
            false => {
                snapshot.unchecked.push(format!("{retained}; no MQTT client has been relayed"))
            }
        }
        snapshot.unchecked.push(
            "applications that connect only occasionally, such as batch jobs, and the passwords of \
             users that have not been relayed"
                .to_owned(),
        );
        if self.old.address().is_activemq {
            let text =
                "changes to ActiveMQ's configuration, and permissions for topics and unused queues";
            snapshot.unchecked.push(text.to_owned());
        }
        Ok(snapshot)
    }
}
