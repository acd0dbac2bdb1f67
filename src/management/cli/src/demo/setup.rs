//! Creates and removes the demo's objects.
//!
//! Its virtual host and users carry a tag, so that those of an operator with the same names are left
//! alone. The users have no permissions in any other virtual host.

use std::net::IpAddr;

use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::Outcome;
use super::clients::Aws;
use super::company::{DATA_STREAM, Protocol, QUEUES, STREAM, USERS, VHOST};
use crate::api_client::{ApiError, segment};
use crate::{Broker, ManageError, say};

const TAG: &str = "isthmus-demo";

/// What the clients need to connect.
pub(crate) struct Site {
    pub(super) listeners: Listeners,
    /// Of all the demo's users. It is random, and changes with each run.
    pub(super) password: String,
    /// `None` if the listener `aws` is off.
    pub(super) access_key: Option<AccessKey>,
}

pub(super) struct AccessKey {
    pub(super) id: String,
    pub(super) secret: String,
}

/// The broker's open listeners.
pub(super) struct Listeners {
    /// The host of the management API.
    host: String,
    open: Vec<Value>,
}

impl Listeners {
    fn bound(&self, protocol: Protocol) -> Option<(IpAddr, u16)> {
        let listener = self.open.iter().find(|one| one["protocol"] == protocol.listener())?;
        let port = listener["port"].as_u64()?.try_into().ok()?;
        Some((listener["ip_address"].as_str()?.parse().ok()?, port))
    }

    /// `HOST:PORT` as seen from this machine.
    pub(super) fn address(&self, protocol: Protocol) -> Option<String> {
        let (ip, port) = self.bound(protocol)?;
        let is_reachable = !ip.is_unspecified() && super::is_local(&self.host);
        Some(authority(&if is_reachable { ip.to_string() } else { self.host.clone() }, port))
    }

    /// `HOST:PORT` as seen from the broker itself.
    fn own_address(&self, protocol: Protocol) -> Option<String> {
        let (ip, port) = self.bound(protocol)?;
        Some(authority(
            &if ip.is_unspecified() { "localhost".into() } else { ip.to_string() },
            port,
        ))
    }
}

fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Creates what is missing, and gives the users new credentials.
pub(super) fn create(broker: &Broker, host: &str, runtime: &Runtime) -> Outcome<Site> {
    let open = list(broker.old_get("/api/overview")?["listeners"].take());
    let listeners = Listeners { host: host.to_owned(), open };
    if existing(broker)?.contains(&vhost_path()) && is_running(broker)? {
        return Err("another `isthmus demo` is running on this broker".into());
    }
    let password = format!("{:032x}", rand::random::<u128>());
    create_users(broker, &password)?;
    let has_aws = listeners.bound(Protocol::Sqs).is_some();
    let access_key = has_aws.then(|| rotate_access_key(broker)).transpose()?;
    let site = Site { listeners, password, access_key };
    create_queues(broker, has_aws)
        .and_then(|()| create_aws_objects(broker, &site, runtime))
        .map_err(|error| format!("{error}; to start over, run `isthmus demo --remove`"))?;
    Ok(site)
}

pub(super) fn remove(broker: &Broker) -> Outcome {
    let paths = existing(broker)?;
    paths.iter().try_for_each(|path| broker.delete(path))?;
    say(match paths.is_empty() {
        true => "There is no demo on this broker.",
        false => "Deleted the demo's virtual host and users.",
    });
    Ok(())
}

fn vhost_path() -> String {
    format!("/api/vhosts/{VHOST}")
}

fn list(value: Value) -> Vec<Value> {
    if let Value::Array(items) = value { items } else { Vec::new() }
}

/// The API paths of the virtual host and the users that an earlier run has created. Fails if one of
/// their names is used by something else.
fn existing(broker: &Broker) -> Outcome<Vec<String>> {
    let users = USERS.map(|user| ("user", user, format!("/api/users/{user}")));
    let mut paths = Vec::new();
    for (kind, name, path) in [("virtual host", VHOST, vhost_path())].into_iter().chain(users) {
        let mut found = match broker.old_get(&path) {
            Err(ManageError::Api(ApiError::Refused { status: 404, .. })) => continue,
            found => found?,
        };
        if !list(found["tags"].take()).contains(&TAG.into()) {
            return Err(format!(
                "the {kind} '{name}' exists and was not created by `isthmus demo`; nothing was \
                 changed. Run the demo on another broker"
            )
            .into());
        }
        paths.push(path);
    }
    Ok(paths)
}

/// Two runs would take over each other's MQTT sessions.
fn is_running(broker: &Broker) -> Outcome<bool> {
    let connections = list(broker.old_get(&format!("{}/connections", vhost_path()))?);
    let users = [Protocol::Amqp091, Protocol::Mqtt].map(Protocol::user);
    Ok(connections.iter().any(|one| users.iter().any(|user| one["user"] == *user)))
}

