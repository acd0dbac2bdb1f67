//! Who made a subscription, and whether its messages may still go to its queue.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, OnceLock};

use isthmus_broker::{Access, Peer, Unrestricted, User};
use isthmus_iam::{Context, Decision, Key, Policies, Principal, Request};
use isthmus_model::Action;
use serde::{Deserialize, Serialize};

use super::{Actor, Target, Who, enforce, first_vhost, unsigned};
use crate::common::call::{Call, may};
use crate::common::error::{Code, Error};
use crate::common::queue::Queue;
use crate::common::session::Assumed;
use crate::common::shared::Shared;

/// The way from a topic to a queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Route<'r> {
    pub(crate) topic_account: &'r str,
    pub(crate) topic: &'r str,
    pub(crate) queue_account: &'r str,
    pub(crate) queue: &'r str,
    /// The region in the queue's ARN.
    pub(crate) region: &'r str,
}

/// Who made a subscription, and from where. It holds no rights: those are looked up at each check.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Subscriber {
    user: String,
    assumed: Option<Assumed>,
    /// `None` in the management API, to which identity policies do not apply.
    address: Option<IpAddr>,
    is_secure: bool,
}

/// A subscriber in definitions.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct SubscriberDefinition {
    user: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<RoleDefinition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<IpAddr>,
    tls: bool,
}

/// An assumed role without its creation time, which an import does not keep.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleDefinition {
    vhost: String,
    name: String,
    session: String,
    assumed_by: String,
    policy: Option<String>,
}

fn denied(text: String) -> Error {
    Error::new(Code::AccessDenied, text)
}

impl Call<'_> {
    /// The caller, to be stored with a subscription.
    ///
    /// # Errors
    /// If the request is not signed.
    pub(crate) async fn subscriber(&self) -> Result<Subscriber, Error> {
        if self.caller.is_anonymous() {
            return Err(unsigned());
        }
        let Actor { address, is_secure, .. } = self.actor().await?;
        let (user, assumed) = (self.caller.signer.to_string(), self.caller.assumed().cloned());
        Ok(Subscriber { user, assumed, address, is_secure })
    }
}

impl Subscriber {
    /// A user of the management API.
    ///
    /// # Errors
    /// If the user is from LDAP or OAuth 2, whose rights cannot be looked up without a login.
    pub(crate) fn of_user(user: &dyn User) -> Result<Subscriber, Error> {
        if !user.is_internal() {
            return Err(denied("Only the broker's own users can create subscriptions.".to_owned()));
        }
        let user = user.name().to_string();
        Ok(Subscriber { user, assumed: None, address: None, is_secure: false })
    }

    /// The stored form.
    pub(crate) fn text(&self) -> String {
        serde_json::json!(self).to_string()
    }

    pub(crate) fn read(text: &str) -> Option<Subscriber> {
        serde_json::from_str(text).ok()
    }

    /// `None` if its role was deleted: an import must not give it a later role of that name.
    pub(crate) fn export(self, shared: &Shared) -> Option<SubscriberDefinition> {
        if let Some(assumed) = &self.assumed {
            assumed.current(&*shared.keys)?;
        }
        let role = self.assumed.map(|Assumed { vhost, role, session, by, policy, .. }| {
            RoleDefinition { vhost, name: role, session, assumed_by: by, policy }
        });
        Some(SubscriberDefinition {
            user: self.user,
            role,
            address: self.address,
            tls: self.is_secure,
        })
    }

    /// `created_ms` looks up when a role of a virtual host was created.
    ///
    /// # Errors
    /// If its role does not exist.
    pub(crate) fn import(
        definition: SubscriberDefinition,
        created_ms: impl Fn(&str, &str) -> Option<i64>,
    ) -> Result<Subscriber, Error> {
        let SubscriberDefinition { user, role, address, tls } = definition;
        let mut assumed = None;
        if let Some(RoleDefinition { vhost, name, session, assumed_by: by, policy }) = role {
            let missing = || Error::new(Code::NOT_FOUND, format!("there is no role '{name}'"));
            let created_ms = created_ms(&vhost, &name).ok_or_else(missing)?;
            let parsed = OnceLock::new();
            assumed = Some(Assumed { vhost, role: name, created_ms, session, by, policy, parsed });
        }
        Ok(Subscriber { user, assumed, address, is_secure: tls })
    }

    pub(crate) fn user(&self) -> &str {
        &self.user
    }

    pub(crate) fn assumed(&self) -> Option<&Assumed> {
        self.assumed.as_ref()
    }

    /// The subscriber as policies see them now, and the user whose permissions count.
    fn current(&self, shared: &Shared) -> Result<(Who<'_>, Arc<dyn User>), Error> {
        // The broker itself delivers, so it does not matter from where the user may log in.
        let here = Peer::plain((Ipv4Addr::LOCALHOST, 0).into());
        let named = |name: &str| shared.keys.user_named(name, &here).map_err(denied);
        let user = named(&self.user)?;
        let Some(assumed) = &self.assumed else {
            let identity = self.address.and_then(|_| shared.keys.identity(&self.user));
            return Ok((Who::User(&self.user, identity), user));
        };
        let role = assumed.current(&*shared.keys);
        let role = role.ok_or_else(|| denied(format!("The role {} was deleted.", assumed.role)))?;
        let user = named(assumed.user(&role))?;
        Ok((Who::Role(assumed, role), user))
    }

