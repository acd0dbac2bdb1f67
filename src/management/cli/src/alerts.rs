//! `isthmus alert-topic`

use clap::{Args, Subcommand};
use isthmus_api::alerts::{AlertTopic, AlertTopicStatus};
use isthmus_api::common::Object;
use isthmus_api::health::FindingSeverity;
use isthmus_api::sns::TopicSummary;

use crate::api_client::segment;
use crate::table::cell;
use crate::{Broker, ManageError, Target, complain, say};

const PATH: &str = "/api/alert-topic";

#[derive(Debug, Args)]
pub struct AlertTopicArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<AlertTopicCommand>,
}

#[derive(Debug, Subcommand)]
enum AlertTopicCommand {
    /// Show the topic, and whether publishing fails; this is the default
    Show,
    /// Publish findings to an existing topic when they begin and end
    Enable {
        /// The topic's name
        topic: String,
        /// The topic's virtual host
        #[arg(long, value_name = "NAME", default_value = "/")]
        vhost: String,
        /// The lowest severity that is published
        #[arg(long, value_name = "SEVERITY", default_value = "warning", value_parser = ["warning", "urgent"])]
        severity: String,
    },
    /// Stop publishing findings
    Disable,
    /// Publish a test alert
    Test,
}

fn describe(AlertTopic { vhost, topic, severity }: &AlertTopic) -> String {
    format!(
        "findings of severity {} or higher are published to topic {} in {}",
        severity.name(),
        cell(topic),
        cell(vhost)
    )
}

fn warn_if_unheard(broker: &Broker, AlertTopic { vhost, topic, .. }: &AlertTopic) {
    let path = format!("/api/topics/{}/{}", segment(vhost), segment(topic));
    if broker.get::<TopicSummary>(&path).is_ok_and(|it| it.subscriptions_confirmed == 0) {
        complain(&"warning: the topic has no confirmed subscription");
    }
}

pub(super) fn run(broker: &Broker, args: &AlertTopicArgs) -> Result<(), ManageError> {
    match args.command.as_ref().unwrap_or(&AlertTopicCommand::Show) {
        AlertTopicCommand::Show => {
            let status = broker.get::<AlertTopicStatus>(PATH)?;
            let mut text =
                status.target.as_ref().map_or_else(|| "alerts are disabled".to_owned(), describe);
            text.extend(
                status
                    .error
                    .as_ref()
                    .map(|error| format!("\npublishing is failing: {}", cell(error))),
            );
            broker.show(&status, &text);
        }
        AlertTopicCommand::Enable { topic, vhost, severity } => {
            let severity = if severity == "urgent" {
                FindingSeverity::Urgent
            } else {
                FindingSeverity::Warning
            };
            let target = AlertTopic { vhost: vhost.clone(), topic: topic.clone(), severity };
            broker.put(PATH, &target)?;
            say(&describe(&target));
            warn_if_unheard(broker, &target);
        }
        AlertTopicCommand::Disable => {
            broker.delete(PATH)?;
            say("alerts are disabled");
        }
        AlertTopicCommand::Test => {
            broker.post(&format!("{PATH}/test"), &Object::new())?;
            say("test alert published; check that its subscribers have received it");
        }
    }
    Ok(())
}
