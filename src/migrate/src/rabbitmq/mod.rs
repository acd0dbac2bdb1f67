//! rabbitmq

use crate::{Error, Files, Plan, SourceFile};

pub(crate) fn detects(_file: &SourceFile) -> bool {
    false
}

pub(crate) fn plan(_found: &[SourceFile], _files: &Files<'_>) -> Result<Plan, Error> {
    Ok(Plan::default())
}

/// Plans a running broker; `None` if `api` is not its management API.
pub fn plan_running(_api: &dyn crate::Api) -> Result<Option<Plan>, Error> {
    Ok(None)
}
