//! Super streams: a direct exchange that is bound to its partitions.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_contract::{CommandError, Reply, TopologyChange};
use isthmus_model::stream::{PARTITION_ORDER, Partition, SUPER_STREAM, StreamOp};
use isthmus_model::{
    Action, BindingDef, Destination, ExchangeDef, ExchangeKind, QueueDef, Table, Use, Value,
};

use super::StreamSession;
use super::requests::{Answer, Served, Step, last_reply, then, then_with_reply};
use super::topology::{check_new_name, delete_stream};
use crate::codec::{Code, Fault};

/// The most partitions of a new super stream. They are created in one turn.
const PARTITIONS_MAX: usize = 1000;

fn partitions_of(reply: Reply) -> Vec<Partition> {
    match reply {
        Reply::Partitions(partitions) => partitions,
        _ => Vec::new(),
    }
}

/// Checks the permissions that RabbitMQ requires, except that to configure the exchange. The first
/// change needs that one, so a refusal changes nothing.
fn check_permissions(exchange: &Arc<str>, partitions: &[Partition]) -> TopologyChange {
    let uses = partitions.iter().flat_map(|Partition { stream, routing_key }| {
        [
            Use::Queue(Action::Configure, Arc::clone(stream)),
            Use::Queue(Action::Write, Arc::clone(stream)),
            Use::Topic(Action::Read, Arc::clone(exchange), Arc::clone(routing_key)),
        ]
    });
    TopologyChange::Check(uses.collect())
}

fn check_partitions(streams: &[&str], keys: &[&str]) -> Result<Vec<Partition>, Fault> {
    if streams.len() != keys.len() || !(1..=PARTITIONS_MAX).contains(&streams.len()) {
        let text =
            format!("a super stream needs 1 to {PARTITIONS_MAX} partitions, each with a key");
        return Err(Fault::precondition(text));
    }
    if BTreeSet::from_iter(streams).len() < streams.len() {
        return Err(Fault::precondition("two partitions have the same name"));
    }
    if keys.iter().any(|key| key.len() > 255) {
        return Err(Fault::precondition("a binding key exceeds 255 bytes"));
    }
    streams.iter().try_for_each(|stream| check_new_name(stream))?;
    let partition = |(stream, key): (&&str, &&str)| Partition {
        stream: (*stream).into(),
        routing_key: (*key).into(),
    };
    Ok(streams.iter().zip(keys).map(partition).collect())
}

fn exchange_def(name: Arc<str>) -> ExchangeDef {
    ExchangeDef {
        name,
        kind: ExchangeKind::Direct,
        delayed: false,
        durable: true,
        auto_delete: false,
        internal: false,
        arguments: Table(vec![(SUPER_STREAM.to_owned(), Value::Bool(true))]),
    }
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
        self.commands.change(check_permissions(&def.name, &partitions));
        self.commands.change(TopologyChange::LookUpExchange { name: name.into() });
        for stream in streams {
            self.commands.change(TopologyChange::LookUpQueue { name: (*stream).into() });
        }
        then(|session, mut answers| {
            let found = answers.split_off(1);
            last_reply(answers)?;
            for answer in found {
                match answer {
                    Err(CommandError::NotFound(_)) => {}
                    Err(error) if error.is_temporary() => return Err(error.into()),
                    _ => {
                        let text = "the exchange or a partition exists";
                        return Err(Fault::new(Code::StreamAlreadyExists, text));
                    }
                }
            }
            let exchange = exchange_def(Arc::clone(&def.name));
            session.commands.change(TopologyChange::DeclareExchange(exchange));
            then_with_reply(move |session, _| session.create_partitions(&def, partitions))
        })
    }

    /// Creates and binds the partitions of the exchange `def.name`. A failure undoes everything.
    fn create_partitions(&mut self, def: &QueueDef, partitions: Vec<Partition>) -> Served {
        for (order, Partition { stream, routing_key }) in (0..).zip(partitions) {
            let partition = QueueDef { name: Arc::clone(&stream), ..def.clone() };
            self.commands.change(TopologyChange::DeclareQueue(partition));
            self.commands.change(TopologyChange::Bind(BindingDef {
                source: Arc::clone(&def.name),
                destination: Destination::Queue(stream),
                routing_key,
                arguments: Table(vec![(PARTITION_ORDER.to_owned(), Value::Int(order))]),
            }));
        }
        let name = Arc::clone(&def.name);
        then(|session, answers: Vec<Answer>| {
            let Some(error) = answers.iter().find_map(|answer| answer.as_ref().err()).cloned()
            else {
                return Ok(Step::Ok);
            };
            session.commands.change(TopologyChange::DeleteExchange { name, if_unused: false });
            for answer in answers {
                if let Ok(Reply::Queue { name, is_new: true, .. }) = answer {
                    session.commands.change(delete_stream(name));
                }
            }
            then(|_, _| Err(error.into()))
        })
    }

    pub(super) fn delete_super_stream(&mut self, name: &str) -> Served {
        self.commands.stream(name, StreamOp::Partitions);
        let name: Arc<str> = name.into();
        then_with_reply(|session, reply| {
            let partitions = partitions_of(reply);
            session.commands.change(check_permissions(&name, &partitions));
            then_with_reply(|session, _| {
                session.commands.change(TopologyChange::DeleteExchange { name, if_unused: false });
                then_with_reply(|session, _| session.delete_partitions(partitions))
            })
        })
    }

    fn delete_partitions(&mut self, partitions: Vec<Partition>) -> Served {
        if partitions.is_empty() {
            return Ok(Step::Ok);
        }
        for partition in partitions {
            self.commands.change(delete_stream(partition.stream));
        }
        then_with_reply(|_, _| Ok(Step::Ok))
    }
}
