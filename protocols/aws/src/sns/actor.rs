//! Who asks for something, and whether they may.

use std::sync::Arc;

use isthmus_broker::{Access, Author, Client, Denied, User, decide};
use isthmus_iam::{Key, TagChange};
use isthmus_model::{Action, Creator, Resource};

use super::EXCHANGE;
use super::topic::{Topic, no_topic};
use crate::common::access::{Subscriber, Target};
use crate::common::call::{Account, Call};
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;

/// The broker's permission that an operation needs on a topic.
#[derive(Clone, Copy, Debug)]
pub(super) enum Need {
    /// Write on `amq.topic` with the topic's key, as a publisher of any protocol.
    Write,
    /// Read on `amq.topic` with that key, as a subscriber of any protocol.
    Read,
    /// Configure on the topic's own name, so that applications can have topics of their own.
    Configure,
    /// Any of them.
    Any,
}

impl Need {
    fn ask(self, access: &mut dyn Access, topic: &str) -> Result<(), Denied> {
        let action = match self {
            Need::Write => Action::Write,
            Need::Read => Action::Read,
            Need::Configure => return access.check(Action::Configure, Resource::Exchange(topic)),
            Need::Any => {
                let mut answers =
                    [Need::Configure, Need::Write].map(|n| n.ask(access, topic)).into_iter();
                let open = answers.find(|answer| !matches!(answer, Err(Denied::Refused(_))));
                return open.unwrap_or_else(|| Need::Read.ask(access, topic));
            }
        };
        access.check(action, Resource::Exchange(EXCHANGE))?;
        access.check_topic(action, EXCHANGE, topic)
    }

    pub(super) async fn check(self, access: &mut dyn Access, topic: &str) -> Result<(), Error> {
        Ok(decide(access, |access| self.ask(access, topic)).await?)
    }
}

/// A user in a virtual host.
pub(super) struct Actor<'a> {
    pub(super) shared: &'a Arc<Shared>,
    pub(super) user: &'a Arc<dyn User>,
    pub(super) vhost: Arc<str>,
    pub(super) account: String,
    /// The request of an SDK, to which IAM policies apply; `None` in the management API.
    pub(super) call: Option<&'a Call<'a>>,
    pub(super) author: Option<Author>,
    /// The tags that the request sets or removes, for policies.
    pub(super) tag_change: Option<&'a TagChange>,
}

impl<'a> Actor<'a> {
    /// The caller of a request in `account`, or in their own, with their session there.
    pub(super) async fn of_call(
        call: &'a Call<'a>,
        account: Option<&str>,
    ) -> Result<(Actor<'a>, Client), Error> {
        let Account { id, vhost, client, .. } = call.account(account).await?;
        let (shared, user) = (&call.connection.shared, &call.caller.user);
        let address = call.caller.peer.address;
        let author = Author { user: Arc::clone(user.name()), address, protocol: "SNS", request: 0 };
        let actor = Actor {
            shared,
            user,
            vhost,
            account: id,
            call: Some(call),
            author: Some(author),
            tag_change: None,
        };
        Ok((actor, client))
    }

    /// A user of the management API.
    pub(super) fn of_user(
        shared: &'a Arc<Shared>,
        user: &'a Arc<dyn User>,
        vhost: &str,
        author: Option<Author>,
    ) -> Actor<'a> {
        let account = shared.accounts.of(vhost).into_owned();
        Actor { shared, user, vhost: vhost.into(), account, call: None, author, tag_change: None }
    }

    /// What its new objects record.
    pub(super) fn creator(&self) -> Creator {
        if self.call.is_some() { Creator::Client } else { Creator::Operator }
    }

    pub(super) async fn access(&self) -> Result<Box<dyn Access>, Error> {
        Ok(self.user.enter(&self.vhost).await?)
    }

    /// Checks the broker's permissions alone.
    pub(super) async fn may(&self, need: Need, topic: &str) -> Result<(), Error> {
        need.check(&mut *self.access().await?, topic).await
    }

    /// Checks the policies alone.
    pub(super) async fn check_policies(
        &self,
        name: &str,
        topic: Option<&Topic>,
        keys: &[(Key, &str)],
    ) -> Result<(), Error> {
        let Some(call) = self.call else { return Ok(()) };
        let policy = topic.and_then(|topic| topic.policy.as_deref());
        // Policies see a new topic with the tags that it will have.
        let new = self.tag_change.filter(|_| call.operation == "CreateTopic");
        let tags = topic.map(|topic| &topic.tags).or(new.map(|change| &change.set));
        let tag_change = self.tag_change;
        let target = Target { account: &self.account, name, policy, keys, tags, tag_change };
        call.authorize("sns", call.operation, &target).await
    }

    /// Checks policies and permissions. Only then does the actor learn whether the topic exists.
    pub(super) async fn look_up(
        &self,
        need: Need,
        name: &str,
        keys: &[(Key, &str)],
    ) -> Result<Option<Arc<Topic>>, Error> {
        let topic = self.shared.sns().catalog().topic(&self.vhost, name).ok();
        self.check_policies(name, topic.as_deref(), keys).await?;
        self.may(need, name).await?;
        Ok(topic)
    }

    /// As [`Actor::look_up`], for a topic that must exist.
    pub(super) async fn topic(&self, need: Need, name: &str) -> Result<Arc<Topic>, Error> {
        self.look_up(need, name, &[]).await?.ok_or_else(no_topic)
    }

    pub(super) async fn subscriber(&self) -> Result<Subscriber, Error> {
        match self.call {
            Some(call) => call.subscriber().await,
            None => Subscriber::of_user(&**self.user),
        }
    }
}

/// The subscriber that a subscription has stored.
pub(super) fn stored_subscriber(text: &str) -> Result<Subscriber, Error> {
    let unknown = || {
        Error::new(
            Code::AccessDenied,
            "the subscriber was deleted or is not known; subscribe again",
        )
    };
    Subscriber::read(text).ok_or_else(unknown)
}
