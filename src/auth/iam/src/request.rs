//! What policies are asked, and the values that it gives to condition keys.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::action::HAS_BATCH_ACTIONS;
use crate::key::Selector;
use crate::{Deployment, Key, Principal, VpcEndpoint};

/// Somebody wants to do something to a resource.
#[derive(Clone, Copy, Debug)]
pub struct Request<'r> {
    /// Who asks.
    pub principal: Principal<'r>,
    /// Like `sqs`.
    pub service: &'r str,
    /// Like `SendMessage`.
    pub action: &'r str,
    /// The account that owns the resource.
    pub account: &'r str,
    /// The last part of the resource's ARN, like `orders` or `role/reader`; `*` for lists.
    pub resource: &'r str,
    /// Seconds since 1970.
    pub now_s: i64,
    /// When the caller's temporary credentials were issued, in seconds since 1970.
    pub issued_s: Option<i64>,
    /// The client's address; `None` for a service.
    pub address: Option<IpAddr>,
    /// Whether the request came over TLS.
    pub is_secure: bool,
    /// The values of the keys that only some actions have.
    pub keys: &'r [(Key, &'r str)],
    /// What else is known about it.
    pub context: Context<'r>,
}

/// Tags by their names.
pub type Tags = BTreeMap<String, String>;

/// The tags that a request sets or removes.
#[derive(Clone, Debug, Default)]
pub struct TagChange {
    /// Those that it sets.
    pub set: Tags,
    /// The names of those that it removes.
    pub removed: Vec<String>,
}

/// The parts of a request that may be missing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Context<'r> {
    /// The broker's organization and VPC endpoints.
    pub deployment: Option<&'r Deployment>,
    /// The region that the request is signed for.
    pub region: Option<&'r str>,
    /// The header `User-Agent`.
    pub user_agent: Option<&'r str>,
    /// The header `Referer`.
    pub referer: Option<&'r str>,
    /// When the caller's role was created, in milliseconds since 1970.
    pub role_created_ms: Option<i64>,
    /// The tags of the user or role.
    pub principal_tags: Option<&'r Tags>,
    /// The tags of the queue, topic or role that the request is about.
    pub resource_tags: Option<&'r Tags>,
    /// The tags in the request.
    pub tag_change: Option<&'r TagChange>,
}

/// The unique id of a role's session, in AWS's form.
pub fn session_id(role_created_ms: i64, session: &str) -> String {
    format!("AROA{role_created_ms:017X}:{session}")
}

