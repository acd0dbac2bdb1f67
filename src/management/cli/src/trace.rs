//! Following messages live.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use clap::Args;
use isthmus_api::traces::{MessageEvent, MessageEventKind as Kind, TraceEnd, TraceLine};
use isthmus_model::utc;

use super::table::cell;
use super::{Broker, ManageError, Target};
use crate::api_client::{ApiError, Lines, segment};
use crate::complain;
use crate::units::seconds_in;

/// What is asked for, as errors say it.
const WHAT: &str = "trace";

/// How long another node may take to become the leader.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// The longest request, in seconds. Another one follows on it.
const SECONDS_MAX: u32 = 3600;

#[derive(Debug, Args)]
pub struct TraceArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// Only messages of this queue
    #[arg(long, value_name = "NAME")]
    queue: Option<String>,
    /// Only messages published to this exchange
    #[arg(long, value_name = "NAME")]
    exchange: Option<String>,
    /// Only events of this connection; `isthmus connections` lists the names
    #[arg(long, value_name = "NAME")]
    connection: Option<String>,
    /// Only events of this user
    #[arg(long, value_name = "USER")]
    of: Option<String>,
    /// The virtual host
    #[arg(long, value_name = "NAME", default_value = "/")]
    vhost: String,
    /// Show message bodies, up to 4 KiB each, for queues that you may read
    #[arg(long)]
    payload: bool,
    /// Stop after this time, at most 1h; by default, run until interrupted
    #[arg(long = "duration", value_name = "DURATION", value_parser = seconds_in::<u32>(1..=3600))]
    seconds: Option<u32>,
    /// Stop after this many events
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
}

impl TraceArgs {
    /// The request, up to a time and for `left` events.
    fn path(&self, until: Option<Instant>, left: Option<u64>) -> String {
        let rest = until.map(|until| until.saturating_duration_since(Instant::now()));
        let seconds = rest.map_or(SECONDS_MAX.into(), |rest| rest.as_secs_f64().ceil().max(1.0));
        let mut path = format!("/api/trace/{}?seconds={seconds}", segment(&self.vhost));
        let names = [
            ("queue", &self.queue),
            ("exchange", &self.exchange),
            ("connection", &self.connection),
            ("user", &self.of),
        ];
        for (filter, name) in names {
            if let Some(name) = name {
                path += &format!("&{filter}={}", segment(name));
            }
        }
        if let Some(left) = left {
            path += &format!("&count={left}");
        }
        if self.payload {
            path += "&payload=true";
        }
        path
    }
}

/// Why a response has ended.
enum End {
    /// There were so many events as were asked for, or nobody reads them any more.
    Enough,
    /// The time of the request is over.
    Time,
    /// The node has stopped or does not lead any more.
    Lost,
}

pub(super) fn follow(broker: &Broker, args: &TraceArgs) -> Result<(), ManageError> {
    let seconds = args.seconds.map(|seconds| Duration::from_secs(seconds.into()));
    let until = seconds.map(|seconds| Instant::now() + seconds);
    let mut left = args.count;
    let mut lines = broker.api.lines(WHAT, &args.path(until, left))?;
    loop {
        match show(broker, lines, &mut left) {
            End::Enough => return Ok(()),
            End::Time => {}
            End::Lost => complain(&"connection lost; messages until the next line are missing"),
        }
        if until.is_some_and(|until| Instant::now() >= until) {
            return Ok(());
        }
        lines = follow_again(broker, || args.path(until, left))?;
    }
}

/// Goes on after a response has ended; waits for another node to lead, if it must.
fn follow_again(broker: &Broker, path: impl Fn() -> String) -> Result<Lines, ManageError> {
    let begun = Instant::now();
    loop {
        match broker.api.lines(WHAT, &path()) {
            Err(ApiError::Request { .. } | ApiError::Refused { status: 503, .. })
                if begun.elapsed() < TIMEOUT =>
            {
                std::thread::sleep(PAUSE);
            }
            lines => return Ok(lines?),
        }
    }
}

