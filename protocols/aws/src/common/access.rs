//! Applies IAM policies to requests. The broker checks its own permissions afterwards, so a policy
//! never gives more than those.

mod revocation;
mod subscriber;

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use isthmus_broker::User;
use isthmus_iam::{
    Context, Decision, Identity, Key, Policies, Policy, Principal, Request, Role, TagChange, Tags,
};
use isthmus_model::CommandError;

pub(crate) use self::revocation::AccessChanges;
pub(crate) use self::subscriber::{Route, Subscriber, SubscriberDefinition};
use crate::common::call::{Account, Call};
use crate::common::error::{Code, Error};
use crate::common::queue::Queue;
use crate::common::session::Assumed;
use crate::common::shared::Shared;
use crate::common::transport::Headers;

/// The longest name or value that is compared with patterns. It bounds the work for a request.
const VALUE_BYTES_MAX: usize = 2_048;

/// The resource of a request.
#[derive(Clone, Copy)]
pub(crate) struct Target<'t> {
    pub(crate) account: &'t str,
    /// `*` for operations that list.
    pub(crate) name: &'t str,
    pub(crate) policy: Option<&'t Policy>,
    /// Condition keys that only this operation has.
    pub(crate) keys: &'t [(Key, &'t str)],
    pub(crate) tags: Option<&'t Tags>,
    /// The tags that the request sets or removes.
    pub(crate) tag_change: Option<&'t TagChange>,
}

impl<'t> Target<'t> {
    /// A resource without a policy and without tags.
    pub(crate) fn named(account: &'t str, name: &'t str) -> Target<'t> {
        Target { account, name, policy: None, keys: &[], tags: None, tag_change: None }
    }

    pub(crate) fn queue(account: &'t str, queue: &'t Queue) -> Target<'t> {
        let (policy, tags) = (queue.policy.as_deref(), Some(&queue.tags));
        Target { policy, tags, ..Target::named(account, &queue.name) }
    }
}

enum Who<'a> {
    Anonymous,
    User(&'a str, Option<Arc<Identity>>),
    Role(&'a Assumed, Arc<Role>),
}

/// A caller as policies see them.
pub(crate) struct Actor<'a> {
    shared: &'a Shared,
    who: Who<'a>,
    pub(crate) account: Cow<'a, str>,
    issued_s: Option<i64>,
    address: Option<IpAddr>,
    is_secure: bool,
    region: Option<&'a str>,
    /// `None` for a subscriber, who is not making a request.
    headers: Option<&'a Headers>,
}

impl Actor<'_> {
    pub(crate) fn principal(&self) -> Principal<'_> {
        let account = &*self.account;
        match &self.who {
            Who::Anonymous => Principal::Anonymous,
            Who::User(name, _) => Principal::User { account, name },
            Who::Role(Assumed { role, session, .. }, _) => {
                Principal::Role { account, name: role, session }
            }
        }
    }

    fn policies<'p>(&'p self, resource: Option<&'p Policy>) -> Policies<'p> {
        let (identity, session) = match &self.who {
            Who::Anonymous => (None, None),
            Who::User(_, identity) => (identity.as_ref().map(|own| &*own.policies), None),
            Who::Role(assumed, role) => (Some(&*role.policies), assumed.policy()),
        };
        Policies { identity, resource, session }
    }

    fn request<'r>(&'r self, service: &'r str, action: &'r str, to: &Target<'r>) -> Request<'r> {
        let header = |name| {
            let text = self.headers?.text(name)?;
            Some(text.get(..VALUE_BYTES_MAX).unwrap_or(text))
        };
        let (principal_tags, role_created_ms) = match &self.who {
            Who::Anonymous => (None, None),
            Who::User(_, identity) => (identity.as_ref().map(|own| &own.tags), None),
            Who::Role(_, role) => (Some(&role.tags), Some(role.created_ms)),
        };
        Request {
            principal: self.principal(),
            service,
            action,
            account: to.account,
            resource: to.name,
            now_s: self.shared.env.now_s(),
            issued_s: self.issued_s,
            address: self.address,
            is_secure: self.is_secure,
            keys: to.keys,
            context: Context {
                deployment: Some(&self.shared.options.deployment),
                region: self.region,
                user_agent: header("user-agent"),
                referer: header("referer"),
                role_created_ms,
                principal_tags,
                resource_tags: to.tags,
                tag_change: to.tag_change,
            },
        }
    }

    /// # Errors
    /// If policies refuse the action. `region` is for the error's text only.
    pub(crate) fn check(
        &self,
        service: &str,
        action: &str,
        region: &str,
        target: &Target<'_>,
    ) -> Result<(), Error> {
        let mut values = target.keys.iter().map(|(_, value)| *value).chain([target.name]);
        if values.any(|value| value.len() > VALUE_BYTES_MAX) {
            let text = format!("Names and endpoints must not exceed {VALUE_BYTES_MAX} bytes.");
            return Err(Error::new(Code::InvalidParameterValue, text));
        }
        let request = self.request(service, action, target);
        enforce(self.policies(target.policy).decide(&request), &request, region)
    }
}

