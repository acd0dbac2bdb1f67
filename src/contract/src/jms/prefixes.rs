//! Artemis's address prefixes, which select a queue or a topic and are not part of its name.

use std::sync::Arc;

use super::Kind;

/// The configured prefixes of a protocol.
#[derive(Clone, Debug, Default)]
pub struct Prefixes(Arc<[(String, Kind)]>);

impl Prefixes {
    /// The prefixes of queues (`anycast`) and of topics (`multicast`).
    pub fn new(anycast: &[String], multicast: &[String]) -> Prefixes {
        let queues = anycast.iter().map(|prefix| (prefix.clone(), Kind::Queue));
        let topics = multicast.iter().map(|prefix| (prefix.clone(), Kind::Topic));
        Prefixes(queues.chain(topics).collect())
    }

    /// `address` without its longest prefix, and the kind that the prefix selects.
    pub fn strip<'a>(&self, address: &'a str) -> Option<(&'a str, Kind)> {
        let strip =
            |(prefix, kind): &(String, Kind)| Some((address.strip_prefix(prefix.as_str())?, *kind));
        self.0.iter().filter_map(strip).min_by_key(|(name, _)| name.len())
    }
}
