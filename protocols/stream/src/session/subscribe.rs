//! Subscriptions: each is a consumer of its stream that takes messages as settled.

use std::collections::VecDeque;
use std::sync::Arc;

use isthmus_contract::{
    Attach, AttachMode, Command, Credit, Delivery, Reply, StreamSubscriptionDescription,
};
use isthmus_model::stream::{self, Offset, Start, StreamOp};
use isthmus_model::{Action, ConsumerId, QueueId, Table, Time, Token, Value};

use super::connect::table_of;
use super::filter::{self, Filter};
use super::publish::check_name;
use super::requests::{Answer, Served, Step, description, last_reply, then};
use super::single_active::SingleActive;
use super::{Commands, StreamSession};
use crate::codec::{Code, Fault, Subscribe};

pub(super) const NO_CREDIT: Credit = Credit::UpTo { total: 0, drain: false };

/// What a subscription knows about the end of its stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShardState {
    /// The stream was open when the client subscribed.
    Open,
    /// It has been closed since, and the broker has delivered all of it.
    Ended,
    /// It was closed already, so its children are among the partitions. The client is not notified:
    /// it would subscribe again after each notification.
    ClosedBefore,
}

pub(super) struct Subscription {
    pub(super) id: u8,
    pub(super) stream: Arc<str>,
    properties: Table,
    pub(super) filter: Option<Filter>,
    pub(super) shard: ShardState,
    /// Where the client has asked to begin.
    pub(super) start: Start,
    /// A single active consumer gets a new one whenever it is activated or deactivated.
    pub(super) consumer: ConsumerId,
    /// The token of its last attach.
    attached_by: Token,
    /// The token of the last request to describe its stream, and when that was sent.
    pub(super) described_by: (Token, Time),
    /// The first offset of the stream's last batch. `None` until the stream was described after the
    /// attach: an ordinary queue may have taken its name, and must not be consumed.
    pub(super) committed_chunk: Option<Offset>,
    /// Chunks that the client accepts.
    pub(super) credit: u32,
    /// Whether the broker may deliver.
    pub(super) is_flowing: bool,
    /// Delivered by the broker, and not sent yet.
    pub(super) backlog: VecDeque<Delivery>,
    pub(super) consumed: u64,
    pub(super) last_offset: Option<Offset>,
    pub(super) single_active: Option<SingleActive>,
}

impl Subscription {
    pub(super) fn describe(&self) -> StreamSubscriptionDescription {
        StreamSubscriptionDescription {
            id: self.id,
            stream: (*self.stream).into(),
            consumer: Some(self.consumer),
            credits: self.credit,
            consumed: self.consumed,
            offset: self.last_offset,
            is_active: self.is_active(),
            properties: self.properties.clone(),
        }
    }

    fn property(&self, name: &str) -> Option<&str> {
        self.properties.get(name)?.as_str()
    }

    /// Its consumer's arguments. Operators see its properties among them.
    fn arguments(&self, start: Start) -> Table {
        let mut arguments = self.properties.0.clone();
        // The broker would act on those with `x-`, and RabbitMQ does not.
        arguments.retain(|(name, _)| !name.starts_with("x-") && !name.starts_with(filter::PREFIX));
        arguments.push(start.to_argument());
        arguments.extend(self.filter.iter().flat_map(Filter::arguments));
        if self.shard == ShardState::ClosedBefore {
            arguments.push((stream::STAYS_AT_END.to_owned(), Value::Bool(true)));
        }
        Table(arguments)
    }

    /// Attaches a new consumer, without credit. Without a `start` it waits for its turn as a single
    /// active consumer; then it is a browser, so that it does not count as lagging.
    pub(super) fn attach(&mut self, commands: &mut Commands, start: Option<Start>) {
        self.consumer = commands.new_consumer();
        (self.is_flowing, self.committed_chunk) = (false, None);
        self.backlog.clear();
        if self.shard == ShardState::Ended {
            self.shard = ShardState::Open;
        }
        self.attached_by = commands.ask(|token| {
            Command::Attach(Attach {
                token,
                consumer: self.consumer,
                queue: Arc::clone(&self.stream),
                mode: start.map_or(AttachMode::Browse, |_| AttachMode::ConsumeSettled),
                credit: NO_CREDIT,
                lease_ms: None,
                exclusive: false,
                look: false,
                no_local: false,
                filter: None,
                arguments: self.arguments(start.unwrap_or(Start::Next)),
                tag: format!("stream.subid-{}", self.id).into(),
            })
        });
    }

    pub(super) fn describe_stream(&mut self, commands: &mut Commands, now: Time) {
        self.described_by = (commands.stream(Arc::clone(&self.stream), StreamOp::Describe), now);
    }

