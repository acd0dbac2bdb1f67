//! The tag `message-browser`: viewing messages without the read permission.
//!
//! The tag adds access, and only in the handlers that use this module. So a protocol or a route
//! that does not know it gives the user nothing.

use std::sync::Arc;

use isthmus_broker::{Access, Client, Denied};
use isthmus_model::{Action, CommandError, Resource};

use super::caller::Caller;
use super::{Api, ApiError};

const TAG: &str = "message-browser";

/// Whether `tags` allow browsing the queue, stream or exchange `name`.
fn allows(tags: &[String], name: &str) -> bool {
    tags.iter().filter_map(|tag| tag.strip_prefix(TAG)).any(|rest| match rest.strip_prefix(':') {
        // An unset variable in a script must not grant everything.
        Some(prefix) => !prefix.is_empty() && name.starts_with(prefix),
        None => rest.is_empty(),
    })
}

impl Caller {
    /// The user's permissions for viewing messages in `vhost`.
    pub(crate) async fn browsing_access(
        &self,
        vhost: &Arc<str>,
    ) -> Result<Box<dyn Access>, CommandError> {
        Ok(Box::new(Browsing { own: self.user.enter(vhost).await?, tags: self.tags.clone() }))
    }

    /// A session for viewing messages. It must not be used to consume, purge or store offsets,
    /// which need the same permission.
    pub(crate) async fn browsing_client(&self, api: &Api, vhost: &str) -> Result<Client, ApiError> {
        let vhost = api.existing_vhost(vhost).await?;
        let access = self.browsing_access(&vhost).await?;
        api.client_with(vhost, access).await
    }
}

struct Browsing {
    own: Box<dyn Access>,
    tags: Vec<String>,
}

impl Access for Browsing {
    fn check(&mut self, action: Action, resource: Resource<'_>) -> Result<(), Denied> {
        if action == Action::Read && allows(&self.tags, resource.name()) {
            return Ok(());
        }
        self.own.check(action, resource)
    }

    fn check_topic(&mut self, action: Action, exchange: &str, key: &str) -> Result<(), Denied> {
        self.own.check_topic(action, exchange, key)
    }

    fn writes_everything(&mut self) -> bool {
        false
    }

    fn decided(&mut self) {
        self.own.decided();
    }
}
