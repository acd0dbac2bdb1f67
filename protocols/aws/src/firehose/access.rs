//! Who may do what with a delivery stream.
//!
//! The broker's permissions apply to its name as to a queue's. Buckets, functions and domains are used
//! with the operator's credentials, so each needs a permission of its own.

use std::sync::Arc;

use isthmus_broker::{Access, Author, decide};
use isthmus_firehose::Destination;
use isthmus_firehose::outbound::aws::FunctionArn;
use isthmus_iam::{TagChange, Tags};
use isthmus_model::{Action, CommandError, Resource};

use super::catalog::DeliveryStream;
use super::definition::{Source, key_of};
use super::{PROTOCOL, not_found, service_client};
use crate::common::access::{Subscriber, Target};
use crate::common::call::{Account, Call, sees};
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;
use crate::kinesis::Kinesis;
use crate::kinesis::arn::Address;
use crate::kinesis::errors::{invalid, refusal};
use crate::kinesis::lookup::Subject;
use crate::kinesis::streams::Stream;

/// Checks a permission of the broker.
pub(super) async fn check(
    access: &mut dyn Access,
    action: Action,
    name: &str,
) -> Result<(), Error> {
    Ok(decide(access, |access| access.check(action, Resource::Queue(name))).await?)
}

/// Checks the permission for something that a destination uses with the operator's credentials.
async fn check_target(
    access: &mut dyn Access,
    kind: &str,
    prefix: &str,
    name: &str,
) -> Result<(), Error> {
    let resource = format!("{prefix}.{name}");
    match check(access, Action::Write, &resource).await {
        Err(Error { code: Code::AccessDenied, .. }) => {
            let text = format!(
                "Access to the {kind} '{name}' is denied. Grant the user write permission on \
                 '{resource}' in this virtual host."
            );
            Err(Error::new(Code::AccessDenied, text))
        }
        result => result,
    }
}

/// What policies call a delivery stream.
pub(super) fn resource(name: &str) -> String {
    format!("deliverystream/{name}")
}

/// The caller of a request, in their account.
pub(super) struct Requester<'a> {
    call: &'a Call<'a>,
    pub(super) shared: &'a Arc<Shared>,
    pub(super) account: Account,
    pub(super) access: Box<dyn Access>,
}

impl<'a> Requester<'a> {
    pub(super) async fn of(call: &'a Call<'a>) -> Result<Requester<'a>, Error> {
        let account = call.account(None).await.map_err(|error| match error.code {
            Code::QueueDoesNotExist => invalid("The account does not exist."),
            _ => error,
        })?;
        let access = call.access(&account.vhost).await?;
        Ok(Requester { call, shared: &call.connection.shared, account, access })
    }

    pub(super) fn author(&self) -> Option<Author> {
        let (user, address) = (self.call.caller.user.name(), self.call.caller.peer.address);
        Some(Author { user: Arc::clone(user), address, protocol: PROTOCOL, request: 0 })
    }

    /// Applies IAM policies to the request's operation.
    pub(super) async fn authorize(
        &mut self,
        name: &str,
        tags: Option<&Tags>,
        tag_change: Option<&TagChange>,
    ) -> Result<(), Error> {
        let name = resource(name);
        let target = Target { tags, tag_change, ..Target::named(&self.account.id, &name) };
        self.call.authorize("firehose", self.call.operation, &target).await
    }

    /// Checks policies, and the permission for `action` or else any. Only then does the caller learn
    /// whether the delivery stream exists.
    pub(super) async fn find(
        &mut self,
        name: &str,
        action: Option<Action>,
        tag_change: Option<&TagChange>,
    ) -> Result<Arc<DeliveryStream>, Error> {
        let stream = self.shared.firehose().catalog.get(&key_of(&self.account.vhost, name));
        self.authorize(name, stream.as_ref().map(|stream| &stream.def.tags), tag_change).await?;
        if action.is_some() || !sees(&mut *self.access, name).await {
            check(&mut *self.access, action.unwrap_or(Action::Read), name).await?;
        }
        stream.ok_or_else(|| not_found(&self.account.id, name))
    }

    /// Checks that the caller may read the records of `source`, which may have been deleted.
    pub(super) async fn may_read(&mut self, source: &Source) -> Result<(), Error> {
        let stream = find_source(self.shared, &self.account.vhost, &source.stream).await?;
        let (actor, address) = (self.call.actor().await?, Address::of_name(&source.stream));
        Subject { account: &self.account.id, address, stream: stream.as_deref() }
            .as_target(|target| actor.check("kinesis", "GetRecords", &source.region, &target))?;
        let Some(stream) = stream else {
            return check(&mut *self.access, Action::Read, &source.stream).await;
        };
        for shard in &stream.routes.map.shards {
            check(&mut *self.access, Action::Read, &shard.stream).await?;
        }
        Ok(())
    }

    /// Checks that the caller may send the records of the delivery stream `name` to `destination`.
    pub(super) async fn may_choose(
        &mut self,
        name: &str,
        destination: &Destination,
    ) -> Result<(), Error> {
        let access = &mut *self.access;
        check(access, Action::Read, name).await?;
        for bucket in destination.buckets() {
            check_target(access, "bucket", "s3", bucket).await?;
        }
        if let Some(function) = destination.function().and_then(FunctionArn::parse) {
            check_target(access, "Lambda function", "lambda", function.name).await?;
        }
        let description = destination.description();
        let domain =
            description.values().find_map(|one| one["DomainARN"].as_str()?.rsplit('/').next());
        if let Some(domain) = domain {
            check_target(access, "OpenSearch domain", "opensearch", domain).await?;
        }
        check_destination(self.shared, &self.account.vhost, destination)
    }
}

