//! The `ReplayPolicy` of a subscription, and how far its replay has got.
//!
//! While a replay runs, new messages wait in the subscription's outbox. The replay ends at the offset
//! that the archive had reached once that outbox was bound, so nothing falls between the two. What is
//! in both is delivered once, because the queue remembers the identity of each delivery.

use std::sync::Arc;

use isthmus_broker::Environment;
use isthmus_model::stream::{Offset, Start};
use isthmus_model::{CommandError, SettingKey, SettingKind, Table};
use serde::Deserialize;

use super::subscription::Subscription;
use super::topic::Topic;
use super::{attributes, invalid, new_id};
use crate::common::error::Error;
use crate::common::shared::Shared;

pub(super) const POLICY: &str = "ReplayPolicy";

/// The field of a subscription's setting with [`Subscription::replay_id`].
pub(super) const ID: &str = "replay_id";

/// The messages that a policy selects, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Period {
    pub(super) start_ms: u64,
    /// It is excluded, so that a replay that starts there repeats nothing.
    pub(super) end_ms: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Policy {
    point_type: String,
    starting_point: String,
    ending_point: Option<String>,
}

impl Period {
    pub(super) fn parse(policy: &str) -> Result<Period, String> {
        let policy: Policy = serde_json::from_str(policy).map_err(|error| error.to_string())?;
        if policy.point_type != "Timestamp" {
            return Err("PointType must be Timestamp".to_owned());
        }
        let time = |name: &str, text: &str| match Start::parse(text) {
            Some(Start::Time(ms @ 0..)) => Ok(ms.unsigned_abs()),
            _ => Err(format!("{name} must be a time such as 2026-01-31T12:00:00.000Z")),
        };
        let start_ms = time("StartingPoint", &policy.starting_point)?;
        let end = policy.ending_point.filter(|text| !text.is_empty());
        let end_ms = end.map(|text| time("EndingPoint", &text)).transpose()?;
        if end_ms.is_some_and(|end_ms| end_ms < start_ms) {
            return Err("EndingPoint must not be before StartingPoint".to_owned());
        }
        Ok(Period { start_ms, end_ms })
    }

    pub(super) fn contains(self, ms: u64) -> bool {
        ms >= self.start_ms && self.end_ms.is_none_or(|end_ms| ms < end_ms)
    }
}

impl Subscription {
    pub(super) fn replay(&self) -> Option<Period> {
        Period::parse(self.get(POLICY)?).ok()
    }

    /// As at AWS, it gets no new messages while its policy has an `EndingPoint`.
    pub(super) fn is_paused(&self) -> bool {
        self.replay().is_some_and(|period| period.end_ms.is_some())
    }

    /// The subscription with a new replay of its policy, if it has one.
    pub(super) fn replaying_anew(mut self, env: &Environment) -> Subscription {
        self.replay_id = self.get(POLICY).map(|_| new_id(env)).unwrap_or_default();
        self
    }

    /// The same for a request, whose policy must lie within the archive.
    pub(super) fn begin_replay(self, env: &Environment, topic: &Topic) -> Result<Self, Error> {
        let Some(Period { start_ms, end_ms }) = self.replay() else {
            return Ok(self.replaying_anew(env));
        };
        let why = match topic.archive_beginning_ms(env.now_s()) {
            None => "the topic must be a FIFO topic with an ArchivePolicy".to_owned(),
            Some(beginning_ms) if start_ms < beginning_ms => format!(
                "StartingPoint must not be before the BeginningArchiveTime, {}",
                isthmus_notify::timestamp(beginning_ms)
            ),
            Some(_) if end_ms.unwrap_or(start_ms) > env.now_ms() => {
                "StartingPoint and EndingPoint must not be in the future".to_owned()
            }
            Some(_) => return Ok(self.replaying_anew(env)),
        };
        Err(invalid(format!("{POLICY}: {why}")))
    }
}

/// The `ReplayStatus`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Status {
    #[default]
    Pending,
    InProgress,
    Completed,
    Failed,
}

impl Status {
    pub(super) fn name(self) -> &'static str {
        match self {
            Status::Pending => "Pending",
            Status::InProgress => "In progress",
            Status::Completed => "Completed",
            Status::Failed => "Failed",
        }
    }

    fn from_name(name: &str) -> Option<Status> {
        let stored = [Status::InProgress, Status::Completed, Status::Failed];
        stored.into_iter().find(|status| status.name() == name)
    }
}

/// What the next leader continues with.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    pub(super) status: Status,
    /// The id of the archive's stream.
    pub(super) archive: u64,
    /// The offset to continue at; `None` before the first message.
    pub(super) next: Option<Offset>,
    /// Later messages are in the outbox.
    pub(super) end: Offset,
}

fn setting(SettingKey { vhost, name, .. }: &SettingKey) -> SettingKey {
    SettingKey::of_vhost(SettingKind::Progress, vhost, &format!("sns/replay/{name}"))
}

fn stored(shared: &Shared, subscription: &SettingKey) -> Option<Arc<Table>> {
    shared.broker.settings().borrow().get(&setting(subscription)).cloned()
}

async fn set(shared: &Shared, of: &SettingKey, value: Option<Table>) -> Result<(), CommandError> {
    shared.broker.operator().await?.set(setting(of), value).await
}

impl Progress {
    /// `None` if the subscription has no policy.
    pub(super) fn of(shared: &Shared, subscription: &Subscription) -> Option<Progress> {
        subscription.get(POLICY)?;
        let table = stored(shared, &subscription.key);
        let progress = table.and_then(|table| Progress::read(&table, &subscription.replay_id));
        Some(progress.unwrap_or_default())
    }

    /// `None` if it is that of another replay.
    fn read(table: &Table, id: &str) -> Option<Progress> {
        let text = |name| table.get(name)?.as_str();
        let number = |name| text(name)?.parse::<u64>().ok();
        text(ID).filter(|stored| *stored == id)?;
        Some(Progress {
            status: Status::from_name(text("status")?)?,
            archive: number("archive")?,
            next: number("next"),
            end: number("end")?,
        })
    }

    pub(super) async fn store(
        self,
        shared: &Shared,
        of: &Subscription,
    ) -> Result<(), CommandError> {
        let next = self.next.map(|next| next.to_string()).unwrap_or_default();
        let texts = [
            (ID, &*of.replay_id),
            ("status", self.status.name()),
            ("archive", &self.archive.to_string()),
            ("next", &next),
            ("end", &self.end.to_string()),
        ];
        set(shared, &of.key, Some(attributes::to_table(&texts, &[]))).await
    }
}

/// Whether a replay is unfinished, so that the outbox must wait.
pub(super) fn is_running(shared: &Shared, subscription: &Subscription) -> bool {
    let status = Progress::of(shared, subscription).map(|progress| progress.status);
    subscription.ended_s.is_none() && matches!(status, Some(Status::Pending | Status::InProgress))
}

/// Deletes the progress of a subscription, if it has any.
pub(super) async fn forget(shared: &Shared, subscription: &SettingKey) -> Result<(), CommandError> {
    if stored(shared, subscription).is_none() {
        return Ok(());
    }
    set(shared, subscription, None).await
}
