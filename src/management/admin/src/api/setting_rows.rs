//! Paged lists of settings, such as users and permissions. A fleet of devices has 100,000 of each,
//! so only the rows of the page become JSON, outside the broker's turns.

use std::borrow::Cow;

use axum::response::Response;
use isthmus_broker::Settings;
use isthmus_model::{SettingKey, SettingKind, Table};
use serde_json::Value;

use super::pages::{Key, Part, Row};
use super::view::spawn_blocking;
use super::{Api, ApiError};
use crate::pace;

/// A setting, or one entry of it.
#[derive(Clone, Copy)]
pub(super) struct Entry<'s> {
    pub(super) settings: &'s Settings,
    pub(super) key: &'s SettingKey,
    pub(super) table: &'s Table,
    /// Which row of the setting this is.
    pub(super) index: usize,
}

/// How the settings of one kind are listed.
pub(super) trait Listing: Send + 'static {
    /// The kind of the settings.
    fn kind(&self) -> SettingKind;

    /// How many rows a setting has; 0 leaves it out.
    fn rows(&self, _: &SettingKey, _: &Table) -> usize {
        1
    }

    /// The text that the filter by name searches.
    fn text<'s>(&self, entry: Entry<'s>) -> Cow<'s, str> {
        Cow::Borrowed(&entry.key.name)
    }

    /// A field to sort or filter by, if it is cheaper than [`Listing::show`].
    fn field<'s>(&self, entry: Entry<'s>, field: &str) -> Option<Key<'s>> {
        match field {
            "name" => Some(Key::Text(Cow::Borrowed(&entry.key.name))),
            _ => None,
        }
    }

    /// The whole row.
    fn show(&self, entry: Entry<'_>) -> Value;
}

/// Not generic, so that sorting and paging are compiled once for all listings.
struct SettingRow<'s>(&'s dyn Listing, Entry<'s>);

impl Row for SettingRow<'_> {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        self.0.text(self.1)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        self.0.field(self.1, field)
    }

    fn show(&self) -> Value {
        self.0.show(self.1)
    }
}

/// The requested part of a listing.
pub(super) async fn list(
    api: &Api,
    part: Part,
    listing: Box<dyn Listing>,
) -> Result<Response, ApiError> {
    let settings = api.settings().await?;
    spawn_blocking(move || {
        let (listing, settings) = (&*listing, &settings);
        let rows = pace::each(settings.of_kind(listing.kind())).flat_map(|(key, table)| {
            let row = move |index| SettingRow(listing, Entry { settings, key, table, index });
            (0..listing.rows(key, table)).map(row)
        });
        part.old_of(&Vec::from_iter(rows))
    })
    .await?
}
