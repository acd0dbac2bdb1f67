//! What a link has declared upstream. It is kept in the log, so that the next leader finds it.

use std::sync::Arc;

use isthmus_api::federation::LinkKind;
use isthmus_bridge::Failure;
use isthmus_model::internal::{FEDERATION_PREFIX, MESH_PREFIX};
use isthmus_model::{CommandError, QueueId, SettingKey, SettingKind, Table, Value};

use super::NOT_FOUND;
use super::plan::{ObjectKey, Plan};
use crate::amqp::{Calls, Channel};
use crate::service::Shared;
use crate::supervisor::View;
use crate::upstream::Upstream;

/// What the keys of records begin with.
pub(super) const PREFIX: &str = "federation link: ";

/// The longest name that leaves room for a letter.
const NAME_BYTES_MAX: usize = 253;

const HAS_CONSUMER: &str = "the queue still has a consumer";

/// The persistent record of a link's upstream objects.
#[derive(Clone)]
pub(crate) struct Record {
    pub(crate) key: SettingKey,
    pub(crate) upstream: Arc<str>,
    pub(crate) is_mesh: bool,
    /// The name of its two exchanges, without their letters. It stays when the cluster is renamed.
    pub(crate) name: Arc<str>,
    /// Whether there is also a queue with that name.
    pub(super) has_queue: bool,
    /// Whether the exchange with the letter B has the bindings, and not that with A. A restore outdates it.
    pub(super) uses_b: bool,
}

/// Shortens a name that AMQP 0-9-1 cannot carry, and keeps it distinct.
fn fitted(name: &str) -> Arc<str> {
    if name.len() <= NAME_BYTES_MAX {
        return name.into();
    }
    let start = &name[..name.floor_char_boundary(NAME_BYTES_MAX - 9)];
    format!("{start}~{:08x}", crc32c::crc32c(name.as_bytes())).into()
}

pub(crate) fn mesh_name(kind: LinkKind, name: &str, member: &str) -> Arc<str> {
    let of = if kind == LinkKind::Queue { "queue " } else { "" };
    fitted(&format!("{MESH_PREFIX}{of}{name} -> {member}"))
}

/// The local queues in which other members' links get the messages of a mesh exchange.
pub(crate) fn buffers_of_members(view: View<'_>, key: &ObjectKey) -> Vec<QueueId> {
    let ObjectKey { kind, vhost, name } = key;
    if *kind != LinkKind::Exchange || view.topology.exchange(vhost, name).is_err() {
        return Vec::new();
    }
    let buffer = |member: &Arc<Upstream>| {
        Some(view.topology.queue(vhost, &mesh_name(*kind, name, &member.name)).ok()?.id)
    };
    view.rules.members(vhost).iter().filter_map(buffer).collect()
}

impl Record {
    /// The record of a link that has never run. Policies' links use RabbitMQ's names.
    pub(super) fn new(plan: &Plan) -> Record {
        let Plan { key: ObjectKey { kind, vhost, name }, upstream, cluster, .. } = plan;
        let (remote, uris) = (plan.remote_name(), upstream.settings.parsed_uris());
        let name = match uris.first() {
            _ if upstream.is_mesh => mesh_name(*kind, name, cluster),
            Some(uri) if upstream.remote_vhost(uri) != &**vhost => {
                fitted(&format!("{FEDERATION_PREFIX}{remote} -> {cluster}:{vhost}:{name}"))
            }
            _ if remote != name => {
                fitted(&format!("{FEDERATION_PREFIX}{remote} -> {cluster}:{name}"))
            }
            _ => fitted(&format!("{FEDERATION_PREFIX}{remote} -> {cluster}")),
        };
        Record {
            key: plan.record_key(),
            upstream: Arc::clone(&upstream.name),
            is_mesh: upstream.is_mesh,
            name,
            has_queue: *kind == LinkKind::Exchange,
            uses_b: false,
        }
    }

    /// The record of a link that may have declared something upstream.
    pub(crate) fn of(shared: &Shared, plan: &Plan) -> Option<Record> {
        let key = plan.record_key();
        let stored = shared
            .options
            .broker
            .settings()
            .borrow()
            .get(&key)
            .and_then(|table| Record::read(&key, table));
        stored.or_else(|| (plan.key.kind == LinkKind::Exchange).then(|| Record::new(plan)))
    }

