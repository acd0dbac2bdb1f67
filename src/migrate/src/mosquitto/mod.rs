//! mosquitto

use crate::{Error, Files, Plan, SourceFile};

pub(crate) fn detects(_file: &SourceFile) -> bool {
    false
}

pub(crate) fn plan(_found: &[SourceFile], _files: &Files<'_>) -> Result<Plan, Error> {
    Ok(Plan::default())
}
