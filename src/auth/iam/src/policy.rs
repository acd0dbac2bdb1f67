//! One policy document: its statements, and what they say about a request.

use serde_json::{Map, Value};

use crate::Request;
use crate::action::Action;
use crate::condition::Condition;
use crate::json::{check_unique_names, each, items, members};
use crate::pattern::{ArnPattern, Syntax};
use crate::principal::{Match, Named};

/// The largest document, as for a topic at AWS. It bounds the work for each request.
const BYTES_MAX: usize = 30 * 1024;

const STATEMENT_MEMBERS: [&str; 9] = [
    "Sid",
    "Effect",
    "Principal",
    "NotPrincipal",
    "Action",
    "NotAction",
    "Resource",
    "NotResource",
    "Condition",
];

/// What a policy is attached to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A user, a role or a session. It names resources and no principals.
    Identity,
    /// A queue, a topic or a stream. It names principals.
    Resource,
    /// A role, to say who may assume it. It names principals and no resources.
    Trust,
}

/// Why a policy is refused, and where.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PolicyError(String);

/// A parsed policy.
#[derive(Clone, Debug)]
pub struct Policy {
    statements: Vec<Statement>,
}

/// The value of a member like `Action`, or of its opposite like `NotAction`.
#[derive(Clone, Debug)]
struct Set<T> {
    items: Vec<T>,
    is_negated: bool,
}

impl<T> Set<T> {
    const ALL: Set<T> = Set { items: Vec::new(), is_negated: true };

    fn parse(
        members: &Map<String, Value>,
        name: &str,
        read: impl Fn(&Value) -> Result<Vec<T>, String>,
    ) -> Result<Option<Set<T>>, String> {
        let opposite = format!("Not{name}");
        let (name, value, is_negated) = match (members.get(name), members.get(&opposite)) {
            (None, None) => return Ok(None),
            (Some(value), None) => (name, value, false),
            (None, Some(value)) => (&*opposite, value, true),
            (Some(_), Some(_)) => return Err(format!("give {name} or {opposite}, not both")),
        };
        let items = read(value).map_err(|why| format!("{name}: {why}"))?;
        Ok(Some(Set { items, is_negated }))
    }

    fn has(&self, matches: impl Fn(&T) -> bool) -> bool {
        self.items.iter().any(matches) != self.is_negated
    }
}

#[derive(Clone, Debug)]
struct Statement {
    denies: bool,
    principals: Set<Named>,
    actions: Set<Action>,
    resources: Set<ArnPattern>,
    conditions: Vec<Condition>,
}

impl Statement {
    const DENY_ALL: Statement = Statement {
        denies: true,
        principals: Set::ALL,
        actions: Set::ALL,
        resources: Set::ALL,
        conditions: Vec::new(),
    };

    fn parse(value: &Value, kind: Kind, syntax: Syntax, is_new: bool) -> Result<Statement, String> {
        let members = members(value, &STATEMENT_MEMBERS)?;
        let denies = match value["Effect"].as_str() {
            Some("Allow") => false,
            Some("Deny") => true,
            _ => return Err("Effect must be Allow or Deny".to_owned()),
        };
        let principals = Set::parse(members, "Principal", Named::parse_all)?;
        let actions =
            Set::parse(members, "Action", |value| each(value, |text| Action::parse(text, is_new)))?;
        let resources = Set::parse(members, "Resource", |value| {
            each(value, |text| ArnPattern::parse(text, syntax))
        })?;
        match (kind, &principals, &resources) {
            (Kind::Identity, Some(_), _) => Err("an identity policy must not have a Principal"),
            (Kind::Identity, _, None) => Err("Resource is missing"),
            (Kind::Resource | Kind::Trust, None, _) => Err("Principal is missing"),
            (Kind::Trust, _, Some(_)) => Err("a trust policy must not have a Resource"),
            (_, Some(set), _) if set.is_negated && !denies => {
                Err("NotPrincipal requires the Effect Deny")
            }
            (Kind::Trust, Some(set), _) if !denies && set.items.contains(&Named::Everybody) => {
                Err("a trust policy must name users, roles or accounts, not *")
            }
            _ => Ok(()),
        }?;
        let conditions = members.get("Condition").map(|value| Condition::parse_all(value, syntax));
        let conditions = conditions.transpose().map_err(|why| format!("Condition: {why}"))?;
        Ok(Statement {
            denies,
            principals: principals.unwrap_or(Set::ALL),
            actions: actions.ok_or("Action is missing")?,
            resources: resources.unwrap_or(Set::ALL),
            conditions: conditions.unwrap_or_default(),
        })
    }