    pub(crate) fn all(shared: &Shared) -> Vec<Record> {
        let settings = shared.options.broker.settings().borrow().clone();
        let ours =
            settings.of_kind(SettingKind::Progress).filter(|(key, _)| key.name.starts_with(PREFIX));
        ours.filter_map(|(key, table)| Record::read(key, table)).collect()
    }

    fn read(key: &SettingKey, table: &Table) -> Option<Record> {
        let is_set = |field| table.get(field) == Some(&Value::Bool(true));
        Some(Record {
            key: key.clone(),
            upstream: table.get("upstream")?.as_str()?.into(),
            is_mesh: is_set("mesh"),
            name: table.get("name")?.as_str()?.into(),
            has_queue: is_set("queue"),
            uses_b: is_set("b"),
        })
    }

    pub(super) async fn store(&self, shared: &Shared) -> Result<(), CommandError> {
        let texts = [("upstream", &self.upstream), ("name", &self.name)];
        let flags = [("mesh", self.is_mesh), ("queue", self.has_queue), ("b", self.uses_b)];
        let texts = texts.map(|(field, text)| (field.to_owned(), Value::String(text.to_string())));
        let flags = flags.map(|(field, flag)| (field.to_owned(), Value::Bool(flag)));
        let table = Table(texts.into_iter().chain(flags).collect());
        shared.options.broker.operator().await?.set(self.key.clone(), Some(table)).await
    }

    /// The name of one of its exchanges.
    pub(super) fn exchange(&self, is_b: bool) -> String {
        format!("{} {}", self.name, if is_b { 'B' } else { 'A' })
    }

    /// The numbers of messages and consumers of its queue, if there is one.
    async fn look_up_queue(&self, channel: &mut Channel) -> Result<Option<(u32, u32)>, Failure> {
        if !self.has_queue {
            return Ok(None);
        }
        let found = channel.look_up_queue(&self.name).await;
        channel.unless(NOT_FOUND, found).await
    }

    /// Deletes its exchanges and its queue, unless another link uses them.
    async fn delete_unused(&self, shared: &Shared, channel: &mut Channel) -> Result<(), Failure> {
        shared.sharing.wait_for_links(self).await;
        let lock = shared.sharing.lock(self, channel.server()).await;
        let has_consumer = matches!(self.look_up_queue(channel).await?, Some((_, 1..)));
        match (lock.is_claimed(), has_consumer) {
            (false, false) => {}
            // The other link cleans up when it is deleted.
            (true, true) => return Ok(()),
            (true, false) => {
                return Err(Failure::temporary(
                    "another link has an upstream with the same cluster name and virtual host",
                ));
            }
            (false, true) => return Err(Failure::temporary(HAS_CONSUMER)),
        }
        for is_b in [false, true] {
            channel.delete_exchange(&self.exchange(is_b)).await?;
        }
        self.delete_queue(channel).await
    }

    /// A queue with messages stays: a typo in a policy or a pattern must not delete them.
    async fn delete_queue(&self, channel: &mut Channel) -> Result<(), Failure> {
        match self.look_up_queue(channel).await? {
            None => {}
            // The count leaves out unacknowledged messages.
            Some((0, 1..)) => return Err(Failure::temporary(HAS_CONSUMER)),
            Some((0, 0)) => channel.delete_queue(&self.name, 0).await?,
            Some((messages, _)) => tracing::warn!(
                upstream = &*self.upstream,
                queue = &*self.name,
                messages,
                "a deleted link has left messages upstream; define the link again to get them, or delete the queue there"
            ),
        }
        Ok(())
    }

    /// Deletes what it names upstream, and then itself.
    pub(super) async fn remove(&self, shared: &Shared, upstream: &Upstream) -> Result<(), Failure> {
        if !upstream.settings.keeps_queue {
            let cluster = crate::rules::cluster_name(
                &shared.options,
                &shared.options.broker.settings().borrow(),
            );
            let mut channel = shared.pool.channel(&shared.options, upstream, &cluster).await?;
            self.delete_unused(shared, &mut channel).await?;
        }
        match shared.options.broker.operator().await?.set(self.key.clone(), None).await {
            // It was deleted with its virtual host.
            Ok(()) | Err(CommandError::NotFound(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
