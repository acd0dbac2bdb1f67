//! Converts a document of definitions.

use serde_json::{Map, Value as Json};

use crate::conversion::Origin;
use crate::{Conversion, Notice, delivery_streams, subscriptions};

/// Converts `document` in place.
pub fn convert_document(document: &mut Map<String, Json>) -> Vec<Notice> {
    let is_export = document.contains_key("product_version");
    let origin = if is_export { Origin::OldExport } else { Origin::Document };
    let mut conversion = Conversion::new(origin, Vec::new());
    conversion.run();
    delivery_streams::convert_document(&mut conversion, document);
    subscriptions::convert_document(&mut conversion, document);
    conversion.notices().to_vec()
}
