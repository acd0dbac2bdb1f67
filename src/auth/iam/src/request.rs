//! What policies are asked, and the condition keys by which they look at it.

use std::borrow::Cow;
use std::net::IpAddr;

use crate::Principal;

/// Somebody wants to do something to a resource.
#[derive(Clone, Copy, Debug)]
pub struct Request<'r> {
    /// Who asks.
    pub principal: Principal<'r>,
    /// `sqs`, `sns` or `sts`.
    pub service: &'r str,
    /// Like `SendMessage`. A batch counts as the action for one message.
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
}

/// What kind of value a key has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Text,
    /// A text that is an ARN, or may be one.
    Arn,
    Bool,
    Address,
    /// Seconds since 1970.
    Time,
}

macro_rules! keys {
    ($($key:ident $name:literal $kind:ident,)*) => {
        /// A condition key.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Key {
            $(#[doc = concat!("`", $name, "`")] $key,)*
        }

        const KEYS: &[(Key, &str, Type)] = &[$((Key::$key, $name, Type::$kind),)*];
    };
}

keys! {
    CurrentTime "aws:CurrentTime" Time,
    EpochTime "aws:EpochTime" Time,
    PrincipalAccount "aws:PrincipalAccount" Text,
    PrincipalArn "aws:PrincipalArn" Arn,
    PrincipalIsService "aws:PrincipalIsAWSService" Bool,
    PrincipalServiceName "aws:PrincipalServiceName" Text,
    ResourceAccount "aws:ResourceAccount" Text,
    SecureTransport "aws:SecureTransport" Bool,
    SourceAccount "aws:SourceAccount" Text,
    SourceArn "aws:SourceArn" Arn,
    SourceIp "aws:SourceIp" Address,
    SourceOwner "aws:SourceOwner" Text,
    TokenIssueTime "aws:TokenIssueTime" Time,
    Username "aws:username" Text,
    SnsEndpoint "sns:Endpoint" Arn,
    SnsProtocol "sns:Protocol" Text,
    ExternalId "sts:ExternalId" Text,
    RoleSessionName "sts:RoleSessionName" Text,
}

impl Key {
    /// The key with this name, in any case.
    pub(crate) fn parse(name: &str) -> Result<(Key, Type), String> {
        let found = KEYS.iter().find(|(_, known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(key, _, kind)| (*key, *kind)).ok_or_else(|| {
            let known: Vec<&str> = KEYS.iter().map(|(_, name, _)| *name).collect();
            format!("the key \"{name}\" is not supported; use {}", known.join(", "))
        })
    }
}

impl<'r> Request<'r> {
    /// The service in the resource's ARN.
    pub fn resource_service(&self) -> &'r str {
        if self.service == "sts" { "iam" } else { self.service }
    }

    /// The value of a key, if this request has one.
    pub(crate) fn value(&self, key: Key) -> Option<Cow<'r, str>> {
        let given = |key| self.keys.iter().find(|(known, _)| *known == key).map(|(_, text)| *text);
        let flag = |is: bool| if is { "true" } else { "false" };
        Some(match (key, self.principal) {
            (Key::CurrentTime | Key::EpochTime, _) => self.now_s.to_string().into(),
            (Key::TokenIssueTime, _) => self.issued_s?.to_string().into(),
            (Key::SourceIp, _) => self.address?.to_canonical().to_string().into(),
            (Key::SecureTransport, _) => flag(self.is_secure).into(),
            (Key::ResourceAccount, _) => self.account.into(),
            (Key::PrincipalAccount, Principal::Anonymous) => "anonymous".into(),
            (Key::PrincipalAccount, who) => who.account()?.into(),
            (Key::PrincipalArn, who @ Principal::User { .. }) => who.to_string().into(),
            (Key::PrincipalArn, Principal::Role { account, name, .. }) => {
                format!("arn:aws:iam::{account}:role/{name}").into()
            }
            (Key::PrincipalIsService, Principal::Anonymous) => return None,
            (Key::PrincipalIsService, who) => flag(matches!(who, Principal::Service(_))).into(),
            (Key::PrincipalServiceName, Principal::Service(name))
            | (Key::Username, Principal::User { name, .. }) => name.into(),
            // The default policy of a topic admits the users of its account by this key.
            (Key::SourceOwner, who) => who.account().or_else(|| given(Key::SourceAccount))?.into(),
            _ => given(key)?.into(),
        })
    }
}
