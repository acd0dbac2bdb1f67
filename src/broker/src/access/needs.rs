//! Which permission each request needs.
//!
//! The table is RabbitMQ's (<https://www.rabbitmq.com/docs/access-control>): to declare or delete
//! is to configure; a binding writes to its destination and reads from its source; a publish
//! writes to its exchange; consuming and purging read from the queue. Whoever puts messages into a
//! queue by its name writes to that queue. A queue that dead-letters is read and its exchange
//! written to, and so it is with an exchange and its alternate. Asking whether something is there
//! needs no permission, nor does what a session does with a queue of its own. A client's will is
//! published in its name, and so is checked when it is left.

use isthmus_contract::{Command, Recall};
use isthmus_core::topology::{SERVICE_QUEUE_PREFIX, is_service_queue};
use isthmus_model::advisory::TOPIC_EXCHANGE;
use isthmus_model::binding::MARK;
use isthmus_model::internal::{GENERATED_PREFIX, QUERY_OFFSET_PREFIX, permission_name};
use isthmus_model::stream::{CONSUMER_NAME, StreamCommand, StreamOp};
use isthmus_model::{
    Action, Attach, Batch, BindingDef, CommandError, Destination, Encodings, QueueDef,
    REPLY_QUEUE_PREFIX, RecordFlags, Resource, Table, Token, TopologyChange, Transfer, Use, Value,
    attributes,
};

use super::{Access, Denied};
use crate::FIREHOSE_OFFSET_PREFIX;
use crate::owned::Owned;

pub(super) fn check_record(
    access: &mut dyn Access,
    encodings: Encodings,
    batch: &Batch,
    at: usize,
) -> Result<(), Denied> {
    let record = &batch.records[at];
    let exchange = batch.exchange(record);
    access.check(Action::Write, Resource::Exchange(exchange))?;
    access.check_topic(Action::Write, exchange, batch.routing_key(record))?;
    if record.flags.has(RecordFlags::MORE_KEYS)
        && let Some(encoding) = encodings.get(batch.encoding)
    {
        for key in encoding.more_routing_keys(batch.head(record)) {
            access.check_topic(Action::Write, exchange, &key)?;
        }
    }
    Ok(())
}

/// Replies are for the session that asked for them, and for no other: the core sees to that.
pub(super) fn check_read(
    access: &mut dyn Access,
    owned: &mut Owned,
    queue: &str,
) -> Result<(), Denied> {
    if queue.starts_with(REPLY_QUEUE_PREFIX) {
        return Ok(());
    }
    check_use(access, owned, Action::Read, queue)
}

/// Whether messages may be put into a queue by its name.
pub(super) fn check_write(
    access: &mut dyn Access,
    owned: &mut Owned,
    queue: &str,
) -> Result<(), Denied> {
    check_use(access, owned, Action::Write, queue)?;
    access.check_direct_send(queue)
}