    /// The subscriber as policies see them now.
    pub(crate) async fn actor<'a>(&'a self, shared: &'a Shared) -> Result<Actor<'a>, Error> {
        let (who, user) = self.current(shared)?;
        let home = match &who {
            Who::Role(assumed, _) => Some(assumed.vhost.as_str().into()),
            Who::User(_, Some(identity)) => identity.home.clone(),
            _ => None,
        };
        let home = match home {
            Some(home) => home,
            None => first_vhost(shared, &*user).await?,
        };
        let Subscriber { address, is_secure, .. } = *self;
        // A subscription outlives its session, also where a policy revokes older sessions.
        let issued_s = self.assumed.as_ref().map(|_| shared.env.now_s());
        let account = shared.accounts.of(&home);
        Ok(Actor {
            shared,
            who,
            account,
            issued_s,
            address,
            is_secure,
            region: None,
            headers: None,
        })
    }

    /// The ARN of the user or role; `None` if it was deleted.
    pub(crate) async fn principal_arn(&self, shared: &Shared) -> Option<String> {
        self.actor(shared).await.ok()?.principal().arn()
    }

    /// The user whose permissions and grants count.
    ///
    /// # Errors
    /// If the user or the role was deleted.
    pub(crate) fn acting_user(&self, shared: &Shared) -> Result<Arc<dyn User>, Error> {
        self.current(shared).map(|(_, user)| user)
    }

    /// The subscriber's permissions in a virtual host.
    ///
    /// # Errors
    /// If there are none, or the user or the role was deleted.
    pub(crate) async fn access(
        &self,
        shared: &Shared,
        vhost: &Arc<str>,
    ) -> Result<Box<dyn Access>, Error> {
        let (_, user) = self.current(shared)?;
        Ok(user.enter(vhost).await?)
    }

    /// Whether the subscriber's own policies can change their answer as time passes.
    pub(crate) async fn depends_on_time(&self, shared: &Shared) -> bool {
        self.actor(shared).await.is_ok_and(|actor| actor.policies(None).depend_on_time())
    }

    /// Checks a new subscription. Programs often set the queue's policy only afterwards, so it is
    /// enough that the subscriber could send to the queue.
    ///
    /// # Errors
    /// As [`Subscriber::may_deliver`].
    pub(crate) async fn may_subscribe(
        &self,
        shared: &Shared,
        route: &Route<'_>,
    ) -> Result<(), Error> {
        let queue = self.writable_queue(shared, route).await?;
        let actor = Actor { region: Some(route.region), ..self.actor(shared).await? };
        let queue = route.target(queue.as_deref());
        route.check(&actor, &queue).or_else(|_| actor.check("sqs", "SendMessage", "*", &queue))
    }

    /// Checks that messages may take `route` now.
    ///
    /// # Errors
    /// [`Code::AccessDenied`] if they may not; another code if that is not known.
    pub(crate) async fn may_deliver(
        &self,
        shared: &Shared,
        route: &Route<'_>,
    ) -> Result<(), Error> {
        let queue = self.writable_queue(shared, route).await?;
        let actor = Actor { region: Some(route.region), ..self.actor(shared).await? };
        route.check(&actor, &route.target(queue.as_deref()))
    }

    /// Checks the broker's write permission, and returns the queue if it exists.
    async fn writable_queue(
        &self,
        shared: &Shared,
        route: &Route<'_>,
    ) -> Result<Option<Arc<Queue>>, Error> {
        let refused =
            || denied(format!("User {} may not write to the queue {}.", self.user, route.queue));
        let vhost = match shared.accounts.vhost(&shared.broker, route.queue_account).await {
            Err(error) if error.code == Code::QueueDoesNotExist => return Err(refused()),
            vhost => vhost?,
        };
        let mut access = self.access(shared, &vhost).await?;
        if !may(&mut *access, Action::Write, route.queue).await {
            return Err(refused());
        }
        let client = shared.broker.client(Arc::clone(&vhost), Box::new(Unrestricted)).await?;
        match shared.queues.look(&client, &vhost, route.queue).await {
            Ok(queue) => Ok(Some(queue)),
            Err(error) if error.code == Code::QueueDoesNotExist => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl<'r> Route<'r> {
    fn target(&self, queue: Option<&'r Queue>) -> Target<'r> {
        match queue {
            Some(queue) => Target::queue(self.queue_account, queue),
            None => Target::named(self.queue_account, self.queue),
        }
    }

    /// The queue's policy must let SNS send. Where it has none and is in the topic's account, AWS
    /// drops the messages; by default it is enough here that the subscriber could send them.
    fn check(&self, subscriber: &Actor<'_>, queue: &Target<'_>) -> Result<(), Error> {
        let own = subscriber.request("sqs", "SendMessage", queue);
        let decision = subscriber.policies(None).decide(&own);
        let is_implied = queue.policy.is_none()
            && self.topic_account == self.queue_account
            && !subscriber.shared.options.requires_queue_policy;
        if is_implied || matches!(decision, Decision::Denied(_)) {
            return enforce(decision, &own, "*");
        }
        let source = format!("arn:aws:sns::{}:{}", self.topic_account, self.topic);
        let request = Request {
            principal: Principal::Service("sns.amazonaws.com"),
            keys: &[(Key::SourceArn, &source), (Key::SourceAccount, self.topic_account)],
            issued_s: None,
            address: None,
            is_secure: true,
            context: Context { principal_tags: None, ..own.context },
            ..own
        };
        let policies = Policies { resource: queue.policy, ..Policies::default() };
        enforce(policies.decide(&request), &request, "*")
    }
}
