//! Filtering, sorting and paging of the lists of SNS.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use axum::response::Response;
use futures_util::future::BoxFuture;
use isthmus_model::CommandError;
use serde_json::{Value, json};

use super::caller::Caller;
use super::pages::{Key, Part, Row};
use super::view::spawn_blocking;
use super::{Api, ApiError, vhosts};

/// The names in a route's path.
pub(super) type Names = BTreeMap<String, String>;

/// A list that can be filtered and sorted without turning its rows into JSON.
pub trait SnsList: Send + Sync {
    /// How many rows there are.
    fn count(&self) -> usize;

    /// The texts of a row that a filter looks at. The first is its name.
    fn texts(&self, row: usize) -> [&str; 3];

    /// A text field of a row, if it is one that lists are sorted by.
    fn text(&self, row: usize, field: &str) -> Option<&str>;

    /// The same for a number.
    fn number(&self, row: usize, field: &str) -> Option<u64>;

    /// A row without its backlog.
    fn show(&self, row: usize) -> Value;

    /// Rows with their backlogs, in the field `waiting`.
    fn complete<'l>(&'l self, rows: &'l [usize])
    -> BoxFuture<'l, Result<Vec<Value>, CommandError>>;
}

struct Listed<'l> {
    list: &'l dyn SnsList,
    row: usize,
}

impl Row for Listed<'_> {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        self.list.texts(self.row)[0].into()
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        self.list.texts(self.row).into_iter().any(|text| !text.is_empty() && filter(text))
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        let name = || (field == "name").then(|| self.list.texts(self.row)[0]);
        let number = || self.list.number(self.row, field).map(|number| Key::Number(number as f64));
        self.list
            .text(self.row, field)
            .or_else(name)
            .map(|text| Key::Text(text.into()))
            .or_else(number)
    }

    fn show(&self) -> Value {
        self.list.show(self.row)
    }
}

/// The requested part of a list. Without a virtual host, it covers all that the caller sees.
pub(super) async fn answer(
    api: &Api,
    caller: &Caller,
    kind: &str,
    names: Names,
    part: Part,
) -> Result<Response, ApiError> {
    if part.looks_at(&["waiting"]) {
        let why = "this list cannot be sorted or filtered by 'waiting'";
        return Err(ApiError::Invalid(why.to_owned()));
    }
    let vhosts: Vec<String> = match names.get("vhost") {
        Some(vhost) => caller.must_see(api, vhost).await.map(|()| vec![vhost.clone()])?,
        None => vhosts::seen_by(caller, api).await?.iter().map(ToString::to_string).collect(),
    };
    let mut asked = json!(names);
    (asked["of"], asked["vhosts"]) = (kind.into(), vhosts.into());
    let topics = api.topics.get().ok_or(ApiError::Unavailable)?;
    let list = topics.list(Arc::clone(&caller.user), asked).await?;
    let (part, list, chosen) = spawn_blocking(move || {
        let rows: Vec<_> = (0..list.count()).map(|row| Listed { list: &*list, row }).collect();
        let chosen = part.choose(&rows);
        (part, list, chosen)
    })
    .await?;
    let chosen = chosen?;
    let shown = list.complete(&chosen.places).await?;
    spawn_blocking(move || {
        // Freeing 100,000 rows takes milliseconds too.
        drop(list);
        part.old_answer(&chosen, shown.into_iter())
    })
    .await
}
