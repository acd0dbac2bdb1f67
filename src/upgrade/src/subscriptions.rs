//! Converts subscriptions.

use serde_json::{Map, Value as Json};

use crate::Conversion;

pub(crate) fn convert(_: &mut Conversion) {}

pub(crate) fn convert_document(_: &mut Conversion, _: &mut Map<String, Json>) {}
