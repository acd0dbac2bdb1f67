//! What the dispatcher sends to sessions, in forms that tests compare.

use super::*;

/// One delivered message.
#[derive(Clone, Debug)]
pub(crate) struct Got {
    pub(crate) consumer: ConsumerId,
    pub(crate) queue: QueueId,
    pub(crate) sequence: Sequence,
    pub(crate) epoch: LeaseEpoch,
    pub(crate) body: String,
    pub(crate) redelivered: bool,
    pub(crate) delivery_count: u32,
    pub(crate) waited_ms: u64,
    pub(crate) salt: isthmus_model::IdSalt,
    pub(crate) annotations: Option<Arc<Annotations>>,
}

impl Got {
    /// The messages of an output, none if it is not a delivery.
    pub(crate) fn of(output: &Output) -> Vec<Got> {
        let Output::Delivery { delivery, .. } = output else { return Vec::new() };
        Got::of_run(delivery)
    }

    pub(crate) fn of_run(d: &Delivery) -> Vec<Got> {
        (0..d.len)
            .map(|i| {
                let body = d.batch.body(&d.batch.records[(d.record + i) as usize]);
                Got {
                    consumer: d.consumer,
                    queue: d.queue,
                    sequence: d.first + u64::from(i),
                    epoch: d.epoch,
                    body: String::from_utf8(body.to_vec()).unwrap(),
                    redelivered: d.redelivered,
                    delivery_count: d.delivery_count,
                    waited_ms: d.waited_ms,
                    salt: d.salt,
                    annotations: d.annotations.clone(),
                }
            })
            .collect()
    }

    pub(crate) fn settlement(&self, outcome: Outcome) -> Settlement {
        let (queue, first, epoch) = (self.queue, self.sequence, self.epoch);
        Settlement { queue, first, len: 1, epoch, outcome }
    }
}

pub(crate) fn bodies(got: &[Got]) -> Vec<String> {
    got.iter().map(|g| g.body.clone()).collect()
}

/// How [`Rig::heard`] tells that the request of `token` is done.
pub(crate) fn done(token: Token) -> String {
    format!("done {token}")
}

pub(crate) fn in_words(output: &Output) -> String {
    let event = match output {
        Output::Event(event) => event,
        Output::Delivery { delivery, .. } => {
            let flag = if delivery.redelivered { " again" } else { "" };
            let bodies = bodies(&Got::of(output)).join(" ");
            return format!("consumer {}: {bodies}{flag}", delivery.consumer);
        }
    };
    match event {
        Event::Done { token, result: Ok(reply) } => reply_in_words(*token, reply),
        Event::Done { token, result: Err(error) } => format!("refused {token}: {}", kind(error)),
        Event::CreditState { consumer, credit, drained, ready } => {
            let why = if *drained { "drained" } else { "spent" };
            format!("consumer {consumer}: credit {credit}, {why}, {ready} ready")
        }
        Event::Detached { consumer, reason } => format!("consumer {consumer}: {reason:?}"),
        Event::Closed(reason) => format!("closed: {reason:?}"),
        Event::Deliveries(_) | Event::Pressure(_) => panic!("the dispatcher never says {event:?}"),
    }
}

fn reply_in_words(token: Token, reply: &Reply) -> String {
    match reply {
        Reply::Queue { name, ready, consumers, .. } => {
            format!("done {token}: {name} has {ready} ready, {consumers} consumers")
        }
        Reply::Messages(n) => format!("done {token}: {n} messages"),
        Reply::Session { present, notes, .. } => {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let notes = notes.iter().map(|note| {
                let value = note.value.as_ref().map(|value| text(value));
                format!(" {}={}", text(&note.key), value.unwrap_or_default())
            });
            let is = if *present { "goes on" } else { "is new" };
            format!("session {is}:{}", notes.collect::<String>())
        }
        Reply::Taken(taken) => {
            let got: Vec<Got> = taken.deliveries.iter().flat_map(Got::of_run).collect();
            format!("taken {token}: {}", bodies(&got).join(" "))
        }
        Reply::Branch(state) => format!("done {token}: {state:?}"),
        Reply::Names(names) => format!("done {token}: {}", names.join(" ")),
        Reply::Uses(uses) => format!("{uses:?}"),
        Reply::Xids(xids) => {
            let xids: Vec<String> = xids.iter().map(ToString::to_string).collect();
            format!("done {token}: [{}]", xids.join(" "))
        }
        Reply::Leases(answers) => format!("done {token}: {answers:?}"),
        Reply::Enqueued(each) => {
            let each = each.iter().map(|each| match each {
                Ok(Enqueued { sequence, duplicate_of: None }) => sequence.to_string(),
                Ok(Enqueued { sequence, duplicate_of: Some(id) }) => {
                    format!("{sequence} as {}", id[0])
                }
                Err(refusal) => format!("{refusal:?}"),
            });
            format!("done {token}: {}", each.collect::<Vec<_>>().join(", "))
        }
        Reply::Published { exceptions } if !exceptions.is_empty() => {
            let all = exceptions.iter().map(|e| format!("{} {:?}", e.record, e.refusal));
            format!("done {token} save {}", all.collect::<Vec<_>>().join(", "))
        }
        _ => done(token),
    }
}

fn kind(error: &CommandError) -> &'static str {
    match error {
        CommandError::NotFound(_) => "not found",
        CommandError::Precondition(_)
        | CommandError::Inequivalent(_)
        | CommandError::NeedsUpgrade(_) => "precondition",
        CommandError::Locked(_) => "locked",
        CommandError::Refused(_) => "not allowed",
        CommandError::Invalid(_) => "invalid",
        CommandError::NotImplemented(_) => "not implemented",
        CommandError::Limit(_) => "limit",
        CommandError::NotLeader => "not the leader",
        CommandError::Unavailable(_) => "unavailable",
    }
}
