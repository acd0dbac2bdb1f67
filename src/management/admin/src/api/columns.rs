//! The parameter `columns`: which fields an answer has, as in RabbitMQ. `a,b.c` shows the field `a`
//! and of `b` the field `c`.

use axum::body::Body;
use axum::extract::{Query, Request};
use axum::http::header;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::Value;

use super::ApiError;

/// The fields asked for.
#[derive(Debug, Default)]
pub(crate) struct Columns(Option<Vec<Vec<String>>>);

/// Marks answers that have only the columns asked for already.
#[derive(Clone, Copy)]
pub(crate) struct Filtered;

#[derive(Deserialize)]
struct Parameter {
    columns: Option<String>,
}

impl Columns {
    pub(crate) fn read(parameter: Option<&str>) -> Columns {
        let columns = parameter.filter(|columns| !columns.is_empty()).map(|columns| {
            let path = |column: &str| column.split('.').map(str::to_owned).collect();
            columns.split(',').map(path).collect()
        });
        Columns(columns)
    }

    /// Whether nothing is left out.
    pub(crate) fn are_all(&self) -> bool {
        self.0.is_none()
    }

    /// What is shown within the field `name`; `None` if the field is left out.
    pub(crate) fn within(&self, name: &str) -> Option<Columns> {
        let Some(columns) = &self.0 else { return Some(Columns(None)) };
        let named = columns.iter().filter(|column| column[0] == name);
        let within: Vec<Vec<String>> = named.map(|column| column[1..].to_vec()).collect();
        let is_whole = within.iter().any(Vec::is_empty);
        (!within.is_empty()).then(|| Columns((!is_whole).then_some(within)))
    }

    /// What is shown of `value`.
    pub(crate) fn of(&self, value: Value) -> Value {
        let Some(columns) = &self.0 else { return value };
        let columns: Vec<&[String]> = columns.iter().map(Vec::as_slice).collect();
        select(value, &columns)
    }
}

fn select(value: Value, columns: &[&[String]]) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(|item| select(item, columns)).collect(),
        Value::Object(fields) => {
            let shown = fields.into_iter().filter_map(|(name, value)| {
                let within: Vec<&[String]> = columns
                    .iter()
                    .filter_map(|column| column.split_first())
                    .filter_map(|(first, rest)| (*first == name).then_some(rest))
                    .collect();
                if within.is_empty() {
                    return None;
                }
                let is_whole = within.iter().any(|rest| rest.is_empty());
                Some((name, if is_whole { value } else { select(value, &within) }))
            });
            Value::Object(shown.collect())
        }
        other => other,
    }
}

/// Leaves out what was not asked for, where the handler has not done so itself. Lists do: they can
/// be too long to be read again.
pub(super) async fn filter(request: Request, next: Next) -> Result<Response, ApiError> {
    let parameter = Query::<Parameter>::try_from_uri(request.uri()).ok();
    let columns = Columns::read(parameter.and_then(|query| query.0.columns).as_deref());
    let response = next.run(request).await;
    let is_json = response
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
    let is_filtered = response.extensions().get::<Filtered>().is_some();
    if columns.are_all() || is_filtered || !is_json || !response.status().is_success() {
        return Ok(response);
    }
    let (mut head, body) = response.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await;
    let body = body.map_err(|error| ApiError::Failed(error.to_string()))?;
    let shown = match serde_json::from_slice(&body) {
        Ok(value) => Body::from(columns.of(value).to_string()),
        Err(_) => Body::from(body),
    };
    head.headers.remove(header::CONTENT_LENGTH);
    Ok((head, shown).into_response())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_of_fields_can_be_chosen() {
        let value = json!({ "a": 1, "b": { "c": [{ "d": 2, "e": 3 }], "f": 4 }, "g": 5 });
        for (columns, expected) in [
            (None, value.clone()),
            (Some(""), value.clone()),
            (Some("a"), json!({ "a": 1 })),
            (Some("a,b.c.d"), json!({ "a": 1, "b": { "c": [{ "d": 2 }] } })),
            (Some("b.f,b"), json!({ "b": value["b"] })),
            (Some("x"), json!({})),
            (Some("a.x"), json!({ "a": 1 })),
        ] {
            let columns = Columns::read(columns);
            assert_eq!(columns.of(value.clone()), expected, "{columns:?}");
            let field = |name| Some((name, columns.within(name)?.of(value[name].clone())));
            let by_field: Value = ["a", "b", "g"].into_iter().filter_map(field).collect();
            assert_eq!(by_field, expected, "{columns:?}");
        }
    }
}
