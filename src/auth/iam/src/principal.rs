//! Who makes a request, and how statements name them.

use std::fmt;

use serde_json::Value;

use crate::json::{each, members};
use crate::pattern::arn;

/// Whether `text` has the form of an account number: twelve digits.
pub fn is_account(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether a role, a session or a policy may be called `text`: 1 to 64 letters, digits and
/// `_+=,.@-`.
pub fn is_name(text: &str) -> bool {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "_+=,.@-".contains(char);
    (1..=64).contains(&text.len()) && text.chars().all(is_allowed)
}

/// Who makes a request. Users and roles are displayed as their ARN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Principal<'p> {
    /// The request is not signed.
    Anonymous,
    /// A part of the broker, like `sns.amazonaws.com`.
    Service(&'p str),
    /// A user of the broker.
    User {
        /// The account that the user belongs to.
        account: &'p str,
        /// The user's name.
        name: &'p str,
    },
    /// A session of a role.
    Role {
        /// The role's account.
        account: &'p str,
        /// The role's name.
        name: &'p str,
        /// The session's name.
        session: &'p str,
    },
}

impl<'p> Principal<'p> {
    /// The account of a user or a role.
    pub fn account(self) -> Option<&'p str> {
        match self {
            Principal::User { account, .. } | Principal::Role { account, .. } => Some(account),
            Principal::Anonymous | Principal::Service(_) => None,
        }
    }

    /// The ARN of a user, or of a session's role.
    pub fn arn(self) -> Option<String> {
        match self {
            Principal::User { .. } => Some(self.to_string()),
            Principal::Role { account, name, .. } => {
                Some(format!("arn:aws:iam::{account}:role/{name}"))
            }
            Principal::Anonymous | Principal::Service(_) => None,
        }
    }
}

impl fmt::Display for Principal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Principal::Anonymous => f.write_str("anonymous"),
            Principal::Service(name) => f.write_str(name),
            Principal::User { account, name } => write!(f, "arn:aws:iam::{account}:user/{name}"),
            Principal::Role { account, name, session } => {
                write!(f, "arn:aws:sts::{account}:assumed-role/{name}/{session}")
            }
        }
    }
}

/// How closely a statement names a principal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Match {
    None,
    /// It names the account, and so leaves the decision to the principal's identity policies.
    Account,
    Direct,
}

/// One entry of a statement's `Principal`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Named {
    Everybody,
    Service(String),
    Account(String),
    User { account: String, name: String },
    Role { account: String, name: String, session: Option<String> },
}

impl Named {
    /// Reads the value of `Principal` or `NotPrincipal`.
    pub(crate) fn parse_all(value: &Value) -> Result<Vec<Named>, String> {
        if value == "*" {
            return Ok(vec![Named::Everybody]);
        }
        let mut all = Vec::new();
        for (kind, names) in members(value, &["AWS", "Service"])? {
            all.extend(each(names, |text| {
                Named::parse(kind, text).ok_or_else(|| {
                    format!(
                        "\"{text}\" is not a valid principal: AWS takes *, an account number, or \
                         the ARN of an account, user or role without wildcards; Service takes a \
                         name like sns.amazonaws.com"
                    )
                })
            })?);
        }
        if all.is_empty() { Err("must name somebody".to_owned()) } else { Ok(all) }
    }

    fn parse(kind: &str, text: &str) -> Option<Named> {
        if text.is_empty() || text.contains(['*', '?']) || text.contains("${") {
            return (kind == "AWS" && text == "*").then_some(Named::Everybody);
        }
        if kind == "Service" {
            return Some(Named::Service(text.to_ascii_lowercase()));
        }
        if is_account(text) {
            return Some(Named::Account(text.to_owned()));
        }
        let [service, account, resource] = arn(text)?;
        let account = is_account(account).then(|| account.to_owned())?;
        match (service, resource.split_once('/').filter(|(_, name)| !name.is_empty())) {
            ("iam", None) if resource == "root" => Some(Named::Account(account)),
            ("iam", Some(("user", name))) => Some(Named::User { account, name: name.to_owned() }),
            // Names of roles are unique in their account, whatever path stands before them.
            ("iam", Some(("role", path))) => {
                let name = path.rsplit('/').next()?.to_owned();
                Some(Named::Role { account, name, session: None })
            }
            ("sts", Some(("assumed-role", rest))) => {
                let (name, session) = rest.split_once('/')?;
                Some(Named::Role { account, name: name.into(), session: Some(session.into()) })
            }
            _ => None,
        }
    }

    /// How closely this names `principal`.
    ///
    /// Names of users are unique in the whole broker, but a user's account can change with the
    /// user's permissions. With `in_any_account` the name alone counts, so that a `Deny` stays.
    pub(crate) fn names(&self, principal: Principal<'_>, in_any_account: bool) -> Match {
        let is_direct = match (self, principal) {
            (Named::Everybody, _) => true,
            (Named::Account(account), _) if principal.account() == Some(account) => {
                return Match::Account;
            }
            (Named::Service(named), Principal::Service(name)) => named == name,
            (Named::User { account: of, name: user }, Principal::User { account, name }) => {
                user == name && (in_any_account || of == account)
            }
            (
                Named::Role { account: of, name: role, session: only },
                Principal::Role { account, name, session },
            ) => of == account && role == name && only.as_ref().is_none_or(|only| only == session),
            _ => false,
        };
        if is_direct { Match::Direct } else { Match::None }
    }
}
