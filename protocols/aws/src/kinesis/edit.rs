//! Changes of a stream, one at a time. Only the leader serves requests, so locks in this process are
//! enough to keep one change from overwriting another.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use isthmus_broker::{Author, Broker};
use isthmus_iam::TagChange;
use isthmus_model::shards::ShardMap;
use isthmus_model::stream::StreamOp;
use isthmus_model::{CommandError, SettingKey, Table};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::arn::Address;
use super::attributes::{Attributes, to_setting};
use super::lookup::{self, Named};
use super::permissions::Need;
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::value::Fields;

/// Streams share these locks by their names.
#[derive(Default)]
pub(super) struct Locks([Arc<Mutex<()>>; 32]);

/// The exclusive right to change a stream.
pub(super) struct Lock(#[expect(dead_code, reason = "it is only held")] OwnedMutexGuard<()>);

impl Locks {
    pub(super) async fn lock(&self, vhost: &str, stream: &str) -> Lock {
        let mut hasher = DefaultHasher::new();
        (vhost, stream).hash(&mut hasher);
        Lock(Arc::clone(&self.0[hasher.finish() as usize % self.0.len()]).lock_owned().await)
    }
}

impl Lock {
    /// Makes a change in a task of its own: if the client disconnects, the change must not stop
    /// halfway, and the lock must be held until the commit.
    pub(super) async fn commit(
        self,
        change: impl Future<Output = Result<(), CommandError>> + Send + 'static,
    ) -> Result<(), CommandError> {
        let task = isthmus_tasks::reported("aws-request", async move {
            let _lock = self;
            change.await
        })
        .spawn();
        task.await.unwrap_or(Err(CommandError::NotLeader))
    }
}

/// Stores a setting. The author's permissions must have been checked.
pub(super) async fn set(
    broker: Broker,
    author: Option<Author>,
    key: SettingKey,
    value: Table,
) -> Result<(), CommandError> {
    let operator = broker.operator().await?;
    if let Some(author) = author {
        operator.act_for(author);
    }
    operator.set(key, Some(value)).await
}

/// Whom the audit log names for a request.
pub(super) fn author(call: &Call<'_>) -> Option<Author> {
    let (user, address) = (Arc::clone(call.caller.user.name()), call.caller.peer.address);
    let protocol = if call.caller.is_of_management() { "HTTP" } else { "Kinesis" };
    Some(Author { user, address, protocol, request: 0 })
}

/// A stream that a request may change, as it is while the lock is held.
pub(super) struct Edit<'c> {
    call: &'c Call<'c>,
    pub(super) named: Named,
    lock: Lock,
}

impl<'c> Edit<'c> {
    /// Begins to change the stream that a request names, which needs configure permission.
    pub(super) async fn of(call: &'c Call<'c>, fields: Fields<'_, '_>) -> Result<Edit<'c>, Error> {
        Edit::at(call, lookup::stream_address(fields)?, Need::Configure, None).await
    }

    /// Begins to change the stream or the consumer at `address`.
    pub(super) async fn at(
        call: &'c Call<'c>,
        address: Address<'_>,
        need: Need,
        tag_change: Option<&TagChange>,
    ) -> Result<Edit<'c>, Error> {
        let account = lookup::account(call, address).await?;
        let lock =
            call.connection.shared.kinesis().locks.lock(&account.vhost, address.stream).await;
        let named = lookup::current(call, account, address, need, tag_change).await?;
        Ok(Edit { call, named, lock })
    }

    /// A copy of the attributes, to be changed.
    pub(super) fn attributes(&self) -> Attributes {
        self.named.stream.attributes.clone()
    }

    /// Stores attributes, and begins the response.
    pub(super) async fn store(self, attributes: &Attributes) -> Result<Answer, Error> {
        let Edit { call, named, lock } = self;
        if *attributes != named.stream.attributes {
            let key = Attributes::key(&named.account.vhost, &named.stream.name);
            let broker = call.connection.shared.broker.clone();
            let storing = set(broker, author(call), key, to_setting(attributes));
            lock.commit(storing).await.map_err(|error| named.refusal(error))?;
        }
        Ok(call.answer(0))
    }

    /// Stores shards and their retention, and begins the response.
    pub(super) async fn store_shards(self, map: ShardMap) -> Result<Answer, Error> {
        let Edit { call, named, lock } = self;
        if map != named.stream.routes.map {
            map.check().map_err(|why| Error::new(Code::LIMIT_EXCEEDED, why))?;
            let (client, name) = (named.account.client.clone(), Arc::clone(&named.stream.name));
            let op = StreamOp::SetShards(Box::new(map));
            let storing = async move { client.ask_stream(&name, op).await.map(drop) };
            lock.commit(storing).await.map_err(|error| named.refusal(error))?;
        }
        Ok(call.answer(0))
    }

    /// Deletes the stream.
    pub(super) async fn delete(self) -> Result<Answer, Error> {
        let Edit { call, named, lock } = self;
        let (client, name) = (named.account.client.clone(), Arc::clone(&named.stream.name));
        let deleted = lock.commit(async move { client.delete_super_stream(&name).await }).await;
        call.connection.shared.kinesis().streams.forget(&named.account.vhost, &named.stream.name);
        deleted.map(|()| call.answer(0)).map_err(|error| named.refusal(error))
    }
}
