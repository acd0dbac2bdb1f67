//! Users for tests and measurements: a broker that accepts every login.

mod broker;

use std::future::ready;
use std::sync::Arc;

use isthmus_broker::{Access, Authenticate, Entering, Limits, Login, Peer, Unrestricted, User};
use isthmus_contract::Credentials;

pub use crate::broker::broker_options;

/// Accepts every login, with whatever password or certificate.
#[derive(Clone, Copy)]
pub struct AcceptAll {
    /// The tags of every user.
    pub tags: &'static [&'static str],
    /// What every user may do, in every virtual host.
    pub access: fn() -> Box<dyn Access>,
}

impl Default for AcceptAll {
    /// Users without tags who may do everything.
    fn default() -> AcceptAll {
        AcceptAll { tags: &[], access: || Box::new(Unrestricted) }
    }
}

impl AcceptAll {
    /// The user of this name.
    #[must_use]
    pub fn user(self, name: &str) -> Arc<dyn User> {
        Arc::new(AcceptedUser { name: name.into(), accepted: self })
    }
}

impl Authenticate for AcceptAll {
    fn login(&self, credentials: Credentials, _: &Peer) -> Login {
        let name = match &credentials {
            Credentials::Password { user, .. } => user,
            Credentials::Certificate => "certificate",
            Credentials::Anonymous => "anonymous",
        };
        Box::pin(ready(Ok(self.user(name))))
    }
}

struct AcceptedUser {
    name: Arc<str>,
    accepted: AcceptAll,
}

impl User for AcceptedUser {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn tags(&self) -> Vec<String> {
        self.accepted.tags.iter().map(|tag| (*tag).to_owned()).collect()
    }

    fn enter(&self, _: &Arc<str>) -> Entering {
        Box::pin(ready(Ok((self.accepted.access)())))
    }

    fn limits(&self, _: &str) -> Limits {
        Limits::default()
    }
}
