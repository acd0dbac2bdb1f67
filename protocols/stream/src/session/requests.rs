//! Serving a request in steps. Each step sends commands, and names what to do with their answers.

use isthmus_contract::{Command, CommandError, Reply, TopologyChange};
use isthmus_model::stream::{StreamDescription, StreamOp};
use isthmus_model::{Action, Token, Use};

use super::{Commands, Phase, StreamSession};
use crate::codec::{Code, Fault, Request, Writer, key};

/// The broker's answer to a command.
pub(super) type Answer = Result<Reply, CommandError>;

/// The outcome of a step.
pub(super) type Served = Result<Step, Fault>;

type Continuation = Box<dyn FnOnce(&mut StreamSession, Vec<Answer>) -> Served + Send>;

/// What follows a step.
pub(super) enum Step {
    /// Respond with OK and no other fields.
    Ok,
    /// Nothing: the step has responded.
    Responded,
    /// Continue with the answers to the step's commands, in their order.
    Then(Continuation),
}

/// Continues a request once the commands of this step are answered. There must be at least one.
pub(super) fn then(
    next: impl FnOnce(&mut StreamSession, Vec<Answer>) -> Served + Send + 'static,
) -> Served {
    Ok(Step::Then(Box::new(next)))
}

/// As [`then`], with the last reply. Any error refuses the request.
pub(super) fn then_with_reply(
    next: impl FnOnce(&mut StreamSession, Reply) -> Served + Send + 'static,
) -> Served {
    then(|session, answers| next(session, last_reply(answers)?))
}

/// The last reply, or the first error.
pub(super) fn last_reply(answers: Vec<Answer>) -> Result<Reply, CommandError> {
    answers.into_iter().try_fold(Reply::Ok, |_, answer| answer)
}

/// The reply to [`StreamOp::Describe`].
pub(super) fn description(reply: &Reply) -> Result<StreamDescription, Fault> {
    match reply {
        Reply::Stream(description) => Ok(**description),
        _ => Err(Fault::new(Code::InternalError, "the broker did not describe the stream")),
    }
}

/// A request that waits for the broker.
pub(super) struct Open {
    /// The token of the step's first command. The others follow on it.
    first: u64,
    answers: Vec<Option<Answer>>,
    missing: usize,
    next: Continuation,
}

impl Open {
    pub(super) fn waits_for(&self, token: Token) -> bool {
        (self.first..self.first + self.answers.len() as u64).contains(&token.0)
    }
}

impl Commands {
    pub(super) fn change(&mut self, change: TopologyChange) {
        self.ask(|token| Command::Topology { token, change });
    }

    /// Checks a permission first, so that a refusal does not tell whether the stream exists.
    pub(super) fn describe_for(&mut self, action: Action, stream: &str) {
        self.change(TopologyChange::Check(vec![Use::Queue(action, stream.into())]));
        self.stream(stream, StreamOp::Describe);
    }
}

impl StreamSession {
    pub(super) fn begin(&mut self, key: u16, correlation: u32, request: Request<'_>) {
        self.peer.request = (key, correlation);
        self.step(|session| session.serve(request));
    }

    fn serve(&mut self, request: Request<'_>) -> Served {
        match request {
            Request::PeerProperties(properties) => Ok(self.peer_properties(&properties)),
            Request::SaslHandshake => Ok(self.sasl_handshake()),
            Request::SaslAuthenticate { mechanism, response } => {
                self.authenticate(mechanism, response)
            }
            Request::Open { vhost } => self.open_vhost(vhost),
            Request::Close => self.close(),
            Request::CommandVersions(versions) => Ok(self.command_versions(&versions)),
            Request::DeclarePublisher { id, name, stream } => {
                self.declare_publisher(id, name, stream)
            }
            Request::DeletePublisher { id } => self.delete_publisher(id),
            Request::QueryPublisherSequence { name, stream } => {
                self.query(stream, StreamOp::QueryPublisher(name.into()), Code::Ok)
            }
            Request::Subscribe(subscribe) => self.subscribe(&subscribe),
            Request::Unsubscribe { id } => self.unsubscribe(id),
            Request::QueryOffset { name, stream } => {
                self.query(stream, StreamOp::QueryOffset(name.into()), Code::NoOffset)
            }
            Request::Create { stream, arguments } => self.create(stream, &arguments),
            Request::Delete { stream } => self.delete(stream),
            Request::Metadata(streams) => self.metadata(streams),
            Request::StreamStats { stream } => self.stream_stats(stream),
            Request::Route { key, super_stream } => self.partitions(super_stream, Some(key.into())),
            Request::Partitions { super_stream } => self.partitions(super_stream, None),
            Request::CreateSuperStream { name, streams, keys, arguments } => {
                self.create_super_stream(name, &streams, &keys, &arguments)
            }
            Request::DeleteSuperStream { name } => self.delete_super_stream(name),
        }
    }

    fn step(&mut self, step: impl FnOnce(&mut StreamSession) -> Served) {
        let before = self.commands.tokens.count();
        match step(self) {
            Ok(Step::Ok) => drop(self.respond(Code::Ok)),
            Ok(Step::Responded) => {}
            Ok(Step::Then(next)) => {
                let missing = (self.commands.tokens.count() - before) as usize;
                let answers = vec![None; missing];
                self.open = Some(Open { first: before + 1, answers, missing, next });
            }
            Err(fault) => self.refuse(fault),
        }
    }

    /// Takes the answer to a command of the open request.
    pub(super) fn answered(&mut self, token: Token, answer: Answer) {
        if let Some(open) = &mut self.open {
            open.answers[(token.0 - open.first) as usize] = Some(answer);
            open.missing -= 1;
        }
        if let Some(Open { answers, next, .. }) = self.open.take_if(|open| open.missing == 0) {
            self.step(|session| next(session, answers.into_iter().flatten().collect()));
        }
    }

    /// Begins the response to the current request, up to its correlation id.
    pub(super) fn response(&mut self) -> Writer<'_> {
        let (key, correlation) = self.peer.request;
        let mut writer = Writer::new(self.outbox.buf(), key | key::RESPONSE);
        writer.u32(correlation);
        writer
    }

    /// The same, up to its code.
    pub(super) fn respond(&mut self, code: Code) -> Writer<'_> {
        let mut writer = self.response();
        writer.code(code);
        writer
    }

    /// Responds with an error. A failed login or Open also ends the connection.
    fn refuse(&mut self, Fault { code, text }: Fault) {
        let (key, _) = self.peer.request;
        let mut writer = self.respond(code);
        match key {
            key::QUERY_OFFSET | key::QUERY_PUBLISHER_SEQUENCE => writer.u64(0),
            key::OPEN | key::ROUTE | key::PARTITIONS | key::STREAM_STATS => writer.u32(0),
            _ => &mut writer,
        };
        drop(writer);
        if matches!(key, key::SASL_AUTHENTICATE | key::OPEN) {
            (self.phase, self.close_reason) = (Phase::Closed, Some(text));
        } else {
            tracing::debug!(key, ?code, reason = text, "refused a stream protocol request");
        }
    }

    /// Asks for an offset or a publishing id. `if_none` is the code if none is stored.
    fn query(&mut self, stream: &str, op: StreamOp, if_none: Code) -> Served {
        self.commands.stream(stream, op);
        then_with_reply(move |session, reply| {
            let (code, number) = match reply {
                Reply::Number(Some(number)) => (Code::Ok, number),
                _ => (if_none, 0),
            };
            session.respond(code).u64(number);
            Ok(Step::Responded)
        })
    }
}
