//! The user for whom a job reads and writes.

use std::sync::Arc;

use isthmus_broker::{Access, Unrestricted, User};
use isthmus_definitions::objects::query::Query as Definition;
use isthmus_model::CommandError;
use isthmus_query_protocol::Plan;

use crate::Error;
use crate::sources::Source;
use crate::stored::Key;
use crate::targets::Writer;
use crate::term::Term;

/// Whose permissions a job has.
#[derive(Clone)]
pub(crate) enum Owner {
    User(Arc<dyn User>),
    /// An administrator from LDAP or OAuth 2.
    External,
}

impl Owner {
    pub(crate) fn of(term: &Term, definition: &Definition) -> Owner {
        match &definition.owner {
            Some(_) if definition.owner_is_external => Owner::External,
            name => Owner::User((term.shared.users)(name.as_deref().unwrap_or_default())),
        }
    }

    /// The owner's permissions now.
    pub(crate) async fn access(
        &self,
        term: &Term,
        vhost: &Arc<str>,
    ) -> Result<Box<dyn Access>, Error> {
        let Owner::User(user) = self else { return Ok(Box::new(Unrestricted)) };
        match user.enter(vhost).await {
            Ok(access) => Ok(term.shared.broker.restrict(access)),
            Err(CommandError::Refused(_)) => Err(Error::Broker(CommandError::Refused(format!(
                "access refused: the owner '{}' does not exist or has no permissions in vhost \
                 '{vhost}'; grant them, or choose another owner",
                user.name()
            )))),
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that all tables of the query `key` exist, and that the owner may use them.
    pub(crate) async fn check(&self, term: &Term, key: &Key, plan: &Plan) -> Result<(), Error> {
        let (client, mut access) =
            (term.client(&key.vhost).await?, self.access(term, &key.vhost).await?);
        for source in Source::of_trial(&term.shared.config, plan, "")? {
            source.check(term, &client, &key.vhost, &mut *access).await?;
        }
        Writer { term, client: &client, key, access: &mut *access }.check(&plan.outputs).await
    }
}
