//! What a member of a cluster does whenever it begins to lead.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_admin::Api;
use isthmus_backoff::backoff;
use isthmus_broker::{Environment, LeaderService};
use tokio::sync::watch;

use super::RunError;
use crate::broker::Broker;
use crate::config::Config;
use crate::definitions::Definitions;
use crate::users::Users;

/// The pause before a failed preparation is retried; doubled each time, up to the maximum.
const RETRY_AFTER: Duration = Duration::from_secs(1);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// What a new cluster begins with, which its first leader makes.
pub(super) struct Preparation {
    pub(super) broker: Broker,
    pub(super) config: Arc<Config>,
    pub(super) users: Users,
    pub(super) api: Arc<Api>,
    pub(super) definitions: Arc<Definitions>,
    /// True from the end of the preparation until the end of the term.
    pub(super) serves: watch::Sender<bool>,
}

impl Preparation {
    /// Creates the default user and imports the definitions, unless that was done before.
    async fn prepare(&self) -> Result<(), RunError> {
        crate::default_user::create(self.broker.inner(), &self.users, &self.config).await?;
        self.definitions.import(&self.api).await?;
        self.api.keep_cluster_name().await.map_err(RunError::ClusterName)?;
        Ok(())
    }
}

impl LeaderService for Preparation {
    fn name(&self) -> &'static str {
        "leader-setup"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async {
            let mut failures = 0;
            while let Err(error) = self.prepare().await {
                let retry_after = backoff(RETRY_AFTER, failures, RETRY_AFTER_MAX);
                tracing::warn!(
                    %error,
                    ?retry_after,
                    "clients are not served: the default user or the definitions cannot be created; retrying"
                );
                tokio::time::sleep(retry_after).await;
                failures += 1;
            }
            self.serves.send_replace(true);
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.serves.send_replace(false);
        })
    }
}