/// As in RabbitMQ's stream protocol, a publisher writes to the stream itself.
pub(super) fn check_stream(access: &mut dyn Access, command: &StreamCommand) -> Result<(), Denied> {
    let exchange = Resource::Exchange(&command.stream);
    let action = match &command.op {
        StreamOp::Describe | StreamOp::History | StreamOp::Partitions | StreamOp::Shards => {
            return Ok(());
        }
        StreamOp::Put { .. } => return access.check(Action::Write, exchange),
        StreamOp::CreateSuperStream(new) => {
            access.check(Action::Configure, exchange)?;
            access.check(Action::Read, exchange)?;
            return new.partitions.iter().try_for_each(|partition| {
                check_named(access, Action::Configure, &partition.stream)?;
                check_named(access, Action::Write, &partition.stream)?;
                unless_missing(access.check_topic(
                    Action::Read,
                    &command.stream,
                    &partition.routing_key,
                ))
            });
        }
        StreamOp::DeleteSuperStream(streams) => {
            access.check(Action::Configure, exchange)?;
            return streams.iter().try_for_each(|s| check_named(access, Action::Configure, s));
        }
        StreamOp::SetShards(map) => {
            access.check(Action::Configure, exchange)?;
            let mut shards = map.shards.iter();
            return shards.try_for_each(|s| check_named(access, Action::Configure, &s.stream));
        }
        StreamOp::Append { .. } | StreamOp::OpenPublisher(_) => Action::Write,
        // RabbitMQ asks for read permission, but a publisher needs its own id too.
        StreamOp::QueryPublisher(_) => match check_named(access, Action::Write, &command.stream) {
            Err(Denied::Refused(_)) => Action::Read,
            checked => return checked,
        },
        StreamOp::QueryOffset(_) => Action::Read,
        StreamOp::StoreOffset(name, _) | StreamOp::ResetOffset(name, _) => {
            check_offset(access, &command.stream, name)?;
            Action::Read
        }
        StreamOp::ForgetPublisher(_) | StreamOp::SetMaxAge(_) | StreamOp::Release(_) => {
            Action::Configure
        }
    };
    check_named(access, action, &command.stream)
}

/// A named consumer moves the stored offset of its name.
pub(super) fn check_attach(
    access: &mut dyn Access,
    owned: &mut Owned,
    attach: &Attach,
) -> Result<(), Denied> {
    if let Some(name) = attach.arguments.get(CONSUMER_NAME).and_then(Value::as_str) {
        check_offset(access, &attach.queue, name)?;
    }
    check_read(access, owned, &attach.queue)
}

/// A user who may only read a stream must not make a delivery stream skip or repeat its records,
/// or decide what retention keeps for a query.
fn check_offset(access: &mut dyn Access, stream: &str, name: &str) -> Result<(), Denied> {
    if !name.starts_with(FIREHOSE_OFFSET_PREFIX) && !name.starts_with(QUERY_OFFSET_PREFIX) {
        return Ok(());
    }
    check_named(access, Action::Configure, stream)
}

/// Whether `action` may be done to a queue that is not the session's own.
fn check_named(access: &mut dyn Access, action: Action, queue: &str) -> Result<(), Denied> {
    let queue = permission_name(queue, action);
    if is_service_queue(queue) && !access.is_broker() {
        let owner = if queue.starts_with(SERVICE_QUEUE_PREFIX) { "SNS" } else { "the broker" };
        let text = format!("queue '{queue}' belongs to {owner}; clients cannot use it");
        return Err(CommandError::Refused(text).into());
    }
    access.check(action, Resource::Queue(queue))
}

/// Whether a queue may be used that may be the session's own. Where that is not known yet and the
/// user may not use it otherwise, it is waited for.
fn check_use(
    access: &mut dyn Access,
    owned: &mut Owned,
    action: Action,
    queue: &str,
) -> Result<(), Denied> {
    if owned.has(queue) {
        return Ok(());
    }
    let checked = check_named(access, action, queue);
    match checked {
        Err(denied) => match owned.wait_for(queue) {
            Some(asking) => Err(Denied::Pending(asking)),
            None => Err(denied),
        },
        Ok(()) => Ok(()),
    }
}

