//! Creating, changing and deleting delivery streams.
//!
//! A delivery stream's [`Progress`] is stored first and removed last. So after a crash it tells the next
//! leader which hidden stream or offsets to remove.

use std::sync::Arc;

use isthmus_broker::Author;
use isthmus_contract::Command;
use isthmus_model::internal::firehose_buffer;
use isthmus_model::stream::StreamOp;
use isthmus_model::{CommandError, QueueDef, SettingKey, Table, TopologyChange};
use tokio::sync::OwnedRwLockWriteGuard;

use super::access::no_source;
use super::catalog::DeliveryStream;
use super::definition::{Arn, Definition, key_of, offset_name, to_table};
use super::delivery::error_queue::ErrorStreams;
use super::delivery::{Progress, look, set_offsets};
use super::{command_error, not_found, pause, service_client};
use crate::common::encryption::{Origin, Warning};
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;
use crate::kinesis::errors::refusal;

/// Delivery streams of one account, as in AWS's largest regions.
const STREAMS_MAX: usize = 5_000;

/// How long direct puts are kept for replays. Retention never removes undelivered ones.
const RETENTION_MS: u64 = 24 * 3_600_000;

/// Runs a change in its own task: if the client disconnects, it must still complete under its lock.
async fn detached(
    change: impl Future<Output = Result<(), Error>> + Send + 'static,
) -> Result<(), Error> {
    isthmus_tasks::reported("aws-request", change)
        .spawn()
        .await
        .unwrap_or_else(|_| Err(CommandError::NotLeader.into()))
}

/// The exclusive right to change delivery streams and table schemas.
pub(super) struct Change {
    shared: Arc<Shared>,
    author: Option<Author>,
    origin: Origin,
    _guard: OwnedRwLockWriteGuard<()>,
}

impl Change {
    pub(super) async fn begin(shared: &Arc<Shared>, author: Option<Author>) -> Change {
        let _guard = Arc::clone(&shared.firehose().changing).write_owned().await;
        Change { shared: Arc::clone(shared), author, origin: Origin::Client, _guard }
    }

    /// The same right, for an import of definitions.
    pub(super) fn importing(self) -> Change {
        Change { origin: Origin::Import, ..self }
    }

    /// Sets or removes a setting, for the audit log.
    pub(super) async fn write(self, key: SettingKey, value: Option<Table>) -> Result<(), Error> {
        detached(async move { self.set(self.author.clone(), key, value).await }).await
    }

    async fn set(
        &self,
        author: Option<Author>,
        key: SettingKey,
        value: Option<Table>,
    ) -> Result<(), Error> {
        let operator = self.shared.broker.operator().await?;
        author.into_iter().for_each(|author| operator.act_for(author));
        operator.set(key, value).await.map_err(refusal)
    }

    pub(super) fn current(&self, stream: &DeliveryStream) -> Result<Arc<DeliveryStream>, Error> {
        let missing = || not_found(&self.shared.accounts.of(&stream.key.vhost), &stream.key.name);
        self.shared.firehose().catalog.current(stream).ok_or_else(missing)
    }

    /// Changes the current definition of `stream`.
    pub(super) async fn edit(
        self,
        stream: &DeliveryStream,
        edit: impl FnOnce(&mut Definition) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut def = self.current(stream)?.def.clone();
        edit(&mut def)?;
        self.update(stream.key.clone(), &def).await
    }

    /// Replaces the definition of an existing delivery stream.
    pub(super) async fn update(self, key: SettingKey, def: &Definition) -> Result<(), Error> {
        let (warning, arn) = self.check_encryption(&key, def)?;
        self.write(key, Some(to_table(def))).await.map(|()| warning.log(&arn))
    }

    /// Checks the encryption that `def` requests. Also returns the ARN for the warning.
    fn check_encryption(
        &self,
        key: &SettingKey,
        def: &Definition,
    ) -> Result<(Warning, String), Error> {
        let (shared, old) = (&self.shared, self.shared.firehose().catalog.get(key));
        let old_key = old.as_ref().and_then(|old| old.def.requested_key());
        let warning = shared.check_encryption(
            old_key,
            def.requested_key(),
            self.origin,
            Code::INVALID_ARGUMENT,
        )?;
        let account = shared.accounts.of(&key.vhost);
        Ok((warning, Arn { region: &def.region, account: &account, name: &key.name }.to_string()))
    }

