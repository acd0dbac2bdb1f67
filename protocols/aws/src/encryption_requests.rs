//! The resources of all services that request encryption, for health findings and imports.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_model::{CommandError, SettingKey, Table};

use crate::common::encryption::Origin;
use crate::common::error::Code;
use crate::common::managed::REGION;
use crate::common::queue::settings::requested_key;
use crate::common::shared::Shared;
use crate::{Endpoint, firehose, kinesis, sns};

/// The virtual host and the name of a resource.
type Name = (Arc<str>, Arc<str>);

/// The resources whose attributes request encryption.
#[derive(Debug)]
pub struct EncryptionRequests {
    /// Of SQS.
    pub queues: Vec<Name>,
    /// Of SNS.
    pub topics: Vec<Name>,
    /// Of Kinesis.
    pub data_streams: Vec<Name>,
    /// Of Firehose.
    pub delivery_streams: Vec<Name>,
}

impl EncryptionRequests {
    async fn collect(shared: &Arc<Shared>) -> Option<EncryptionRequests> {
        let queues = shared.requesting_queues.list(&shared.broker).await?;
        let owned = Arc::clone(shared);
        let of_settings = move || {
            let names = |keys: Vec<SettingKey>| -> Vec<Name> {
                keys.into_iter().map(|key| (key.vhost, key.name)).collect()
            };
            EncryptionRequests {
                queues,
                topics: names(sns::requesting_encryption(&owned)),
                data_streams: names(kinesis::requesting_encryption(&owned)),
                delivery_streams: names(firehose::requesting_encryption(&owned)),
            }
        };
        shared.broker.blocking("encryption", of_settings).await
    }
}

impl Endpoint {
    /// The resources for which clients have requested encryption. `None` if this node does not lead.
    #[inline(never)]
    pub fn encryption_requests(&self) -> BoxFuture<'_, Option<EncryptionRequests>> {
        Box::pin(EncryptionRequests::collect(&self.0))
    }

    /// Checks the encryption that an import of definitions is about to request for a queue.
    ///
    /// # Errors
    /// If encryption is required, and a node does not encrypt.
    pub fn check_imported_queue(
        &self,
        vhost: &str,
        name: &str,
        attributes: &Table,
    ) -> Result<(), CommandError> {
        let (shared, key) = (&self.0, requested_key(attributes));
        let checked =
            shared.check_encryption(None, key, Origin::Import, Code::InvalidAttributeValue);
        let warning = checked.map_err(|error| CommandError::Invalid(error.message.into()))?;
        warning.log(&crate::common::address::arn(REGION, &shared.accounts.of(vhost), name));
        Ok(())
    }
}