pub(super) fn check_change(
    access: &mut dyn Access,
    owned: &mut Owned,
    change: &TopologyChange,
) -> Result<(), Denied> {
    match change {
        TopologyChange::LookUpExchange { .. }
        | TopologyChange::LookUpQueue { .. }
        | TopologyChange::ForgetSendTarget { .. }
        | TopologyChange::DescribeQueue { .. }
        | TopologyChange::LookUpVirtualTopics { .. }
        | TopologyChange::LookUpConsumerPolicy { .. }
        | TopologyChange::FindQueues { .. }
        | TopologyChange::ListUses { .. }
        | TopologyChange::DeclareOwnQueue(_)
        | TopologyChange::ReleaseQueue { .. } => Ok(()),
        // It is the session's own from then on.
        TopologyChange::HoldQueue { name } => check_use(access, owned, Action::Read, name),
        TopologyChange::DeclareExchange(def) => {
            let exchange = Resource::Exchange(&def.name);
            access.check(Action::Configure, exchange)?;
            if let Some(alternate) = def.arguments.get("alternate-exchange").and_then(Value::as_str)
            {
                access.check(Action::Read, exchange)?;
                access.check(Action::Write, Resource::Exchange(alternate))?;
                access.check_forwarding(alternate, None)?;
            }
            Ok(())
        }
        TopologyChange::DeleteExchange { name, .. } => {
            access.check(Action::Configure, Resource::Exchange(name))
        }
        TopologyChange::DeclareQueue(def) | TopologyChange::LookUpSendTarget(def) => {
            check_queue(access, declared_name(def), def)
        }
        TopologyChange::DeclareQueueWith { def, attributes } => {
            check_queue(access, declared_name(def), def)?;
            check_attributes(access, declared_name(def), attributes)
        }
        TopologyChange::SetQueueAttributes { name, attributes } => {
            check_named(access, Action::Configure, name)?;
            check_attributes(access, name, attributes)
        }
        TopologyChange::DeclareQueueFor { def, uses } => {
            check_queue(access, &def.name, def)?;
            uses.iter().try_for_each(|each| check_later(access, owned, each))
        }
        TopologyChange::Check(uses) => {
            uses.iter().try_for_each(|each| check_later(access, owned, each))
        }
        TopologyChange::MakeQueue { prefix, def } => check_queue(access, prefix, def),
        // A reply queue is exclusive, so the core refuses every session but its own.
        TopologyChange::DeleteQueue { name, .. } if name.starts_with(REPLY_QUEUE_PREFIX) => Ok(()),
        TopologyChange::DeleteQueue { name, .. } => check_named(access, Action::Configure, name),
        // A client may end its own subscription after it has lost the right to the topic.
        TopologyChange::Unbind(BindingDef {
            destination: Destination::Queue(name),
            arguments,
            ..
        }) if owned.has(name) && arguments.get(MARK).is_none() => Ok(()),
        TopologyChange::Bind(binding) => {
            check_binding(access, owned, binding)?;
            match &binding.destination {
                Destination::Exchange(name) => access.check_forwarding(name, None),
                Destination::Queue(_) => Ok(()),
            }
        }
        TopologyChange::Unbind(binding) | TopologyChange::LookUpBindings(binding) => {
            unless_missing(check_binding(access, owned, binding))
        }
    }
}

/// For commands that are valid without their exchange, whose absence a backend may report.
fn unless_missing(checked: Result<(), Denied>) -> Result<(), Denied> {
    match checked {
        Err(Denied::Refused(CommandError::NotFound(_))) => Ok(()),
        checked => checked,
    }
}

/// The name that a queue gets; what the broker makes begins like this.
fn declared_name(def: &QueueDef) -> &str {
    if def.name.is_empty() { GENERATED_PREFIX } else { &def.name }
}

/// Messages of a queue with dead letters come into another one.
fn check_attributes(access: &mut dyn Access, name: &str, attributes: &Table) -> Result<(), Denied> {
    // One that is named twice has the later value.
    for (attribute, value) in &attributes.0 {
        if attribute == attributes::DEAD_LETTER_QUEUE
            && let Some(dead_letters) = value.as_str()
        {
            check_named(access, Action::Read, name)?;
            check_named(access, Action::Write, dead_letters)?;
            access.check_direct_send(dead_letters)?;
        }
    }
    Ok(())
}

