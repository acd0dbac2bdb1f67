//! The open items of the last plan that was applied. A planner leaves out what it does not understand,
//! so a plan with a new item, such as a typing error, could revoke or widen access.

use std::path::Path;
use std::{fs, io};

use isthmus_admin::OpenItems;
use isthmus_migrate::Item;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::record::replace;

/// Its name in the data directory.
pub(crate) const FILE: &str = "SOURCE_ITEMS";

/// Digests of the last plan that was applied.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Accepted {
    accepts_manual_items: bool,
    settings: u32,
    pub(crate) items: OpenItems,
}

/// Too short to reveal a secret in the settings.
fn digest(text: &str) -> u32 {
    let hash = Sha256::digest(text);
    u32::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

/// Only its subject counts, because edits move lines, and releases change the explanations.
fn key(item: &Item) -> Option<u32> {
    let is_tracked = item.is_open() && (!item.is_advisory || item.has_unknown_fields);
    is_tracked.then(|| digest(&item.subject))
}

impl Accepted {
    pub(super) fn of(items: &[Item], settings: &str, accepts_manual_items: bool) -> Accepted {
        let items = items.iter().filter_map(key).collect();
        Accepted { accepts_manual_items, settings: digest(settings), items }
    }

    /// The previous record. Deleting it, or enabling `source.accept_manual_items`, accepts the
    /// current items.
    pub(super) fn previous(&self, data_dir: &Path) -> Option<Accepted> {
        let last: Accepted = serde_json::from_slice(&fs::read(data_dir.join(FILE)).ok()?).ok()?;
        (last.accepts_manual_items || !self.accepts_manual_items).then_some(last)
    }

    /// Whether `item` occurs more often than in `last`.
    pub(super) fn adds(&self, last: &Accepted, item: &Item) -> bool {
        key(item).is_some_and(|key| self.items.adds(&last.items, key))
    }

    pub(super) fn has_settings_of(&self, last: &Accepted) -> bool {
        self.settings == last.settings
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("only numbers and flags")
    }

    pub(super) fn store(accepted: Option<&Accepted>, data_dir: &Path) -> io::Result<()> {
        replace(data_dir, FILE, accepted.map(Accepted::to_bytes))
    }
}