/// Checks that the operator allows a destination, and has stored its table's schema.
pub(super) fn check_destination(
    shared: &Shared,
    vhost: &str,
    destination: &Destination,
) -> Result<(), Error> {
    shared.firehose().sinks.check(destination)?;
    // A leader that cannot parse the option would not find the delivery stream, and refuse puts.
    if destination.names_time_zone() {
        let checked = shared.broker.check_newest_format("CopyOptions: TIMEZONE");
        checked.map_err(|error| invalid(error.to_string()))?;
    }
    super::schemas::of_destination(shared, vhost, destination).map(drop)
}

/// A Kinesis stream, if it exists.
pub(super) async fn find_source(
    shared: &Shared,
    vhost: &Arc<str>,
    name: &str,
) -> Result<Option<Arc<Stream>>, CommandError> {
    let streams = &shared.state::<Kinesis>().streams;
    match streams.cached(vhost, name) {
        None => streams.load(&service_client(&shared.broker, vhost).await?, vhost, name).await,
        cached => Ok(cached),
    }
}

pub(super) fn no_source(name: &str) -> Error {
    invalid(format!("The source stream {name} does not exist."))
}

/// The caller as the owner of a source.
pub(super) async fn owner_of(call: &Call<'_>) -> Result<Subscriber, Error> {
    if !call.caller.is_of_management() {
        return call.subscriber().await;
    }
    // The rights of a user from LDAP or OAuth 2.0 cannot be looked up without a login.
    let text = "Only the broker's own users can deliver from a Kinesis stream.";
    Subscriber::of_user(&*call.caller.user).map_err(|error| Error::new(error.code, text))
}

/// Checks that the owner may read every shard of the source now, and returns the owner's permissions.
pub(super) async fn owner_access(
    shared: &Shared,
    vhost: &Arc<str>,
    source: &Source,
) -> Result<Box<dyn Access>, Error> {
    let stream = find_source(shared, vhost, &source.stream).await.map_err(refusal)?;
    let (account, address) = (shared.accounts.of(vhost), Address::of_name(&source.stream));
    let actor = source.owner.actor(shared).await?;
    Subject { account: &account, address, stream: stream.as_deref() }
        .as_target(|target| actor.check("kinesis", "GetRecords", &source.region, &target))?;
    let stream = stream.ok_or_else(|| no_source(&source.stream))?;
    let mut access = source.owner.access(shared, vhost).await?;
    for shard in &stream.routes.map.shards {
        check(&mut *access, Action::Read, &shard.stream).await?;
    }
    Ok(access)
}
