//! Why the broker has limited a client.

/// A problem of one client, which findings and the log name it for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientProblem {
    /// It reads too slowly, and messages for it were dropped.
    SlowSubscriber,
    /// Its messages were not retained for lack of space.
    RetainedLimit,
    /// Its user has too many persistent sessions for another one.
    SessionLimit,
    /// Its client ID belongs to a session of another user.
    SessionConflict,
    /// It has too many subscriptions for another one.
    SubscriptionLimit,
    /// It has skipped an acknowledgement.
    MissingAck,
    /// It publishes to a topic without permission.
    Forbidden,
    /// It publishes payloads above the limit.
    TooLarge,
    /// It is disconnected for packets above the limit.
    PacketTooLarge,
    /// It has a suspended or refused subscription, for lack of permission.
    Suspended,
}
