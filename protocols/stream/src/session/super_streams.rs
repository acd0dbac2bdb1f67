//! Super streams: a direct exchange that is bound to its partitions.

use std::sync::Arc;

use isthmus_contract::{CommandError, Reply};
use isthmus_model::shards::NewSuperStream;
use isthmus_model::stream::{Partition, StreamOp};

use super::StreamSession;
use super::requests::{Served, Step, last_reply, then, then_with_reply};
use super::topology::check_new_name;
use crate::codec::{Code, Fault};

fn partitions_of(reply: Reply) -> Vec<Partition> {
    match reply {
        Reply::Partitions(partitions) => partitions,
        _ => Vec::new(),
    }
}

fn check_partitions(streams: &[&str], keys: &[&str]) -> Result<Vec<Partition>, Fault> {
    if streams.len() != keys.len() {
        return Err(Fault::precondition("each partition of a super stream needs one binding key"));
    }
    streams.iter().try_for_each(|stream| check_new_name(stream))?;
    let partition = |(stream, key): (&&str, &&str)| Partition {
        stream: (*stream).into(),
        routing_key: (*key).into(),
    };
    Ok(streams.iter().zip(keys).map(partition).collect())
}

impl StreamSession {
    /// Responds with the partitions of a super stream, or only those with this `key`.
    pub(super) fn partitions(&mut self, super_stream: &str, key: Option<Arc<str>>) -> Served {
        self.commands.stream(super_stream, StreamOp::Partitions);
        then_with_reply(move |session, reply| {
            let mut partitions = partitions_of(reply);
            partitions
                .retain(|partition| key.as_ref().is_none_or(|key| *key == partition.routing_key));
            session.respond(Code::Ok).list(&partitions, |w, partition| w.str(&partition.stream));
            Ok(Step::Responded)
        })
    }

    pub(super) fn create_super_stream(
        &mut self,
        name: &str,
        streams: &[&str],
        keys: &[&str],
        arguments: &[(&str, &str)],
    ) -> Served {
        // Its partitions differ from this only in their names.
        let def = self.stream_def(name, arguments)?;
        let partitions = check_partitions(streams, keys)?;
        let new = Box::new(NewSuperStream { def, partitions, shards: None });
        self.commands.stream(name, StreamOp::CreateSuperStream(new));
        then(|_, answers| match answers.last() {
            Some(Err(CommandError::Locked(text))) => {
                Err(Fault::new(Code::StreamAlreadyExists, text.clone()))
            }
            _ => Ok(last_reply(answers).map(|_| Step::Ok)?),
        })
    }

    pub(super) fn delete_super_stream(&mut self, name: &str) -> Served {
        self.commands.stream(name, StreamOp::Shards);
        let name: Arc<str> = name.into();
        then_with_reply(|session, reply| {
            let streams = match reply {
                Reply::Shards(of) => of.map.shards.iter().map(|s| Arc::clone(&s.stream)).collect(),
                _ => Vec::new(),
            };
            session.commands.stream(name, StreamOp::DeleteSuperStream(streams));
            then_with_reply(|_, _| Ok(Step::Ok))
        })
    }
}
