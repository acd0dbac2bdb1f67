//! Refuses blocked clients and revoked certificates, and scopes the client IDs of devices.
//!
//! Each check follows the registration of what it checks. So a new block either finds the
//! connection in the registry, or is seen here.

use std::future::ready;
use std::sync::Arc;

use isthmus_contract::{CloseReason, Credentials, jms};
use isthmus_model::block::BlockTarget;
use isthmus_model::{CommandError, IfOpen, OpenSession, device};

use super::Connection;
use crate::access::{Login, Refused};
use crate::peer::Peer;

fn blocked(target: &BlockTarget) -> String {
    format!("the {target} is blocked; see `isthmus devices list`")
}

impl Connection {
    /// Begins a login, unless the client is known to be blocked before its password is hashed.
    pub(super) fn begin_login(&self, credentials: Credentials, peer: &Peer) -> Login {
        let client_id = peer.login_target.as_ref().map(|target| &target.client);
        if let Some(client_id) = client_id {
            self.registered.identify(client_id);
        }
        let user = match &credentials {
            Credentials::Password { user, .. } => Some(user.as_str()),
            Credentials::Certificate | Credentials::Anonymous => None,
        };
        let registry = &self.common.registry;
        let cause = match registry.blocks.find(peer, user, client_id.map(|id| &**id)) {
            Some(target) => blocked(&target),
            None if registry.is_revoked(peer) => {
                "its certificate is revoked or not pinned on the leader, or its CA is unknown there; \
                 give every node the same tls.client_ca, tls.crls and \
                 tls.pinned_client_certificates"
                    .to_owned()
            }
            None => return self.common.authenticate.login(credentials, peer),
        };
        if let Some(failure) = &peer.login_failure {
            failure.set(cause).ok();
        }
        Box::pin(ready(Err(CommandError::Refused("login refused".to_owned()))))
    }

    /// Checks the user that has logged in, whose name may differ from the one that it sent.
    pub(super) fn check_blocks(&self) -> Result<(), CommandError> {
        self.registered
            .block()
            .map_or(Ok(()), |target| Err(CommandError::Refused(blocked(&target))))
    }

    /// Checks the client ID, which JMS clients send after their login.
    pub(super) fn admit_session(&self, open: &mut OpenSession) -> Option<Refused> {
        if self.session.login_target().is_none() {
            let client_id = open.client.strip_prefix(&*jms::session_name(""));
            self.registered
                .identify(&client_id.map_or_else(|| Arc::clone(&open.client), Arc::from));
        } else if let (Some(user), Some(template)) =
            (&self.user, self.registered.connection.peer.template())
            && device::is_of_template(user.name(), template)
        {
            open.if_open = IfOpen::TakeOverInTemplate(Arc::clone(template));
        }
        let error = self.check_blocks().err()?;
        Some(Refused { token: open.token, error, transaction: None })
    }

    /// Whether the broker closes the connection because of a block.
    pub(super) fn is_closed_by_block(&self, reason: CloseReason) -> bool {
        match reason {
            CloseReason::Revoked => {
                self.common.authenticate.is_blocked(&self.registered.connection.peer)
            }
            CloseReason::Forced => self.registered.block().is_some(),
            _ => false,
        }
    }
}