impl<'r> Request<'r> {
    /// The action as policies name it. A batch usually counts as the action for one message.
    pub fn action_in_policies(&self) -> &'r str {
        let single = self.action.strip_suffix("Batch");
        single.filter(|_| self.service != HAS_BATCH_ACTIONS).unwrap_or(self.action)
    }

    /// The service in the resource's ARN.
    pub fn resource_service(&self) -> &'r str {
        if self.service == "sts" { "iam" } else { self.service }
    }

    /// The values of a key; none if this request lacks it. Tags whose names differ only in case
    /// are several values of one key.
    pub(crate) fn values(&self, selector: &Selector) -> impl Iterator<Item = Cow<'r, str>> {
        let Context { principal_tags, resource_tags, tag_change, .. } = self.context;
        let of = |tags: Option<&'r Tags>| -> Vec<&'r String> {
            let named = tags.into_iter().flatten().filter(|(name, _)| selector.names_tag(name));
            named.map(|(_, value)| value).collect()
        };
        let of_tags = match (selector.key, tag_change) {
            (Key::PrincipalTag, _) => of(principal_tags),
            (Key::ResourceTag, _) => of(resource_tags),
            (Key::RequestTag, Some(change)) => of(Some(&change.set)),
            (Key::TagKeys, Some(change)) => change.set.keys().chain(&change.removed).collect(),
            _ => Vec::new(),
        };
        self.value(selector.key).into_iter().chain(of_tags.into_iter().map(Cow::from))
    }

    fn given(&self, key: Key) -> Option<&'r str> {
        self.keys.iter().find(|(known, _)| *known == key).map(|(_, text)| *text)
    }

    fn vpc_endpoint(&self) -> Option<&'r VpcEndpoint> {
        let address = self.address?.to_canonical();
        self.context.deployment?.vpc_endpoints.iter().find(|each| each.network.contains(address))
    }

    /// The value of a key that has at most one.
    fn value(&self, key: Key) -> Option<Cow<'r, str>> {
        let flag = |is: bool| if is { "true" } else { "false" };
        let address = || Some(self.address?.to_canonical().to_string());
        Some(match (key, self.principal) {
            (Key::CurrentTime | Key::EpochTime, _) => self.now_s.to_string().into(),
            (Key::TokenIssueTime, _) => self.issued_s?.to_string().into(),
            // Only temporary credentials have this key.
            (Key::MfaPresent, _) => self.issued_s.map(|_| "false")?.into(),
            // As at AWS, a request through an endpoint has its address in another key.
            (Key::SourceIp, _) if self.vpc_endpoint().is_none() => address()?.into(),
            (Key::VpcSourceIp, _) => self.vpc_endpoint().and(address())?.into(),
            (Key::SourceVpc, _) => self.vpc_endpoint()?.vpc.as_str().into(),
            (Key::SourceVpce, _) => self.vpc_endpoint()?.id.as_str().into(),
            (Key::SecureTransport, _) => flag(self.is_secure).into(),
            (Key::ViaService, _) => "false".into(),
            (Key::RequestedRegion, _) => self.context.region?.into(),
            (Key::UserAgent, _) => self.context.user_agent?.into(),
            (Key::Referer, _) => self.context.referer?.into(),
            (Key::ResourceAccount, _) => self.account.into(),
            (Key::PrincipalAccount | Key::UserId, Principal::Anonymous) => "anonymous".into(),
            (Key::PrincipalAccount, who) => who.account()?.into(),
            (Key::PrincipalArn, who) => who.arn()?.into(),
            (Key::PrincipalType, Principal::Anonymous) => "Anonymous".into(),
            (Key::PrincipalType, Principal::User { .. }) => "User".into(),
            (Key::PrincipalType, Principal::Role { .. }) => "AssumedRole".into(),
            (Key::PrincipalIsService, Principal::Anonymous) => return None,
            (Key::PrincipalIsService, who) => flag(matches!(who, Principal::Service(_))).into(),
            (Key::PrincipalServiceName | Key::PrincipalServiceNames, Principal::Service(name))
            | (Key::Username | Key::UserId, Principal::User { name, .. }) => name.into(),
            (Key::UserId, Principal::Role { session, .. }) => {
                session_id(self.context.role_created_ms?, session).into()
            }
            // The default policy of a topic admits the users of its account by this key.
            (Key::SourceOwner, who) => who.account().or(self.given(Key::SourceAccount))?.into(),
            _ => self.given(key).or_else(|| self.of_organization(key))?.into(),
        })
    }

    /// The value of an organization key. Services and anonymous callers are not members.
    fn of_organization(&self, key: Key) -> Option<&'r str> {
        let organization = self.context.deployment?.organization.as_ref()?;
        let (id, path) = (&*organization.id, &*organization.path);
        match key {
            Key::ResourceOrgId => Some(id),
            Key::ResourceOrgPaths => Some(path),
            Key::PrincipalOrgId => self.principal.account().and(Some(id)),
            Key::PrincipalOrgPaths => self.principal.account().and(Some(path)),
            Key::SourceOrgId => self.given(Key::SourceAccount).and(Some(id)),
            Key::SourceOrgPaths => self.given(Key::SourceAccount).and(Some(path)),
            Key::VpceOrgId => self.vpc_endpoint().and(Some(id)),
            Key::VpceOrgPaths => self.vpc_endpoint().and(Some(path)),
            _ => None,
        }
    }
}
