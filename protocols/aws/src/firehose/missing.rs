//! Records that a destination lacks, or may lack. They stay in the record of losses until a replay has
//! delivered them or an operator acknowledges them.

use isthmus_api::firehose::DatabaseStatus;
use isthmus_broker::Settings;
use isthmus_broker::losses::Row;
use isthmus_model::SettingKey;
use isthmus_model::loss::{LossId, LossReason, Subject, SubjectKind};

use super::changes::Change;
use super::definition::to_table;
use super::delivery::Progress;
use super::error_records;
use crate::common::call::Call;
use crate::common::error::Error;
use crate::common::shared::Shared;

/// The losses whose extent only the operator knows, so that any replay covers them.
pub(super) const UNKNOWN: [LossReason; 3] =
    [LossReason::PositionsMissing, LossReason::PositionsOutdated, LossReason::TableReplaced];

pub(super) fn subject(stream: &SettingKey) -> Subject {
    Subject::new(SubjectKind::DeliveryStream, &stream.vhost, &stream.name)
}

/// The unacknowledged losses of a delivery stream.
pub(super) struct Missing {
    settings: Settings,
    subject: Subject,
}

impl Missing {
    pub(super) fn of(shared: &Shared, stream: &SettingKey) -> Missing {
        Missing { settings: shared.broker.settings().borrow().clone(), subject: subject(stream) }
    }

    fn row(&self, reason: LossReason) -> Option<Row> {
        Row::of(&self.settings, &self.subject, reason)
    }

    pub(super) fn count(&self, reason: LossReason) -> u64 {
        self.row(reason).map_or(0, |row| row.loss.count)
    }

    /// The part of the status that is about them.
    pub(super) fn database_status(&self) -> DatabaseStatus {
        let replay_from = |reason| self.row(reason)?.loss.replay_from_ms;
        let found_at = |reason| self.row(reason).map(|row| row.last_ms);
        DatabaseStatus {
            missing_records: self.count(LossReason::DatabaseRollback)
                + self.count(LossReason::RedriveRollback),
            lost_replay_from: replay_from(LossReason::ReplayRollback),
            lost_redrive_from: replay_from(LossReason::RedriveRollback),
            positions_missing_at: found_at(LossReason::PositionsMissing),
            positions_outdated_at: found_at(LossReason::PositionsOutdated),
            table_replaced_at: found_at(LossReason::TableReplaced),
            ..DatabaseStatus::default()
        }
    }

    /// The IDs of those that are `covered`.
    pub(super) fn ids(self, covered: impl Fn(&Row) -> bool) -> Vec<LossId> {
        let rows = LossReason::all().filter_map(|reason| self.row(reason));
        rows.filter(covered).map(|row| row.id).collect()
    }
}

/// Acknowledges all losses so far, and the last rollback.
pub(super) async fn acknowledge(call: &Call<'_>, name: &str) -> Result<(), Error> {
    let (stream, shared) = (error_records::find(call, name).await?, &call.connection.shared);
    let change = Change::begin(shared, None).await;
    let stream = change.current(&stream)?;
    let all = Missing::of(shared, &stream.key).ids(|_| true);
    shared.broker.acknowledge_losses(all).await?;
    let progress = Progress::of(&shared.firehose().catalog.settings(), &stream.key);
    let Some(mut progress) = progress.filter(|it| it.rewind.notes.rollback.at_ms.is_some()) else {
        return Ok(());
    };
    progress.rewind.notes.rollback = Default::default();
    change.write(Progress::key(&stream.key), Some(to_table(&progress))).await
}
