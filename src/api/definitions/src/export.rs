//! Exports definitions.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_api::firehose::HTTP_ENDPOINT_URL;
use isthmus_broker::{Settings, Topology, secrets};
use isthmus_model::binding::MARK;
use isthmus_model::federation::purpose;
use isthmus_model::internal::Internal;
use isthmus_model::{BindingDef, Destination, Lifetime, QueueDef, SettingKey, SettingKind, Table};
use serde_json::{Value, json};

use crate::definitions::blocking;
use crate::objects::{binding, exchange, iam, parameter, permission, policy, queue, user, vhost};
use crate::queue_attributes::queue_name;
use crate::{Definitions, Document, Error, RESERVED_PREFIX, aws};

/// Queues whose attributes are looked up in one turn of the broker.
pub(crate) const SLICE: usize = 250;

impl Definitions {
    /// Exports the whole broker, with sessions and password hashes, but without the secrets of links.
    /// The document names `version` as the broker's release.
    ///
    /// # Errors
    /// If the broker stops or no longer leads.
    pub fn export<'a>(&'a self, version: &'a str) -> BoxFuture<'a, Result<Document, Error>> {
        Box::pin(async move {
            let (topology, settings) = self.snapshot().await?;
            let vhosts: Vec<Arc<str>> = topology.vhosts().into_iter().cloned().collect();
            let mut document = self.export_topology(topology, vhosts.clone()).await?;
            document.set("product_name", "Isthmus");
            document.set("product_version", version);
            add_settings(&mut document, &settings, &vhosts);
            aws::export(self, None, &mut document).await?;
            Ok(document)
        })
    }

    /// Exports one virtual host, without users and permissions.
    ///
    /// # Errors
    /// If the broker stops or no longer leads.
    pub fn export_vhost<'a>(&'a self, vhost: &'a str) -> BoxFuture<'a, Result<Document, Error>> {
        Box::pin(async move {
            let (topology, settings) = self.snapshot().await?;
            let mut document = self.export_topology(topology, vec![vhost.into()]).await?;
            let (mut parameters, mut policies) =
                (parameter::all(&settings), policy::all(&settings));
            parameters.retain(|parameter| parameter.vhost == vhost);
            policies.retain(|policy| policy.vhost == vhost);
            document.set("parameters", json!(parameters));
            document.set("policies", json!(policies));
            aws::export(self, Some(vhost.to_owned()), &mut document).await?;
            Ok(document)
        })
    }

    /// Adds the passwords and keys of bridges and upstreams to an export. Returns the names of those
    /// whose secrets the key ring cannot decrypt.
    pub fn add_secrets(&self, export: &mut Document) -> Vec<String> {
        let (settings, mut unreadable) = (self.broker.settings().borrow().clone(), Vec::new());
        for entry in export.entries_mut("parameters") {
            let [vhost, component, name] = ["vhost", "component", "name"]
                .map(|field| entry[field].as_str().unwrap_or_default());
            let key = SettingKey::parameter(vhost, component, name);
            let stored = settings.get(&key).filter(|_| secrets::is_in_component(component));
            let Some(table) = stored.map(|table| self.broker.open_secrets(&key, table)) else {
                continue;
            };
            if table.get(parameter::VALUE).and_then(secrets::missing).is_some() {
                unreadable.push(format!("{component} '{name}' in vhost '{vhost}'"));
            }
            entry[parameter::VALUE] = parameter::value_of(&table);
        }
        unreadable
    }

    /// Both are persistent structures, so the copy does not hold up the broker.
    pub(crate) async fn snapshot(&self) -> Result<(Topology, Settings), Error> {
        self.inspect(|leader| {
            (leader.dispatcher().topology().clone(), leader.ledger().settings().clone())
        })
        .await
    }

    /// A document with the exchanges, queues and bindings of `vhosts`.
    async fn export_topology(
        &self,
        topology: Topology,
        vhosts: Vec<Arc<str>>,
    ) -> Result<Document, Error> {
        let [exchanges, queues, bindings] = blocking(move || {
            let mut all = [Vec::new(), Vec::new(), Vec::new()];
            for name in vhosts {
                for (all, found) in all.iter_mut().zip(objects_of(&topology, &name)) {
                    all.extend(found);
                }
            }
            all
        })
        .await?;
        let mut document = Document::default();
        document.set("exchanges", exchanges);
        document.set("queues", add_attributes(self, queues).await?);
        document.set("bindings", bindings);
        Ok(document)
    }
}

impl Document {
    /// Removes the queues and bindings of MQTT sessions, and of STOMP and JMS subscriptions.
    pub fn remove_sessions(&mut self) {
        for section in ["queues", "bindings"] {
            if let Some(Value::Array(entries)) = self.0.get_mut(section) {
                entries.retain(|entry| !is_of_session(section, entry));
            }
        }
    }

    /// Removes password hashes, and masks the secrets in the URLs of webhooks and of delivery streams'
    /// HTTP endpoints. An import keeps them all.
    pub fn remove_secrets(&mut self) {
        for user in self.entries_mut("users").filter_map(Value::as_object_mut) {
            user.retain(|field, _| field != "password_hash" && field != "hashing_algorithm");
        }
        let subscriptions = self.entries_mut("subscriptions");
        subscriptions.filter_map(|it| it.get_mut("endpoint")).for_each(mask_url);
        let streams = self.entries_mut("delivery_streams");
        let urls =
            streams.filter_map(|it| it.get_mut("destination")?.pointer_mut(HTTP_ENDPOINT_URL));
        urls.for_each(mask_url);
    }

