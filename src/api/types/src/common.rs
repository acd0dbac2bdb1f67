//! Types that all resources share.

use std::borrow::Cow;
use std::marker::PhantomData;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

/// A free-form JSON object, such as the arguments of a queue.
pub type Object = serde_json::Map<String, serde_json::Value>;

/// Why a request was rejected or has failed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ErrorResponse {
    pub error: String,
    pub reason: String,
}

/// The position of a page in its list. The rows are beside these fields, in `items`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Pagination {
    pub filtered_count: usize,
    pub item_count: usize,
    /// Counted from 1.
    pub page: usize,
    pub page_count: usize,
    pub page_size: usize,
    pub total_count: usize,
}

/// A list that was requested with the parameter `page`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Page<T> {
    #[serde(flatten)]
    pub pagination: Pagination,
    pub items: Vec<T>,
}

/// A request body with the shape of `T`, which its receiver validates field by field.
///
/// For bodies whose validation is shared with the import of definitions or with an AWS operation,
/// which accept more spellings than `T` and have their own error messages.
#[derive(Debug, Deserialize)]
#[serde(transparent, bound = "")]
pub struct Unchecked<T> {
    pub json: serde_json::Value,
    #[serde(skip)]
    shape: PhantomData<fn() -> T>,
}

impl<T: JsonSchema> JsonSchema for Unchecked<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn schema_id() -> Cow<'static, str> {
        format!("Unchecked<{}>", T::schema_id()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }
}
