//! Condition keys: their names and types.

/// What kind of value a key has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Text,
    /// Any number of texts.
    List,
    /// The value of a tag. The key's name ends with the tag's.
    Tag,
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
    CalledVia "aws:CalledVia" List,
    CalledViaFirst "aws:CalledViaFirst" Text,
    CalledViaLast "aws:CalledViaLast" Text,
    CurrentTime "aws:CurrentTime" Time,
    EpochTime "aws:EpochTime" Time,
    FederatedProvider "aws:FederatedProvider" Text,
    MfaAge "aws:MultiFactorAuthAge" Text,
    MfaPresent "aws:MultiFactorAuthPresent" Bool,
    PrincipalAccount "aws:PrincipalAccount" Text,
    PrincipalArn "aws:PrincipalArn" Arn,
    PrincipalIsService "aws:PrincipalIsAWSService" Bool,
    PrincipalOrgId "aws:PrincipalOrgID" Text,
    PrincipalOrgPaths "aws:PrincipalOrgPaths" List,
    PrincipalServiceName "aws:PrincipalServiceName" Text,
    PrincipalServiceNames "aws:PrincipalServiceNamesList" List,
    PrincipalTag "aws:PrincipalTag/" Tag,
    PrincipalType "aws:PrincipalType" Text,
    Referer "aws:referer" Text,
    RequestedRegion "aws:RequestedRegion" Text,
    RequestTag "aws:RequestTag/" Tag,
    ResourceAccount "aws:ResourceAccount" Text,
    ResourceOrgId "aws:ResourceOrgID" Text,
    ResourceOrgPaths "aws:ResourceOrgPaths" List,
    ResourceTag "aws:ResourceTag/" Tag,
    SecureTransport "aws:SecureTransport" Bool,
    SourceAccount "aws:SourceAccount" Text,
    SourceArn "aws:SourceArn" Arn,
    SourceIdentity "aws:SourceIdentity" Text,
    SourceIp "aws:SourceIp" Address,
    SourceOrgId "aws:SourceOrgID" Text,
    SourceOrgPaths "aws:SourceOrgPaths" List,
    SourceOwner "aws:SourceOwner" Text,
    SourceVpc "aws:SourceVpc" Text,
    SourceVpce "aws:SourceVpce" Text,
    TagKeys "aws:TagKeys" List,
    TokenIssueTime "aws:TokenIssueTime" Time,
    UserAgent "aws:UserAgent" Text,
    UserId "aws:userid" Text,
    Username "aws:username" Text,
    ViaService "aws:ViaAWSService" Bool,
    VpceOrgId "aws:VpceOrgID" Text,
    VpceOrgPaths "aws:VpceOrgPaths" List,
    VpcSourceIp "aws:VpcSourceIp" Address,
    SnsEndpoint "sns:Endpoint" Arn,
    SnsProtocol "sns:Protocol" Text,
    ExternalId "sts:ExternalId" Text,
    RoleSessionName "sts:RoleSessionName" Text,
}

/// A key as a policy names it, like `aws:ResourceTag/team`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Selector {
    pub(crate) key: Key,
    pub(crate) kind: Type,
    /// The name of the tag, in lower case; empty for other keys.
    tag: String,
}

impl Selector {
    /// Reads a name, in any case.
    pub(crate) fn parse(name: &str) -> Result<Selector, String> {
        let (start, tag) = name.find('/').map_or((name, ""), |slash| name.split_at(slash + 1));
        match KEYS.iter().find(|(_, known, ..)| known.eq_ignore_ascii_case(start)) {
            Some((.., Type::Tag)) if tag.is_empty() => {
                Err(format!("the key \"{name}\" must end with the name of a tag"))
            }
            Some(&(key, _, kind)) => Ok(Selector { key, kind, tag: lower(tag).collect() }),
            None => {
                let known: Vec<&str> = KEYS.iter().map(|(_, name, ..)| *name).collect();
                Err(format!("the key \"{name}\" is not supported; use {}", known.join(", ")))
            }
        }
    }

    /// Whether it names this tag. As in IAM, case does not matter.
    pub(crate) fn names_tag(&self, tag: &str) -> bool {
        lower(tag).eq(self.tag.chars())
    }
}

fn lower(text: &str) -> impl Iterator<Item = char> {
    text.chars().flat_map(char::to_lowercase)
}
