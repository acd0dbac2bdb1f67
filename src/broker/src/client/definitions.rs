//! What imports and the management API need of a session.

use isthmus_contract::{Command, ManageOp};
use isthmus_model::{CommandError, Creator, TopologyChange};

use super::Client;

impl Client {
    /// Records `creator` for the exchanges, queues and bindings that this client creates from now on.
    /// If it `adopts`, also for those that it declares again, and whose creator is unknown.
    pub fn declare_as(&self, creator: Creator, adopts: bool) {
        self.0.submit_unchecked(|token| Command::Manage {
            token,
            op: ManageOp::DeclareAs { creator, adopts },
        });
    }

    /// Checks the permissions for `change`, without making it.
    ///
    /// # Errors
    /// The first permission that is missing.
    pub async fn check(&self, change: TopologyChange) -> Result<(), CommandError> {
        self.0.check_only(|token| Command::Topology { token, change }).await
    }
}
