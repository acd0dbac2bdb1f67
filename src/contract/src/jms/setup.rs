//! What a session looks up, declares and binds before it publishes or consumes.

use std::collections::VecDeque;
use std::sync::Arc;

use isthmus_model::{
    Action, CommandError, Lifetime, QueueDef, Reply, SessionId, SharedOptions, Table,
    TopologyChange, Use, Value,
};

use super::subscription::{OWNER, QUEUE_PREFIX};
use super::{
    Destination, Kind, Subscription, SubscriptionName, TOPIC_EXCHANGE, binding_key, virtual_topic,
};

/// How long the queue of a subscription that is not durable waits for its first consumer, in
/// milliseconds. It never gets one if a binding is refused.
const UNUSED_MS: u64 = 60_000;

/// The highest priority of JMS.
const PRIORITY_MAX: u8 = 9;

/// What a session does next for a [`Setup`].
#[derive(Debug, PartialEq)]
pub enum Step {
    /// Send this as a `Command::Topology`, and pass its result to [`Setup::answered`].
    Request(TopologyChange),
    /// Everything is in place. A consumer attaches to the queue of this name.
    Done(Arc<str>),
    /// It has failed.
    Failed(CommandError),
}

/// A series of topology changes, each of which depends on the answer to the one before.
#[derive(Debug)]
pub struct Setup {
    queue: Arc<str>,
    /// What is left to do; the first one waits for its answer.
    tasks: VecDeque<Task>,
    /// Creates the queue.
    declaration: Option<TopologyChange>,
    /// The user whom the subscription must belong to.
    owner: Option<String>,
    found: Option<Subscription>,
}

#[derive(Debug)]
enum Task {
    /// Declares the queue only if it is missing. An existing queue is used whatever its arguments
    /// are, and without the permission to configure it.
    LookUp,
    /// The same for a producer, whose sends create the queue again after it was deleted.
    LookUpTarget,
    /// Continues only if the wildcard in the queue's name selects virtual topics.
    LookUpVirtualTopics,
    Declare,
    Change(TopologyChange),
    /// Binds the queue of a virtual topic. If the user may not, an operator may have done it.
    BindIfAllowed(TopologyChange),
    /// Reads the subscription from its queue.
    Find,
    /// The same, and compares it with the one that is wanted.
    Compare {
        wanted: Subscription,
        may_replace: bool,
    },
}

fn queue_def(name: &Arc<str>, lifetime: Lifetime) -> QueueDef {
    let (options, arguments) = (SharedOptions::default(), Table::default());
    QueueDef { name: Arc::clone(name), lifetime, auto_delete: false, options, arguments }
}

/// A queue that ends with its last consumer.
fn auto_delete_def(name: &Arc<str>, lifetime: Lifetime) -> QueueDef {
    let mut def = QueueDef { auto_delete: true, ..queue_def(name, lifetime) };
    def.options.expires_ms = Some(UNUSED_MS);
    def
}

/// The permission to publish to a destination, or to consume from it.
fn use_of(Destination { exchange, key }: &Destination, action: Action) -> Use {
    match (action, &**exchange) {
        (Action::Read, "") => Use::Queue(action, Arc::clone(key)),
        (Action::Read, TOPIC_EXCHANGE) => {
            Use::Topic(action, Arc::clone(exchange), binding_key(key).into())
        }
        _ => Use::Topic(action, Arc::clone(exchange), Arc::clone(key)),
    }
}

fn delete_unused(name: &Arc<str>) -> Task {
    let name = Arc::clone(name);
    Task::Change(TopologyChange::DeleteQueue { name, if_unused: true, if_empty: false })
}

impl Setup {
    fn new(queue: &Arc<str>, tasks: impl IntoIterator<Item = Task>) -> Setup {
        let (queue, tasks) = (Arc::clone(queue), tasks.into_iter().collect());
        Setup { queue, tasks, declaration: None, owner: None, found: None }
    }

    fn by_use(destination: &Destination, action: Action) -> Setup {
        let def = queue_def(&destination.key, Lifetime::Durable);
        let declaration = (destination.kind() == Kind::Queue).then(|| {
            TopologyChange::DeclareQueueFor { def, uses: vec![use_of(destination, action)] }
        });
        let look_up = if action == Action::Write { Task::LookUpTarget } else { Task::LookUp };
        let tasks = destination.is_queue().then_some(look_up);
        Setup { declaration, ..Setup::new(&destination.key, tasks) }
    }

    /// For publishing: creates a missing queue, unless it is a temporary one or a service.
    pub fn producer(to: &Destination) -> Setup {
        if to.service().is_some() {
            return Setup::new(&to.key, []);
        }
        Setup::by_use(to, Action::Write)
    }

