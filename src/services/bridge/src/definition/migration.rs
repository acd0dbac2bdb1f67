//! The keys that make a bridge part of a migration.

use super::keys::Keys;
use super::uri::{HTTP, Uri};

pub(crate) const NAME: &str = "migration";
pub(crate) const IS_ROLLBACK: &str = "migration-rollback";
pub(crate) const MANAGEMENT: &str = "migration-management-uri";

/// The bridge leaves messages as they are, and keeps a tally of them.
pub(crate) struct Migration {
    /// What is moved, as the operator names it.
    pub(crate) name: String,
    pub(crate) is_rollback: bool,
    /// The old broker's management API.
    pub(crate) management: Option<Uri>,
}

impl Migration {
    pub(super) fn read(keys: &Keys<'_>) -> Result<Option<Migration>, String> {
        let Some(name) = keys.text(NAME)? else { return Ok(None) };
        Ok(Some(Migration {
            name: name.to_owned(),
            is_rollback: keys.flag(IS_ROLLBACK)?,
            management: keys.parsed(MANAGEMENT, |text| Uri::parse_remote(text, HTTP))?,
        }))
    }
}
