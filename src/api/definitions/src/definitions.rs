//! The handle through which definitions are read from a broker and written to it.

use std::sync::Arc;

use isthmus_auth::{Hashing, SharedDirectory};
use isthmus_broker::{Author, Broker, Client, Leader, Unrestricted};
use isthmus_model::Creator;
use tokio::sync::Mutex;

use crate::{AwsDefinitions, Error, Links};

/// The definitions of a running broker. All operations need this node to be the leader.
#[derive(Clone)]
pub struct Definitions {
    /// The broker.
    pub broker: Broker,
    /// Its users, which must follow its settings.
    pub directory: SharedDirectory,
    /// Hashes the passwords that a document has in plain text.
    pub hashing: Hashing,
    /// Held between checking settings and changing them. Share it with everything else that reads
    /// a setting and writes it back.
    pub settings_lock: Arc<Mutex<()>>,
    /// Handles the sections of the AWS services. Without it, exports lack them, and their import fails.
    pub aws: Option<Arc<dyn AwsDefinitions>>,
    /// Without it, an import fails if it would start or edit a bridge or an upstream.
    pub links: Option<Arc<dyn Links>>,
    /// Whether new bridges and upstreams run. Otherwise they are imported paused.
    pub starts_links: bool,
    /// The default queue type of new virtual hosts that name none.
    pub default_queue_type: Option<Arc<str>>,
    /// Whether a new user gets the sessions of an earlier one with its name.
    pub adopts_sessions: bool,
    /// Whom the audit log names for changes; `None` for the broker itself.
    pub author: Option<Author>,
}

impl Definitions {
    /// Runs `read` on the broker's state, between two commands.
    pub(crate) async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Leader<'_>) -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.broker.inspect(read).await.ok_or(Error::Unavailable)
    }

    /// A client that changes settings and virtual hosts.
    pub(crate) async fn operator(&self) -> Result<Client, Error> {
        Ok(self.with_author(self.broker.operator().await?))
    }

    /// A client that changes the topology of `vhost`. What it declares is the operator's.
    pub(crate) async fn client(&self, vhost: &Arc<str>) -> Result<Client, Error> {
        let client = self.broker.client(Arc::clone(vhost), Box::new(Unrestricted)).await?;
        client.declare_as(Creator::Operator, true);
        Ok(self.with_author(client))
    }

    fn with_author(&self, client: Client) -> Client {
        if let Some(author) = &self.author {
            client.act_for(author.clone());
        }
        client
    }
}

/// Runs CPU-bound work off the runtime's workers.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Error::Unavailable)
}
