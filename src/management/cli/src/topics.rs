//! The topics and subscriptions of SNS.

use std::io::Write;

use clap::{Args, Subcommand};
use isthmus_api::sns::{
    FilterVerdict, PublishToTopic, PutTopic, SubscribeToTopic, TestFilterPolicies, TopicDetails,
    TopicSubscription, TopicSummary, UpdateSubscription,
};
use isthmus_api::sqs::AcceptedMessage;
use isthmus_api::trash::TrashKind;
use serde_json::{Map, Value, json};

use super::table::{cell, render, table};
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;
use crate::conditions::exists;
use crate::trash::Deletion;

const FILTER: &str = "FilterPolicy";

#[derive(Debug, Args)]
pub struct TopicsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; lists show all without it, and other commands use "/"
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<TopicsCommand>,
}

#[derive(Debug, Args)]
struct Topic {
    /// The topic's name
    topic: String,
}

#[derive(Debug, Args)]
pub struct Attributes {
    /// An SNS attribute; can be repeated
    #[arg(long = "attribute", short = 'a', value_name = "NAME=VALUE", value_parser = pair)]
    attributes: Vec<(String, String)>,
}

impl Attributes {
    fn with(&self, value: fn(&str) -> Value) -> Map<String, Value> {
        object(&self.attributes, value)
    }

    pub(super) fn texts(&self) -> Map<String, Value> {
        self.with(|text| text.into())
    }
}

