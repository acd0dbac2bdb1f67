//! What is reported to the record of losses. `docs/guides/losses.md` lists every reason.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::{Author, DiscardReason};

/// The bytes of a subject's name and of a detail that are kept. Clients and peers choose both.
const TEXT_BYTES_MAX: usize = 512;

fn shortened(text: &str) -> Arc<str> {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into()
}

/// Declares an enum whose variants have labels. The labels are stored, so they never change.
macro_rules! labelled {
    (
        $(#[$doc:meta])* $name:ident { $($(#[$of_variant:meta])* $variant:ident = $label:literal,)* }
        $($(#[$of_other:meta])* $other:ident($inner:ty))?
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$of_variant])* $variant,)*
            $($(#[$of_other])* $other($inner),)?
        }

        impl $name {
            /// Every value.
            pub fn all() -> impl Iterator<Item = $name> {
                [$($name::$variant,)*].into_iter()$(.chain(<$inner>::all().map($name::$other)))?
            }

            /// Its value in the API, in metrics and in the log.
            pub fn label(self) -> &'static str {
                match self {
                    $($name::$variant => $label,)*
                    $($name::$other(inner) => <$inner>::label(inner),)?
                }
            }

            /// The inverse of [`Self::label`].
            pub fn from_label(label: &str) -> Option<$name> {
                $name::all().find(|one| one.label() == label)
            }
        }
    };
}

labelled! {
    /// Why messages were lost.
    LossReason {
        /// A federation link stopped waiting for a full queue, and nothing took the copy.
        LinkQueueFull = "link_queue_full",
        /// It was only in memory, and the disks had no space for it when the leader stopped.
        DiskFull = "disk_full",
        /// Retention removed it before a query, bridge or delivery stream had read it.
        Overtaken = "overtaken",
        /// A bridge has skipped a part of its source whose size it cannot know.
        SourceGap = "source_gap",
        /// It came back to a bridge that had forwarded it. It is parked, so this only feeds a finding.
        BridgeLoop = "bridge_loop",
        /// SNS dropped it under a release that did not park messages.
        SnsUndeliverable = "sns_undeliverable",
        /// SNS has discarded it on request, or because its subscription was deleted.
        SnsDiscarded = "sns_discarded",
        /// It was deleted without `permanent=true`, and the trash could not keep it.
        NotInTrash = "not_in_trash",
        /// The broker had put it into the trash, and needed the disk space.
        TrashEvicted = "trash_evicted",
        /// A database has lost it, and the source no longer has it.
        DatabaseRollback = "database_rollback",
        /// A database has lost it after a redrive.
        RedriveRollback = "redrive_rollback",
        /// A database has lost a replay.
        ReplayRollback = "replay_rollback",
        /// A database no longer has the positions of a delivery stream.
        PositionsMissing = "positions_missing",
        /// A delivery stream was pointed at a database with older positions.
        PositionsOutdated = "positions_outdated",
        /// The table of a delivery stream was replaced, and its positions were not.
        TableReplaced = "table_replaced",
    }
    /// The dispatcher has discarded it.
    Discarded(DiscardReason)
}

impl LossReason {
    /// Who has asked for it. There is no wildcard, so that each new reason must be classified.
    pub fn author(self) -> Author {
        match self {
            LossReason::Discarded(reason) => reason.author(),
            LossReason::BridgeLoop | LossReason::SnsDiscarded => Author::User,
            LossReason::LinkQueueFull
            | LossReason::DiskFull
            | LossReason::Overtaken
            | LossReason::SourceGap
            | LossReason::SnsUndeliverable
            | LossReason::NotInTrash
            | LossReason::TrashEvicted
            | LossReason::DatabaseRollback
            | LossReason::RedriveRollback
            | LossReason::ReplayRollback
            | LossReason::PositionsMissing
            | LossReason::PositionsOutdated
            | LossReason::TableReplaced => Author::Nobody,
        }
    }