/// Prints the events of a response.
fn show(broker: &Broker, lines: Lines, left: &mut Option<u64>) -> End {
    for line in lines.map_while(Result::ok) {
        let text = match serde_json::from_str(&line) {
            Ok(TraceLine::End { reason: TraceEnd::Count }) => return End::Enough,
            Ok(TraceLine::End { reason: TraceEnd::Time }) => return End::Time,
            Ok(TraceLine::End { .. }) => return End::Lost,
            Ok(TraceLine::Skipped { messages }) => {
                format!("({messages} messages skipped: the message rate is too high)")
            }
            Ok(TraceLine::Message(event)) => {
                *left = left.map(|left| left.saturating_sub(1));
                text(&event)
            }
            // An empty line is a heartbeat.
            Err(_) => continue,
        };
        let shown = if broker.json { line } else { text };
        // An error means that the reader has closed the pipe.
        if writeln!(io::stdout(), "{shown}").is_err() {
            return End::Enough;
        }
    }
    End::Lost
}

/// An event in a line for people, and the body behind it.
fn text(event: &MessageEvent) -> String {
    let queue = || format!("{} #{}", cell(&event.queue), cell(&event.sequence));
    let mut what = match event.event {
        Kind::Publish => format!("{} → {}", address(event), queues(event)),
        Kind::Refuse => format!("{}: {}", address(event), cell(&event.reason)),
        Kind::Deliver => format!("{} from {}", queue(), address(event)),
        Kind::DeadLetter => format!("{} ({}) → {}", queue(), cell(&event.reason), queues(event)),
        Kind::Ack | Kind::Requeue | Kind::Reject => match event.messages {
            Some(count) if count > 1 => format!("{} and {} after it", queue(), count - 1),
            _ => queue(),
        },
    };
    if event.redelivered == Some(true) {
        what += ", redelivered";
    }
    if let Some(died) = &event.died {
        what += &format!(", dead-lettered from {} ({})", cell(&died.queue), cell(&died.reason));
    }
    if event.transaction {
        what += ", in a transaction";
    }
    if event.user.is_some() {
        let preposition = if event.event == Kind::Deliver { "to" } else { "by" };
        what += &format!("  {preposition} {} {}", cell(&event.user), cell(&event.connection));
    }
    let mut line = format!("{}  {:<11}  {what}", time(event.timestamp), cell(&event.event));
    if let Some(payload) = event.payload.as_deref() {
        line += &format!("\n    {}", cell(&payload));
    }
    line
}

/// Where a message was published to.
fn address(event: &MessageEvent) -> String {
    let key = cell(&event.routing_key);
    match event.exchange.as_deref() {
        None | Some("") => key,
        Some(exchange) => format!("{}/{key}", cell(&exchange)),
    }
}

fn queues(event: &MessageEvent) -> String {
    match &event.queues {
        _ if event.delayed => "held until its delay is over".to_owned(),
        Some(queues) if !queues.is_empty() => cell(queues),
        _ => "no queue".to_owned(),
    }
}

/// The time of the day, in UTC.
fn time(timestamp_ms: u64) -> String {
    format!("{:.3}", utc(timestamp_ms).time())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn decode(line: serde_json::Value) -> MessageEvent {
        match serde_json::from_value(line) {
            Ok(TraceLine::Message(event)) => *event,
            other => panic!("not a message event: {other:?}"),
        }
    }

    #[test]
    fn events_are_lines_for_people() {
        let publish = json!({
            "timestamp": 1_766_275_201_007_u64, "event": "publish", "exchange": "orders",
            "routing_key": "eu\u{1b}", "queues": ["a", "b"], "user": "anna",
            "connection": "[::1]:5-7", "payload": "x\ny",
        });
        assert_eq!(
            text(&decode(publish)),
            "00:00:01.007  publish      orders/eu\\u{1b} → a,b  by anna [::1]:5-7\n    x\\ny"
        );
        let deliver = json!({
            "timestamp": 0, "event": "deliver", "exchange": "", "routing_key": "a", "queue": "a",
            "sequence": 3, "redelivered": true, "user": "bert", "connection": "c",
        });
        assert_eq!(
            text(&decode(deliver)),
            "00:00:00.000  deliver      a #3 from a, redelivered  to bert c"
        );
        let ack = json!({
            "timestamp": 0, "event": "ack", "queue": "a", "sequence": 3, "messages": 4,
            "user": "bert", "connection": "c",
        });
        assert_eq!(text(&decode(ack)), "00:00:00.000  ack          a #3 and 3 after it  by bert c");
        let lost = json!({ "timestamp": 0, "event": "publish", "routing_key": "x", "queues": [] });
        assert_eq!(text(&decode(lost)), "00:00:00.000  publish      x → no queue");
    }
}
