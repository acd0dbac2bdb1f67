//! Finds the stream or the consumer that a request names, and applies IAM policies to the request.

use std::fmt;
use std::sync::Arc;

use isthmus_iam::TagChange;
use isthmus_model::CommandError;
use isthmus_model::shards::Shard;

use super::arn::{Address, stream_arn};
use super::attributes::Consumer;
use super::errors::{invalid, no_consumer, no_shard, no_stream, refusal};
use super::permissions::Need;
use super::shards::shard_number;
use super::streams::Stream;
use super::validate;
use crate::common::access::Target;
use crate::common::answer::Answer;
use crate::common::call::{Account, Call};
use crate::common::error::{Code, Error};
use crate::common::value::Fields;

/// The stream that a request names.
pub(crate) struct Named {
    pub(crate) account: Account,
    pub(crate) stream: Arc<Stream>,
}

/// As error messages begin.
impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Stream {} under account {}", self.stream.name, self.account.id)
    }
}

/// The stream in `StreamName` or `StreamARN`; if both are given, they must agree.
pub(crate) fn stream_address<'v>(fields: Fields<'v, '_>) -> Result<Address<'v>, Error> {
    match (validate::name(fields, "StreamName")?, validate::stream_arn(fields, "StreamARN")?) {
        (Some(name), Some(address)) if name != address.stream => Err(invalid(format!(
            "StreamName {name} does not match the stream in StreamARN, {}.",
            address.stream
        ))),
        (_, Some(address)) => Ok(address),
        (Some(name), None) => Ok(Address::of_name(name)),
        (None, None) => Err(invalid("Either StreamName or StreamARN should be provided.")),
    }
}

/// The stream that a request names, from the cache. See [`find`].
pub(crate) async fn stream(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Named, Error> {
    find(call, stream_address(fields)?).await
}

/// The stream at `address`, from the cache, if policies allow the request's operation on it or on the
/// consumer at `address`, which must exist. The broker's permissions are not checked here: it does
/// that itself for puts and reads.
pub(crate) async fn find(call: &Call<'_>, address: Address<'_>) -> Result<Named, Error> {
    let account = account(call, address).await?;
    let streams = &call.connection.shared.kinesis().streams;
    let stream = match streams.cached(&account.vhost, address.stream) {
        None => Box::pin(load(call, &account, address.stream)).await?,
        cached => cached,
    };
    if !call.has_no_policies() || stream.as_ref().is_some_and(|one| !one.policies.is_empty()) {
        let target = Subject { account: &account.id, address, stream: stream.as_deref() };
        Box::pin(target.authorize(call)).await?;
    }
    Named::new(account, address, stream)
}

/// The stream at `address` as it is now, for a request that shows something of it.
pub(super) async fn shown(call: &Call<'_>, address: Address<'_>) -> Result<Named, Error> {
    current(call, account(call, address).await?, address, Need::Any, None).await
}

/// The stream at `address` as it is now, if both policies and permissions allow the request. Only then
/// does the caller learn whether it exists.
pub(super) async fn current(
    call: &Call<'_>,
    account: Account,
    address: Address<'_>,
    need: Need,
    tag_change: Option<&TagChange>,
) -> Result<Named, Error> {
    let stream = load(call, &account, address.stream).await?;
    let subject = Subject { account: &account.id, address, stream: stream.as_deref() };
    let actor = call.actor().await?;
    subject.as_target(|target| {
        let check = |policy| {
            actor.check(
                "kinesis",
                call.operation,
                call.region,
                &Target { policy, tag_change, ..target },
            )
        };
        let may_override = call.operation.ends_with("ResourcePolicy") && call.may_replace_policy();
        check(target.policy).or_else(|error| if may_override { check(None) } else { Err(error) })
    })?;
    check_permission(call, &account, address.stream, stream.as_deref(), need).await?;
    Named::new(account, address, stream)
}

async fn check_permission(
    call: &Call<'_>,
    account: &Account,
    name: &str,
    stream: Option<&Stream>,
    need: Need,
) -> Result<(), Error> {
    // For a stream that does not exist, the first shard that it would have.
    let first = Shard::new(name, 0, 0..=0, 0);
    let shards = stream.map_or(std::slice::from_ref(&first), |stream| &stream.routes.map.shards);
    let shards: Vec<&str> = shards.iter().map(|shard| &*shard.stream).collect();
    need.check(&mut *call.access(&account.vhost).await?, name, &shards).await.map_err(refusal)
}

/// The account at `address`.
pub(crate) async fn account(call: &Call<'_>, address: Address<'_>) -> Result<Account, Error> {
    call.account(address.account).await.map_err(|error| match error.code {
        Code::QueueDoesNotExist => no_stream(address.account.unwrap_or_default(), address.stream),
        _ => error,
    })
}

/// A stream as it is now, without a look at policies.
pub(super) async fn load(
    call: &Call<'_>,
    account: &Account,
    name: &str,
) -> Result<Option<Arc<Stream>>, Error> {
    let streams = &call.connection.shared.kinesis().streams;
    streams.load(&account.client, &account.vhost, name).await.map_err(refusal)
}

/// What policies are asked about. The stream or the consumer need not exist.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'s> {
    pub(crate) account: &'s str,
    pub(crate) address: Address<'s>,
    pub(crate) stream: Option<&'s Stream>,
}

