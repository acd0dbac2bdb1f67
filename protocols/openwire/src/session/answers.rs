//! Asking the broker, going on when it has answered, and responding to the client.

use std::sync::Arc;

use isthmus_contract::Command as BrokerCommand;
use isthmus_contract::jms::{Setup, Step, TOPIC_EXCHANGE};
use isthmus_model::{CommandError, ConsumerId, Reply, Token, TopologyChange, Xid};

use super::connect::Login;
use super::consumer::Entry;
use super::send::Sent;
use super::subscribe::Opening;
use super::{OpenWireSession, Phase};
use crate::codec::{Put, Request, TransactionOp, types};
use crate::fault::Fault;

pub(super) type Answer = Result<Reply, CommandError>;

/// What a command to the broker was for.
pub(super) enum Wait {
    /// Nothing depends on it.
    Nothing,
    /// The client gets a response or the error.
    Respond(Request),
    Login(Request, Login),
    Setup(Box<Setup>, AfterSetup),
    Published(Vec<Sent>),
    /// If it fails, the command with this token counts as failed.
    PartOf(Token),
    /// The stream of a consumer with options is looked up.
    Stream(Box<Opening>, Arc<str>),
    Policy(Box<Opening>),
    Attached(Box<Opening>),
    /// The queues that match a pattern of the consumer with this id, and the rest of its opening.
    Found((i64, i64), Option<Box<Opening>>),
    /// A queue that matches a pattern is consumed from, if the user may.
    Matched(ConsumerId),
    /// A local transaction, with the deliveries that it acknowledges.
    Committed(Request, Vec<Entry>),
    Branch(Request, Xid, TransactionOp),
    Recovered(Request),
}

/// What a [`Setup`] is for.
pub(super) enum AfterSetup {
    Respond(Request),
    /// A queue is created for a producer.
    Producer(Request),
    /// A queue is created for the message at the front of the input.
    Send,
    /// A temporary destination is created, or deleted if the flag is set.
    Temporary(Request, bool),
    Consumer(Box<Opening>),
}

impl OpenWireSession {
    pub(super) fn ask(&mut self, wait: Wait, ask: impl FnOnce(Token) -> BrokerCommand) -> Token {
        let token = self.tokens.make();
        self.waits.insert(token, wait);
        self.commands.push_back(ask(token));
        token
    }

    /// Asks for something that the client's next commands depend on. A failover client sends those
    /// without waiting for responses.
    pub(super) fn ask_first(&mut self, wait: Wait, ask: impl FnOnce(Token) -> BrokerCommand) {
        self.blocked_by = Some(self.ask(wait, ask));
    }

    /// Takes no input until all earlier commands are stored, acknowledgements included.
    pub(super) fn wait_for_broker(&mut self, wait: Wait) {
        let change = TopologyChange::LookUpExchange { name: TOPIC_EXCHANGE.into() };
        self.ask_first(wait, |token| BrokerCommand::Topology { token, change });
    }

    pub(super) fn done(&mut self, token: Token, answer: Answer) {
        if answer.as_ref().is_err_and(CommandError::is_temporary) {
            // A failover client tries again after a disconnect, but not after an exception.
            self.phase = Phase::Closed;
            return;
        }
        self.blocked_by.take_if(|blocking| *blocking == token);
        match self.waits.remove(&token) {
            None => self.tell(Request::default(), answer),
            Some(Wait::Nothing) => {}
            Some(Wait::Respond(request)) => self.tell(request, answer),
            Some(Wait::Login(request, step)) => self.go_on_with_login(request, step, answer),
            Some(Wait::Setup(mut setup, after)) => {
                let step = setup.answered(answer);
                self.go_on_with_setup(setup, step, after);
            }
            Some(Wait::Published(sent)) => self.published(sent, answer),
            Some(Wait::PartOf(whole)) => {
                if answer.is_err() {
                    self.done(whole, answer);
                    self.waits.insert(whole, Wait::Nothing);
                }
            }
            Some(Wait::Stream(opening, stream)) => self.attach(opening, answer.map(|_| stream)),
            Some(Wait::Policy(opening)) => self.apply_policy(opening, &answer),
            Some(Wait::Attached(opening)) => self.attached(opening, answer),
            Some(Wait::Found(id, opening)) => self.found(id, opening, answer),
            Some(Wait::Matched(source)) => self.matched(source, &answer),
            Some(Wait::Committed(request, held)) => self.committed(request, held, answer),
            Some(Wait::Branch(request, xid, op)) => self.branch_answered(request, &xid, op, answer),
            Some(Wait::Recovered(request)) => self.recovered(request, answer),
        }
    }

