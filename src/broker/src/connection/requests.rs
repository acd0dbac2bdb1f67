//! Requests that the broker itself answers ([`Service`]).
//!
//! A service is an `async fn` that gets a [`Requester`]. It runs in the connection's task and acts in
//! the client's session, so it sees what the client sent before. The client's later commands wait.

use std::sync::Arc;

use isthmus_contract::jms::{Destination, Kind, Service};
use isthmus_contract::{Command, Publish};
use isthmus_model::jms::TOPIC_REFUSED;
use isthmus_model::{
    Action, Batch, CommandError, Lifetime, Properties, QueueDef, Reply, SessionId, SharedOptions,
    Table, Token, TopologyChange, Use, Value,
};
use tokio::sync::{mpsc, oneshot};

use super::{Common, Connection};
use crate::access::{Access, check_later, decide, with_delivery_checks};
use crate::activemq::serve_statistics;
use crate::engine::Input;
use crate::owned::Owned;
use crate::refusals::RefusalKind;

/// Marks the answers to a service's own commands. Sessions count their tokens up from 1.
pub(super) const SERVICE: Token = Token(u64::MAX - 1);

type Answer = Result<Reply, CommandError>;

/// The connection's end of a request that is being served.
pub(super) struct Serving {
    answers: mpsc::UnboundedSender<Answer>,
    outcome: oneshot::Receiver<Result<(), CommandError>>,
}

/// The client for which a service acts.
pub(crate) struct Requester {
    pub(crate) common: Arc<Common>,
    pub(crate) vhost: Arc<str>,
    /// The properties of the request.
    pub(crate) request: Properties,
    session: SessionId,
    answers: mpsc::UnboundedReceiver<Answer>,
}

impl Requester {
    /// Executes a command in the client's session. It does not check permissions.
    pub(crate) async fn ask(&mut self, command: impl FnOnce(Token) -> Command) -> Answer {
        let commands = vec![command(SERVICE)];
        self.common.driver.submit(Input::Commands { session: self.session, commands });
        self.answers.recv().await.unwrap_or(Err(CommandError::NotLeader))
    }

    /// Creates the queue at the request's reply address if it is missing, as a send to it would.
    pub(crate) async fn ensure_reply_queue(
        &mut self,
        access: &mut dyn Access,
    ) -> Result<(), CommandError> {
        let reply_to = self.request.reply_to.as_deref().filter(|to| !to.is_empty());
        let reply_to = reply_to.map(Destination::from_reply_to);
        let Some(Destination { exchange, key: name }) =
            reply_to.filter(|to| to.kind() == Kind::Queue)
        else {
            return Ok(());
        };
        let change = TopologyChange::LookUpQueue { name: Arc::clone(&name) };
        let found = self.ask(|token| Command::Topology { token, change }).await;
        if !matches!(found, Err(CommandError::NotFound(_))) {
            return Ok(());
        }
        check_now(access, &Use::Topic(Action::Write, exchange, Arc::clone(&name))).await?;
        check_now(access, &Use::Queue(Action::Configure, Arc::clone(&name))).await?;
        // Nobody has checked that the user may read a virtual topic in the name.
        let arguments = Table(vec![(TOPIC_REFUSED.to_owned(), Value::Bool(true))]);
        let (lifetime, options) = (Lifetime::Durable, SharedOptions::default());
        let def = QueueDef { name, lifetime, auto_delete: false, options, arguments };
        let change = TopologyChange::DeclareQueueFor { def, uses: Vec::new() };
        self.ask(|token| Command::Topology { token, change }).await.map(drop)
    }
}

/// Whether the user may do something, after asking its backend if necessary.
pub(crate) async fn check_now(access: &mut dyn Access, what: &Use) -> Result<(), CommandError> {
    decide(access, |access| check_later(access, &mut Owned::default(), what)).await
}

/// Serves a request. An error fails the client's send.
async fn serve(
    service: Service,
    requester: Requester,
    access: Box<dyn Access>,
    request: Arc<Batch>,
) -> Result<(), CommandError> {
    match service {
        Service::Statistics => serve_statistics(requester, access, &request).await,
        Service::Scheduler => super::scheduler::serve(requester, access).await,
    }
}

impl Connection {
    /// Begins to serve a request that the user may send, and holds it until that is done.
    pub(super) fn begin_request(&mut self, publish: Publish) {
        let (Some(service), Some(user), Some(vhost)) =
            (Service::of(&publish), &self.user, &self.vhost)
        else {
            // The dispatcher refuses it.
            return self.commands.push(Command::Request(publish));
        };
        let batch = Arc::clone(&publish.batch);
        let encoding = self.common.encodings.get(batch.encoding);
        let request = encoding.map(|e| e.properties(batch.head(&batch.records[0])));
        let ((answers, answered), (done, outcome)) =
            (mpsc::unbounded_channel(), oneshot::channel());
        let requester = Requester {
            common: Arc::clone(&self.common),
            vhost: Arc::clone(vhost),
            request: request.unwrap_or_default(),
            session: self.id(),
            answers: answered,
        };
        let (entering, client) = (user.enter(vhost), self.owned.client().cloned());
        let serving = async move {
            let checks = requester.common.delivery_checks.as_ref();
            let mut access = with_delivery_checks(checks, entering.await?, false);
            if let Some(client) = client {
                access.identify(&client);
            }
            serve(service, requester, access, batch).await
        };
        let serving = async move { drop(done.send(serving.await)) };
        self.rare().serving = Some(Box::new(Serving { answers, outcome }));
        self.held = Some(Box::new((Command::Request(publish), Box::pin(serving))));
        // Nothing has polled it yet.
        self.registered.connection.mailbox.wake();
    }

    /// Passes on the answer to a command of the running service.
    pub(super) fn service_answered(&self, answer: Answer) {
        if let Some(serving) = self.rare.as_ref().and_then(|rare| rare.serving.as_ref()) {
            // The service may have been dropped with the session.
            let _ = serving.answers.send(answer);
        }
    }

    /// Continues with a command that was held: a request that has been served, or a command whose
    /// permission is known now.
    pub(super) fn resume_held(&mut self, command: Command) {
        let serving = self.rare.as_mut().and_then(|rare| rare.serving.take());
        let (Some(mut serving), Command::Request(publish)) = (serving, &command) else {
            return self.check(command, true);
        };
        let token = publish.token;
        // Through the dispatcher, which keeps the order of the session's answers.
        match serving.outcome.try_recv().unwrap_or(Err(CommandError::NotLeader)) {
            Ok(()) => {
                let batch = Arc::new(publish.batch.compacted(0, 0));
                let nothing = Publish { token, batch, transaction: None, independent: false };
                self.commands.push(Command::Publish(nothing));
            }
            Err(error) => {
                if matches!(error, CommandError::Refused(_)) {
                    self.request_refused(token, RefusalKind::Permission, &error);
                }
                let session = self.id();
                self.common.driver.submit(Input::Refuse {
                    session,
                    token,
                    error,
                    transaction: None,
                });
            }
        }
    }
}