/// Turns a refusal into an error, in AWS's words.
fn enforce(decision: Decision, request: &Request<'_>, region: &str) -> Result<(), Error> {
    let Request { principal, service, account, resource, .. } = request;
    let action = request.action_in_policies();
    let reason = match decision {
        Decision::Allowed => return Ok(()),
        _ if *principal == Principal::Anonymous => return Err(not_public()),
        Decision::Denied(kind) => {
            let article = if kind.starts_with('i') { "an" } else { "a" };
            format!("with an explicit deny in {article} {kind} policy")
        }
        Decision::NotAllowed(kind) => {
            format!("because no {kind} policy allows the {service}:{action} action")
        }
    };
    let text = format!(
        "User: {principal} is not authorized to perform: {service}:{action} on resource: \
         arn:aws:{}:{region}:{account}:{resource} {reason}",
        request.resource_service()
    );
    Err(Error::new(Code::AccessDenied, text))
}

/// The refusal of an unsigned request that no policy could allow.
pub(crate) fn unsigned() -> Error {
    Error::new(Code::MissingAuthenticationToken, "Request is missing Authentication Token")
}

/// The refusal of any other unsigned request. It does not tell what exists.
pub(crate) fn not_public() -> Error {
    let text = "Access to the resource is denied: it is not open to requests without a signature.";
    Error::new(Code::AccessDenied, text)
}

/// The default virtual host if `user` may enter it, or else the first that the user may enter.
///
/// # Errors
/// If there is none.
pub(crate) async fn first_vhost(shared: &Shared, user: &dyn User) -> Result<Arc<str>, Error> {
    let default = Arc::clone(shared.accounts.default_vhost());
    let Err(mut why) = user.enter(&default).await.map(drop) else { return Ok(default) };
    let others = crate::common::address::vhosts(&shared.broker).await;
    for vhost in others.ok_or(CommandError::NotLeader)? {
        match user.enter(&vhost).await {
            Ok(_) => return Ok(vhost),
            Err(error @ CommandError::NotLeader) => why = error,
            Err(_) => {}
        }
    }
    Err(why.into())
}

impl Call<'_> {
    /// # Errors
    /// If the caller may enter no virtual host.
    pub(crate) async fn actor(&self) -> Result<Actor<'_>, Error> {
        let (caller, shared) = (self.caller, &self.connection.shared);
        let who = match (caller.assumed(), &caller.role) {
            _ if caller.is_anonymous() => Who::Anonymous,
            (Some(assumed), Some(role)) => Who::Role(assumed, Arc::clone(role)),
            _ => Who::User(&caller.signer, shared.keys.identity(&caller.signer)),
        };
        Ok(Actor {
            shared,
            who,
            account: shared.accounts.of(&self.connection.home(caller).await?),
            issued_s: caller.session.as_ref().map(|session| session.grant.issued_s),
            address: Some(caller.peer.address.ip()),
            is_secure: self.connection.is_tls(),
            region: (!caller.is_anonymous()).then_some(self.region),
            headers: Some(self.headers),
        })
    }

    /// Whether the broker's permissions alone decide, on resources without a policy.
    pub(crate) fn has_no_policies(&self) -> bool {
        !self.caller.is_anonymous()
            && self.caller.role.is_none()
            && self.connection.shared.keys.identity(&self.caller.signer).is_none()
    }

    /// # Errors
    /// If policies do not let the caller do `action` to `target`.
    pub(crate) async fn authorize(
        &self,
        service: &str,
        action: &str,
        target: &Target<'_>,
    ) -> Result<(), Error> {
        if target.policy.is_none() && self.has_no_policies() {
            return Ok(());
        }
        // Boxed, so that requests without policies stay small.
        Box::pin(self.actor()).await?.check(service, action, self.region, target)
    }

    /// Checks that the caller may make `queue` get dead letters, which is a way to send to it. Tools
    /// that deploy queues seldom may send, so the right to manage it will do, unless sending is denied.
    pub(crate) async fn authorize_dead_letters(
        &self,
        account: &Account,
        queue: &Queue,
    ) -> Result<(), Error> {
        let (actor, target) = (self.actor().await?, Target::queue(&account.id, queue));
        let may = |action| actor.check("sqs", action, self.region, &target).is_ok();
        let send = actor.request("sqs", "SendMessage", &target);
        match actor.policies(target.policy).decide(&send) {
            Decision::NotAllowed(_) if may("CreateQueue") || may("SetQueueAttributes") => Ok(()),
            decision => enforce(decision, &send, self.region),
        }
    }

    /// Whether the caller may replace a resource policy whatever that policy says, as the root user
    /// may at AWS. Otherwise one mistake would lock everybody out for good.
    pub(crate) fn may_replace_policy(&self) -> bool {
        !self.caller.is_anonymous()
            && self.caller.role.is_none()
            && self.caller.user.tags().iter().any(|tag| tag == "administrator")
    }
}
