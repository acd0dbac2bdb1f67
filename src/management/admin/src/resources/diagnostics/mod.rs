//! Log levels and support bundles.

pub(crate) mod bundle;
pub(crate) mod log_level;
mod redaction;

use crate::api::routes::{Route, table};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/log-level" monitoring log_level::get "The log level of all nodes, or of `?node=`";
    put    "/api/log-level" administrator log_level::put "Change the log level of all nodes, or of `?node=`";
    delete "/api/log-level" administrator log_level::reset "Restore the configured log level of all nodes, or of `?node=`";
    get    "/api/support-bundle" administrator bundle::get "Configuration, health and metrics, without secrets or messages";
};
