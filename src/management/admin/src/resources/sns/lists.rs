//! Filtering, sorting and paging of the lists of SNS.

use std::borrow::Cow;

use isthmus_api::aws::{PendingList, SnsList};
use isthmus_api::field;
use isthmus_api::sns::TopicSubscription;
use serde::Serialize;

use crate::api::ApiError;
use crate::api::pages::{Key, Part, Row};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;

struct Listed<'l, T> {
    list: &'l dyn SnsList<T>,
    row: usize,
}

impl<T: Serialize + 'static> Row for Listed<'_, T> {
    type Shown = T;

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

    fn show(&self) -> T {
        self.list.show(self.row)
    }
}

/// The requested part of a list.
pub(super) async fn respond<T: Serialize + Send + 'static>(
    part: Part,
    list: PendingList<'_, T>,
) -> Result<List<T>, ApiError> {
    if part.looks_at(&[field!(TopicSubscription, waiting)]) {
        let why = "this list cannot be sorted or filtered by 'waiting'";
        return Err(ApiError::Invalid(why.to_owned()));
    }
    let list = list.await?;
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
        part.answer_shown(&chosen, shown.into_iter())
    })
    .await
}
