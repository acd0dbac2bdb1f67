//! Types that all resources share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A free-form JSON object, such as the arguments of a queue.
pub type Object = serde_json::Map<String, serde_json::Value>;

/// Why a request was refused or has failed.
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
