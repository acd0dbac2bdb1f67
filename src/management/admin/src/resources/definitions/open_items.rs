//! What the plan of another broker's configuration has left to the operator.

use std::collections::BTreeMap;

use isthmus_model::Value;
use serde::{Deserialize, Serialize};

/// How often each item occurs, by its digest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenItems(BTreeMap<u32, u32>);

impl FromIterator<u32> for OpenItems {
    fn from_iter<I: IntoIterator<Item = u32>>(digests: I) -> OpenItems {
        let mut counts = BTreeMap::new();
        digests.into_iter().for_each(|digest| *counts.entry(digest).or_default() += 1);
        OpenItems(counts)
    }
}

impl OpenItems {
    /// Whether an item occurs more often than in `last`.
    pub fn adds(&self, last: &OpenItems, digest: u32) -> bool {
        self.0.get(&digest) > last.0.get(&digest)
    }

    pub(super) fn adds_any(&self, last: &OpenItems) -> bool {
        self.0.keys().any(|digest| self.adds(last, *digest))
    }

    pub(super) fn to_value(&self) -> Value {
        let numbers = self.0.iter().flat_map(|(digest, count)| [digest, count]);
        Value::Binary(numbers.flat_map(|it| it.to_be_bytes()).collect())
    }

    pub(super) fn read(value: &Value) -> Option<OpenItems> {
        let Value::Binary(bytes) = value else { return None };
        let pairs = bytes.as_chunks::<4>().0.as_chunks::<2>().0.iter();
        Some(OpenItems(pairs.map(|pair| pair.map(u32::from_be_bytes).into()).collect()))
    }
}
