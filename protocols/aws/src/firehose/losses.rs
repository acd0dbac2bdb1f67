//! Records that a destination lacks, or may lack. The broker cannot see when they are back,
//! so they are reported until a replay covers them or an operator acknowledges them.

use serde::{Deserialize, Serialize};

use super::changes::Change;
use super::definition::to_table;
use super::delivery::Progress;
use super::error_records;
use crate::common::call::Call;
use crate::common::error::Error;

/// See [`isthmus_api::firehose::DatabaseStatus`].
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Losses {
    /// The records that retention has removed before their delivery.
    pub(super) overtaken: u64,
    pub(super) last_rollback_ms: Option<u64>,
    pub(super) reloaded: u64,
    /// The records that the source no longer has.
    pub(super) expired: u64,
    /// The redriven records that no reload has covered.
    pub(super) redriven: u64,
    pub(super) lost_redrive_ms: Option<u64>,
    pub(super) lost_replay_ms: Option<u64>,
    pub(super) positions_missing_ms: Option<u64>,
    pub(super) positions_outdated_ms: Option<u64>,
    pub(super) table_replaced_ms: Option<u64>,
}

impl Losses {
    /// Clears those that a replay covers whose oldest record arrived at `oldest_ms`.
    pub(super) fn clear_since(&mut self, oldest_ms: u64) {
        self.lost_replay_ms.take_if(|ms| oldest_ms <= *ms);
        if self.lost_redrive_ms.take_if(|ms| oldest_ms <= *ms).is_some() {
            self.redriven = 0;
        }
    }

    /// Clears those whose extent only the operator knows.
    pub(super) fn clear_unknown(&mut self) {
        (self.positions_missing_ms, self.positions_outdated_ms) = (None, None);
        self.table_replaced_ms = None;
    }
}

pub(super) async fn acknowledge(call: &Call<'_>, name: &str) -> Result<(), Error> {
    let (stream, shared) = (error_records::find(call, name).await?, &call.connection.shared);
    let change = Change::begin(shared, None).await;
    let stream = change.current(&stream)?;
    let progress = Progress::of(&shared.firehose().catalog.settings(), &stream.key);
    let Some(mut progress) = progress.filter(|it| it.rewind.notes.losses != Losses::default())
    else {
        return Ok(());
    };
    progress.rewind.notes.losses = Losses::default();
    change.write(Progress::key(&stream.key), Some(to_table(&progress))).await
}
