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
    ($($key:ident $name:literal $kind:ident $format:literal,)*) => {
        /// A condition key.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Key {
            $(#[doc = concat!("`", $name, "`")] $key,)*
        }

        const KEYS: &[(Key, &str, Type, u32)] = &[$((Key::$key, $name, Type::$kind, $format),)*];
    };
}

// The number is the first data format whose releases all know the key.
keys! {
    CalledVia "aws:CalledVia" List 4,
    CalledViaFirst "aws:CalledViaFirst" Text 4,
    CalledViaLast "aws:CalledViaLast" Text 4,
    CurrentTime "aws:CurrentTime" Time 3,
    EpochTime "aws:EpochTime" Time 3,
    FederatedProvider "aws:FederatedProvider" Text 4,
    MfaAge "aws:MultiFactorAuthAge" Text 4,
    MfaPresent "aws:MultiFactorAuthPresent" Bool 4,
    PrincipalAccount "aws:PrincipalAccount" Text 3,
    PrincipalArn "aws:PrincipalArn" Arn 3,
    PrincipalIsService "aws:PrincipalIsAWSService" Bool 3,
    PrincipalOrgId "aws:PrincipalOrgID" Text 4,
    PrincipalOrgPaths "aws:PrincipalOrgPaths" List 4,
    PrincipalServiceName "aws:PrincipalServiceName" Text 3,
    PrincipalServiceNames "aws:PrincipalServiceNamesList" List 4,
    PrincipalTag "aws:PrincipalTag/" Tag 4,
    PrincipalType "aws:PrincipalType" Text 4,
    Referer "aws:referer" Text 4,
    RequestedRegion "aws:RequestedRegion" Text 4,
    RequestTag "aws:RequestTag/" Tag 4,
    ResourceAccount "aws:ResourceAccount" Text 3,
    ResourceOrgId "aws:ResourceOrgID" Text 4,
    ResourceOrgPaths "aws:ResourceOrgPaths" List 4,
    ResourceTag "aws:ResourceTag/" Tag 4,
    SecureTransport "aws:SecureTransport" Bool 3,
    SourceAccount "aws:SourceAccount" Text 3,
    SourceArn "aws:SourceArn" Arn 3,
    SourceIdentity "aws:SourceIdentity" Text 4,
    SourceIp "aws:SourceIp" Address 3,
    SourceOrgId "aws:SourceOrgID" Text 4,
    SourceOrgPaths "aws:SourceOrgPaths" List 4,
    SourceOwner "aws:SourceOwner" Text 3,
    SourceVpc "aws:SourceVpc" Text 4,
    SourceVpce "aws:SourceVpce" Text 4,
    TagKeys "aws:TagKeys" List 4,
    TokenIssueTime "aws:TokenIssueTime" Time 3,
    UserAgent "aws:UserAgent" Text 4,
    UserId "aws:userid" Text 4,
    Username "aws:username" Text 3,
    ViaService "aws:ViaAWSService" Bool 4,
    VpceOrgId "aws:VpceOrgID" Text 4,
    VpceOrgPaths "aws:VpceOrgPaths" List 4,
    VpcSourceIp "aws:VpcSourceIp" Address 4,
    SnsEndpoint "sns:Endpoint" Arn 3,
    SnsProtocol "sns:Protocol" Text 3,
    ExternalId "sts:ExternalId" Text 3,
    RoleSessionName "sts:RoleSessionName" Text 3,
}

/// A key as a policy names it, like `aws:ResourceTag/team`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Selector {
    pub(crate) key: Key,
    pub(crate) kind: Type,
    /// The name of the tag, in lower case; empty for other keys.
    tag: String,
    pub(crate) needs_format_4: bool,
}

impl Selector {
    /// Reads a name, in any case.
    pub(crate) fn parse(name: &str) -> Result<Selector, String> {
        let (start, tag) = name.find('/').map_or((name, ""), |slash| name.split_at(slash + 1));
        match KEYS.iter().find(|(_, known, ..)| known.eq_ignore_ascii_case(start)) {
            Some((.., Type::Tag, _)) if tag.is_empty() => {
                Err(format!("the key \"{name}\" must end with the name of a tag"))
            }
            Some(&(key, _, kind, format)) => {
                Ok(Selector { key, kind, tag: lower(tag).collect(), needs_format_4: format >= 4 })
            }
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
