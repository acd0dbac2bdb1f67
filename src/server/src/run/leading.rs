//! What a member of a cluster does whenever it begins to lead.

use std::sync::Arc;
use std::time::Duration;

use isthmus_admin::Api;
use tokio::sync::watch;

use super::RunError;
use crate::broker::Broker;
use crate::config::Config;
use crate::definitions::Definitions;
use crate::users::Users;

/// The pause before a failed preparation is retried; doubled each time, up to the maximum.
const RETRY_AFTER: Duration = Duration::from_secs(1);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// How long a new cluster waits for the newest format, which an absent or older member delays.
const FORMAT_TIMEOUT: Duration = Duration::from_secs(4);

/// What a new cluster begins with, which its first leader makes.
pub(super) struct Preparation {
    pub(super) broker: Broker,
    pub(super) config: Arc<Config>,
    pub(super) users: Users,
    pub(super) api: Arc<Api>,
    pub(super) definitions: Definitions,
}

impl Preparation {
    /// Makes the first user and imports the definitions, unless that was done before.
    async fn prepare(&self) -> Result<(), RunError> {
        let mut settings = self.broker.inner().settings();
        // The turn that began the term reports its settings only when it ends.
        let is_new =
            self.broker.inner().inspect(|leader| leader.ledger().settings().is_initialising());
        if is_new.await == Some(true) {
            let initialised = settings.wait_for(|settings| !settings.is_initialising());
            if tokio::time::timeout(FORMAT_TIMEOUT, initialised).await.is_err() {
                tracing::warn!(
                    "serving clients in an older data format: a member is down or runs an older \
                     release; see `isthmus cluster status`"
                );
            }
        }
        self.users.make_first(self.broker.inner(), &self.config).await?;
        self.definitions.import(&self.api).await?;
        Ok(())
    }

    /// Prepares the cluster whenever this node begins to lead. `serves` is true from then on until
    /// another node leads.
    pub(super) async fn run(self, serves: watch::Sender<bool>) {
        let mut leads = self.broker.inner().leads();
        let mut retry_after = RETRY_AFTER;
        while leads.wait_for(|leads| *leads).await.is_ok() {
            if let Err(error) = self.prepare().await {
                tracing::warn!(
                    %error,
                    ?retry_after,
                    "clients are not served: the first user or the definitions cannot be created; retrying"
                );
                // A node that leads again later starts with the short pause.
                let deposed = leads.wait_for(|leads| !*leads);
                retry_after = match tokio::time::timeout(retry_after, deposed).await {
                    Err(_) => (retry_after * 2).min(RETRY_AFTER_MAX),
                    Ok(_) => RETRY_AFTER,
                };
                continue;
            }
            retry_after = RETRY_AFTER;
            serves.send_replace(true);
            let deposed = leads.wait_for(|leads| !*leads).await.is_ok();
            serves.send_replace(false);
            if !deposed {
                return;
            }
        }
    }
}
