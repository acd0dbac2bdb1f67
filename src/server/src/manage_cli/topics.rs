//! The topics and subscriptions of SNS.

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::table::cell;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

#[derive(Debug, Args)]
pub(crate) struct TopicsArgs {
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
pub(crate) struct Attributes {
    /// An attribute by its name in SNS; can be given several times
    #[arg(long = "attribute", short = 'a', value_name = "NAME=VALUE", value_parser = pair)]
    attributes: Vec<(String, String)>,
}

impl Attributes {
    fn with(&self, value: fn(&str) -> Value) -> Map<String, Value> {
        self.attributes.iter().map(|(name, text)| (name.clone(), value(text))).collect()
    }

    pub(super) fn texts(&self) -> Map<String, Value> {
        self.with(|text| text.into())
    }
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

#[derive(Debug, Subcommand)]
enum TopicsCommand {
    /// Create a topic, or set its attributes. A name that ends with .fifo makes a FIFO topic
    Declare {
        #[command(flatten)]
        of: Topic,
        /// The region in its ARN; us-east-1 if not given
        #[arg(long)]
        region: Option<String>,
        #[command(flatten)]
        with: Attributes,
    },
    /// Delete a topic with its subscriptions
    Delete(Topic),
    /// List the subscriptions of a topic, and how their deliveries go
    Subscriptions(Topic),
    /// Subscribe an endpoint, and print the id of the subscription
    Subscribe {
        #[command(flatten)]
        of: Topic,
        /// sqs, http, https, email, email-json, lambda, sms or application
        protocol: String,
        /// A queue's name or ARN, a URL, an e-mail address, a phone number, or the ARN of a function
        /// or a platform endpoint
        endpoint: String,
        #[command(flatten)]
        with: Attributes,
    },
    /// Set attributes of a subscription; an empty value removes one
    Change {
        #[command(flatten)]
        of: Topic,
        /// The subscription's id
        id: String,
        #[command(flatten)]
        with: Attributes,
    },
    /// End a subscription
    Unsubscribe {
        #[command(flatten)]
        of: Topic,
        /// The subscription's id
        id: String,
    },
    /// Show whose filter policies a message would pass. Nothing is published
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

const TOPIC_COLUMNS: [(&str, &str); 6] = [
    ("vhost", "vhost"),
    ("name", "name"),
    ("subscriptions", "subscriptions_confirmed"),
    ("pending", "subscriptions_pending"),
    ("failing", "subscriptions_failing"),
    ("arn", "arn"),
];

pub(super) fn topics(broker: &Broker, args: &TopicsArgs) -> Result<(), ManageError> {
    let in_vhost = format!("/api/topics/{}", segment(args.vhost.as_deref().unwrap_or("/")));
    let topic = |of: &Topic| format!("{in_vhost}/{}", segment(&of.topic));
    let subscription = |of, id: &str| format!("{}/subscriptions/{}", topic(of), segment(id));
    match &args.command {
        None => {
            let path = if args.vhost.is_some() { &in_vhost } else { "/api/topics" };
            broker.show(&broker.get(path)?, &TOPIC_COLUMNS);
        }
        Some(TopicsCommand::Declare { of, region, with }) => {
            broker.put(&topic(of), &json!({ "region": region, "attributes": with.texts() }))?;
            say(&format!("topic {} is declared", of.topic));
        }
        Some(TopicsCommand::Delete(of)) => {
            broker.delete(&topic(of))?;
            say(&format!("topic {} is deleted", of.topic));
        }
        Some(TopicsCommand::Subscriptions(of)) => {
            let columns = ["id", "protocol", "endpoint", "state", "waiting", "dropped", "problem"];
            broker
                .show(&broker.get(&topic(of))?["subscriptions"], &columns.map(|name| (name, name)));
        }
        Some(TopicsCommand::Subscribe { of, protocol, endpoint, with }) => {
            let body =
                json!({ "protocol": protocol, "endpoint": endpoint, "attributes": with.texts() });
            let made = broker.post(&format!("{}/subscriptions", topic(of)), &body)?;
            say(&if broker.json { format!("{made:#}") } else { cell(&made["id"]) });
        }
        Some(TopicsCommand::Change { of, id, with }) => {
            broker.put(&subscription(of, id), &json!({ "attributes": with.texts() }))?;
            say(&format!("subscription {id} is changed"));
        }
        Some(TopicsCommand::Unsubscribe { of, id }) => {
            broker.delete(&subscription(of, id))?;
            say(&format!("subscription {id} has ended"));
        }
        Some(TopicsCommand::Test { of, body, with }) => {
            let typed =
                with.with(|text| serde_json::from_str(text).unwrap_or_else(|_| text.into()));
            let message = json!({ "body": body, "attributes": typed });
            let verdicts = broker.post(&format!("{}/test", topic(of)), &message)?;
            broker.show(&verdicts, &["endpoint", "matches", "reason"].map(|name| (name, name)));
        }
    }
    Ok(())
}
