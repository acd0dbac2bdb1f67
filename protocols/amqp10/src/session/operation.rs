//! Operations: commands that run one after another, while the client's later frames wait.

use std::collections::VecDeque;
use std::sync::Arc;

use isthmus_contract::jms::{Setup, Step};
use isthmus_contract::{Attach, Command, CommandError, HANDSHAKE_GRACE, Reply, TopologyChange};
use isthmus_model::{ConsumerId, Token};

use super::attach::{Attaching, Link};
use super::management::Request;
use super::publish::Incoming;
use super::{Amqp10Session, Place};
use crate::codec::Encoded;

/// One part of an operation.
pub(super) enum Task {
    Command(Box<dyn FnOnce(Token) -> Command + Send>),
    /// Succeeds if the queue exists, even if it is another connection's.
    QueueExists(Arc<str>),
    Setup(Box<Setup>),
    /// Attaches a consumer, to the queue of an earlier [`Task::Setup`] if there was one.
    Consume(Box<Attach>),
}

impl Task {
    pub(super) fn command(make: impl FnOnce(Token) -> Command + Send + 'static) -> Task {
        Task::Command(Box::new(make))
    }

    /// Waits for the answers to all earlier commands. No consumer has the id 0.
    pub(super) fn barrier() -> Task {
        Task::command(|token| Command::Detach { token, consumer: ConsumerId(0) })
    }
}

impl From<TopologyChange> for Task {
    fn from(change: TopologyChange) -> Task {
        Task::command(|token| Command::Topology { token, change })
    }
}

impl From<Setup> for Task {
    fn from(setup: Setup) -> Task {
        Task::Setup(Box::new(setup))
    }
}

/// What happens when all tasks have succeeded, or one has failed.
pub(super) enum Goal {
    Login,
    Open,
    /// A receiver waits for the type of its queue. It has the fields of the client's `attach`.
    Source(Place, Encoded),
    Attach(Box<Attaching>),
    /// A message waits for the queues that its `to` names.
    Publish(Incoming, Vec<Arc<str>>),
    Manage(Request),
    Detach {
        place: Place,
        closed: bool,
        may_fail: bool,
    },
    End(u16),
    Close,
}

pub(super) struct Operation {
    /// The token of the command that it waits for.
    pub(super) token: Token,
    /// The task that sent this command, if it needs the answer.
    current: Option<Task>,
    tasks: VecDeque<Task>,
    /// The last setup that has succeeded, with its queue.
    setup: Option<(Box<Setup>, Arc<str>)>,
    /// The last queue that it has declared as the connection's own.
    own_queue: Option<Arc<str>>,
    goal: Goal,
}

impl Operation {
    /// The next command after `result`, or the result of the whole operation.
    fn next(&mut self, result: Result<Reply, CommandError>) -> Result<Next, CommandError> {
        let token = self.token;
        let (mut step, reply) = match (self.current.take(), result) {
            (Some(Task::Setup(mut setup)), result) => {
                (Some((setup.answered(result), setup)), Reply::Ok)
            }
            (Some(Task::QueueExists(_)), Err(CommandError::Locked(_))) => (None, Reply::Ok),
            (_, result) => (None, result?),
        };
        let command = loop {
            match step.take() {
                Some((Step::Request(change), setup)) => {
                    if let TopologyChange::DeclareOwnQueue(def) = &change {
                        self.own_queue = Some(Arc::clone(&def.name));
                    }
                    self.current = Some(Task::Setup(setup));
                    break Command::Topology { token, change };
                }
                Some((Step::Failed(error), _)) => return Err(error),
                Some((Step::Done(queue), setup)) => self.setup = Some((setup, queue)),
                None => {}
            }
            match self.tasks.pop_front() {
                None => return Ok(Next::Finish(reply)),
                Some(Task::Command(make)) => break make(token),
                Some(Task::Setup(mut setup)) => step = Some((setup.start(), setup)),
                Some(Task::QueueExists(name)) => {
                    self.current = Some(Task::QueueExists(Arc::clone(&name)));
                    break Command::Topology {
                        token,
                        change: TopologyChange::LookUpQueue { name },
                    };
                }
                Some(Task::Consume(mut attach)) => {
                    if let Some((setup, queue)) = &self.setup {
                        attach.queue = Arc::clone(queue);
                        if let Some(found) = setup.found() {
                            (attach.exclusive, attach.no_local) = (!found.shared, found.no_local);
                        }
                    }
                    break Command::Attach(Attach { token, ..*attach });
                }
            }
        };
        Ok(Next::Send(command))
    }
}

enum Next {
    Send(Command),
    Finish(Reply),
}

impl Amqp10Session {
    pub(super) fn start(&mut self, tasks: impl IntoIterator<Item = Task>, goal: Goal) {
        let tasks = tasks.into_iter().collect();
        let operation = Operation {
            token: Token::SILENT,
            current: None,
            tasks,
            setup: None,
            own_queue: None,
            goal,
        };
        self.resume(Box::new(operation), Ok(Reply::Ok));
    }

    /// Continues with the answer to the operation's command.
    pub(super) fn resume(
        &mut self,
        mut operation: Box<Operation>,
        result: Result<Reply, CommandError>,
    ) {
        if let Ok(Reply::Authenticated { user, impersonates }) = &result {
            (self.peer.user, self.peer.impersonates) = (Arc::clone(user), *impersonates);
            self.peer.verifies_jms_user = self.config.verifies_jms_user && !impersonates;
            self.peer.handshake_deadline =
                self.peer.handshake_deadline.max(self.now + HANDSHAKE_GRACE);
        }
        operation.token = self.tokens.make();
        let result = match operation.next(result) {
            Ok(Next::Send(command)) => {
                self.commands.push_back(command);
                self.operation = Some(operation);
                return;
            }
            Ok(Next::Finish(reply)) => Ok(reply),
            Err(error) => Err(error),
        };
        let Operation { goal, setup, own_queue, .. } = *operation;
        match goal {
            Goal::Login => self.logged_in(result.err()),
            Goal::Open => self.opened(result.err()),
            Goal::Source(place, request) => self.source_described(place, request.item(), result),
            Goal::Attach(mut attaching) => {
                if let Link::Consumer(consumer) = &mut attaching.link {
                    consumer.own_queue = own_queue;
                }
                let found = setup.as_ref().and_then(|(setup, _)| setup.found());
                self.attached(*attaching, result.map(|_| found));
            }
            Goal::Publish(message, queues) => {
                self.queues_prepared(message, result.map(|_| queues));
            }
            Goal::Manage(request) => self.managed(request, result),
            Goal::Detach { place, closed, may_fail } => {
                self.detached(place, closed, result.err().filter(|_| !may_fail));
            }
            Goal::End(channel) => self.ended(channel),
            Goal::Close => self.send_close(None),
        }
    }
}