    fn entries_mut(&mut self, section: &str) -> impl Iterator<Item = &mut Value> {
        self.0.get_mut(section).and_then(Value::as_array_mut).into_iter().flatten()
    }
}

/// Masks the secrets of a value that is an HTTP URL.
pub(crate) fn mask_url(value: &mut Value) {
    if let Value::String(url) = value
        && (url.starts_with("http://") || url.starts_with("https://"))
    {
        *url = secrets::masked_api_url(url);
    }
}

/// Whether an entry is the queue of a client's subscription, or one of its bindings.
pub(crate) fn is_of_session(section: &str, entry: &Value) -> bool {
    let queue = match section {
        "queues" => &entry["name"],
        "bindings" if entry["destination_type"] == "queue" => &entry["destination"],
        _ => return false,
    };
    queue.as_str().and_then(Internal::of_name).is_some_and(Internal::is_subscription)
}

fn add_settings(document: &mut Document, settings: &Settings, vhosts: &[Arc<str>]) {
    let properties = |name: &str| settings.get(&vhost::key(name)).map(|table| &**table);
    let vhosts = vhosts.iter().map(|name| json!(vhost::show(name, properties(name))));
    document.set("vhosts", vhosts.collect::<Value>());
    document.set("users", json!(user::all(settings)));
    document.set("permissions", json!(permission::all(settings)));
    document.set("topic_permissions", json!(permission::all_topics(settings)));
    document.set("parameters", json!(parameter::all(settings)));
    document.set("global_parameters", json!(parameter::all_global(settings)));
    document.set("policies", json!(policy::all(settings)));
    for (section, objects) in [
        ("iam_users", iam::all(settings, SettingKind::IdentityPolicy)),
        ("iam_roles", iam::all(settings, SettingKind::Role)),
    ] {
        // Without these the document is what tools for RabbitMQ expect.
        if !objects.is_empty() {
            document.set(section, objects);
        }
    }
}

/// Adds the SQS attributes and tags of queues.
async fn add_attributes(source: &Definitions, queues: Vec<Value>) -> Result<Vec<Value>, Error> {
    let stored = source.stored_attributes(queues.iter().map(queue_name).collect()).await?;
    let (aws, settings) = (source.aws.clone(), source.broker.settings().borrow().clone());
    let complete = move |(mut queue, stored): (Value, Option<Arc<Table>>)| {
        let (vhost, name) = queue_name(&queue);
        // An import would turn a queue without a type into a stream.
        if vhost::default_queue_type(&settings, &vhost) == Some("stream")
            && queue["arguments"].get("x-queue-type").is_none()
        {
            queue["arguments"]["x-queue-type"] = "classic".into();
        }
        if let (Some(aws), Some(stored), Some(fields)) = (&aws, stored, queue.as_object_mut()) {
            fields.extend(aws.export_queue(&vhost, &name, &stored));
        }
        queue
    };
    blocking(move || queues.into_iter().zip(stored).map(complete).collect()).await
}

/// The attributes that define a queue. The others are work under way, which a copy must not resume.
pub(crate) fn without_state(attributes: Option<Arc<Table>>) -> Table {
    let mut attributes = attributes.map(Arc::unwrap_or_clone).unwrap_or_default();
    attributes.0.retain(|(name, _)| name != "MoveTasks" && !name.starts_with(RESERVED_PREFIX));
    attributes
}

/// Whether a queue can be imported again. Queues of a connection end with it, and only the broker gives
/// names with the reserved prefix. Federation links declare their own queues and exchanges.
fn is_exported(def: &QueueDef) -> bool {
    !matches!(def.lifetime, Lifetime::Exclusive(_))
        && !def.name.starts_with(RESERVED_PREFIX)
        && purpose(&def.arguments).is_none()
}

fn objects_of(topology: &Topology, vhost: &str) -> [Vec<Value>; 3] {
    let exchanges = topology.exchanges(vhost).unwrap_or_default().into_iter();
    let exchanges = exchanges.filter(|def| {
        !def.name.is_empty()
            && !def.name.starts_with(RESERVED_PREFIX)
            && purpose(&def.arguments).is_none()
    });
    let queues = topology.queues(vhost).unwrap_or_default().into_iter();
    let queues = queues.filter(|queue| is_exported(&queue.def));
    let is_of_link = |name: &str| {
        topology.exchange(vhost, name).is_ok_and(|def| purpose(&def.arguments).is_some())
    };
    let has_exported_ends = |binding: &&BindingDef| match &binding.destination {
        // It belongs to a subscription of SNS, and nobody else can make it.
        _ if binding.arguments.get(MARK).is_some() => false,
        _ if is_of_link(&binding.source) => false,
        Destination::Queue(name) => {
            topology.queue(vhost, name).is_ok_and(|queue| is_exported(&queue.def))
        }
        Destination::Exchange(name) => !is_of_link(name),
    };
    let bindings = topology.bindings(vhost).ok().into_iter().flatten().filter(has_exported_ends);
    [
        exchanges.map(|def| exchange::to_json(vhost, def)).collect(),
        queues.map(|entry| queue::to_json(vhost, &entry.def)).collect(),
        bindings.map(|def| binding::to_json(vhost, def)).collect(),
    ]
}
