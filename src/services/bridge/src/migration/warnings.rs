//! What consumers do not receive yet, or receive changed.

use std::collections::{BTreeSet, HashMap};

use isthmus_api::migrations::OldClientRole;
use isthmus_broker::Topology;
use isthmus_contract::jms::{binding_key, is_pattern};

use super::compare::Summary;
use super::subscribers::queues_of;
use super::survey::permissions::RETRY_WARNING;
use super::survey::{ADVISORY_PREFIX, Survey};
use super::{Kind, Leg, Move, names, topics};

/// The most names that a warning lists.
const NAMES_MAX: usize = 10;

/// The warnings for all `moves` from the surveyed broker into one virtual host.
pub(super) fn of(moves: &[&Move], survey: &Survey, topology: Option<&Topology>) -> Vec<String> {
    let going_back = |is_wanted: &dyn Fn(&Move, &Leg) -> bool| {
        let all = moves.iter().filter(|it| it.rollback().is_some_and(|back| is_wanted(it, back)));
        all.map(|it| it.name.clone()).collect::<BTreeSet<_>>()
    };
    let forwarded = going_back(&|_, _| true);
    let consumers = forwarded.iter().filter_map(|name| survey.clients.get(name)).flatten();
    let users = consumers.filter_map(|it| it.user.clone());
    let all = [
        (users.filter(|user| survey.unable_to_retry.contains(user)).collect(), RETRY_WARNING),
        (
            paused(moves),
            "these moves are paused in both directions, so messages stay at the broker where they \
             are published. `isthmus migrate move NAME` resumes one, and `isthmus migrate rollback \
             NAME` then turns it around",
        ),
        (
            topology.map(|it| unmoved_subscriptions(moves, survey, it)).unwrap_or_default(),
            "these durable subscriptions exist here, but their messages at the old broker are not \
             moved. Run `isthmus migrate move NAME --from URI --management URL`",
        ),
        (
            not_forwarded(moves, survey),
            "consumers at the old broker do not receive what is published here. `isthmus migrate \
             prepare` forwards queues and topics; move the consumers of streams, temporary queues \
             and composite queues no later than their publishers",
        ),
        (
            going_back(&|each, back| {
                !back.replaces_ids()
                    && each.chosen_ids().is_none()
                    && each.has_stomp_consumer(survey)
            }),
            "STOMP consumers at ActiveMQ cannot acknowledge forwarded messages, which have kept \
             their ids. Stop those consumers, repeat the move with `--option \
             migration-rollback-ids=new`, and roll it back",
        ),
        (
            going_back(&|_, back| back.replaces_ids()),
            "messages go to ActiveMQ with new ids, so that STOMP consumers can acknowledge them. \
             The previous id is in x-isthmus-message-id",
        ),
    ];
    let found = all.into_iter().filter(|(names, _)| !names.is_empty());
    found.map(|(names, text)| format!("{}: {text}", listed(names))).collect()
}

/// The warning for a move that cannot be sure to read the same message twice.
pub(super) fn of_mismatch(each: &Move) -> Option<String> {
    let text = "RabbitMQ has other consumers or redelivered messages. If a message is consumed or \
                expires there between the move's two reads, a redelivered AMQP 1.0 message with the \
                same body, routing key and ids can arrive converted to AMQP 0-9-1. If all publishers \
                use one protocol, repeat the move with `--option migration-protocol=amqp091` or `amqp10`";
    each.forward.meter.lock().may_mismatch.then(|| format!("{}: {text}", each.name))
}

/// The warning for a move whose backlog does not arrive.
pub(super) fn of_withheld(each: &Move, left: Option<u64>) -> Option<String> {
    let text = "are at the old broker, but the move receives none. Look for another consumer \
                there that is exclusive or single-active, or has prefetched them";
    each.withheld(left).map(|count| format!("{}: {count} messages {text}", each.name))
}

/// The warning for a queue that will get more messages without any producer.
pub(super) fn of_retries(each: &Move, compared: &Summary) -> Option<String> {
    let feeder = compared.feeder(&each.name).filter(|_| each.forward.is_running())?;
    Some(format!("{}: {feeder}", each.name))
}

pub(super) fn listed(names: BTreeSet<String>) -> String {
    let more = (names.len() > NAMES_MAX).then(|| format!("and {} more", names.len() - NAMES_MAX));
    names.into_iter().take(NAMES_MAX).chain(more).collect::<Vec<_>>().join(", ")
}

/// The rollback of a stream, of subscriptions or of scheduled messages is a pause, too.
fn paused(moves: &[&Move]) -> BTreeSet<String> {
    let all = moves.iter().filter(|it| !it.forward.is_running() && it.rollback().is_none());
    let has_two_ways = |it: &&&Move| matches!(it.kind(), Kind::Queue | Kind::Topic);
    all.filter(has_two_ways).map(|it| it.name.clone()).collect()
}

/// The client ids without a running move whose subscriptions have messages at the old broker, and a
/// queue here.
fn unmoved_subscriptions(moves: &[&Move], survey: &Survey, here: &Topology) -> BTreeSet<String> {
    let Some(vhost) = moves.first().map(|it| &it.forward.key.vhost) else { return BTreeSet::new() };
    let at_both = survey.subscriptions.iter().filter(|old| {
        old.messages > 0 && queues_of(old).iter().flatten().any(|it| here.queue(vhost, it).is_ok())
    });
    let mut all: BTreeSet<_> =
        at_both.map(|it| format!("{}{}", names::CLIENT, it.client_id)).collect();
    for each in moves.iter().filter(|it| it.forward.is_running()) {
        all.remove(&each.name);
    }
    all
}

/// The queues, streams and topics that are consumed at the old broker, and have no bridge to it.
fn not_forwarded(moves: &[&Move], survey: &Survey) -> BTreeSet<String> {
    let by_name: HashMap<_, _> = moves.iter().map(|it| (it.name.as_str(), *it)).collect();
    let has_moved = |name: &str| by_name.get(name).is_some_and(|it| it.forward.is_running());
    let mut consumed = BTreeSet::new();
    for (name, clients) in &survey.clients {
        if !name.starts_with(names::CLIENT)
            && clients.iter().any(|it| it.role == OldClientRole::Consumer)
        {
            consumed.insert(name.clone());
        }
    }
    // RabbitMQ does not report the clients of the stream protocol with the other consumers.
    let streams = survey.queues.iter().filter(|(name, it)| it.is_stream && !has_moved(name));
    consumed.extend(streams.map(|(name, _)| name.clone()));
    for each in &survey.subscriptions {
        if !has_moved(&format!("{}{}", names::CLIENT, each.client_id)) {
            consumed.insert(format!("{}{}", names::TOPIC, each.topic));
        }
    }
    let forwarded = moves.iter().filter(|it| it.kind() == Kind::Topic && it.rollback().is_some());
    let forwarded: Vec<_> = forwarded.flat_map(|it| it.topics()).collect();
    let lacks_topic = |topic: &str| {
        let topic = topic.strip_prefix(names::TOPIC).unwrap_or(topic);
        !topic.starts_with(ADVISORY_PREFIX)
            && !forwarded.iter().any(|key| topics::covers(key, &binding_key(topic)))
    };
    consumed.retain(|name| match (name.strip_prefix(names::TOPIC), by_name.get(name.as_str())) {
        (Some(list), _) => list.split(',').any(lacks_topic),
        (None, Some(found)) => found.rollback().is_none(),
        // A wildcard or a list of ActiveMQ is no queue.
        (None, None) => {
            survey.queues.contains_key(name) || !is_pattern(name) && !name.contains(',')
        }
    });
    consumed
}
