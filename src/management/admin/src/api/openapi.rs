//! The OpenAPI document of the API (<https://spec.openapis.org/oas/v3.1.0>), made from the table of
//! routes and from the request bodies in `bodies.json`.

use std::sync::LazyLock;

use axum::Json;
use axum::extract::State;
use serde_json::{Map, Value, json};

use super::ApiState;
use super::routes::{self, Route};

/// The field with the tag that a user needs.
pub(super) const TAG_FIELD: &str = "x-user-tag";

/// `schemas` by name, and `routes`: the schema for each PUT and POST, or null if it takes no body.
static BODIES: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("bodies.json")).expect("a test reads bodies.json")
});

pub(super) async fn document(State(api): ApiState) -> Json<Value> {
    let mut paths = Map::new();
    for route in routes::all() {
        let path = route.path.strip_prefix("/api").unwrap_or(route.path);
        let methods = paths.entry(path).or_insert_with(|| json!({ "parameters": names_in(path) }));
        methods[route.method] = operation(route);
    }
    Json(json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Isthmus management API",
            "description": "Names in paths are percent-encoded: the virtual host / is %2F.",
            "version": api.status.version(),
        },
        // Relative to this document, because a proxy may serve it under another path.
        "servers": [{ "url": "../api" }],
        "security": [{ "basic": [] }],
        "components": {
            "schemas": BODIES["schemas"],
            "securitySchemes": { "basic": { "type": "http", "scheme": "basic" } },
            "responses": {
                "Refused": {
                    "description": "Refused or failed; the body says why",
                    "content": { "application/json": { "schema": {
                        "type": "object",
                        "properties": {
                            "error": { "type": "string" },
                            "reason": { "type": "string" },
                        },
                    } } },
                },
            },
        },
        "paths": paths,
    }))
}

/// The parameters in a path.
fn names_in(path: &str) -> Vec<Value> {
    let names = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let parameter = |name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } });
    names.map(parameter).collect()
}

fn operation(route: &Route) -> Value {
    let section = route.path.split('/').nth(2).unwrap_or_default();
    let mut operation = json!({
        "summary": route.about,
        "tags": [section],
        "responses": {
            "2XX": { "description": "Done" },
            "default": { "$ref": "#/components/responses/Refused" },
        },
    });
    if let Some(name) = BODIES["routes"][key(route)].as_str() {
        let schema = json!({ "$ref": format!("#/components/schemas/{name}") });
        operation["requestBody"] = json!({
            "required": BODIES["schemas"][name]["required"].is_array(),
            "content": { "application/json": { "schema": schema } },
        });
    }
    match route.tag {
        Some(tag) => operation[TAG_FIELD] = tag.name().into(),
        None => operation["security"] = json!([]),
    }
    operation
}

fn key(route: &Route) -> String {
    format!("{} {}", route.method, route.path)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_put_and_post_names_its_body() {
        let described = BODIES["routes"].as_object().expect("an object");
        let changing = routes::all().filter(|route| ["put", "post"].contains(&route.method));
        assert_eq!(described.keys().cloned().collect::<BTreeSet<_>>(), changing.map(key).collect());
        for name in described.values().filter_map(Value::as_str) {
            assert!(BODIES["schemas"][name].is_object(), "{name}");
        }
    }
}