fn object(pairs: &[(String, String)], value: fn(&str) -> Value) -> Map<String, Value> {
    pairs.iter().map(|(name, text)| (name.clone(), value(text))).collect()
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

#[derive(Debug, Args)]
struct Publish {
    #[command(flatten)]
    of: Topic,
    /// The message's body
    message: String,
    /// The subject of envelopes and emails
    #[arg(long)]
    subject: Option<String>,
    /// The message group; required for FIFO topics
    #[arg(long, value_name = "ID")]
    group_id: Option<String>,
    /// Required for FIFO topics without content-based deduplication
    #[arg(long, value_name = "ID")]
    deduplication_id: Option<String>,
    /// A message attribute: a number or a list if it is one in JSON, or else a string; can be
    /// repeated
    #[arg(long = "attribute", short = 'a', value_name = "NAME=VALUE", value_parser = pair)]
    attributes: Vec<(String, String)>,
    /// Another body for the subscribers of one protocol, such as sqs or email; can be repeated
    #[arg(long = "protocol-message", value_name = "PROTOCOL=BODY", value_parser = pair)]
    protocol_messages: Vec<(String, String)>,
}

impl Publish {
    fn body(&self) -> PublishToTopic {
        let typed = |text: &str| match serde_json::from_str(text) {
            Ok(list @ Value::Array(_)) => list,
            // As text, so that no digit is lost.
            Ok(Value::Number(_)) => json!({ "DataType": "Number", "StringValue": text }),
            Ok(quoted @ Value::String(_)) => quoted,
            _ => text.into(),
        };
        PublishToTopic {
            message: self.message.clone(),
            subject: self.subject.clone(),
            group_id: self.group_id.clone(),
            deduplication_id: self.deduplication_id.clone(),
            attributes: object(&self.attributes, typed),
            protocol_messages: self.protocol_messages.iter().cloned().collect(),
        }
    }
}

#[derive(Debug, Args)]
struct Settings {
    #[command(flatten)]
    of: Topic,
    /// The region in its ARN; us-east-1 if not given
    #[arg(long)]
    region: Option<String>,
    #[command(flatten)]
    with: Attributes,
    /// A tag to set; can be repeated
    #[arg(long = "tag", value_name = "KEY=VALUE", value_parser = pair)]
    tags: Vec<(String, String)>,
    /// A tag to remove; can be repeated
    #[arg(long = "untag", value_name = "KEY")]
    untagged: Vec<String>,
}

#[derive(Debug, Subcommand)]
enum TopicsCommand {
    /// List topics; this is the default
    List,
    /// Show a topic's ARN, attributes and tags
    Show(Topic),
    /// Create a topic, or set its attributes and tags. A name that ends with .fifo creates a FIFO
    /// topic
    Create(Settings),
    /// Update a topic's attributes and tags
    Update(Settings),
    /// Delete a topic with its subscriptions
    Delete {
        #[command(flatten)]
        of: Topic,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// Publish a message, and print its ID
    Publish(Box<Publish>),
    /// List subscriptions with their delivery status
    Subscriptions {
        /// The topic's name; all topics without it
        topic: Option<String>,
    },
    /// Subscribe an endpoint, and print the ID of the subscription
    Subscribe {
        #[command(flatten)]
        of: Topic,
        /// sqs, http, https, email, email-json, lambda, firehose, sms or application
        protocol: String,
        /// A queue's name or ARN, a URL, an email address, a phone number, or the ARN of a function
        /// or a platform endpoint
        endpoint: String,
        #[command(flatten)]
        with: Attributes,
    },
    /// Set attributes of a subscription; an empty value removes one
    UpdateSubscription {
        #[command(flatten)]
        of: Topic,
        /// The subscription's ID
        id: String,
        #[command(flatten)]
        with: Attributes,
    },
    /// Delete a subscription
    Unsubscribe {
        #[command(flatten)]
        of: Topic,
        /// The subscription's ID
        id: String,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// Show which subscriptions a message would match, and which are blocked. Nothing is published
    Test {
        #[command(flatten)]
        of: Topic,
        /// The message's body
        #[arg(default_value = "")]
        body: String,
        #[command(flatten)]
        with: Attributes,
    },
}

pub(super) fn topics(broker: &Broker, args: &TopicsArgs) -> Result<(), ManageError> {
    let in_vhost = format!("/api/topics/{}", segment(args.vhost.as_deref().unwrap_or("/")));
    let topic = |of: &Topic| format!("{in_vhost}/{}", segment(&of.topic));
    let subscription = |of, id: &str| format!("{}/subscriptions/{}", topic(of), segment(id));
    match &args.command {
        None | Some(TopicsCommand::List) => {
            let path = if args.vhost.is_some() { &in_vhost } else { "/api/topics" };
            let topics = broker.get::<Vec<TopicSummary>>(path)?;
            let text = table!(topics, |topic| {
                "vhost" => topic.vhost,
                "name" => topic.name,
                "subscriptions" => topic.subscriptions_confirmed,
                "pending" => topic.subscriptions_pending,
                "failing" => topic.subscriptions_failing,
                "arn" => topic.arn,
            });
            broker.show(&topics, &text);
        }
        Some(TopicsCommand::Create(given) | TopicsCommand::Update(given)) => {
            let Settings { of, region, with, tags, untagged } = given;
            let is_update = matches!(args.command, Some(TopicsCommand::Update(_)));
            if is_update {
                broker.require(&format!("{}?subscriptions=false", topic(of)))?;
            }
            let set = tags.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
            let body = PutTopic {
                region: region.clone(),
                attributes: with.texts(),
                tags: set.chain(untagged.iter().map(|key| (key.clone(), None))).collect(),
                create_only: false,
            };
            if is_update {
                broker.update(&topic(of), &body)?;
            } else {
                keep_archive(broker, &topic(of), &body)?;
                broker.put(&topic(of), &body)?;
            }
            say(&format!("topic {} {}", of.topic, if is_update { "updated" } else { "declared" }));
        }
        Some(TopicsCommand::Show(of)) => {
            let found =
                broker.get::<TopicDetails>(&format!("{}?subscriptions=false", topic(of)))?;
            broker.show(&found, &describe(&found));
        }
        Some(TopicsCommand::Publish(message)) => {
            let path = format!("{}/publish", topic(&message.of));
            let sent = broker.post_for::<AcceptedMessage>(&path, &message.body())?;
            broker.show(&sent, &cell(&sent.message_id));
        }
        Some(TopicsCommand::Delete { of, deletion }) => {
            let deleted = (TrashKind::Topic, args.vhost.as_deref(), of.topic.as_str());
            deletion.run(broker, deleted, "its undelivered messages", (&topic(of), None))?;
            say(&format!("topic {} deleted", of.topic));
        }
        Some(TopicsCommand::Subscriptions { topic }) => {
            subscriptions(broker, args.vhost.as_deref(), topic.as_deref())?;
        }
        Some(TopicsCommand::Subscribe { of, protocol, endpoint, with }) => {
            let body = SubscribeToTopic {
                protocol: protocol.clone(),
                endpoint: endpoint.clone(),
                attributes: with.texts(),
                create_only: false,
            };
            let path = format!("{}/subscriptions", topic(of));
            let created = broker.post_for::<TopicSubscription>(&path, &body)?;
            broker.show(&created, &cell(&created.id));
            if created.attributes.contains_key(FILTER) && !body.attributes.contains_key(FILTER) {
                crate::complain(
                    &"warning: the subscription already exists, and keeps its filter policy",
                );
            }
            // SNS accepts a queue that does not exist, so a typo would go unnoticed.
            if protocol == "sqs" && !endpoint.contains(':') {
                let queues = in_vhost.replacen("/topics/", "/queues/", 1);
                let path = format!("{queues}/{}", segment(endpoint));
                if matches!(broker.api.answer("GET", &path, None), Ok((404, _))) {
                    let warning = "does not exist; messages are parked until you create it";
                    writeln!(std::io::stderr(), "warning: queue {endpoint} {warning}").ok();
                }
            }
        }
        Some(TopicsCommand::UpdateSubscription { of, id, with }) => {
            broker.put(&subscription(of, id), &UpdateSubscription { attributes: with.texts() })?;
            say(&format!("subscription {id} changed"));
        }
        Some(TopicsCommand::Unsubscribe { of, id, deletion }) => {
            let name = format!("{}:{id}", of.topic);
            let deleted = (TrashKind::Subscription, args.vhost.as_deref(), name.as_str());
            deletion.run(
                broker,
                deleted,
                "its undelivered messages",
                (&subscription(of, id), None),
            )?;
            say(&format!("subscription {id} deleted"));
        }
        Some(TopicsCommand::Test { of, body, with }) => {
            let typed =
                with.with(|text| serde_json::from_str(text).unwrap_or_else(|_| text.into()));
            let message =
                TestFilterPolicies { body: body.clone(), attributes: typed, ..Default::default() };
            let path = format!("{}/test", topic(of));
            let verdicts = broker.post_for::<Vec<FilterVerdict>>(&path, &message)?;
            let text = table!(verdicts, |verdict| {
                "endpoint" => verdict.subscription.as_ref().map(|one| &one.endpoint),
                "matches" => verdict.matches,
                "reason" => verdict.reason,
                "blocked" => verdict.subscription.as_ref().map(|one| &one.blocked),
            });
            broker.show(&verdicts, &text);
        }
    }
    Ok(())
}

fn describe(TopicDetails { summary, attributes, tags, .. }: &TopicDetails) -> String {
    let mut rows = vec![
        ("arn".to_owned(), cell(&summary.arn)),
        ("fifo".to_owned(), cell(&summary.fifo)),
        ("subscriptions_confirmed".to_owned(), cell(&summary.subscriptions_confirmed)),
        ("subscriptions_pending".to_owned(), cell(&summary.subscriptions_pending)),
    ];
    rows.extend(attributes.clone());
    rows.extend(tags.iter().map(|(key, value)| (format!("tag {key}"), value.clone())));
    table!(rows, |(name, value)| { "name" => name, "value" => value })
}

fn subscriptions(
    broker: &Broker,
    vhost: Option<&str>,
    topic: Option<&str>,
) -> Result<(), ManageError> {
    let path = match (vhost.map(segment), topic.map(segment)) {
        (vhost, Some(topic)) => {
            let vhost = vhost.unwrap_or_else(|| segment("/"));
            format!("/api/topics/{vhost}/{topic}/subscriptions?sort=endpoint")
        }
        (Some(vhost), None) => format!("/api/topic-subscriptions/{vhost}"),
        (None, None) => "/api/topic-subscriptions".to_owned(),
    };
    let columns = [
        "vhost", "topic", "id", "protocol", "endpoint", "state", "waiting", "parked", "dropped",
        "problem",
    ];
    let first = if topic.is_some() { 2 } else { 0 };
    let row = |one: &TopicSubscription| {
        let cells = [
            json!(one.vhost),
            json!(one.topic),
            json!(one.id),
            json!(one.protocol),
            json!(one.endpoint),
            json!(one.state),
            json!(one.waiting),
            json!(one.parked),
            json!(one.dropped),
            json!(one.problem),
        ];
        cells[first..].to_vec()
    };
    let all = broker.get::<Vec<TopicSubscription>>(&path)?;
    broker.show(&all, &render(&columns[first..], &Vec::from_iter(all.iter().map(row))));
    Ok(())
}

/// Fails if `create` would change the archive of an existing topic, which can delete messages.
fn keep_archive(broker: &Broker, path: &str, body: &PutTopic) -> Result<(), ManageError> {
    let Some(given) = body.attributes.get("ArchivePolicy") else { return Ok(()) };
    let parsed = |text: Option<&str>| serde_json::from_str::<serde_json::Value>(text?).ok();
    let (_, topic) = broker.api.answer("GET", &format!("{path}?subscriptions=false"), None)?;
    match parsed(topic["attributes"]["ArchivePolicy"].as_str()) {
        Some(stored) if parsed(given.as_str()).as_ref() != Some(&stored) => {
            Err(exists(path, "topics"))
        }
        _ => Ok(()),
    }
}
