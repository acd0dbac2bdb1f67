//! Queries, as they are written in the configuration.

use serde::Deserialize;

use crate::config::check_attribute;
use crate::error::ConfigError;
use crate::template::{self, Values};

/// A query with the answer yes or no, such as `{ in_group = "cn=admins,dc=example,dc=com" }`.
///
/// Names and texts may contain `${username}`, `${user_dn}`, `${vhost}`, `${resource}` (`queue` or
/// `exchange`), `${name}`, `${permission}` (`configure`, `write` or `read`), `${routing_key}`,
/// `${client_id}`, `${ad_domain}` and `${ad_user}`, as far as they are known for the query.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Query {
    /// A fixed answer.
    Constant(bool),
    /// Whether the user is a member of the group; no if there is no such group.
    InGroup(Group),
    /// Whether the user is a member of the group, or of a group that is, and so on.
    InGroupNested(Group),
    /// Whether an entry exists.
    Exists(String),
    /// Whether two texts are equal. An attribute with several values equals any of them.
    Equals([Operand; 2]),
    /// Whether a text matches a regular expression, the second operand, anywhere. `^` and `$`
    /// anchor it.
    Match([Operand; 2]),
    /// Whether the answer to the inner query is no.
    Not(Box<Query>),
    /// Whether all answers are yes.
    And(Vec<Query>),
    /// Whether any answer is yes.
    Or(Vec<Query>),
    /// The query of the first case whose variable has the given value. If no case matches, that is
    /// an error and access is refused.
    For(Vec<Case>),
}

/// A group: its name, or a table with more.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "RawGroup")]
pub struct Group {
    /// The distinguished name.
    pub dn: String,
    /// The attribute that names members; `member` where not set.
    pub attribute: String,
    /// How deep to search for nested groups.
    pub scope: Scope,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "a group is its distinguished name, or a table of dn, attribute and scope"
)]
enum RawGroup {
    Name(String),
    Table(GroupTable),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GroupTable {
    dn: String,
    #[serde(default = "member")]
    attribute: String,
    #[serde(default)]
    scope: Scope,
}

fn member() -> String {
    "member".to_owned()
}

impl From<RawGroup> for Group {
    fn from(raw: RawGroup) -> Self {
        match raw {
            RawGroup::Name(dn) => Self { dn, attribute: member(), scope: Scope::default() },
            RawGroup::Table(GroupTable { dn, attribute, scope }) => Self { dn, attribute, scope },
        }
    }
}

/// The depth of a search.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// Everything below the base.
    #[default]
    Subtree,
    /// What is directly below the base.
    OneLevel,
}

/// An operand of a comparison.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(untagged, expecting = "an operand is a string, or a table of dn and attribute")]
pub enum Operand {
    /// A text.
    Text(String),
    /// The values of an entry's attribute: `{ dn = "${user_dn}", attribute = "department" }`.
    Attribute(AttributeOf),
}

/// An attribute of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AttributeOf {
    /// The entry.
    pub dn: String,
    /// The attribute.
    pub attribute: String,
}

/// A case of a `for` query: `{ variable = "permission", value = "write", query = … }`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Case {
    /// The variable to compare.
    pub variable: Variable,
    /// The value that it must have.
    pub value: String,
    /// The query for this case.
    pub query: Query,
}

/// A variable that cases can compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Variable {
    /// The user's name.
    Username,
    /// The virtual host.
    Vhost,
    /// `queue` or `exchange`.
    Resource,
    /// The name of the queue or exchange.
    Name,
    /// `configure`, `write` or `read`.
    Permission,
}

impl Variable {
    pub(crate) fn of<'a>(self, values: &Values<'a>) -> &'a str {
        match self {
            Self::Username => values.username,
            Self::Vhost => values.vhost,
            Self::Resource => values.resource,
            Self::Name => values.name,
            Self::Permission => values.permission,
        }
    }
}

impl Query {
    /// The answer, if it is fixed.
    pub(crate) fn constant(&self) -> Option<bool> {
        match self {
            Self::Constant(answer) => Some(*answer),
            _ => None,
        }
    }

    /// Whether its answer can depend on the directory.
    pub(crate) fn reads_directory(&self) -> bool {
        match self {
            Self::Constant(_) => false,
            Self::InGroup(_) | Self::InGroupNested(_) | Self::Exists(_) => true,
            Self::Equals(operands) | Self::Match(operands) => {
                operands.iter().any(|operand| matches!(operand, Operand::Attribute(_)))
            }
            Self::Not(query) => query.reads_directory(),
            Self::And(queries) | Self::Or(queries) => queries.iter().any(Self::reads_directory),
            Self::For(cases) => cases.iter().any(|case| case.query.reads_directory()),
        }
    }

    /// Checks the query when the configuration is read.
    pub(crate) fn check(&self, has_group_base: bool) -> Result<(), ConfigError> {
        match self {
            Self::Constant(_) => Ok(()),
            Self::InGroupNested(_) if !has_group_base => Err(ConfigError::GroupBase),
            Self::InGroup(group) | Self::InGroupNested(group) => {
                check_attribute(&group.attribute)?;
                template::check(&group.dn)
            }
            Self::Exists(dn) => template::check(dn),
            Self::Equals(operands) => operands.iter().try_for_each(Operand::check),
            Self::Match([subject, expression]) => {
                subject.check()?;
                expression.check()?;
                let Operand::Text(text) = expression else { return Ok(()) };
                let filled = template::fill(text, &Values::default(), template::Escape::Regex);
                isthmus_pattern::Pattern::new(&filled).map(|_| ()).map_err(|error| {
                    ConfigError::Regex { pattern: text.clone(), reason: error.to_string() }
                })
            }
            Self::Not(query) => query.check(has_group_base),
            Self::And(queries) | Self::Or(queries) => {
                queries.iter().try_for_each(|query| query.check(has_group_base))
            }
            Self::For(cases) => cases.iter().try_for_each(|case| case.query.check(has_group_base)),
        }
    }
}

impl Operand {
    fn check(&self) -> Result<(), ConfigError> {
        match self {
            Self::Text(text) => template::check(text),
            Self::Attribute(of) => {
                check_attribute(&of.attribute)?;
                template::check(&of.dn)
            }
        }
    }
}