fn create_users(broker: &Broker, password: &str) -> Outcome {
    let description = "Sample applications, created by isthmus demo";
    broker.old_put(&vhost_path(), &json!({ "description": description, "tags": [TAG] }))?;
    let everything = json!({ "configure": ".*", "write": ".*", "read": ".*" });
    for user in USERS {
        broker.old_put(
            &format!("/api/users/{user}"),
            &json!({ "password": password, "tags": TAG }),
        )?;
        broker.old_put(&format!("/api/permissions/{VHOST}/{user}"), &everything)?;
    }
    Ok(())
}

fn rotate_access_key(broker: &Broker) -> Outcome<AccessKey> {
    let user = Protocol::Sqs.user();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    for old in list(broker.old_get("/api/access-keys")?).iter().filter(|key| key["user"] == user) {
        broker.delete(&format!("/api/access-keys/{}", segment(&text(&old["id"]))))?;
    }
    let key = broker.old_post("/api/access-keys", &json!({ "user": user }))?;
    Ok(AccessKey { id: text(&key["id"]), secret: text(&key["secret"]) })
}

fn create_queues(broker: &Broker, has_aws: bool) -> Outcome {
    // The limits keep a forgotten demo from filling the disk.
    let limits = json!({ "max-length": 50_000 });
    let orders = json!({ "max-length": 50_000, "dead-letter-exchange": "dead-letters" });
    for (name, pattern, priority, definition) in
        [("length-limit", ".*", 0, limits), ("order-dead-letters", "^orders$", 1, orders)]
    {
        let policy = json!({
            "pattern": pattern, "apply-to": "queues", "priority": priority, "definition": definition,
        });
        broker.old_put(&format!("/api/policies/{VHOST}/{name}"), &policy)?;
    }
    for (name, kind) in [("shop", "topic"), ("dead-letters", "fanout")] {
        let exchange = json!({ "type": kind, "durable": true });
        broker.old_put(&format!("/api/exchanges/{VHOST}/{name}"), &exchange)?;
    }
    // Without SQS there is no bridge to empty the export queue.
    for (queue, binding) in QUEUES.iter().filter(|(name, _)| has_aws || *name != "orders.export") {
        broker.old_put(&format!("/api/queues/{VHOST}/{queue}"), &json!({ "durable": true }))?;
        if let Some((exchange, key)) = binding {
            let path = format!("/api/bindings/{VHOST}/e/{exchange}/q/{queue}");
            broker.old_post(&path, &json!({ "routing_key": key }))?;
        }
    }
    let arguments =
        json!({ "x-queue-type": "stream", "x-max-age": "1h", "x-max-length-bytes": 50 << 20 });
    broker.old_put(&format!("/api/queues/{VHOST}/{STREAM}"), &json!({ "arguments": arguments }))?;
    let path = format!("/api/bindings/{VHOST}/e/shop/q/{STREAM}");
    broker.old_post(&path, &json!({ "routing_key": "order.#" }))?;
    Ok(())
}

/// Creates the SQS queues, the SNS topic and the Kinesis stream as an AWS application would, and a
/// bridge for which this broker stands in for AWS.
fn create_aws_objects(broker: &Broker, site: &Site, runtime: &Runtime) -> Outcome {
    let (Some(key), Some(address)) = (&site.access_key, site.listeners.own_address(Protocol::Sqs))
    else {
        return Ok(());
    };
    let destination = runtime.block_on(async {
        let aws = Aws::new(site, "setup")?;
        let (_, dead_letters) = aws.create_queue("thumbnails-dlq", json!({})).await?;
        let redrive = json!({ "deadLetterTargetArn": dead_letters, "maxReceiveCount": 3 });
        let attributes = json!({ "VisibilityTimeout": "60", "RedrivePolicy": redrive.to_string() });
        let (_, thumbnails) = aws.create_queue("thumbnails", attributes).await?;
        let (_, scans) = aws.create_queue("virus-scans", json!({})).await?;
        let fifo = json!({ "FifoQueue": "true", "ContentBasedDeduplication": "true" });
        aws.create_queue("payments.fifo", fifo).await?;
        let topic = aws.create_topic("uploads").await?;
        aws.subscribe(&topic, &thumbnails, ("FilterPolicy", r#"{"media": ["image"]}"#)).await?;
        aws.subscribe(&topic, &scans, ("RawMessageDelivery", "true")).await?;
        aws.create_stream(DATA_STREAM, 3).await?;
        aws.create_queue("analytics-orders", json!({})).await.map(|(url, _)| url)
    })?;
    let bridge = json!({
        "src-queue": "orders.export",
        "dest-protocol": "sqs",
        "dest-uri": destination,
        "aws-endpoint": format!("http://{address}"),
        "aws-allow-http": true,
        "aws-region": Aws::REGION,
        "aws-access-key-id": key.id,
        "aws-secret-access-key": key.secret,
    });
    let path = format!("/api/parameters/shovel/{VHOST}/orders-to-sqs");
    broker.old_put(&path, &json!({ "value": bridge }))?;
    Ok(())
}