    /// False while it waits for its turn as a single active consumer.
    pub(super) fn is_active(&self) -> bool {
        self.single_active.as_ref().is_none_or(SingleActive::is_active)
    }
}

impl StreamSession {
    pub(super) fn subscribe(&mut self, request: &Subscribe<'_>) -> Served {
        let properties = table_of(&request.properties);
        let mut subscription = Subscription {
            id: request.id,
            stream: request.stream.into(),
            filter: Filter::of(&properties, self.config.encodings),
            properties,
            shard: ShardState::Open,
            start: request.start,
            consumer: ConsumerId(0),
            attached_by: Token::SILENT,
            described_by: (Token::SILENT, self.now),
            committed_chunk: None,
            credit: request.chunks.into(),
            is_flowing: false,
            backlog: VecDeque::new(),
            consumed: 0,
            last_offset: None,
            single_active: None,
        };
        self.commands.describe_for(Action::Read, request.stream);
        if let Some(super_stream) = subscription.property("super-stream") {
            self.commands.stream(super_stream, StreamOp::Partitions);
        }
        then(|session, mut answers| {
            let partition = match answers.split_off(2).pop() {
                Some(Ok(Reply::Partitions(all))) => {
                    all.iter().position(|partition| partition.stream == subscription.stream)
                }
                _ => None,
            };
            let reply = last_reply(answers)?;
            let stream = description(&reply)?;
            if stream.end.is_some() {
                subscription.shard = ShardState::ClosedBefore;
            }
            session.add_subscription(subscription, stream.id, partition.unwrap_or(0))
        })
    }

    fn add_subscription(
        &mut self,
        mut subscription: Subscription,
        stream: QueueId,
        partition: usize,
    ) -> Served {
        let id = subscription.id;
        if self.subscriptions.contains_key(&id) {
            let text = format!("subscription {id} exists");
            return Err(Fault::new(Code::SubscriptionIdAlreadyExists, text));
        }
        let name = subscription.property("name");
        check_name(name.unwrap_or_default())?;
        let group = match (subscription.property("single-active-consumer"), name) {
            (Some("true"), Some(name)) => Some((stream, Arc::from(name))),
            (Some("true"), None) => {
                return Err(Fault::precondition(
                    "a single active consumer needs the property 'name'",
                ));
            }
            _ => None,
        };
        subscription.attach(&mut self.commands, group.is_none().then_some(subscription.start));
        self.commands.stream(Arc::clone(&subscription.stream), StreamOp::Describe);
        // Added now, because a deletion of the stream may be reported before the answers.
        self.subscriptions.insert(id, subscription);
        then(move |session, answers| {
            let deleted = || Fault::new(Code::StreamDoesNotExist, "the stream was deleted");
            let mut subscription = session.subscriptions.remove(&id).ok_or_else(deleted)?;
            let complete = || -> Result<(), Fault> {
                subscription.committed_chunk = Some(description(&last_reply(answers)?)?.last_batch);
                if let Some(group) = group {
                    subscription.single_active = Some(session.join_group(group, partition)?);
                }
                Ok(())
            };
            complete().inspect_err(|_| session.commands.detach_silently(subscription.consumer))?;
            subscription.update_flow(&mut session.commands);
            session.subscriptions.insert(id, subscription);
            Ok(Step::Ok)
        })
    }

    pub(super) fn unsubscribe(&mut self, id: u8) -> Served {
        let unknown =
            || Fault::new(Code::SubscriptionIdDoesNotExist, format!("no subscription {id}"));
        let Subscription { consumer, single_active, .. } =
            self.subscriptions.remove(&id).ok_or_else(unknown)?;
        self.commands.ask(|token| Command::Detach { token, consumer });
        // The end of a shard may have waited for this subscription.
        self.may_deliver = true;
        then(|_, _| {
            // Only now, so that its successor finds the offset that it stored last.
            drop(single_active);
            Ok(Step::Ok)
        })
    }

    /// Takes the answer to an attach or a description that no request waits for.
    pub(super) fn subscription_answered(&mut self, token: Token, answer: &Answer) {
        let has_asked = |s: &&mut Subscription| token == s.attached_by || token == s.described_by.0;
        let Some(subscription) = self.subscriptions.values_mut().find(has_asked) else { return };
        match answer {
            Ok(Reply::Stream(stream)) => {
                subscription.committed_chunk = Some(stream.last_batch);
                subscription.update_flow(&mut self.commands);
            }
            Ok(_) => {}
            Err(_) => {
                let consumer = subscription.consumer;
                self.stream_lost(consumer);
            }
        }
    }
}
