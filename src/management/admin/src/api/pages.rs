//! Pagination, filtering, sorting and columns of lists, by RabbitMQ's parameters
//! (<https://www.rabbitmq.com/docs/http-api-reference#pagination>).
//!
//! Lists may have 100,000 rows, of which 100 are shown. So rows are chosen by their statistics first,
//! and only those that are shown become JSON.

use std::borrow::Cow;
use std::cmp::Ordering;

use axum::body::Bytes;
use axum::extract::{FromRequestParts, Query};
use axum::http::header;
use axum::http::request::Parts;
use axum::response::IntoResponse;
use isthmus_api::common::Pagination;
use regex::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::columns::{Columns, Filtered};
use super::having::Having;
use super::signature::List;
use super::view::spawn_blocking;
use super::{Api, ApiError};
use crate::pace;

/// The default page size.
const SIZE: usize = 100;

/// The largest page size.
const SIZE_MAX: usize = 500;

/// The largest compiled pattern in bytes, which bounds the cost of matching.
const PATTERN_BYTES_MAX: usize = 128 << 10;

/// A row of a list. Lists are in the order of virtual hosts and names.
pub(crate) trait Row {
    /// Its type in the response.
    type Shown: Serialize + 'static;

    /// The name that is filtered by.
    fn name(&self) -> Cow<'_, str>;

    /// Whether `filter` accepts one of the texts that the row is found by: by default its name.
    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        filter(&self.name())
    }

    /// The value of a field by which lists are often sorted, without making JSON of the row; `None`
    /// for other fields.
    fn key(&self, field: &str) -> Option<Key<'_>> {
        (field == "name").then(|| Key::Text(self.name()))
    }

    /// [`Row::key`] for many rows. Long lists look up the name of the field only once.
    fn keys<'r>(field: &str) -> impl Fn(&'r Self) -> Option<Key<'r>>
    where
        Self: 'r,
    {
        move |row| row.key(field)
    }

    /// The whole row.
    fn show(&self) -> Self::Shown;

    /// Appends these columns of rows as JSON. Long lists look at the columns only once.
    fn writer(columns: &Columns) -> impl Fn(&Self, &mut Vec<u8>) {
        |row, out| write_json(out, &columns.of(json!(row.show())))
    }
}

/// A row of which some fields are found out only when they are needed.
pub(crate) trait Completed: Row + Clone + Send + Sync + 'static {
    /// These fields, or those that they are in.
    const FIELDS: &'static [&'static str];

    /// Whether the row has them already.
    fn is_complete(&self) -> bool {
        false
    }

    /// Finds them out for `rows`.
    fn complete(api: &Api, rows: &mut [Self]) -> impl Future<Output = Result<(), ApiError>> + Send;
}

/// A value to sort by.
#[derive(Clone, Debug)]
pub(crate) enum Key<'a> {
    Number(f64),
    Text(Cow<'a, str>),
    /// Anything else that JSON may have.
    Other(Value),
}

/// The sort key of a row, and its index in the list.
type Keyed<'a> = (Key<'a>, usize);

/// Which part of a list is requested, and in what order.
#[derive(Debug, Default)]
pub(crate) struct Part {
    /// `None` for the whole list.
    page: Option<Page>,
    /// The field to sort by; nested fields are separated by dots.
    sort: Option<String>,
    reverse: bool,
    columns: Columns,
    having: Having,
}

#[derive(Debug)]
struct Page {
    /// Counted from 1.
    number: usize,
    size: usize,
    names: Names,
}

/// The filter by name.
#[derive(Debug)]
enum Names {
    All,
    /// Names that contain this text, in lower case.
    Containing(String),
    Matching(Regex),
}

/// The query parameters.
#[derive(Debug, Default, Deserialize)]
struct Parameters {
    page: Option<String>,
    page_size: Option<String>,
    name: Option<String>,
    use_regex: Option<String>,
    sort: Option<String>,
    sort_reverse: Option<String>,
    columns: Option<String>,
    having: Option<String>,
    without: Option<String>,
}

/// The rows that are shown, by their places in the list, in order.
#[derive(Debug)]
pub(crate) struct Chosen {
    pub(crate) places: Vec<usize>,
    /// How many rows there are, and how many fit the filters.
    total: usize,
    filtered: usize,
}

