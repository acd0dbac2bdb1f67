//! Imports the session in which one of Mosquitto's own bridges queues its outgoing messages. They go
//! to the queues of the bridges that the plan has made of that `connection`.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_api::mqtt_import::ImportedMessage;
use isthmus_broker::{Client, Unrestricted};
use isthmus_contract::declare;
use isthmus_model::{CommandError, Lifetime, TopologyChange};
use isthmus_mqtt::convert::topic::swapped_text;

use super::{Decoded, Job, Progress, Status, refusal};
use crate::definition::{Input, Output, Queue};
use crate::local::change;
use crate::migration::topics::covers;

/// How the client ID begins, unless `local_clientid` is set. Without `remote_clientid`, the host's
/// and the connection's names follow.
const LOCAL_PREFIX: &str = "local.";

/// A bridge from a topic filter here to another MQTT broker.
pub(super) struct Outbound {
    key: String,
    queue: Queue,
}

/// A connection's name as the plan writes it.
fn normalized(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-")
}

impl Job<'_> {
    /// The planned bridges, which are named `CONNECTION-ID-out`, by connection.
    fn connections(&self) -> BTreeMap<String, Vec<Outbound>> {
        let (shared, mut all) = (self.importer.shared, BTreeMap::<_, Vec<_>>::new());
        for (key, plan) in shared.plans().into_iter().filter(|it| it.0.vhost == self.importer.vhost)
        {
            if let Some((connection, _)) =
                key.name.strip_suffix("-out").and_then(|it| it.rsplit_once('-'))
                && let Ok(definition) = shared.config.read(&key.vhost, &key.name, &plan.value)
                && let (Input::Local(place, from), Output::Mqtt(_)) =
                    (definition.input, definition.output)
                && let Some((_, pattern)) = from.binding.filter(|_| *place.vhost == *key.vhost)
            {
                let outbound = Outbound { key: pattern, queue: from.queue };
                all.entry(connection.to_owned()).or_default().push(outbound);
            }
        }
        all
    }

    /// The bridges that take the session's messages; `None` if it is a client's.
    pub(super) fn outbound_bridges(&self) -> Result<Option<Vec<Outbound>>, CommandError> {
        let (wanted, id) = (self.wanted, &self.wanted.client_id);
        if let Some(name) = &wanted.bridge {
            if name.is_empty() {
                return Ok(None);
            }
            let missing = || {
                refusal(format!("connection '{name}' has no outgoing bridges here; apply the plan"))
            };
            return self.connections().remove(&normalized(name)).map(Some).ok_or_else(missing);
        }
        // Mosquitto subscribes with these options for a bridge in either direction.
        let filters = &wanted.subscriptions;
        if filters.is_empty() || !filters.iter().all(|it| it.no_local && it.retain_as_published) {
            return Ok(None);
        }
        let mut candidates = self.connections();
        candidates.retain(|_, bridges| {
            filters
                .iter()
                .all(|it| bridges.iter().any(|bridge| bridge.key == swapped_text(&it.filter)))
        });
        let count = self.total() as usize + wanted.sent.len();
        let is_local = id.starts_with(LOCAL_PREFIX);
        if !is_local && (candidates.is_empty() || count == 0) {
            return Ok(None);
        }
        if candidates.len() > 1 {
            candidates.retain(|name, _| normalized(id).ends_with(&format!("-{name}")));
        }
        match candidates.pop_first().filter(|_| is_local && candidates.is_empty()) {
            Some((_, bridges)) => Ok(Some(bridges)),
            None if count == 0 => Ok(Some(Vec::new())),
            None => Err(refusal(format!(
                "its {count} messages seem to be the backlog of one of Mosquitto's bridges; apply \
                 the plan and use --bridge {id}=CONNECTION, or --bridge {id}= if it is a client's"
            ))),
        }
    }

    async fn declare(&self, client: &Client, queue: &Queue) -> Result<(), CommandError> {
        let found = match client.describe_queue(&queue.name).await {
            Err(CommandError::NotFound(_)) => {
                let (name, arguments) = (queue.name.as_str().into(), queue.arguments.clone());
                let def = declare::queue(
                    name,
                    Lifetime::Durable,
                    false,
                    arguments,
                    &self.importer.vhost,
                )?;
                change(client, TopologyChange::DeclareQueueFor { def, uses: Vec::new() }).await?;
                client.describe_queue(&queue.name).await?
            }
            found => found?,
        };
        let (limits, wanted) = (found.options, self.wanted);
        if limits.length_max.is_some_and(|max| u64::from(wanted.queued) > max)
            || limits.bytes_max.is_some_and(|max| wanted.queued_bytes > max)
        {
            return Err(refusal(format!(
                "its {} messages ({} bytes) exceed the limits of queue '{}'; raise them",
                wanted.queued, wanted.queued_bytes, queue.name
            )));
        }
        Ok(())
    }

    /// Stores the part's messages. Positions count the unacknowledged deliveries first.
    pub(super) async fn fill_bridges(&mut self, bridges: &[Outbound]) -> Result<(), CommandError> {
        let (wanted, importer) = (self.wanted, self.importer);
        // No client resumes it here.
        self.status = Some(Status::Skipped);
        let sent = wanted.sent.len() as u32;
        if sent == 0 && self.total() == 0 {
            return Ok(());
        }
        let vhost = Arc::clone(&importer.vhost);
        let client = importer.shared.broker.client(vhost, Box::new(Unrestricted)).await?;
        let notes =
            client.open_bridge_session(&format!("mqtt-import/bridge/{}", wanted.client_id)).await?;
        match Progress::read(&notes) {
            Some(progress) if progress.checksum == wanted.checksum => self.progress = progress,
            Some(_) if !wanted.replace => {
                return Err(refusal(
                    "it has changed since it was imported; --replace queues all its messages again",
                ));
            }
            _ => {}
        }
        for bridge in bridges {
            self.declare(&client, &bridge.queue).await?;
        }
        let in_flight = wanted.sent.iter().filter(|_| wanted.offset == 0).map(|it| &it.message);
        let part: Vec<&ImportedMessage> = in_flight.chain(&wanted.messages).collect();
        let first = if wanted.offset == 0 { 0 } else { wanted.offset.saturating_add(sent) };
        let done = self.progress.next.checked_sub(first);
        let done = done.ok_or_else(|| refusal("an earlier part is missing; repeat the import"))?;
        self.result.unchanged += if done > 0 { self.once() } else { 0 };
        let (mut run, mut target) = (Vec::new(), None);
        for message in part.into_iter().skip(done as usize) {
            // The others have come from the other broker, and are published here.
            let is_outgoing = self.progress.next < wanted.queued.saturating_add(sent);
            let key = swapped_text(&message.topic);
            let bridge = bridges.iter().find(|it| is_outgoing && covers(&it.key, &key));
            let queue = bridge.map(|it| Arc::<str>::from(it.queue.name.as_str()));
            if queue != target {
                self.publish(&client, std::mem::replace(&mut target, queue), &run).await?;
                run.clear();
            }
            match Decoded::new(message, importer.shared) {
                Ok(_) if is_outgoing && bridge.is_none() => {
                    self.omit(
                        "message",
                        &message.topic,
                        "no bridge of the connection forwards its topic",
                    );
                }
                Ok(message) if message.has_expired => self.result.expired += 1,
                Ok(message) => run.push(message),
                Err(why) => self.omit("message", &message.topic, &why),
            }
            self.progress.next += 1;
        }
        self.publish(&client, target, &run).await?;
        client.note(vec![self.progress.note()]).await?;
        match self.progress.omitted {
            0 => Ok(()),
            _ if self.progress.next < self.total().saturating_add(sent) => Ok(()),
            count => {
                Err(refusal(format!("{count} of its messages were refused, and stay in the file")))
            }
        }
    }
}
