use isthmus_model::{CommandError, QueueDescription, QueueId, Reply, Table, TopologyChange};

use super::*;

const NAME: SubscriptionName<'_> =
    SubscriptionName { client_id: Some("shop"), name: "news", user: "one", durable: true };

fn subscription(topic: &str) -> Subscription {
    Subscription { topics: vec![Destination::topic(topic)], ..Subscription::default() }
}

/// Runs a setup against one queue, given by its arguments; returns what it changed or why it failed.
fn run(mut setup: Setup, queue: &mut Option<Table>) -> Result<Vec<String>, CommandError> {
    let (mut step, mut changes) = (setup.start(), Vec::new());
    loop {
        match step {
            Step::Done(_) => return Ok(changes),
            Step::Failed(error) => return Err(error),
            Step::Request(TopologyChange::DeclareQueueFor { def, .. }) if queue.is_none() => {
                changes.push(format!("create {}", def.name));
                *queue = Some(def.arguments);
            }
            Step::Request(TopologyChange::Bind(def)) => {
                changes.push(format!("bind {}", def.routing_key))
            }
            Step::Request(TopologyChange::DeleteQueue { .. }) => {
                changes.push("delete".into());
                *queue = None;
                step = setup.answered(Ok(Reply::Ok));
                continue;
            }
            Step::Request(_) => {}
        }
        let described = queue.clone().map(|arguments| QueueDescription {
            id: QueueId(1),
            ready: 0,
            taken: 0,
            delayed: 0,
            attributes: Table::default().into(),
            is_durable: true,
            is_exclusive: false,
            auto_delete: false,
            consumers: 0,
            arguments,
            options: Box::default(),
        });
        let reply = described.map(|queue| Reply::QueueDescription(queue.into()));
        step = setup.answered(reply.ok_or(CommandError::NotFound("no queue".into())));
    }
}

#[test]
fn destinations_survive_both_of_their_text_forms() {
    for destination in [
        Destination::queue("a%2F.b"),
        Destination::topic("a%2F/b"),
        Destination::new("x/y", "k/l"),
        Destination::new("x", ""),
        Destination::temporary_queue("1"),
        Destination::temporary_topic("1"),
    ] {
        assert_eq!(Destination::from_reply_to(&destination.reply_to()), destination);
        assert_eq!(Destination::parse(&destination.to_string(), Kind::Queue), Ok(destination));
    }
}

#[test]
fn composite_destinations_are_split_and_limited() {
    let list = |text: &str| Destination::parse_list(text, Kind::Queue);
    assert_eq!(list("a, topic://b,a"), Ok(vec![Destination::queue("a"), Destination::topic("b")]));
    for wrong in ["", "a,,b", "topic://", &"x".repeat(256), &["a"; 101].join(",")] {
        assert!(list(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn only_missing_ordinary_queues_are_created() {
    let (name, mut queue) = ("Consumer.A.VirtualTopic.>", None);
    let changes = run(Setup::queue_consumer(name), &mut queue).expect("created");
    assert_eq!(changes, [&format!("create {name}"), "bind VirtualTopic.#"]);
    assert_eq!(run(Setup::producer(&Destination::queue(name)), &mut queue), Ok(vec![]));
    let gone = run(Setup::producer(&Destination::temporary_queue("1")), &mut None);
    assert!(matches!(gone, Err(CommandError::NotFound(_))));
}

#[test]
fn a_subscription_is_replaced_only_by_its_owner_and_only_if_it_differs() {
    let mut queue = None;
    let mut subscribe =
        |name, wanted| run(Setup::named_subscriber(name, wanted).expect("short"), &mut queue);
    let create = "create jms-subscription-shop:news";
    assert_eq!(subscribe(NAME, subscription("a")).expect("new"), [create, "bind a"]);
    assert_eq!(subscribe(NAME, subscription("a")).expect("the same"), ["bind a"]);
    let other = SubscriptionName { user: "two", ..NAME };
    assert!(matches!(subscribe(other, subscription("b")), Err(CommandError::Refused(_))));
    let shared = Subscription { shared: true, ..subscription("a") };
    assert!(matches!(subscribe(NAME, shared), Err(CommandError::Precondition(_))));
    assert_eq!(subscribe(NAME, subscription("b")).expect("changed"), ["delete", create, "bind b"]);
    let mut unsubscribe = |name| run(Setup::unsubscribe(name).expect("short"), &mut queue);
    assert!(matches!(unsubscribe(other), Err(CommandError::Refused(_))));
    assert_eq!(unsubscribe(NAME).expect("its owner"), ["delete"]);
    assert!(matches!(unsubscribe(NAME), Err(CommandError::NotFound(_))));
}