impl<S: Send + Sync> FromRequestParts<S> for Part {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Part, ApiError> {
        let parameters = Query::<Parameters>::try_from_uri(&parts.uri);
        Part::read(parameters.map_err(|rejection| ApiError::Invalid(rejection.body_text()))?.0)
    }
}

impl Part {
    fn read(parameters: Parameters) -> Result<Part, ApiError> {
        let is_set = |value: Option<String>| value.as_deref() == Some("true");
        let page = match parameters.page {
            None => None,
            Some(number) => Some(Page {
                number: number_within("page", &number, usize::MAX)?,
                size: match parameters.page_size {
                    None => SIZE,
                    Some(size) => number_within("page_size", &size, SIZE_MAX)?,
                },
                names: Names::read(
                    &parameters.name.unwrap_or_default(),
                    is_set(parameters.use_regex),
                )?,
            }),
        };
        Ok(Part {
            page,
            sort: parameters.sort.filter(|field| !field.is_empty()),
            reverse: is_set(parameters.sort_reverse),
            columns: Columns::read(parameters.columns.as_deref()),
            having: Having::read(parameters.having.as_deref(), parameters.without.as_deref()),
        })
    }

    /// Whether rows are sorted or filtered by one of these fields, or by a field within one.
    pub(crate) fn looks_at(&self, fields: &[&str]) -> bool {
        let is_one = |field: &String| field.split('.').next().is_some_and(|f| fields.contains(&f));
        self.sort.iter().chain(self.having.fields()).any(is_one)
    }

    /// Whether one page is requested, and not the whole list.
    pub(crate) fn is_paged(&self) -> bool {
        self.page.is_some()
    }

    /// The field that rows are sorted by.
    pub(crate) fn sorted_by(&self) -> Option<&str> {
        self.sort.as_deref()
    }

    /// The fields that rows must have, or must not have.
    pub(crate) fn filtered_by(&self) -> impl Iterator<Item = &str> {
        self.having.fields().map(String::as_str)
    }

    /// Whether rows that have this field are left out.
    pub(crate) fn excludes(&self, field: &str) -> bool {
        self.having.excludes(field)
    }

    /// How many rows there are up to the end of the page, and whether they are counted from the
    /// end of the list. `None` without a page, and with a filter by name.
    pub(crate) fn reach(&self) -> Option<(usize, bool)> {
        let page = self.page.as_ref().filter(|page| matches!(page.names, Names::All))?;
        Some((page.end(), self.reverse))
    }

    /// Chooses the rows that are shown.
    pub(crate) fn choose<R: Row>(&self, rows: &[R]) -> Result<Chosen, ApiError> {
        self.choose_among(rows, 0)
    }

    /// The same in a list that has `left_out` more rows. Those lie beyond [`Part::reach`], and have
    /// none of the fields of [`Part::filtered_by`].
    pub(crate) fn choose_among<R: Row>(
        &self,
        rows: &[R],
        left_out: usize,
    ) -> Result<Chosen, ApiError> {
        let total = rows.len();
        let names = self.page.as_ref().map_or(&Names::All, |page| &page.names);
        let has_stats = self.having.test();
        let mut filtered = if self.having.takes_empty() { left_out } else { 0 };
        let places = pace::each(0..total).filter_map(|number| {
            let place = if self.reverse { total - 1 - number } else { number };
            let fits = names.has(&rows[place]) && has_stats(&rows[place]);
            filtered += usize::from(fits);
            fits.then_some(place)
        });
        let end = self.page.as_ref().map_or(total, Page::end);
        let mut places = match &self.sort {
            Some(field) => self.sorted(rows, field, places, end),
            None => places.collect(),
        };
        let shown = match &self.page {
            None => 0..filtered,
            Some(page) => page.range(filtered)?,
        };
        places.truncate(shown.end);
        places.drain(..shown.start);
        Ok(Chosen { places, total: total + left_out, filtered })
    }

    /// The first `end` places at least, by the field and then in the order of the list.
    ///
    /// Most of a long list is never shown. So at most twice `end` rows are kept, and a row that
    /// comes after `end` known ones costs one comparison.
    fn sorted<R: Row>(
        &self,
        rows: &[R],
        field: &str,
        places: impl Iterator<Item = usize>,
        end: usize,
    ) -> Vec<usize> {
        let key = keys_of(field);
        let (mut first, mut is_cut) = (Vec::new(), false);
        for place in places {
            let row = (key(&rows[place]), place);
            if is_cut && self.order(&row, &first[end - 1]).is_gt() {
                continue;
            }
            first.push(row);
            if first.len() / 2 == end {
                self.keep_first(&mut first, end);
                is_cut = true;
            }
        }
        self.sort_places(first)
    }