    /// Whether it is only counted, and needs no acknowledgement.
    pub fn is_requested(self) -> bool {
        self.author() != Author::Nobody
    }

    /// Whether its count is of messages. Otherwise it is of incidents, whose extent is unknown.
    pub fn counts_messages(self) -> bool {
        match self {
            LossReason::Discarded(_)
            | LossReason::LinkQueueFull
            | LossReason::DiskFull
            | LossReason::Overtaken
            | LossReason::BridgeLoop
            | LossReason::SnsUndeliverable
            | LossReason::SnsDiscarded
            | LossReason::NotInTrash
            | LossReason::TrashEvicted
            | LossReason::DatabaseRollback
            | LossReason::RedriveRollback => true,
            LossReason::SourceGap
            | LossReason::ReplayRollback
            | LossReason::PositionsMissing
            | LossReason::PositionsOutdated
            | LossReason::TableReplaced => false,
        }
    }
}

labelled! {
    /// What kind of object has lost messages.
    SubjectKind {
        /// A queue.
        Queue = "queue",
        /// An exchange, for its retained messages.
        Exchange = "exchange",
        /// A virtual host, for its retained messages.
        Vhost = "vhost",
        /// An MQTT client, by its ID.
        MqttClient = "mqtt_client",
        /// An SNS subscription, as `TOPIC:ID`.
        Subscription = "subscription",
        /// A bridge.
        Bridge = "bridge",
        /// A SQL query.
        Query = "query",
        /// A Firehose delivery stream.
        DeliveryStream = "delivery_stream",
        /// All objects for whose names the record had no room.
        Others = "others",
    }
}

/// An object that has lost messages. It may have been deleted since.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// Its virtual host. Empty for the [`SubjectKind::Others`] of several.
    pub vhost: Arc<str>,
    /// Its kind.
    pub kind: SubjectKind,
    /// Its name.
    pub name: Arc<str>,
}

impl Subject {
    /// The object `name` in `vhost`.
    pub fn new(kind: SubjectKind, vhost: &str, name: &str) -> Subject {
        Subject { vhost: vhost.into(), kind, name: shortened(name) }
    }

    /// The unnamed objects of `vhost`.
    pub fn others(vhost: &str) -> Subject {
        Subject::new(SubjectKind::Others, vhost, "")
    }
}

/// A report of lost messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// What has lost them.
    pub subject: Subject,
    /// Why.
    pub reason: LossReason,
    /// How many; see [`LossReason::counts_messages`].
    pub count: u64,
    /// When the oldest of them arrived, in Unix milliseconds, if a replay can bring them back.
    pub replay_from_ms: Option<u64>,
    /// An error text. Only administrators see it, because it may name an endpoint.
    pub detail: Option<Arc<str>>,
}

impl Loss {
    /// A report without details.
    pub fn new(subject: Subject, reason: LossReason, count: u64) -> Loss {
        Loss { subject, reason, count, replay_from_ms: None, detail: None }
    }

    /// The same with an error text.
    #[must_use]
    pub fn with_detail(self, detail: &str) -> Loss {
        Loss { detail: Some(shortened(detail)), ..self }
    }
}

/// Names a row of the record as somebody has seen it, so that acknowledging it leaves later losses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LossId {
    /// The number of the row. It is never reused.
    pub row: u64,
    /// The row's total at that time.
    pub total: u64,
}

impl fmt::Display for LossId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.row, self.total)
    }
}

impl FromStr for LossId {
    type Err = String;

    fn from_str(text: &str) -> Result<LossId, String> {
        let parts = text.split_once('-');
        let id = parts.and_then(|(row, total)| Some((row.parse().ok()?, total.parse().ok()?)));
        id.map(|(row, total)| LossId { row, total }).ok_or_else(|| {
            format!("'{text}' is not the ID of a loss, such as 3-120; see `isthmus losses list`")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_has_a_label_of_its_own() {
        for reason in LossReason::all() {
            assert_eq!(LossReason::from_label(reason.label()), Some(reason));
        }
    }
}
