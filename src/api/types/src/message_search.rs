//! Searching all queues of a virtual host for a message.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::messages::BrowsedMessage;

/// One step of a search, which takes about two seconds at most.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MessageSearchPage {
    pub matches: Vec<FoundMessage>,
    /// The number of messages that this step has examined.
    pub looked_at: u64,
    /// The queues that all steps so far have completed.
    pub queues_done: usize,
    pub queues_total: usize,
    /// The queues with messages that this step has skipped: streams, and those that the user may not read.
    pub queues_skipped: usize,
    /// The parameter `after` of the next step; null at the end.
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FoundMessage {
    pub queue: String,
    pub state: MessageState,
    /// For an unacknowledged message, unless a polling client has leased it.
    pub holder: Option<MessageHolder>,
    /// When a delay or a lease ends, in milliseconds since 1970.
    pub visible_at: Option<u64>,
    pub message: BrowsedMessage,
}

/// A dead letter is a message with `deaths`, in any of these states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MessageState {
    Ready,
    Unacknowledged,
    Delayed,
    // It has left its queue during the search.
    Gone,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MessageHolder {
    /// Null for a service of the broker, such as a bridge.
    pub connection: Option<String>,
    pub consumer_tag: Option<String>,
    /// When it was delivered, in milliseconds since 1970.
    pub since: u64,
}
