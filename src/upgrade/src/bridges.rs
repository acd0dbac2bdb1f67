//! Converts bridges.

use crate::Conversion;

pub(crate) fn convert(_: &mut Conversion) {}
