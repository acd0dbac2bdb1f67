//! Frameworks whose message format depends on the transport. Their consumers at SQS expect another
//! envelope than their producers send over AMQP, and discard or fail what lacks it.

use std::fmt;

/// The key of a bridge to SQS or SNS that says whether it refuses their messages.
pub const FRAMEWORKS_KEY: &str = "dest-frameworks";

/// How much of a body is searched.
const START_BYTES: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framework {
    Celery,
    Dramatiq,
    NServiceBus,
    Rebus,
}

impl Framework {
    /// The framework that has sent a message over AMQP. The start of `body` is enough.
    pub fn of(has_header: impl Fn(&str) -> bool, body: &[u8]) -> Option<Framework> {
        let start = &body[..body.len().min(START_BYTES)];
        let has_fields = |first: &str, others: &[&str]| {
            let has = |field: &&str| start.windows(field.len()).any(|it| it == field.as_bytes());
            start.starts_with(first.as_bytes()) && others.iter().all(has)
        };
        // Version 1 of Celery's protocol has these fields in the body.
        if ["lang", "task", "id"].into_iter().all(&has_header)
            || has_fields(r#"{"task": ""#, &[r#"", "id": ""#, r#"", "args": ["#])
        {
            Some(Framework::Celery)
        } else if has_fields(r#"{"queue_name":""#, &[r#"","actor_name":""#]) {
            Some(Framework::Dramatiq)
        } else if has_header("NServiceBus.MessageId") {
            (!has_header("NServiceBus.AmazonSQS.Headers")).then_some(Framework::NServiceBus)
        } else {
            has_header("rbs2-msg-id").then_some(Framework::Rebus)
        }
    }

    /// Why its messages are not forwarded, and what to do instead.
    pub fn refusal(self) -> String {
        format!(
            "{self} uses another message format over SQS, so its workers there would discard or \
             fail forwarded messages. Instead of a move, start workers at SQS, switch the \
             producers to SQS, and stop the workers here when the queue is empty"
        )
    }
}

impl fmt::Display for Framework {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