fn check_queue(access: &mut dyn Access, name: &str, def: &QueueDef) -> Result<(), Denied> {
    let queue = Resource::Queue(name);
    check_named(access, Action::Configure, name)?;
    if let Some(exchange) = &def.options.dead_letter_exchange {
        access.check(Action::Read, queue)?;
        access.check(Action::Write, Resource::Exchange(exchange))?;
        if let ("", Some(target)) = (&**exchange, &def.options.dead_letter_routing_key) {
            access.check_direct_send(target)?;
        }
        access.check_forwarding(exchange, def.options.dead_letter_routing_key.as_deref())?;
    }
    Ok(())
}

/// Whether what is asked for later will be allowed.
pub(crate) fn check_later(
    access: &mut dyn Access,
    owned: &mut Owned,
    what: &Use,
) -> Result<(), Denied> {
    match what {
        Use::Queue(Action::Read, name) => check_read(access, owned, name),
        Use::Queue(action, name) => check_use(access, owned, *action, name),
        Use::Topic(action, exchange, key) => {
            access.check(*action, Resource::Exchange(exchange))?;
            access.check_topic(*action, exchange, key)
        }
    }
}

fn check_binding(
    access: &mut dyn Access,
    owned: &mut Owned,
    binding: &BindingDef,
) -> Result<(), Denied> {
    if binding.arguments.get(MARK).is_some() && !access.is_broker() {
        let text = format!("bindings with '{MARK}' belong to SNS: use Subscribe and Unsubscribe");
        return Err(CommandError::Refused(text).into());
    }
    match &binding.destination {
        Destination::Queue(name) => check_use(access, owned, Action::Write, name)?,
        Destination::Exchange(name) => access.check(Action::Write, Resource::Exchange(name))?,
    }
    access.check(Action::Read, Resource::Exchange(&binding.source))?;
    access.check_topic(Action::Read, &binding.source, &binding.routing_key)
}

/// Whether a command subscribes to an exchange other than that of JMS and STOMP topics.
#[inline]
pub(crate) fn binds_beyond_topics(command: &Command) -> bool {
    let exchange = match command {
        Command::Topology { change: TopologyChange::Bind(binding), .. } => &binding.source,
        Command::Recall(recall) => &recall.exchange,
        _ => return false,
    };
    &**exchange != TOPIC_EXCHANGE
}

/// RabbitMQ's rule: a subscriber needs all permissions on its own queue. Returns the denial, if any.
pub(super) fn check_subscription(
    access: &mut dyn Access,
    owned: &Owned,
    command: &Command,
) -> Option<(Token, Denied)> {
    let (token, queue) = match command {
        Command::Topology {
            token,
            change: TopologyChange::Bind(BindingDef { destination: Destination::Queue(queue), .. }),
        } => (*token, queue),
        Command::Recall(recall) => (recall.token, &recall.queue),
        _ => return None,
    };
    if !owned.has_or_awaits(queue) {
        return None;
    }
    [Action::Configure, Action::Write, Action::Read]
        .into_iter()
        .find_map(|action| Some((token, check_named(access, action, queue).err()?)))
}

/// What an exchange keeps is read as what it will route is by a binding.
pub(super) fn check_recall(
    access: &mut dyn Access,
    owned: &mut Owned,
    recall: &Recall,
) -> Result<(), Denied> {
    check_use(access, owned, Action::Write, &recall.queue)?;
    access.check(Action::Read, Resource::Exchange(&recall.exchange))?;
    access.check_topic(Action::Read, &recall.exchange, &recall.pattern)
}

/// Who moves messages consumes them, and publishes them to a queue by its name.
pub(super) fn check_transfer(
    access: &mut dyn Access,
    owned: &mut Owned,
    transfer: &Transfer,
) -> Result<(), Denied> {
    check_read(access, owned, &transfer.from)?;
    if is_service_queue(&transfer.to) {
        check_named(access, Action::Write, &transfer.to)?;
    }
    access.check(Action::Write, Resource::Exchange(""))?;
    access.check_topic(Action::Write, "", &transfer.to)
}
