//! Paged lists of settings, such as users and permissions. A fleet of devices has 100,000 of each,
//! so only the rows of the page become JSON, outside the broker's turns.

use std::borrow::Cow;

use isthmus_broker::Settings;
use isthmus_model::{SettingKey, SettingKind, Table};
use serde::Serialize;
use serde_json::{Value, json};

use super::pages::{Key, Part, Row};
use super::signature::List;
use super::view::spawn_blocking;
use super::{Api, ApiError};
use crate::pace;

/// A setting, or one entry of it.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'s> {
    pub(crate) settings: &'s Settings,
    pub(crate) key: &'s SettingKey,
    pub(crate) table: &'s Table,
    /// Which row of the setting this is.
    pub(crate) index: usize,
}

/// How the settings of one kind are listed.
pub(crate) trait Listing: Send + 'static {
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

    /// A field to sort or filter by, if it is cheaper than building the row.
    fn field<'s>(&self, entry: Entry<'s>, field: &str) -> Option<Key<'s>>;
}

type ToJson = dyn Fn(Entry<'_>) -> Value + Send;

/// Not generic, so that sorting and paging are compiled once for all listings.
struct SettingRow<'s>(&'s dyn Listing, Entry<'s>, &'s ToJson);

impl Row for SettingRow<'_> {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        self.0.text(self.1)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        self.0.field(self.1, field)
    }

    fn show(&self) -> Value {
        (self.2)(self.1)
    }
}

/// The requested part of a listing, whose rows `show` builds.
pub(crate) async fn list<T: Serialize>(
    api: &Api,
    part: Part,
    listing: impl Listing,
    show: impl Fn(Entry<'_>) -> T + Send + 'static,
) -> Result<List<T>, ApiError> {
    let to_json = Box::new(move |entry: Entry<'_>| json!(show(entry)));
    list_json(api, part, Box::new(listing), to_json).await.map(List::new)
}

async fn list_json(
    api: &Api,
    part: Part,
    listing: Box<dyn Listing>,
    to_json: Box<ToJson>,
) -> Result<List<Value>, ApiError> {
    let settings = api.settings().await?;
    spawn_blocking(move || {
        let (listing, to_json, settings) = (&*listing, &*to_json, &settings);
        let rows = pace::each(settings.of_kind(listing.kind())).flat_map(|(key, table)| {
            let row =
                move |index| SettingRow(listing, Entry { settings, key, table, index }, to_json);
            (0..listing.rows(key, table)).map(row)
        });
        part.of(&Vec::from_iter(rows))
    })
    .await?
}
