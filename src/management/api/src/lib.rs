//! The request and response types of the management API, with one module per resource.
//!
//! The services, the HTTP handlers and the CLI share them. The OpenAPI document and the console's
//! types are generated from them (`make generate`), so type names must be unique in this crate.
//!
//! A response field that is added after a release needs `#[serde(default)]` or an `Option`: during
//! an upgrade, the CLI and the other nodes also read responses of the previous release.

#![allow(missing_docs, reason = "a field is documented only where its name does not explain it")]

pub mod behaviours;
pub mod common;
pub mod definitions;
pub mod units;

/// The name of a field, for sorting and filtering. It stops compiling when the field is renamed.
#[macro_export]
macro_rules! field {
    ($type:ty, $field:ident) => {{
        let _ = ::core::mem::offset_of!($type, $field);
        stringify!($field)
    }};
}