impl Subject<'_> {
    /// Calls `look` with it as a target of policies.
    pub(crate) fn as_target<T>(self, look: impl FnOnce(Target<'_>) -> T) -> T {
        let Subject { account, address, stream } = self;
        let policy_of = |name| stream.and_then(|stream| stream.policies.get(name));
        let (name, policy, tags) = match address.consumer {
            None => {
                let tags = stream.map(|stream| &stream.attributes.tags);
                (format!("stream/{}", address.stream), policy_of(""), tags)
            }
            Some((name, since)) => {
                let found = stream.and_then(|stream| consumer_at(stream, address));
                let since = since.or(found.map(|one| one.created_s)).unwrap_or(0);
                let resource = format!("stream/{}/consumer/{name}:{since}", address.stream);
                (resource, found.and(policy_of(name)), found.map(|one| &one.tags))
            }
        };
        look(Target { policy, tags, ..Target::named(account, &name) })
    }

    /// # Errors
    /// If policies do not allow the request's operation.
    async fn authorize(self, call: &Call<'_>) -> Result<(), Error> {
        let actor = call.actor().await?;
        self.as_target(|target| actor.check("kinesis", call.operation, call.region, &target))
    }
}

/// The consumer at `address`. One that was registered again has another ARN.
pub(crate) fn consumer_at<'s>(stream: &'s Stream, address: Address<'_>) -> Option<&'s Consumer> {
    let (name, since) = address.consumer?;
    let found = stream.attributes.consumers.get(name);
    found.filter(|one| since.is_none_or(|since| since == one.created_s))
}

impl Named {
    /// # Errors
    /// If the stream, or the consumer at `address`, does not exist.
    fn new(
        account: Account,
        address: Address<'_>,
        stream: Option<Arc<Stream>>,
    ) -> Result<Named, Error> {
        let stream = stream.ok_or_else(|| no_stream(&account.id, address.stream))?;
        if let Some((name, _)) = address.consumer
            && consumer_at(&stream, address).is_none()
        {
            return Err(no_consumer(&account.id, address.stream, name));
        }
        Ok(Named { account, stream })
    }

    /// Reads the stream again, past the cache.
    pub(crate) async fn refresh(&mut self, call: &Call<'_>) -> Result<(), Error> {
        let stream = load(call, &self.account, &self.stream.name).await?;
        self.stream = stream.ok_or_else(|| no_stream(&self.account.id, &self.stream.name))?;
        Ok(())
    }

    /// The shard with an id like `shardId-000000000001`.
    pub(crate) fn shard(&self, id: &str) -> Result<&Shard, Error> {
        let shard = shard_number(id).and_then(|number| self.stream.routes.map.get(number));
        shard.ok_or_else(|| no_shard(&self.account.id, &self.stream.name, id))
    }

    /// The stream's ARN in the region of the request.
    pub(crate) fn arn(&self, call: &Call<'_>) -> String {
        stream_arn(call.region, &self.account.id, &self.stream.name)
    }

    /// Begins a response with `StreamName` and `StreamARN`.
    pub(super) fn answer(&self, call: &Call<'_>) -> Answer {
        let mut out = call.answer(256);
        out.text("StreamName", &self.stream.name);
        out.text("StreamARN", &self.arn(call));
        out
    }

    /// What the broker has refused to do with this stream, as an error of Kinesis.
    pub(crate) fn refusal(&self, error: CommandError) -> Error {
        match error {
            CommandError::NotFound(_) => no_stream(&self.account.id, &self.stream.name),
            other => refusal(other),
        }
    }
}
