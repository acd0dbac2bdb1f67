//! Converts policies.

use crate::Conversion;

pub(crate) fn convert(_: &mut Conversion) {}
