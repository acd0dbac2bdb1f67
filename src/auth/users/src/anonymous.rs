//! The user of clients that send no credentials.

use std::future::ready;
use std::sync::Arc;

use isthmus_broker::{Entering, Limits, Peer, User as LoggedIn};

use crate::authenticator::allowed_from;
use crate::backend::{self, Refusal};
use crate::{Access, SharedDirectory};

/// An internal user's name, permissions and limits, without its tags.
struct AnonymousUser {
    name: Arc<str>,
    directory: SharedDirectory,
}

/// The anonymous user of the listener that `peer` has connected to.
pub(crate) fn log_in(
    directory: &SharedDirectory,
    peer: &Peer,
) -> Result<Arc<dyn LoggedIn>, Refusal> {
    let name = peer.anonymous_user.clone();
    let name = name.ok_or_else(|| Refusal::unknown("this listener has no anonymous user"))?;
    let refused = |why: &str| Refusal::unknown(format!("anonymous user '{name}': {why}"));
    let user = directory.load().user(&name).cloned();
    let user =
        user.ok_or_else(|| refused("no such user; create it with `isthmus users create`"))?;
    if user.has_management_tag() {
        return Err(refused("it has a management tag; remove the tag, or choose another user"));
    }
    allowed_from(user.loopback_only, peer.address.ip())
        .map_err(|error| refused(&error.to_string()))?;
    Ok(Arc::new(AnonymousUser { name, directory: Arc::clone(directory) }))
}

impl LoggedIn for AnonymousUser {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn tags(&self) -> Vec<String> {
        Vec::new()
    }

    fn is_internal(&self) -> bool {
        true
    }

    fn enter(&self, vhost: &Arc<str>) -> Entering {
        let (directory, name) = (Arc::clone(&self.directory), Arc::clone(&self.name));
        let access = Access::new(directory, name, Arc::clone(vhost)).and_then(Access::anonymous);
        Box::pin(ready(access.map(|access| Box::new(access) as Box<dyn isthmus_broker::Access>)))
    }

    fn limits(&self, vhost: &str) -> Limits {
        backend::limits(&self.directory, &self.name, vhost)
    }
}