    /// For consuming from a queue: creates it likewise, and binds that of a virtual topic. Any other
    /// wildcard is not one queue, and fails with [`CommandError::NotImplemented`].
    pub fn queue_consumer(name: &str) -> Setup {
        let queue = Destination::queue(name);
        let mut setup = Setup::by_use(&queue, Action::Read);
        if queue.is_queue_pattern() {
            setup.tasks.push_front(Task::LookUpVirtualTopics);
        }
        let topics = virtual_topic(name).map(Destination::topic).into_iter().collect();
        let bindings = Subscription { topics, ..Subscription::default() }.bindings(&queue.key);
        setup.tasks.extend(bindings.into_iter().map(TopologyChange::Bind).map(Task::BindIfAllowed));
        setup
    }

    /// For a subscriber that is neither durable nor shared. `unique` must not be guessable.
    pub fn subscriber(session: SessionId, unique: &str, subscription: &Subscription) -> Setup {
        let queue: Arc<str> = format!("{QUEUE_PREFIX}{unique}").into();
        let def = auto_delete_def(&queue, Lifetime::Exclusive(session));
        let binds = subscription.bindings(&queue).into_iter().map(TopologyChange::Bind);
        let tasks = [Task::Declare].into_iter().chain(binds.map(Task::Change));
        Setup {
            declaration: Some(TopologyChange::DeclareOwnQueue(def)),
            ..Setup::new(&queue, tasks)
        }
    }

    /// For a durable or shared subscriber. An unused subscription of that name with other topics or
    /// another selector is replaced, and its messages are dropped (JMS 2.0, section 8.3.3).
    ///
    /// # Errors
    /// If the name is too long.
    pub fn named_subscriber(
        name: SubscriptionName<'_>,
        wanted: Subscription,
    ) -> Result<Setup, CommandError> {
        let queue = name.queue()?;
        let mut def = match name.durable {
            true => queue_def(&queue, Lifetime::Durable),
            false => auto_delete_def(&queue, Lifetime::Volatile),
        };
        def.arguments = wanted.to_arguments(name.owner());
        let bindings = wanted.bindings(&queue);
        let of_queue = [Action::Read, Action::Write].map(|a| Use::Queue(a, Arc::clone(&queue)));
        let of_topics = wanted.topics.iter().map(|topic| use_of(topic, Action::Read));
        let uses = of_topics.chain(of_queue).collect();
        // The declaration comes first: it checks all permissions before anything is deleted.
        let tasks = [Task::Declare, Task::Compare { wanted, may_replace: true }];
        let binds = bindings.into_iter().map(TopologyChange::Bind).map(Task::Change);
        Ok(Setup {
            declaration: Some(TopologyChange::DeclareQueueFor { def, uses }),
            owner: name.owner(),
            ..Setup::new(&queue, tasks.into_iter().chain(binds))
        })
    }

    /// Looks a subscription up, for [`Setup::found`].
    ///
    /// # Errors
    /// If the name is too long.
    pub fn find_subscription(name: SubscriptionName<'_>) -> Result<Setup, CommandError> {
        Ok(Setup { owner: name.owner(), ..Setup::new(&name.queue()?, [Task::Find]) })
    }

    /// Deletes a subscription. It fails if there is none, or while it has a consumer.
    ///
    /// # Errors
    /// If the name is too long.
    pub fn unsubscribe(name: SubscriptionName<'_>) -> Result<Setup, CommandError> {
        let mut setup = Setup::find_subscription(name)?;
        setup.tasks.push_back(delete_unused(&setup.queue));
        Ok(setup)
    }

    /// Creates a temporary queue. A temporary topic needs nothing.
    pub fn create_temporary(session: SessionId, destination: &Destination) -> Setup {
        let def = queue_def(&destination.key, Lifetime::Exclusive(session));
        let tasks = (destination.kind() == Kind::TemporaryQueue).then_some(Task::Declare);
        let declaration = Some(TopologyChange::DeclareOwnQueue(def));
        Setup { declaration, ..Setup::new(&destination.key, tasks) }
    }

    /// Deletes a queue, temporary or not. It fails while the queue has a consumer.
    pub fn delete_temporary(destination: &Destination) -> Setup {
        Setup::new(
            &destination.key,
            destination.is_queue().then(|| delete_unused(&destination.key)),
        )
    }

    /// Creates its queue only if the user may use all parts of a composite destination, so that a
    /// refusal leaves no queue behind.
    #[must_use]
    pub fn among(mut self, parts: &[Destination], action: Action) -> Setup {
        if let Some(TopologyChange::DeclareQueueFor { uses, .. }) = &mut self.declaration {
            let others = parts.iter().filter(|part| !part.is_queue_pattern());
            uses.extend(others.map(|part| use_of(part, action)));
        }
        self
    }

