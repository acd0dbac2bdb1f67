//! Encryption at rest: the keys and files of each node, and what AWS clients have asked for.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use isthmus_api::encryption::{EncryptionState, EncryptionSummary};

use crate::api::findings::finding::{About, Finding, Kind, Severity};
use crate::api::findings::words::{bytes, quoted};
use crate::api::{Api, ApiError};
use crate::resources::cluster::nodes::Member;

/// Nodes differ while encryption is enabled node by node. A warning would stop a rolling restart
/// that waits for `isthmus status --check`.
const ROLLOUT: Duration = Duration::from_secs(3_600);

/// Finds the objects for which an AWS client has explicitly asked for encryption.
pub trait EncryptionRequests: Send + Sync + 'static {
    /// All of them; `None` if this node does not lead.
    fn list(&self) -> BoxFuture<'_, Option<Vec<EncryptionRequest>>>;
}

/// An object whose attributes ask for encryption.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncryptionRequest {
    /// What it is.
    pub kind: RequestedFor,
    /// Its virtual host.
    pub vhost: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
}

/// The kinds of objects that have encryption attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestedFor {
    /// An SQS queue.
    Queue,
    /// An SNS topic.
    Topic,
    /// A Kinesis data stream.
    DataStream,
    /// A Firehose delivery stream.
    DeliveryStream,
}

impl Api {
    /// Says who knows the encryption attributes. Only the first call has an effect.
    pub fn set_encryption_requests(&self, requests: Arc<dyn EncryptionRequests>) {
        self.encryption_requests.set(requests).ok();
    }
}

#[derive(Debug, Default)]
pub(crate) struct Checks {
    mixed_since: Option<Instant>,
}

impl Checks {
    pub(crate) async fn check(
        &mut self,
        api: &Api,
        members: &[Member],
        now: Instant,
    ) -> Result<Vec<Finding>, ApiError> {
        let (own_name, own) = (api.node_name(), api.encryption_summary().await);
        let others = members.iter().map(|member| (member.name.as_str(), &member.encryption));
        let all = others.chain([(own_name.as_str(), &own)]);
        let mut nodes: Vec<_> =
            all.filter_map(|(name, node)| Some((name, node.as_ref()?))).collect();
        nodes.sort_unstable_by_key(|(name, _)| *name);
        let mut found: Vec<_> = nodes.iter().flat_map(|(name, node)| of_node(name, node)).collect();
        found.extend(self.mixed(&nodes, now));
        if let Some(requests) = api.encryption_requests.get()
            && !api.broker()?.all_nodes_encrypt()
        {
            found.extend(requests.list().await.ok_or(ApiError::Unavailable)?.iter().map(requested));
        }
        Ok(found)
    }

    fn mixed(&mut self, nodes: &[(&str, &EncryptionSummary)], now: Instant) -> Option<Finding> {
        let plain = nodes.iter().filter(|(_, node)| !node.state.is_enabled());
        let plain: Vec<&str> = plain.map(|(name, _)| *name).collect();
        let is_mixed = !plain.is_empty() && plain.len() < nodes.len();
        self.mixed_since = is_mixed.then(|| self.mixed_since.unwrap_or(now));
        let is_recent = now.duration_since(self.mixed_since?) < ROLLOUT;
        let finding = Finding::new(
            Kind::EncryptionMixed,
            About::Node(None),
            "Only some nodes are encrypted",
            format!("Every node stores all data, and it is not encrypted on {}.", plain.join(", ")),
            "Configure a master key in [encryption] on these nodes, and restart them one by one.",
        );
        Some(finding.graded(Severity::Note, is_recent))
    }
}

