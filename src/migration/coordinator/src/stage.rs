//! Which broker is in charge. This is all that the next leader needs to continue.

use std::collections::BTreeSet;

use isthmus_api::migrations::cutover::MigrationState;
use serde::{Deserialize, Serialize};

use crate::Side;
use crate::snapshot::QueueKey;

/// A switch goes from `Settled` through `Holding` and `Draining` to `Settled` at the other broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "lowercase")]
pub(crate) enum Stage {
    /// Clients reach the broker `at`.
    Settled { at: Side },
    /// Clients wait, and no message has left the broker `at`, which is still in charge.
    Holding { at: Side },
    /// The broker `at` is in charge, and clients wait until it has all backlogs but the `later` ones.
    Draining { at: Side, later: BTreeSet<QueueKey> },
}

impl Stage {
    pub(crate) fn in_charge(&self) -> Side {
        match self {
            Stage::Settled { at } | Stage::Holding { at } | Stage::Draining { at, .. } => *at,
        }
    }

    /// The broker that clients reach; `None` while they wait.
    pub(crate) fn reached(&self) -> Option<Side> {
        match self {
            Stage::Settled { at } => Some(*at),
            Stage::Holding { .. } | Stage::Draining { .. } => None,
        }
    }

    pub(crate) fn state(&self) -> MigrationState {
        match self {
            Stage::Settled { at: Side::Old } => MigrationState::Relaying,
            Stage::Settled { at: Side::Here } => MigrationState::Serving,
            Stage::Holding { at: Side::Old } | Stage::Draining { at: Side::Here, .. } => {
                MigrationState::CuttingOver
            }
            Stage::Holding { at: Side::Here } | Stage::Draining { at: Side::Old, .. } => {
                MigrationState::RollingBack
            }
        }
    }
}