    // Not generic, so that the sorting algorithms are compiled once and not for each type of row.
    fn keep_first(&self, rows: &mut Vec<Keyed<'_>>, count: usize) {
        rows.select_nth_unstable_by(count - 1, |a, b| self.paced_order(a, b));
        rows.truncate(count);
    }

    fn sort_places(&self, mut rows: Vec<Keyed<'_>>) -> Vec<usize> {
        rows.sort_unstable_by(|a, b| self.paced_order(a, b));
        rows.into_iter().map(|(_, place)| place).collect()
    }

    fn paced_order(&self, a: &Keyed<'_>, b: &Keyed<'_>) -> Ordering {
        pace::step();
        self.order(a, b)
    }

    #[inline]
    fn order(&self, (a, at): &Keyed<'_>, (b, other): &Keyed<'_>) -> Ordering {
        let order = compare(a, b).then(at.cmp(other));
        if self.reverse { order.reverse() } else { order }
    }

    /// The answer with the chosen rows. They become text one by one: a long list takes a multiple of
    /// its text in any other form.
    pub(crate) fn answer<R: Row>(
        &self,
        chosen: &Chosen,
        rows: impl Iterator<Item = R>,
    ) -> List<R::Shown> {
        let write = R::writer(&self.columns);
        let mut items = vec![b'['];
        let mut count = 0;
        for row in pace::each(rows) {
            if count > 0 {
                items.push(b',');
            }
            write(&row, &mut items);
            count += 1;
        }
        items.push(b']');
        let text = match &self.page {
            None => items,
            Some(Page { size, number, .. }) => {
                let counts = json!(Pagination {
                    total_count: chosen.total,
                    filtered_count: chosen.filtered,
                    item_count: count,
                    page: *number,
                    page_size: *size,
                    page_count: chosen.filtered.div_ceil(*size),
                });
                let counts = counts.to_string();
                [counts.trim_end_matches('}').as_bytes(), b",\"items\":", &items, b"}"].concat()
            }
        };
        let headers = [(header::CONTENT_TYPE, "application/json")];
        let mut response = (headers, Bytes::from(text)).into_response();
        response.extensions_mut().insert(Filtered);
        List::new(response)
    }

    /// The requested part of `rows`, which are completed first: only those that are shown, unless all are
    /// sorted or filtered by what is missing.
    pub(crate) async fn of_completed<R: Completed>(
        self,
        api: &Api,
        mut rows: Vec<R>,
    ) -> Result<List<R::Shown>, ApiError> {
        let completes_all = self.looks_at(R::FIELDS);
        if completes_all {
            R::complete(api, &mut rows).await?;
        }
        let (part, chosen, shown, are_complete) = spawn_blocking(move || {
            let chosen = self.choose(&rows)?;
            if !chosen.places.iter().copied().eq(0..rows.len()) {
                let shown = pace::each(&chosen.places).map(|place| rows[*place].clone()).collect();
                pace::each(std::mem::replace(&mut rows, shown)).for_each(drop);
            }
            let are_complete = completes_all || pace::each(&rows).all(R::is_complete);
            Ok::<_, ApiError>((self, chosen, rows, are_complete))
        })
        .await??;
        part.answer_completed(api, chosen, shown, are_complete).await
    }

    /// The answer with the chosen rows, which are completed first unless they `are_complete`.
    pub(crate) async fn answer_completed<R: Completed>(
        self,
        api: &Api,
        chosen: Chosen,
        mut rows: Vec<R>,
        are_complete: bool,
    ) -> Result<List<R::Shown>, ApiError> {
        if !are_complete {
            R::complete(api, &mut rows).await?;
        }
        // All 10,000 connections make a megabyte.
        spawn_blocking(move || self.answer(&chosen, rows.into_iter())).await
    }

    /// The requested part of `rows`.
    pub(crate) fn of<R: Row>(&self, rows: &[R]) -> Result<List<R::Shown>, ApiError> {
        let chosen = self.choose(rows)?;
        Ok(self.answer_shown(&chosen, chosen.places.iter().map(|place| rows[*place].show())))
    }

