//! Combining the policies that apply to a request.

use crate::principal::Match;
use crate::{Policy, Request};

/// The policies that apply to a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policies<'p> {
    /// Those of the user or role. `None` for a user whom only the broker's permissions restrict.
    pub identity: Option<&'p [Policy]>,
    /// That of the queue or topic, or the trust policy of the role that is to be assumed.
    pub resource: Option<&'p Policy>,
    /// That which was given when the caller's role was assumed.
    pub session: Option<&'p Policy>,
}

/// What policies say. A refusal names the kind of policy as AWS does: `identity-based`,
/// `resource-based` or `session`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The request may go on to the broker's own permissions.
    Allowed,
    /// A statement denies it.
    Denied(&'static str),
    /// A statement that allows it is missing.
    NotAllowed(&'static str),
}

const IDENTITY: &str = "identity-based";
const RESOURCE: &str = "resource-based";
const SESSION: &str = "session";

impl Policies<'_> {
    fn all(&self) -> impl Iterator<Item = (&Policy, &'static str)> {
        let identity = self.identity.into_iter().flatten().map(|policy| (policy, IDENTITY));
        identity.chain(self.resource.zip(Some(RESOURCE))).chain(self.session.zip(Some(SESSION)))
    }

    /// Whether the decision on the same request can change as time passes.
    pub fn depend_on_time(&self) -> bool {
        self.all().any(|(policy, _)| policy.depends_on_time())
    }

    /// Decides on `request`.
    pub fn decide(&self, request: &Request<'_>) -> Decision {
        if let Some((_, kind)) = self.all().find(|(policy, _)| policy.denies(request)) {
            return Decision::Denied(kind);
        }
        let allows = |policy: &Policy| policy.allows(request) != Match::None;
        let by_identity = self.identity.map(|policies| policies.iter().any(allows));
        let by_resource = self.resource.map_or(Match::None, |policy| policy.allows(request));
        let is_owner = request.principal.account().map(|own| own == request.account);
        let assumes_role = request.service == "sts";
        let missing = match (is_owner, by_identity, by_resource) {
            // Services and anonymous callers have no policies of their own.
            (None | Some(true), _, Match::Direct) => None,
            (None, ..) => Some(RESOURCE),
            // A role can have more rights than its caller, so a statement must always grant it.
            (_, _, Match::None) if assumes_role => Some(RESOURCE),
            (_, None, Match::Account) if assumes_role => Some(IDENTITY),
            (_, Some(false), _) => Some(IDENTITY),
            (Some(false), Some(true), Match::None) => Some(RESOURCE),
            (_, None | Some(true), _) => None,
        };
        let cut = || self.session.is_some_and(|policy| !allows(policy)).then_some(SESSION);
        missing.or_else(cut).map_or(Decision::Allowed, Decision::NotAllowed)
    }
}
