//! A request on its way through an operation.

use std::sync::Arc;

use isthmus_broker::{Access, Client, Environment, decide};
use isthmus_model::{Action, Resource};

use crate::common::address::is_account;
use crate::common::answer::Answer;
use crate::common::budget::Reservation;
use crate::common::connection::{Caller, Connection, protocol_of};
use crate::common::error::Error;
use crate::common::events;
use crate::common::protocol::{Protocol, wants_json};
use crate::common::service::{Request, Service};
use crate::common::transport::{Head, Headers};

/// One authenticated request.
pub(crate) struct Call<'c> {
    pub(crate) connection: &'c Connection,
    pub(crate) caller: &'c Arc<Caller>,
    /// The region that the client has asked: it is in every ARN of the answer.
    pub(crate) region: &'c str,
    pub(crate) method: &'c str,
    pub(crate) path: &'c str,
    pub(crate) headers: &'c Headers,
    pub(crate) protocol: Protocol,
    pub(crate) service: &'static Service,
    pub(crate) operation: &'static str,
    /// Only for an operation that responds with an event stream.
    pub(crate) events: Option<&'c events::Sender>,
}

/// A virtual host, as an account.
pub(crate) struct Account {
    /// Its number.
    pub(crate) id: String,
    pub(crate) vhost: Arc<str>,
    /// The user's way there.
    pub(crate) client: Client,
}

impl<'c> Call<'c> {
    pub(crate) fn new(
        connection: &'c Connection,
        caller: &'c Arc<Caller>,
        region: &'c str,
        head: &Head<'c>,
        request: &Request<'_>,
    ) -> Call<'c> {
        let Head { method, path, headers, .. } = *head;
        let Request { protocol, service, operation, .. } = *request;
        let operation = operation.name;
        Call {
            connection,
            caller,
            region,
            method,
            path,
            headers,
            protocol,
            service,
            operation,
            events: None,
        }
    }

    pub(crate) fn env(&self) -> &Environment {
        &self.connection.shared.env
    }

    /// Begins the answer, of about `bytes`.
    pub(crate) fn answer(&self, bytes: usize) -> Answer {
        if self.protocol == Protocol::Query && wants_json(self.headers) {
            return Answer::for_form(self.operation, bytes);
        }
        Answer::new(self.protocol, self.service.xml, self.operation, bytes)
    }

    /// The answer with the [members](Answer::members) of `object`.
    pub(crate) fn answer_with(&self, object: &serde_json::Value) -> Answer {
        let mut answer = self.answer(0);
        answer.members(object);
        answer
    }

    /// Reserves memory for an answer or event of at most `bytes`, before its content is read. The
    /// answer is to [hold](Answer::hold) it.
    ///
    /// # Errors
    /// If others use the budget for too long.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<Reservation, Error> {
        self.connection.shared.budgets.responses.reserve(bytes).await
    }

    /// The account with this number; without one, that of the endpoint's URL, or the user's.
    ///
    /// # Errors
    /// If there is none, or the user may not enter it.
    pub(crate) async fn account(&self, id: Option<&str>) -> Result<Account, Error> {
        let shared = &self.connection.shared;
        let of_path = self.path.split('/').find(|part| !part.is_empty());
        let (id, vhost) = match id.or(of_path.filter(|part| is_account(part))) {
            Some(id) => {
                let vhost = shared.accounts.vhost(&shared.broker, id).await?;
                (id.to_owned(), vhost)
            }
            None => {
                let vhost = self.connection.home(self.caller).await?;
                (shared.accounts.of(&vhost).into_owned(), vhost)
            }
        };
        let protocol = protocol_of(self.service.signing_scope);
        let client = self.connection.client(self.caller, &vhost, protocol).await?;
        Ok(Account { id, vhost, client })
    }

    /// What the user may do in a virtual host.
    ///
    /// # Errors
    /// If he may not enter it.
    pub(crate) async fn access(&self, vhost: &Arc<str>) -> Result<Box<dyn Access>, Error> {
        Ok(self.caller.user.enter(vhost).await?)
    }
}

/// Whether a user may do `action` to a queue.
pub(crate) async fn may(access: &mut dyn Access, action: Action, queue: &str) -> bool {
    let check = |access: &mut dyn Access| {
        access.check(action, Resource::Queue(queue)).and_then(|()| match action {
            Action::Write => access.check_direct_send(queue),
            Action::Read | Action::Configure => Ok(()),
        })
    };
    decide(access, check).await.is_ok()
}

/// Whether a user may do anything to a queue.
pub(crate) async fn sees(access: &mut dyn Access, queue: &str) -> bool {
    may(access, Action::Read, queue).await
        || may(access, Action::Write, queue).await
        || may(access, Action::Configure, queue).await
}