    /// The response with the chosen rows, which already have their response type.
    pub(crate) fn answer_shown<T: Serialize>(
        &self,
        chosen: &Chosen,
        rows: impl Iterator<Item = T>,
    ) -> List<T> {
        let rows: &mut dyn Iterator<Item = Value> = &mut rows.map(|row| json!(row));
        List::new(self.answer(chosen, rows))
    }

    /// The requested part of a short list. All of its rows are converted to JSON first.
    pub(crate) fn of_shown<T: Serialize>(&self, rows: &[T]) -> Result<List<T>, ApiError> {
        self.of(&Vec::from_iter(pace::each(rows).map(|row| json!(row)))).map(List::new)
    }
}

impl Page {
    /// How many rows this page and those before it hold.
    fn end(&self) -> usize {
        self.number.saturating_mul(self.size)
    }

    /// The places that are shown of `filtered` rows.
    fn range(&self, filtered: usize) -> Result<std::ops::Range<usize>, ApiError> {
        let Page { number, size, .. } = self;
        let first = (number - 1).saturating_mul(*size);
        // As in RabbitMQ, the page after the last is empty, for clients that read until they get an
        // empty page.
        if first > filtered {
            let pages = filtered.div_ceil(*size);
            let text = format!("page {number} is out of range: there are {pages} pages of {size}");
            return Err(ApiError::Invalid(text));
        }
        Ok(first..(first + size).min(filtered))
    }
}

impl Names {
    fn read(name: &str, is_regex: bool) -> Result<Names, ApiError> {
        if name.is_empty() {
            return Ok(Names::All);
        }
        if !is_regex {
            return Ok(Names::Containing(name.to_lowercase()));
        }
        let pattern = RegexBuilder::new(name)
            .case_insensitive(true)
            .size_limit(PATTERN_BYTES_MAX)
            .dfa_size_limit(PATTERN_BYTES_MAX)
            .build();
        let pattern = pattern.map_err(|error| ApiError::Invalid(format!("name: {error}")))?;
        Ok(Names::Matching(pattern))
    }

    fn has(&self, row: &impl Row) -> bool {
        match self {
            Names::All => true,
            Names::Containing(part) => row.matches(|text| lower_case(text).contains(part)),
            Names::Matching(pattern) => row.matches(|text| pattern.is_match(text)),
        }
    }
}

/// `text` in lower case. Most names already are, and are not copied.
pub(super) fn lower_case(text: &str) -> Cow<'_, str> {
    if text.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
        Cow::Borrowed(text)
    } else {
        Cow::Owned(text.to_lowercase())
    }
}

/// A number from 1 to `max`.
fn number_within(name: &str, text: &str, max: usize) -> Result<usize, ApiError> {
    let number = text.parse().ok().filter(|number| (1..=max).contains(number));
    number.ok_or_else(|| {
        let range = if max == usize::MAX { "above 0".to_owned() } else { format!("1 to {max}") };
        ApiError::Invalid(format!("{name} must be a number {range}, not '{text}'"))
    })
}

/// Appends `value` as JSON.
pub(crate) fn write_json(out: &mut Vec<u8>, value: &Value) {
    serde_json::to_writer(out, value).expect("a vector takes everything, and keys are texts");
}

/// Finds the value of any field in rows.
pub(super) fn keys_of<'r, R: Row + 'r>(field: &str) -> impl Fn(&'r R) -> Key<'r> {
    let key = R::keys(field);
    move |row| key(row).unwrap_or_else(|| field_of(&json!(row.show()), field))
}

/// A field of a row; nested ones are separated by dots.
pub(crate) fn field_of(row: &Value, field: &str) -> Key<'static> {
    match field.split('.').try_fold(row, |row, name| row.get(name)) {
        // Mostly a field is absent when its value is 0.
        None => Key::Number(0.0),
        Some(Value::Number(number)) => Key::Number(number.as_f64().unwrap_or_default()),
        Some(Value::String(text)) => Key::Text(text.clone().into()),
        Some(other) => Key::Other(other.clone()),
    }
}

