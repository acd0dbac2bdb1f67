//! Server-generated queue names and ID salts, both derived from the random seed.

use std::fmt::Write;
use std::sync::Arc;

use blake2::Blake2sMac;
use blake2::digest::consts::{U8, U16};
use blake2::digest::{KeyInit, Mac};
use isthmus_model::IdSalt;

use crate::dispatcher::turn::DispatcherOptions;

impl DispatcherOptions {
    /// The salt of messages that arrive while this process leads `term`.
    pub fn salt(&self, term: u64) -> IdSalt {
        let mac = <Blake2sMac<U8> as KeyInit>::new((&self.name_seed).into());
        let bytes = mac.chain_update(term.to_le_bytes()).finalize().into_bytes();
        IdSalt(u64::from_le_bytes(bytes.into()).max(1))
    }
}

/// Generates unique names that cannot be guessed without the key, because anyone who knows the name
/// of a reply queue can use it.
#[derive(Debug)]
pub(super) struct QueueNames {
    key: [u8; 32],
    term: u64,
    /// How many were made in this term.
    made: u64,
}

impl QueueNames {
    /// For a term of a leader: the names of each differ.
    pub(crate) fn new(key: [u8; 32], term: u64) -> QueueNames {
        QueueNames { key, term, made: 0 }
    }

    pub(super) fn make(&mut self, prefix: &str) -> Arc<str> {
        self.made += 1;
        let mut mac = <Blake2sMac<U16> as KeyInit>::new((&self.key).into());
        mac.update(&self.term.to_le_bytes());
        mac.update(&self.made.to_le_bytes());
        let mut name = String::from(prefix);
        for byte in mac.finalize().into_bytes() {
            // Writing to a string does not fail.
            let _ = write!(name, "{byte:02x}");
        }
        name.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_differ_within_and_between_terms_and_keys() {
        let mut names: Vec<Arc<str>> = Vec::new();
        for (key, term) in [(1, 1), (1, 2), (2, 1)] {
            let mut maker = QueueNames::new([key; 32], term);
            names.extend([maker.make("amq.gen-"), maker.make("amq.gen-")]);
        }
        assert!(names.iter().all(|name| name.len() == "amq.gen-".len() + 32));
        names.sort();
        names.dedup();
        assert_eq!(names.len(), 6);
    }
}