    pub(super) fn set_up(&mut self, mut setup: Setup, after: AfterSetup) {
        if self.config.prioritized_messages {
            setup.prioritize();
        }
        let step = setup.start();
        self.go_on_with_setup(Box::new(setup), step, after);
    }

    fn go_on_with_setup(&mut self, setup: Box<Setup>, step: Step, after: AfterSetup) {
        let result: Result<Arc<str>, CommandError> = match step {
            Step::Request(change) => {
                let wait = Wait::Setup(setup, after);
                return self.ask_first(wait, |token| BrokerCommand::Topology { token, change });
            }
            Step::Done(queue) => Ok(queue),
            Step::Failed(error) => Err(error),
        };
        match after {
            AfterSetup::Respond(request) => self.tell(request, result),
            AfterSetup::Producer(request) => {
                if result.is_ok() {
                    self.register_producer();
                }
                let result = result.map(|queue| self.sending.remember(queue));
                self.tell(request, result);
            }
            AfterSetup::Send => match result {
                Ok(queue) => self.sending.remember(queue),
                Err(error) => self.sending.refusal = Some(error.into()),
            },
            AfterSetup::Temporary(request, is_removed) => {
                if let Ok(key) = &result {
                    self.register_temporary(key, is_removed);
                }
                let own = &mut self.destinations.own;
                let result =
                    result.map(|key| if is_removed { own.remove(&key) } else { own.insert(key) });
                self.tell(request, result);
            }
            AfterSetup::Consumer(opening) => self.attach(opening, result),
        }
    }

    pub(super) fn tell<T>(&mut self, request: Request, result: Result<T, CommandError>) {
        match result {
            Ok(_) => self.respond(request),
            Err(error) => self.refuse(request, &error.into()),
        }
    }

    /// Tells the client that its command is done, if it waits for that.
    #[inline]
    pub(super) fn respond(&mut self, request: Request) {
        self.respond_with(request, types::RESPONSE, |_| {});
    }

    #[inline]
    pub(super) fn respond_with(
        &mut self,
        request: Request,
        kind: u8,
        rest: impl FnOnce(&mut Vec<u8>),
    ) {
        if request.waits {
            self.outbox.buf().put_command(kind, |out| {
                out.put_i32(request.id);
                rest(out);
            });
        }
    }

    /// Tells the client that its command failed. If it does not wait, its exception listener is told.
    pub(super) fn refuse(&mut self, request: Request, fault: &Fault) {
        self.failover.audit.count_refusal();
        let exception = |out: &mut Vec<u8>| {
            out.push(1);
            out.put_str(fault.exception.class());
            out.put_str(&fault.text);
        };
        if request.waits {
            return self.respond_with(request, types::EXCEPTION_RESPONSE, exception);
        }
        self.outbox.buf().put_command(types::CONNECTION_ERROR, |out| {
            exception(out);
            out.push(0); // connectionId
        });
    }

    /// Ends the connection because of the client.
    pub(super) fn fail(&mut self, request: Request, fault: &Fault) {
        if self.phase != Phase::Negotiating {
            self.refuse(request, fault);
        }
        self.close_reason = Some(fault.text.as_str().into());
        self.phase = Phase::Closed;
    }
}