/// Numbers come before everything else, and text comes last.
fn compare(a: &Key<'_>, b: &Key<'_>) -> Ordering {
    let rank = |key: &Key<'_>| match key {
        Key::Number(_) => 0,
        Key::Other(Value::Bool(_)) => 2,
        Key::Other(Value::Object(_)) => 3,
        Key::Other(Value::Array(_)) => 4,
        Key::Other(_) => 1,
        Key::Text(_) => 5,
    };
    match (a, b) {
        (Key::Number(a), Key::Number(b)) => a.total_cmp(b),
        (Key::Text(a), Key::Text(b)) => a.cmp(b),
        (Key::Other(Value::Bool(a)), Key::Other(Value::Bool(b))) => a.cmp(b),
        _ => rank(a).cmp(&rank(b)),
    }
}

/// Rows that are JSON already.
impl Row for Value {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        self["name"].as_str().unwrap_or_default().into()
    }

    fn show(&self) -> Value {
        self.clone()
    }

    fn writer(columns: &Columns) -> impl Fn(&Value, &mut Vec<u8>) {
        |row, out| match columns.are_all() {
            true => write_json(out, row),
            false => write_json(out, &columns.of(row.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_a_long_list_are_parts_of_the_sorted_whole() {
        // Many equal keys in no order, and keys that only rise or fall.
        let row = |n: usize| json!({ "name": n, "mixed": n * 37 % 11, "up": n, "down": 500 - n });
        let all: Value = (0..500).map(row).collect();
        for (field, reverse) in
            ["mixed", "up", "down"].into_iter().flat_map(|f| [(f, false), (f, true)])
        {
            let mut expected = all.as_array().cloned().expect("a list");
            expected.sort_by_key(|row| row[field].as_u64());
            if reverse {
                expected.reverse();
            }
            let order = format!("sort={field}&sort_reverse={reverse}");
            assert_eq!(ask(&order, &all), Ok(expected.clone().into()));
            for (number, size) in [(1, 1), (1, 7), (3, 7), (2, 125), (2, 300)] {
                let page = ask(&format!("{order}&page={number}&page_size={size}"), &all);
                let part: Value =
                    expected.iter().skip((number - 1) * size).take(size).cloned().collect();
                assert_eq!(
                    page.expect("a page")["items"],
                    part,
                    "{order}, page {number} of {size}"
                );
            }
        }
    }

    fn ask(query: &str, all: &Value) -> Result<Value, String> {
        let uri = format!("/api/queues?{query}").parse().expect("a path");
        let parameters = Query::<Parameters>::try_from_uri(&uri).expect("parameters").0;
        let all = all.as_array().cloned().unwrap_or_default();
        let response =
            Part::read(parameters).and_then(|part| part.of(&all)).map(IntoResponse::into_response);
        let body = response.map_err(|error| error.to_string())?.into_body();
        let bytes = axum::body::to_bytes(body, usize::MAX);
        let bytes = futures_util::FutureExt::now_or_never(bytes).expect("it is there");
        Ok(serde_json::from_slice(&bytes.expect("a body")).expect("JSON"))
    }

    fn names(list: &Value) -> Vec<&str> {
        let list = list.get("items").unwrap_or(list).as_array().expect("a list");
        list.iter().filter_map(|item| item["name"].as_str()).collect()
    }

    /// In the order of virtual hosts and names, as all lists.
    fn queues() -> Value {
        json!([
            { "name": "Xerxes", "vhost": "a", "messages": 9 },
            { "name": "axe", "vhost": "a", "messages": 10, "stats": { "rate": 0.5 } },
            { "name": "bee", "vhost": "a", "messages": 0 },
            { "name": "xylophone", "vhost": "b", "messages": 10, "stats": { "rate": 1.5 } },
        ])
    }

    #[test]
    fn pages_have_the_total_counts() {
        let page = ask("page=1&page_size=100&name=%5Ex&use_regex=true", &queues()).expect("a page");
        assert_eq!(names(&page), ["Xerxes", "xylophone"]);
        let counts = ["total_count", "filtered_count", "item_count", "page", "page_size"];
        assert_eq!(counts.map(|count| page[count].as_u64()), [4, 2, 2, 1, 100].map(Some));
        assert_eq!(page["page_count"], 1);
        let page = ask("page=2&page_size=3&name=&use_regex=false", &queues()).expect("a page");
        assert_eq!(names(&page), ["xylophone"]);
        assert_eq!((&page["item_count"], &page["page_count"]), (&json!(1), &json!(2)));
        assert_eq!(names(&ask("page=1&name=X", &queues()).expect("a page")).len(), 3);
        let none = ask("page=1", &json!([])).expect("a page");
        assert_eq!((&none["items"], &none["page_count"]), (&json!([]), &json!(0)));
    }

    #[test]
    fn without_a_page_the_whole_list_is_returned() {
        assert_eq!(ask("name=x&page_size=1", &queues()), Ok(queues()));
    }

    #[test]
    fn lists_are_sorted_by_any_field() {
        for (query, expected) in [
            ("sort=messages", ["bee", "Xerxes", "axe", "xylophone"]),
            ("sort=messages&sort_reverse=true", ["xylophone", "axe", "Xerxes", "bee"]),
            ("sort=stats.rate&page=1", ["Xerxes", "bee", "axe", "xylophone"]),
            ("sort=name", ["Xerxes", "axe", "bee", "xylophone"]),
            ("sort=&sort_reverse=false&page=1", ["Xerxes", "axe", "bee", "xylophone"]),
            ("sort_reverse=true", ["xylophone", "bee", "axe", "Xerxes"]),
        ] {
            assert_eq!(names(&ask(query, &queues()).expect("a list")), expected, "{query}");
        }
    }

    #[test]
    fn rows_are_filtered_by_their_figures() {
        for (query, expected) in [
            ("having=messages", &["Xerxes", "axe", "xylophone"][..]),
            ("without=messages&page=1", &["bee"]),
            ("having=messages,stats.rate", &["axe", "xylophone"]),
            ("having=messages&without=stats.rate&sort=messages", &["Xerxes"]),
            ("having=&without=", &["Xerxes", "axe", "bee", "xylophone"]),
            ("having=vhost&name=x&page=1&sort=name", &["Xerxes", "axe", "xylophone"]),
        ] {
            assert_eq!(names(&ask(query, &queues()).expect("a list")), expected, "{query}");
        }
    }

    #[test]
    fn part_knows_which_fields_it_looks_at() {
        let text = |text: &str| Some(text.to_owned());
        let sorted = Parameters { sort: text("a.b"), columns: text("c"), ..Parameters::default() };
        let filtered = Parameters { without: text("x,a"), ..Parameters::default() };
        for parameters in [sorted, filtered] {
            let part = Part::read(parameters).expect("a part");
            assert!(part.looks_at(&["z", "a"]));
            assert!(!part.looks_at(&["b", "c", "a.b"]));
        }
    }

    #[test]
    fn pages_of_a_sorted_list_follow_on_each_other() {
        let all: Vec<Value> =
            (0..95).map(|n| json!({ "name": format!("q{n:02}"), "size": n * 37 % 10 })).collect();
        let all = Value::Array(all);
        for order in ["", "&sort_reverse=true"] {
            let whole = ask(&format!("sort=size{order}"), &all).expect("a list");
            let pages = (1..=10).map(|page| {
                let query = format!("sort=size{order}&page_size=10&page={page}");
                ask(&query, &all).expect("a page")
            });
            let pages: Vec<Value> = pages.collect();
            let joined: Vec<&str> = pages.iter().flat_map(names).collect();
            assert_eq!(joined, names(&whole));
        }
    }

    #[test]
    fn only_the_columns_asked_for_are_shown() {
        let shown = ask("columns=name,stats.rate&page=1&page_size=2", &queues()).expect("a page");
        assert_eq!(
            shown["items"],
            json!([{ "name": "Xerxes" }, { "name": "axe", "stats": { "rate": 0.5 } }])
        );
        let sorted = ask("columns=vhost&sort=messages", &queues()).expect("a list");
        assert_eq!(sorted[3], json!({ "vhost": "b" }), "sorted by a column that is not shown");
    }

    #[test]
    fn errors_name_the_parameter() {
        let large = format!("page=1&use_regex=true&name={}", "%5Cw%7B100%7D".repeat(10));
        for (query, expected) in [
            ("page=0", "page must be a number above 0, not '0'"),
            ("page=x", "page must be a number above 0, not 'x'"),
            ("page=1&page_size=501", "page_size must be a number 1 to 500, not '501'"),
            ("page=1&page_size=-1", "page_size must be a number 1 to 500, not '-1'"),
            ("page=4&page_size=2", "page 4 is out of range: there are 2 pages of 2"),
            ("page=18446744073709551615", "is out of range"),
            ("page=1&name=(&use_regex=true", "unclosed group"),
            (&large, "size limit"),
        ] {
            let refused = ask(query, &queues()).expect_err(query);
            assert!(refused.contains(expected), "{query}: {refused}");
        }
    }
}
