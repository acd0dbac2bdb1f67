//! Creating, deleting and describing streams.

use std::sync::Arc;

use isthmus_contract::{Reply, TopologyChange, declare};
use isthmus_model::stream::StreamOp;
use isthmus_model::{Action, Lifetime, QueueDef, Table, Value};

use super::StreamSession;
use super::requests::{Answer, Served, Step, description, then, then_with_reply};
use crate::codec::{Code, Fault};

/// What RabbitMQ accepts. None has an effect here: every node has every stream.
const LEADER_LOCATORS: [&str; 4] = ["client-local", "balanced", "random", "least-leaders"];

/// Refuses a name that a client cannot give a stream or a super stream.
pub(super) fn check_new_name(name: &str) -> Result<(), Fault> {
    if !(1..=255).contains(&name.len()) || name.starts_with("amq.") {
        return Err(Fault::precondition(
            "a name must have 1 to 255 bytes and not begin with 'amq.'",
        ));
    }
    Ok(())
}

/// The value of an argument of Create; `None` for an unknown one. RabbitMQ ignores those, and
/// applications do send some.
fn argument(name: &str, text: &str) -> Result<Option<Value>, Fault> {
    let value = match name {
        "max-age" => Some(Value::String(text.to_owned())),
        "max-length-bytes" | "stream-max-segment-size-bytes" | "stream-filter-size-bytes" => {
            text.parse().ok().map(Value::Int)
        }
        "initial-cluster-size" => text.parse().ok().filter(|size| *size > 0).map(Value::Int),
        "queue-leader-locator" => {
            LEADER_LOCATORS.contains(&text).then(|| Value::String(text.to_owned()))
        }
        _ => return Ok(None),
    };
    value.map(Some).ok_or_else(|| Fault::precondition(format!("invalid value of '{name}'")))
}

fn delete_stream(name: Arc<str>) -> TopologyChange {
    TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false }
}

impl StreamSession {
    /// The stream that Create asks for.
    pub(super) fn stream_def(&self, name: &str, given: &[(&str, &str)]) -> Result<QueueDef, Fault> {
        check_new_name(name)?;
        let mut arguments =
            Table(vec![("x-queue-type".to_owned(), Value::String("stream".to_owned()))]);
        for (name, text) in given {
            if let Some(value) = argument(name, text)? {
                arguments.merge(&Table(vec![(format!("x-{name}"), value)]));
            }
        }
        Ok(declare::queue(name.into(), Lifetime::Durable, false, arguments, &self.peer.vhost)?)
    }

    pub(super) fn create(&mut self, stream: &str, arguments: &[(&str, &str)]) -> Served {
        let def = self.stream_def(stream, arguments)?;
        self.commands.change(TopologyChange::DeclareQueue(def));
        then_with_reply(|_, reply| match reply {
            Reply::Queue { is_new: true, .. } => Ok(Step::Ok),
            _ => Err(Fault::new(Code::StreamAlreadyExists, "the stream exists")),
        })
    }

    pub(super) fn delete(&mut self, stream: &str) -> Served {
        // An ordinary queue of this name must stay.
        self.commands.describe_for(Action::Configure, stream);
        let name = stream.into();
        then_with_reply(|session, _| {
            session.commands.change(delete_stream(name));
            then_with_reply(|_, _| Ok(Step::Ok))
        })
    }

    pub(super) fn metadata(&mut self, mut streams: Vec<&str>) -> Served {
        streams.sort_unstable();
        streams.dedup();
        let streams: Vec<Arc<str>> = streams.into_iter().map(Arc::from).collect();
        if streams.is_empty() {
            return Ok(self.send_metadata(&[]));
        }
        for stream in &streams {
            self.commands.stream(Arc::clone(stream), StreamOp::Describe);
        }
        then(|session, answers| {
            let code = |answer: Answer| answer.map_or_else(|e| Fault::from(e).code, |_| Code::Ok);
            let found: Vec<_> = streams.into_iter().zip(answers.into_iter().map(code)).collect();
            Ok(session.send_metadata(&found))
        })
    }

    /// Names one broker as the leader of every stream: any node passes clients through.
    fn send_metadata(&mut self, streams: &[(Arc<str>, Code)]) -> Step {
        const NO_LEADER: u16 = u16::MAX;
        let broker = (Arc::clone(&self.config.advertised_host), self.config.advertised_port);
        self.response()
            .list(&[broker], |w, (host, port)| w.u16(0).str(host).u32((*port).into()))
            .list(streams, |w, (name, code)| {
                let (leader, replicas) = (if *code == Code::Ok { 0 } else { NO_LEADER }, 0);
                w.str(name).code(*code).u16(leader).u32(replicas)
            });
        Step::Responded
    }

    pub(super) fn stream_stats(&mut self, stream: &str) -> Served {
        self.commands.describe_for(Action::Read, stream);
        then_with_reply(|session, reply| {
            let stream = description(&reply)?;
            // -1 if the stream is empty.
            let offset = |offset| if stream.first < stream.next { offset } else { u64::MAX };
            let statistics = [
                ("first_chunk_id", offset(stream.first)),
                ("last_chunk_id", offset(stream.last_batch)),
                ("committed_chunk_id", offset(stream.last_batch)),
                ("committed_offset", offset(stream.next.wrapping_sub(1))),
            ];
            session.respond(Code::Ok).list(&statistics, |w, (name, value)| w.str(name).u64(*value));
            Ok(Step::Responded)
        })
    }
}
