//! The OpenAPI document of the API (<https://spec.openapis.org/oas/v3.1.0>), made from the table of
//! routes and the signatures of their handlers.

use axum::Json;
use axum::extract::State;
use isthmus_api::common::ErrorResponse;
use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::routes::{self, Route};
use super::view::spawn_blocking;
use super::{ApiError, ApiState};
use crate::resources::trash::Rule;

/// The field with the tag that a user needs.
pub(super) const TAG_FIELD: &str = "x-user-tag";

/// The field that says what a route does to stored messages.
const MESSAGES_FIELD: &str = "x-stored-messages";

/// The suffix of a request's schema, if responses use the same type with other required fields.
const INPUT: &str = "Input";

pub(super) async fn document(State(api): ApiState) -> Result<Json<Value>, ApiError> {
    spawn_blocking(move || Json(openapi(api.status.version()))).await
}

/// The OpenAPI document of the management API.
pub fn openapi(version: &str) -> Value {
    let mut schemas = Schemas::new();
    let error = schemas.responses.subschema_for::<ErrorResponse>();
    let mut paths = Map::new();
    for route in routes::all() {
        let path = route.path.strip_prefix("/api").unwrap_or(route.path);
        let methods = paths.entry(path).or_insert_with(|| json!({ "parameters": names_in(path) }));
        methods[route.method] = operation(route, &mut schemas);
    }
    let mut paths = Value::Object(paths);
    let schemas = schemas.merge(&mut paths);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Isthmus management API",
            "description": "Names in paths are percent-encoded: the virtual host / is %2F.",
            "version": version,
        },
        // Relative to this document, because a proxy may serve it under another path.
        "servers": [{ "url": "../api" }],
        "security": [{ "basic": [] }],
        "components": {
            "schemas": schemas,
            "securitySchemes": { "basic": { "type": "http", "scheme": "basic" } },
            "responses": {
                "Refused": {
                    "description": "Refused or failed; the body says why",
                    "content": { "application/json": { "schema": error } },
                },
            },
        },
        "paths": paths,
    })
}

/// The parameters in a path.
fn names_in(path: &str) -> Vec<Value> {
    let names = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let parameter = |name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } });
    names.map(parameter).collect()
}

fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let section = route.path.split('/').nth(2).unwrap_or_default();
    let mut operation = json!({
        "summary": route.about,
        "tags": [section],
        "responses": {
            "2XX": { "description": "Done" },
            "default": { "$ref": "#/components/responses/Refused" },
        },
    });
    let signature = (route.signature)();
    if let Some(schema) = (signature.request)(&mut schemas.requests) {
        let (schema, is_required) = schemas.request_body(&schema);
        operation["requestBody"] = json!({
            "required": is_required,
            "content": { "application/json": { "schema": schema } },
        });
    }
    if let Some(schema) = (signature.response)(&mut schemas.responses) {
        let media = if section == "trace" { "application/x-ndjson" } else { "application/json" };
        operation["responses"]["2XX"]["content"] = json!({ media: { "schema": schema } });
    }
    if route.method != "get" {
        operation[MESSAGES_FIELD] = route.rule.label().into();
    }
    if route.rule != Rule::Harmless {
        let about =
            "True deletes messages for good. False refuses what the trash could not restore.";
        operation["parameters"] = json!([
            { "name": "permanent", "in": "query", "description": about, "schema": { "type": "boolean" } },
        ]);
    }
    match route.tag {
        Some(tag) => operation[TAG_FIELD] = tag.name().into(),
        None => operation["security"] = json!([]),
    }
    operation
}

/// Requests are described as they are read, and responses as they are written.
struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Schemas {
    const PUBLISHED: &str = "#/components/schemas/";
    /// Where requests refer to until [`Schemas::merge`].
    const UNMERGED: &str = "#/requests/";

    fn new() -> Schemas {
        let at = |path: &'static str| {
            SchemaSettings::draft2020_12().with(|it| it.definitions_path = path.into())
        };
        Schemas {
            requests: at(Self::UNMERGED).for_deserialize().into_generator(),
            responses: at(Self::PUBLISHED).for_serialize().into_generator(),
        }
    }

    /// The schema without the alternative `null`, and whether it has required fields.
    fn request_body<'s>(&self, schema: &'s Schema) -> (&'s Value, bool) {
        let schema = schema.pointer("/anyOf/0").unwrap_or(schema.as_value());
        let name = schema["$ref"].as_str().and_then(|path| path.strip_prefix(Self::UNMERGED));
        let definition = name.and_then(|name| self.requests.definitions().get(name));
        (schema, definition.is_some_and(|it| it["required"].is_array()))
    }

    /// All schemas by name. Updates the references to requests, also in `paths`.
    fn merge(mut self, paths: &mut Value) -> Map<String, Value> {
        let mut all = self.responses.take_definitions(true);
        let requests = self.requests.take_definitions(true);
        let published = |name: &str| match all.get(name) {
            Some(response) if *response != requests[name] => format!("{name}{INPUT}"),
            _ => name.to_owned(),
        };
        Self::redirect(paths, &published);
        let requests = Vec::from_iter(requests.clone().into_iter().map(|(name, mut schema)| {
            Self::redirect(&mut schema, &published);
            (published(&name), schema)
        }));
        all.extend(requests);
        all
    }

    fn redirect(value: &mut Value, published: &dyn Fn(&str) -> String) {
        match value {
            Value::Array(all) => all.iter_mut().for_each(|one| Self::redirect(one, published)),
            Value::Object(all) => all.values_mut().for_each(|one| Self::redirect(one, published)),
            Value::String(text) => {
                if let Some(name) = text.strip_prefix(Self::UNMERGED) {
                    *text = [Self::PUBLISHED, &published(name)].concat();
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_get_has_a_schema_and_every_reference_resolves() {
        let document = openapi("1");
        for (path, methods) in document["paths"].as_object().expect("an object") {
            let get = methods.get("get");
            assert!(get.is_none_or(|get| get["responses"]["2XX"]["content"].is_object()), "{path}");
        }
        for rest in document.to_string().split(r##""$ref":"#"##).skip(1) {
            let (pointer, _) = rest.split_once('"').expect("a string");
            assert!(document.pointer(pointer).is_some(), "{pointer}");
            // schemars appends a number to the second type of a name.
            let twin = pointer.strip_suffix('2').and_then(|first| document.pointer(first));
            assert!(twin.is_none(), "{pointer} needs a unique name");
        }
    }
}