fn of_node(name: &str, node: &EncryptionSummary) -> impl Iterator<Item = Finding> {
    let finding = |kind, title: String, reason: String, advice| {
        Finding::new(kind, About::Node(Some(name.to_owned())), title, reason, advice)
    };
    let problems = &node.key_problems;
    let missing = problems.missing_master_key.as_ref().map(|reason| {
        finding(
            Kind::MasterKeyMissing,
            format!("The master key of node {name} is missing or unusable"),
            format!("The node keeps running, but its next start will fail: {}", quoted(reason)),
            "Restore the key, or the node's access to it. If the key is lost, put a new one in its \
             place and rotate the master key before the node stops.",
        )
    });
    let unavailable = problems.key_service_error.as_ref().map(|reason| {
        finding(
            Kind::KeyServiceUnavailable,
            format!("The key service of node {name} is unavailable"),
            format!(
                "Clients are served, but backups fail and a start would wait: {}",
                quoted(reason)
            ),
            "Check the key service and the node's credentials. Do not restart the node until then.",
        )
    });
    // Its advice would be to keep a key that is already gone.
    let unused = problems.unused_master_key.as_ref().filter(|_| missing.is_none()).map(|key| {
        finding(
            Kind::MasterKeyUnused,
            format!("Node {name} does not use its new master key yet"),
            format!("Its data keys are not encrypted with {}", quoted(key)),
            "Rotate the master key in the console or with the CLI. Keep the previous key until then.",
        )
    });
    let rotation = problems.rotation_error.as_ref().map(|error| {
        finding(
            Kind::KeyRotationFailing,
            format!("The scheduled key rotation is failing on node {name}"),
            format!("The current data key stays in use: {}", quoted(error)),
            "Check the key service and the node's permissions. The rotation is retried.",
        )
    });
    let action = match node.state {
        EncryptionState::Plain | EncryptionState::Encrypted | EncryptionState::Unreachable => None,
        EncryptionState::Encrypting => Some("encrypting"),
        EncryptionState::ReEncrypting => Some("re-encrypting"),
        EncryptionState::Decrypting => Some("decrypting"),
    };
    let conversion = action.map(|action| match &node.error {
        Some(error) => finding(
            Kind::EncryptionFailing,
            format!("Node {name} has an error while {action} its data"),
            format!("It has {} left: {}", bytes(node.remaining_bytes), quoted(error)),
            "Fix the cause, for example by freeing disk space. The node retries automatically.",
        ),
        None => finding(
            Kind::EncryptionInProgress,
            format!("Node {name} is {action} its data"),
            format!(
                "It is {}% done, with {} left.",
                node.percent_done,
                bytes(node.remaining_bytes)
            ),
            "No action is needed. Clients are served meanwhile.",
        ),
    });
    [missing, unavailable, unused, rotation, conversion].into_iter().flatten()
}

fn requested(EncryptionRequest { kind, vhost, name }: &EncryptionRequest) -> Finding {
    let object = (Arc::clone(vhost), Arc::clone(name));
    let (noun, about) = match kind {
        RequestedFor::Queue => ("Queue", About::Queue(object)),
        RequestedFor::Topic => ("Topic", About::Topic(object)),
        RequestedFor::DataStream => ("Data stream", About::DataStream(object)),
        RequestedFor::DeliveryStream => ("Delivery stream", About::DeliveryStream(object)),
    };
    Finding::new(
        Kind::EncryptionRequested,
        about,
        format!("{noun} {name} is not encrypted"),
        "It requests server-side encryption, but this broker, or one of its nodes, has no master key.",
        "Configure a master key in [encryption] on every node, or remove the encryption setting.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(state: EncryptionState) -> EncryptionSummary {
        EncryptionSummary { state, ..EncryptionSummary::default() }
    }

    #[test]
    fn a_conversion_is_a_note_unless_it_fails() {
        let kinds =
            |node: &EncryptionSummary| of_node("a", node).map(|one| one.kind).collect::<Vec<_>>();
        assert_eq!(kinds(&node(EncryptionState::Plain)), []);
        assert_eq!(kinds(&node(EncryptionState::Encrypted)), []);
        assert_eq!(kinds(&node(EncryptionState::Decrypting)), [Kind::EncryptionInProgress]);
        let failing = EncryptionSummary {
            error: Some("disk full".into()),
            ..node(EncryptionState::Encrypting)
        };
        assert_eq!(kinds(&failing), [Kind::EncryptionFailing]);
    }

    #[test]
    fn nodes_that_still_differ_after_a_rollout_are_a_warning() {
        let (plain, encrypted) = (node(EncryptionState::Plain), node(EncryptionState::Encrypted));
        let (start, mut checks) = (Instant::now(), Checks::default());
        let mut severity = |other: &EncryptionSummary, at| {
            checks.mixed(&[("a", &encrypted), ("b", other)], at).map(|one| one.severity)
        };
        assert_eq!(severity(&plain, start), Some(Severity::Note));
        assert_eq!(severity(&plain, start + ROLLOUT), Some(Severity::Warning));
        assert_eq!(severity(&encrypted, start + ROLLOUT), None);
        assert_eq!(severity(&plain, start + ROLLOUT), Some(Severity::Note));
    }
}
