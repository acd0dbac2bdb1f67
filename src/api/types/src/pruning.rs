//! Imports that also delete what their document omits (ADR 74).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Object;

/// The query parameters of an import and of its preview.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct ImportParameters {
    /// Delete what the document omits.
    pub prune: bool,
    /// The document covers every virtual host, not only those that it names.
    pub all_vhosts: bool,
    /// The [`Pruning::id`] that was reviewed.
    pub preview_id: Option<String>,
    /// Delete messages without the trash.
    pub permanent: bool,
}

impl ImportParameters {
    /// Those that are set, as in a query string.
    pub fn parameters(&self) -> impl Iterator<Item = String> {
        let flags =
            [("prune", self.prune), ("all-vhosts", self.all_vhosts), ("permanent", self.permanent)];
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set);
        let id = self.preview_id.iter().map(|id| format!("preview-id={id}"));
        flags.map(|(name, _)| format!("{name}=true")).chain(id)
    }
}

/// What an import with `prune=true` would delete.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Pruning {
    /// Stands for exactly these deletions. The import needs it as `preview-id`.
    pub id: String,
    pub deleted: Vec<PrunedObject>,
    /// Why the import would be refused as a whole; empty if it would not.
    pub obstacles: Vec<String>,
    /// The messages in the trash of queues that the import would create again.
    pub in_trash: Vec<TrashedMessages>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PrunedObject {
    /// The section of the document, such as `queues`.
    pub section: String,
    /// The fields that identify the object.
    pub object: Object,
    /// The messages that it holds now.
    pub messages: u64,
}

/// An object that only the broker has, and that is never pruned.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeptObject {
    /// The section of the document, such as `queues`.
    pub section: String,
    /// The fields that identify the object.
    pub object: Object,
    /// Why, for people.
    pub reason: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrashedMessages {
    /// The ID of the item of the trash.
    pub item: u64,
    pub vhost: String,
    pub queue: String,
    pub messages: u64,
}