    /// Lets a queue that it creates deliver by JMS priority. No argument says so, which lets AMQP
    /// clients declare the queue again without one.
    pub fn prioritize(&mut self) {
        use TopologyChange::{DeclareOwnQueue, DeclareQueueFor};
        if let Some(DeclareQueueFor { def, .. } | DeclareOwnQueue(def)) = &mut self.declaration {
            def.options.priority_max = Some(PRIORITY_MAX);
        }
    }

    /// Lets a subscription that is not durable drop its oldest messages beyond so many waiting ones.
    pub fn limit_pending(&mut self, messages: u64) {
        if let Some(TopologyChange::DeclareOwnQueue(def)) = &mut self.declaration {
            def.options.length_max = Some(messages);
        }
    }

    /// The subscription that [`Setup::find_subscription`] has found.
    pub fn found(&self) -> Option<&Subscription> {
        self.found.as_ref()
    }

    /// The first step.
    pub fn start(&mut self) -> Step {
        let name = Arc::clone(&self.queue);
        match self.tasks.front() {
            None => Step::Done(name),
            Some(Task::LookUp) => Step::Request(TopologyChange::LookUpQueue { name }),
            Some(Task::LookUpTarget) => Step::Request(match &self.declaration {
                Some(TopologyChange::DeclareQueueFor { def, .. }) => {
                    TopologyChange::LookUpSendTarget(def.clone())
                }
                _ => TopologyChange::LookUpQueue { name },
            }),
            Some(Task::LookUpVirtualTopics) => {
                Step::Request(TopologyChange::LookUpVirtualTopics { name })
            }
            Some(Task::Declare) => match &self.declaration {
                Some(declaration) => Step::Request(declaration.clone()),
                None => Step::Failed(CommandError::NotFound(format!(
                    "temporary queue '{name}' does not exist: it was deleted, or its connection \
                     has ended"
                ))),
            },
            Some(Task::Change(change) | Task::BindIfAllowed(change)) => {
                Step::Request(change.clone())
            }
            Some(Task::Find | Task::Compare { .. }) => {
                Step::Request(TopologyChange::DescribeQueue { name })
            }
        }
    }

    /// The step after the answer to a [`Step::Request`].
    pub fn answered(&mut self, result: Result<Reply, CommandError>) -> Step {
        match self.take(result) {
            Ok(()) => self.start(),
            Err(error) => Step::Failed(error),
        }
    }

    fn take(&mut self, result: Result<Reply, CommandError>) -> Result<(), CommandError> {
        match (self.tasks.pop_front(), result) {
            (Some(Task::LookUp | Task::LookUpTarget), Err(CommandError::NotFound(_))) => {
                self.tasks.push_front(Task::Declare);
            }
            (Some(Task::LookUpVirtualTopics), Err(CommandError::NotFound(_))) => {
                return Err(CommandError::NotImplemented(format!(
                    "a consumer receives from one queue: attach one for each of '{}'",
                    self.queue
                )));
            }
            // Anybody may publish to another connection's exclusive queue.
            (Some(Task::LookUp | Task::LookUpTarget), Err(CommandError::Locked(_)))
            | (Some(Task::BindIfAllowed(_)), Err(CommandError::Refused(_))) => {}
            (Some(Task::Find), Ok(Reply::QueueDescription(queue))) => {
                self.found = Some(self.subscription_of(&queue.arguments)?);
            }
            (Some(Task::Compare { wanted, may_replace }), Ok(Reply::QueueDescription(queue))) => {
                let found = self.subscription_of(&queue.arguments)?;
                if found == wanted {
                    return Ok(());
                }
                if !may_replace || found.shared != wanted.shared {
                    return Err(CommandError::Precondition(format!(
                        "subscription '{}' exists with another topic, selector or sharing: \
                         unsubscribe first, or choose another name",
                        self.queue
                    )));
                }
                self.tasks.push_front(Task::Compare { wanted, may_replace: false });
                self.tasks.push_front(Task::Declare);
                self.tasks.push_front(delete_unused(&self.queue));
            }
            (_, result) => drop(result?),
        }
        Ok(())
    }

    fn subscription_of(&self, arguments: &Table) -> Result<Subscription, CommandError> {
        let queue = &self.queue;
        let found = Subscription::from_arguments(arguments).ok_or_else(|| {
            CommandError::Precondition(format!("queue '{queue}' exists and is not a subscription"))
        })?;
        if arguments.get(OWNER).and_then(Value::as_str) != self.owner.as_deref() {
            let text = format!("subscription '{queue}' belongs to another user");
            return Err(CommandError::Refused(text));
        }
        Ok(found)
    }
}
