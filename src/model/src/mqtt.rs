//! The MQTT topics, client IDs and notes that belong to the broker.

use crate::{Annotations, Value, presence};

/// The first byte of the key of a session's note that holds a QoS 2 message of a shared
/// subscription. The two bytes of its packet identifier follow.
pub const CLAIM_NOTE: u8 = b'c';

/// The first byte of the key of a session's note that marks a subscription whose binding a release
/// before 0.6 has removed, for lack of permission. Its filter follows.
pub const SUSPENDED_NOTE: u8 = b'v';

const ASSIGNED_ID_PREFIX: &str = "isthmus-";

/// The annotation with the identifier of the subscription that a retained message was recalled for.
pub const RECALLED_FOR: &str = "x-mqtt-subscription-id";

/// The identifier of the subscription that a retained message was recalled for, if it has one.
pub fn recalled_for(annotations: &Annotations) -> Option<u32> {
    u32::try_from(annotations.headers.get(RECALLED_FOR)?.as_i64()?).ok()
}

/// Sets what [`recalled_for`] returns.
pub fn set_recalled_for(annotations: &mut Annotations, subscription_id: Option<u32>) {
    let headers = &mut annotations.headers.0;
    headers.retain(|(name, _)| name != RECALLED_FOR);
    headers.extend(subscription_id.map(|id| (RECALLED_FOR.to_owned(), Value::Int(id.into()))));
}

/// The client ID of a client that sends none.
pub fn assigned_client_id(random: u128) -> String {
    format!("{ASSIGNED_ID_PREFIX}{random:032x}")
}

/// Whether `id` has the form of an [`assigned_client_id`].
pub fn is_assigned_client_id(id: &str) -> bool {
    id.strip_prefix(ASSIGNED_ID_PREFIX)
        .is_some_and(|rest| rest.len() == 32 && rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// The topic of a routing key, for operators.
pub fn topic_of(routing_key: &str) -> String {
    let swap = |c| match c {
        '.' => '/',
        '/' => '.',
        '*' => '+',
        '+' => '*',
        _ => c,
    };
    routing_key.chars().map(swap).collect()
}

/// What a reserved first level is for. Other topics that begin with `$` are ordinary ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reserved {
    /// `$SYS`, and the prefixes of shared subscriptions and replays.
    System,
    /// [`presence::ROOT`]
    Presence,
}

impl Reserved {
    /// Classifies a topic name or filter.
    #[inline]
    pub fn of_topic(topic: &str) -> Option<Reserved> {
        Reserved::of(topic, '/')
    }

    /// Classifies a routing key.
    #[inline]
    pub fn of_key(key: &str) -> Option<Reserved> {
        Reserved::of(key, '.')
    }

    #[inline]
    fn of(text: &str, separator: char) -> Option<Reserved> {
        if !text.starts_with('$') {
            return None;
        }
        match text.split(separator).next()? {
            "$SYS" | "$share" | "$replay" => Some(Reserved::System),
            presence::ROOT => Some(Reserved::Presence),
            _ => None,
        }
    }
}
