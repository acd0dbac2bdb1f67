//! Revokes what resource policies allow a user who is deleted, as AWS does.
//!
//! This cannot wait until the name is used again, because a policy may name a user in advance.

use std::collections::HashSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_auth::iam::policy_without_users;
use isthmus_broker::{Settings, Topology};
use isthmus_contract::Command;
use isthmus_model::{CommandError, QueueId, SettingKind, Table, TopologyChange, Value, json};

use super::Updates;
use super::fields::{in_json, in_table};
use crate::definitions::blocking;
use crate::export::SLICE;
use crate::{Definitions, Error};

/// The attribute of queues and topics.
const POLICY: &str = "Policy";

/// The policies of a Kinesis stream and of its consumers.
const STREAM_POLICIES: &[&[&str]] = &[&["policy"], &["consumers", "*", "policy"]];

struct Queue {
    id: QueueId,
    vhost: Arc<str>,
    name: Arc<str>,
}

impl Definitions {
    /// Marks `users` as deleted in the policies of queues, topics and data streams. The caller holds
    /// [`Definitions::settings_lock`].
    ///
    /// # Errors
    /// If the broker stops or no longer leads.
    pub fn revoke_grants<'a>(
        &'a self,
        users: &'a HashSet<String>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let ((topology, settings), names) = (self.snapshot().await?, users.clone());
            let (updates, queues) =
                blocking(move || (revoked(&settings, &names), all_queues(&topology))).await?;
            self.store(updates).await?;
            for slice in queues.chunks(SLICE) {
                self.revoke_at_queues(slice, users).await?;
            }
            Ok(())
        })
    }

    async fn revoke_at_queues(
        &self,
        queues: &[Queue],
        users: &HashSet<String>,
    ) -> Result<(), Error> {
        let ids: Vec<QueueId> = queues.iter().map(|queue| queue.id).collect();
        let found = self.inspect(move |leader| {
            let attributes = |id| Some(Arc::clone(&leader.ledger().queue(id)?.attributes));
            ids.into_iter().map(attributes).collect::<Vec<_>>()
        });
        for (queue, attributes) in queues.iter().zip(found.await?) {
            let policy =
                attributes.and_then(|all| policy_without_users(all.get(POLICY)?.as_str()?, users));
            let Some(policy) = policy else { continue };
            let change = TopologyChange::SetQueueAttributes {
                name: Arc::clone(&queue.name),
                attributes: Table(vec![(POLICY.to_owned(), Value::String(policy))]),
            };
            let client = self.client(&queue.vhost).await?;
            match client.ask(|token| Command::Topology { token, change }).await {
                Ok(_) | Err(CommandError::NotFound(_)) => {}
                Err(error) => return Err(error.into()),
            }
            if let Some(aws) = &self.aws {
                aws.forget_queue(&queue.vhost, &queue.name);
            }
        }
        Ok(())
    }
}

fn all_queues(topology: &Topology) -> Vec<Queue> {
    let mut all = Vec::new();
    for vhost in topology.vhosts() {
        all.extend(topology.unsorted_queues(vhost).into_iter().flatten().map(|queue| Queue {
            id: queue.id,
            vhost: Arc::clone(vhost),
            name: Arc::clone(&queue.def.name),
        }));
    }
    all
}

fn revoked(settings: &Settings, users: &HashSet<String>) -> Updates {
    let revoke = |policy: &str| policy_without_users(policy, users);
    let topics = settings.of_kind(SettingKind::Topic);
    let topics =
        topics.map(|(key, table)| (key, in_table(table, &["attributes", POLICY], &revoke)));
    let streams = settings.of_kind(SettingKind::DataStream).map(|(key, table)| {
        let changed = in_json(&json::object(table), STREAM_POLICIES, &revoke);
        (key, changed.and_then(|changed| changed.as_object().cloned()).map(json::table))
    });
    topics.chain(streams).filter_map(|(key, table)| Some((key.clone(), Arc::new(table?)))).collect()
}
