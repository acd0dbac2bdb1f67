//! The open items of the last plan that was applied. A planner leaves out what it does not understand,
//! so a plan with a new item, such as a typing error, could revoke or widen access.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use isthmus_migrate::Item;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::record::replace;

/// Its name in the data directory.
pub(super) const FILE: &str = "SOURCE_ITEMS";

/// Digests of the last plan that was applied.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Accepted {
    /// Another release plans the same source differently.
    version: String,
    accepts_manual_items: bool,
    settings: u32,
    /// How often each item occurs.
    items: BTreeMap<u32, usize>,
}

/// Too short to reveal a secret in the settings.
fn digest(text: &str) -> u32 {
    let hash = Sha256::digest(text);
    u32::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

/// Without its origin, because edits move lines.
fn key(item: &Item) -> u32 {
    digest(&format!("{}\n{}", item.subject, item.detail))
}

fn is_tracked(item: &Item) -> bool {
    item.is_open() && (!item.is_advisory || item.has_unknown_fields)
}

impl Accepted {
    pub(super) fn of(items: &[Item], settings: &str, accepts_manual_items: bool) -> Accepted {
        let mut counts = BTreeMap::new();
        for item in items.iter().filter(|item| is_tracked(item)) {
            *counts.entry(key(item)).or_default() += 1;
        }
        let version = env!("CARGO_PKG_VERSION").to_owned();
        Accepted { version, accepts_manual_items, settings: digest(settings), items: counts }
    }

    /// The previous record, if this release has written one. Enabling `source.accept_manual_items`
    /// accepts the current items.
    pub(super) fn previous(&self, data_dir: &Path) -> Option<Accepted> {
        let last: Accepted = serde_json::from_slice(&fs::read(data_dir.join(FILE)).ok()?).ok()?;
        let is_enabled_now = self.accepts_manual_items && !last.accepts_manual_items;
        (last.version == self.version && !is_enabled_now).then_some(last)
    }

    /// Whether `item` occurs more often than in `last`.
    pub(super) fn adds(&self, last: &Accepted, item: &Item) -> bool {
        is_tracked(item) && self.items.get(&key(item)) > last.items.get(&key(item))
    }

    pub(super) fn has_settings_of(&self, last: &Accepted) -> bool {
        self.settings == last.settings
    }

    pub(super) fn store(accepted: Option<&Accepted>, data_dir: &Path) -> io::Result<()> {
        replace(data_dir, FILE, accepted.map(serde_json::to_vec).transpose()?)
    }
}
