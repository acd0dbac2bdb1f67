//! An alert, and its SNS message.

use isthmus_api::alerts::AlertTopic;
use isthmus_api::health::{FindingSeverity, FindingSubject};
use isthmus_api::sns::PublishToTopic;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::api::findings::finding::{About, Finding};
use crate::api::findings::list::subject;

/// SNS's limit.
const SUBJECT_CHARS_MAX: usize = 99;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum AlertState {
    Firing,
    Resolved,
    Test,
}

/// Its fields are those of the message. It omits a finding's detail, which can hold a secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Alert {
    pub(super) state: AlertState,
    pub(super) kind: String,
    pub(super) severity: FindingSeverity,
    pub(super) title: String,
    pub(super) reason: String,
    pub(super) advice: String,
    pub(super) about: FindingSubject,
    pub(super) since: u64,
}

impl Alert {
    pub(super) fn new(finding: &Finding, since: u64) -> Alert {
        Alert {
            state: AlertState::Firing,
            kind: finding.kind.name().to_owned(),
            severity: finding.severity,
            title: finding.title.clone(),
            reason: finding.reason.clone(),
            advice: finding.advice.to_owned(),
            about: subject(&finding.about),
            since,
        }
    }

    /// Stands for `finding` and the others of its kind that get no alert of their own.
    pub(super) fn overflow(finding: &Finding, since: u64) -> Alert {
        let alert = Alert::new(finding, since);
        Alert {
            title: format!("There are more findings of kind {}", alert.kind),
            reason: format!("They get no alerts of their own. One is: {}.", alert.title),
            advice: "See `isthmus findings list`.".to_owned(),
            about: subject(&About::Broker),
            ..alert
        }
    }

    /// JSON for programs, and text for people.
    pub(super) fn message(&self, target: &AlertTopic, cluster: &str) -> PublishToTopic {
        let (headline, text) = match self.state {
            AlertState::Resolved => {
                (format!("RESOLVED: {}", self.title), "The finding has ended.".to_owned())
            }
            AlertState::Firing | AlertState::Test => (
                format!("{}: {}", self.severity.name().to_uppercase(), self.title),
                format!("{}\n{}", self.reason, self.advice),
            ),
        };
        let vhost = self
            .about
            .vhost
            .as_ref()
            .map(|vhost| format!("\nVirtual host: {vhost}"))
            .unwrap_or_default();
        let email = format!("{headline}\n\n{text}\n\nCluster: {cluster}{vhost}");
        let printable = headline.chars().filter(|char| !char.is_control());
        let mut fields = json!(self);
        fields["cluster"] = cluster.into();
        let (message, is_fifo) = (fields.to_string(), target.topic.ends_with(".fifo"));
        let digest = || Sha256::digest(&message).iter().map(|byte| format!("{byte:02x}")).collect();
        PublishToTopic {
            subject: Some(printable.take(SUBJECT_CHARS_MAX).collect()),
            group_id: is_fifo.then(|| "alerts".to_owned()),
            deduplication_id: is_fifo.then(digest),
            attributes: ["state", "severity", "kind"]
                .iter()
                .map(|name| ((*name).to_owned(), fields[name].clone()))
                .collect(),
            protocol_messages: [
                ("email".to_owned(), email),
                ("sms".to_owned(), format!("{cluster} {headline}")),
            ]
            .into(),
            message,
        }
    }
}