    pub(super) async fn create(self, key: SettingKey, def: Definition) -> Result<(), Error> {
        let settings = self.shared.firehose().catalog.settings();
        if settings.get(&key).is_some() {
            let (name, account) = (&key.name, self.shared.accounts.of(&key.vhost));
            let text = format!("Firehose {name} under accountId {account} already exists");
            let why = format!("delivery stream '{name}' already exists");
            return Err(Error::new(Code::RESOURCE_IN_USE, text).explained(why));
        }
        if settings.starting_at(key_of(&key.vhost, "")).count() >= STREAMS_MAX {
            let text = format!("An account can have {STREAMS_MAX} delivery streams.");
            return Err(Error::new(Code::LIMIT_EXCEEDED, text));
        }
        let (warning, arn) = self.check_encryption(&key, &def)?;
        detached(async move {
            self.clean_up(&key).await?;
            let created = self.set_up(&key, &def).await;
            self.clean_up(&key).await.and(created).map(|()| warning.log(&arn))
        })
        .await
    }

    async fn set_up(&self, key: &SettingKey, def: &Definition) -> Result<(), Error> {
        self.provide(key, def.source_stream()).await?;
        self.set(self.author.clone(), key.clone(), Some(to_table(def))).await
    }

    /// Creates the progress, and the hidden stream or the offsets at the end of `source`.
    async fn provide(&self, key: &SettingKey, source: Option<&str>) -> Result<(), Error> {
        let progress =
            Progress { source: source.map(str::to_owned), plan: None, rewind: Default::default() };
        self.set(None, Progress::key(key), Some(to_table(&progress))).await?;
        let client = service_client(&self.shared.broker, &key.vhost).await.map_err(refusal)?;
        let Some(source) = source else {
            let stream = firehose_buffer(&key.name);
            let change = TopologyChange::DeclareOwnQueue(QueueDef::stream(Arc::clone(&stream)));
            client.ask(|token| Command::Topology { token, change }).await.map_err(refusal)?;
            let retention = StreamOp::SetMaxAge(Some(RETENTION_MS));
            return client.ask_stream(&stream, retention).await.map(drop).map_err(refusal);
        };
        let shards = look(&self.shared, key, Some(source)).await.map_err(refusal)?;
        let shards = shards.ok_or_else(|| no_source(source))?;
        let latest = shards.into_iter().map(|shard| (shard.stream, Some(shard.next)));
        set_offsets(&client, &offset_name(&key.name), latest.collect()).await.map_err(refusal)
    }

    /// Completes a delivery stream whose deletion was undone, which brings back only its definition.
    pub(super) async fn repair(self, stream: &DeliveryStream) -> Result<(), Error> {
        let stream = self.current(stream)?;
        detached(async move { self.provide(&stream.key, stream.def.source_stream()).await }).await
    }

    pub(super) async fn delete(self, stream: &DeliveryStream) -> Result<(), Error> {
        let key = self.current(stream)?.key.clone();
        detached(async move {
            self.set(self.author.clone(), key.clone(), None).await?;
            self.clean_up(&key).await
        })
        .await
    }

    /// Removes what is left of the delivery stream `key`, unless that exists.
    pub(super) async fn clean_up(&self, key: &SettingKey) -> Result<(), Error> {
        let settings = self.shared.firehose().catalog.settings();
        let (None, Some(progress)) = (settings.get(key), Progress::of(&settings, key)) else {
            return Ok(());
        };
        let client = service_client(&self.shared.broker, &key.vhost).await.map_err(refusal)?;
        ErrorStreams::of(&self.shared, key).await?.delete(&client).await?;
        if let Some(source) = &progress.source {
            let shards = look(&self.shared, key, Some(source)).await.map_err(refusal)?;
            let none = shards.into_iter().flatten().map(|shard| (shard.stream, None)).collect();
            match set_offsets(&client, &offset_name(&key.name), none).await {
                // A client consumes under the same name, so the offset is that client's now.
                Err(CommandError::Precondition(_)) => {}
                removed => removed.map_err(refusal)?,
            }
            if settings.get(&pause::hold_of(key)).is_some() {
                self.set(None, pause::hold_of(key), None).await?;
            }
        } else {
            let name = firehose_buffer(&key.name);
            let change = TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false };
            client.ask(|token| Command::Topology { token, change }).await.map_err(refusal)?;
        }
        self.set(None, Progress::key(key), None).await
    }
}

/// Encrypts the secrets of all destinations with the ring's newest key.
pub(crate) async fn renew_secrets(shared: &Arc<Shared>) -> Result<(), CommandError> {
    let change = Change::begin(shared, None).await;
    for stream in shared.firehose().catalog.all() {
        if let Some(secrets) = stream.def.secrets(&*shared.keys) {
            let mut def = stream.def.clone();
            def.seal(&*shared.keys, Some(&secrets)).map_err(command_error)?;
            let renewed = change.set(None, stream.key.clone(), Some(to_table(&def)));
            renewed.await.map_err(command_error)?;
        }
    }
    Ok(())
}
