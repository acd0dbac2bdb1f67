//! The keys of a policy that federate queues and exchanges.

use std::sync::Arc;

use isthmus_model::Value;
use isthmus_pattern::Pattern;

use super::{Definition, PolicyError, text};

/// The upstreams that a policy selects.
#[derive(Clone, Debug)]
pub enum Upstreams {
    /// `federation-upstream`
    One(Arc<str>),
    /// `federation-upstream-set`
    Set(Arc<str>),
    /// `federation-upstream-pattern`
    Matching(Pattern),
}

impl Upstreams {
    /// The policy key.
    pub fn key(&self) -> &'static str {
        match self {
            Upstreams::One(_) => "federation-upstream",
            Upstreams::Set(_) => "federation-upstream-set",
            Upstreams::Matching(_) => "federation-upstream-pattern",
        }
    }
}

impl Definition {
    /// Reads a federation key; false if it is another key.
    pub(super) fn read_federation_key(
        &mut self,
        key: &str,
        value: &Value,
    ) -> Result<bool, PolicyError> {
        let upstreams = match key {
            "federation-upstream" => Upstreams::One(text(key, value)?),
            "federation-upstream-set" => Upstreams::Set(text(key, value)?),
            "federation-upstream-pattern" => Upstreams::Matching(Pattern::new(&text(key, value)?)?),
            _ => return Ok(false),
        };
        match self.upstreams.replace(upstreams) {
            None => Ok(true),
            Some(_) => Err(PolicyError::SeveralUpstreamKeys),
        }
    }
}