    /// Whether it applies to `request`, and how closely it names the principal.
    fn applies(&self, request: &Request<'_>) -> Match {
        let arn = [request.resource_service(), request.account, request.resource];
        let applies = self.actions.has(|action| action.matches(request))
            && self.resources.has(|resource| resource.matches(arn, request))
            && self.conditions.iter().all(|condition| condition.holds(request));
        if !applies {
            return Match::None;
        }
        let Set { items, is_negated } = &self.principals;
        let in_any_account = self.denies && !is_negated;
        let named = items.iter().map(|named| named.names(request.principal, in_any_account));
        match (named.max().unwrap_or(Match::None), is_negated) {
            (closest, false) => closest,
            // As at AWS, an account in NotPrincipal does not exempt its users.
            (Match::Direct, true) => Match::None,
            (_, true) => Match::Direct,
        }
    }
}

impl Policy {
    /// Reads a policy.
    ///
    /// # Errors
    /// If it is malformed or too large, or has anything that would not be enforced.
    pub fn parse(text: &str, kind: Kind) -> Result<Policy, PolicyError> {
        read_policy(text, kind, true).map_err(PolicyError)
    }

    /// Reads a policy that was checked when it was stored. One that this release cannot read,
    /// because a later release wrote it, denies everything.
    pub fn stored(text: &str, kind: Kind) -> Policy {
        let deny_all = |_| Policy { statements: vec![Statement::DENY_ALL] };
        read_policy(text, kind, false).unwrap_or_else(deny_all)
    }

    /// Whether its answer to the same request can change as time passes.
    pub fn depends_on_time(&self) -> bool {
        self.statements
            .iter()
            .flat_map(|statement| &statement.conditions)
            .any(Condition::depends_on_time)
    }

    pub(crate) fn denies(&self, request: &Request<'_>) -> bool {
        self.statements.iter().any(|each| each.denies && each.applies(request) != Match::None)
    }

    pub(crate) fn allows(&self, request: &Request<'_>) -> Match {
        let allowing = self.statements.iter().filter(|statement| !statement.denies);
        allowing.map(|statement| statement.applies(request)).max().unwrap_or(Match::None)
    }
}

/// `is_new` is false for a stored policy.
fn read_policy(text: &str, kind: Kind, is_new: bool) -> Result<Policy, String> {
    // Marking a deleted user makes a stored policy longer.
    if is_new && text.len() > BYTES_MAX {
        return Err(format!("the policy has {} bytes; the limit is {BYTES_MAX}", text.len()));
    }
    let document = check_unique_names(text.as_bytes()).and_then(|()| serde_json::from_str(text));
    let document: Value = document.map_err(|error| format!("invalid JSON: {error}"))?;
    let members = members(&document, &["Version", "Id", "Statement"])?;
    let has_variables = match members.get("Version").map(Value::as_str) {
        Some(Some("2012-10-17")) => true,
        Some(Some("2008-10-17")) | None => false,
        Some(_) => return Err("Version must be 2012-10-17 or 2008-10-17".to_owned()),
    };
    let syntax = Syntax { has_wildcards: true, has_variables, ignores_case: false };
    let read = |(value, number)| {
        Statement::parse(value, kind, syntax, is_new)
            .map_err(|why| format!("statement {number}: {why}"))
    };
    let Some(all) = members.get("Statement") else {
        // SQS itself writes such policies.
        let empty = Policy { statements: Vec::new() };
        return (kind == Kind::Resource).then_some(empty).ok_or("Statement is missing".into());
    };
    let statements: Vec<_> =
        items(all).iter().zip(1_usize..).map(read).collect::<Result<_, _>>()?;
    Ok(Policy { statements })
}
