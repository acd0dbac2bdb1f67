//! The migration among the broker's settings. A cluster has at most one.

use std::collections::BTreeSet;

use isthmus_api::migrations::cutover::{MigrationState, RelayRoute};
use isthmus_bridge::old_broker::Address;
use isthmus_broker::{Broker, Client, RestorePause};
use isthmus_model::{CommandError, SettingKey, SettingKind, Table, json as convert};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::snapshot::QueueKey;
use crate::stage::Stage;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The broker encrypts the passwords in its fields `from` and `management`. They are removed when
    /// the old broker is no longer checked.
    #[serde(flatten)]
    pub(crate) address: Address,
    pub(crate) stage: Stage,
    /// Empty if a load balancer switches the clients.
    pub(crate) routes: Vec<RelayRoute>,
    /// The port by which streams are copied.
    pub(crate) stream_port: Option<u16>,
    /// The definitions crate renames this field when a deleted user's name is reused.
    pub(crate) owner: Option<String>,
    pub(crate) external_owner: Option<String>,
    pub(crate) started_ms: u64,
    pub(crate) finished_ms: Option<u64>,
    /// The restore during whose pause it was started.
    pub(crate) resumed_after: Option<u64>,
    /// Whether an operator has asked for the old broker, since the latest cutover.
    pub(crate) is_rolled_back: bool,
    pub(crate) latest: Latest,
}

/// What outlasts the request for the latest switch.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Latest {
    pub(crate) has_accepted_loss: bool,
    /// The fields of the same names in `Reading`.
    pub(crate) only_amqp091: bool,
    pub(crate) has_stomp: bool,
    pub(crate) stream_consumers: Vec<String>,
    /// The streams here, each with its next offset at the end of the cutover.
    pub(crate) stream_ends: BTreeSet<(QueueKey, u64)>,
    pub(crate) paused_at_ms: u64,
    pub(crate) pause_ms: Option<u64>,
}

pub(crate) fn key() -> SettingKey {
    SettingKey::global(SettingKind::Parameter, "migration")
}

impl Record {
    /// `None` for the migration of release 0.5, which has no stage, and which the upgrade removes.
    pub(crate) fn read(stored: &Table) -> Result<Option<Record>, serde_json::Error> {
        stored.get("stage").map(|_| serde_json::from_value(convert::object(stored))).transpose()
    }

    pub(crate) async fn store(
        &self,
        broker: &Broker,
        operator: &Client,
    ) -> Result<(), CommandError> {
        let Ok(Json::Object(fields)) = serde_json::to_value(self) else {
            return Err(CommandError::Invalid("the migration cannot be stored".to_owned()));
        };
        operator.set(key(), Some(broker.seal_secrets(&key(), convert::table(fields)))).await
    }

    pub(crate) fn without_passwords(&self) -> Record {
        let address =
            Address { from: Vec::new(), management: String::new(), ..self.address.clone() };
        Record { address, ..self.clone() }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.finished_ms.is_none()
    }

    pub(crate) fn state(&self) -> MigrationState {
        if self.is_running() { self.stage.state() } else { MigrationState::Finished }
    }

    /// Whether this is a restored copy, whose original may still use the old broker.
    pub(crate) fn is_paused(&self, broker: &Broker) -> bool {
        let pause = RestorePause::of(&broker.settings().borrow());
        self.is_running() && pause.is_some_and(|it| self.resumed_after != Some(it.backup_ms))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unreadable_record_is_not_taken_for_a_missing_one() {
        let read = |fields: Json| {
            Record::read(&convert::table(fields.as_object().expect("an object").clone()))
        };
        assert!(matches!(read(json!({ "hold_seconds": 30 })), Ok(None)));
        assert!(read(json!({ "stage": "of a later release" })).is_err());
    }
}
