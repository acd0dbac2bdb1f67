//! `isthmus find`

use std::io::{self, IsTerminal, Write};

use clap::Args;
use isthmus_api::message_search::{FoundMessage, MessageSearchPage, MessageState};
use serde_json::json;

use crate::api_client::{Reply, segment};
use crate::confirm::counted;
use crate::objects::relative_time;
use crate::table::table;
use crate::{Broker, ManageError, Target, complain};

/// Bytes of each body in the table, and with `--json`.
const BRIEF_BYTES: u32 = 60;
const JSON_BYTES: u32 = 4096;

#[derive(Debug, Args)]
pub struct FindArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// Text in the body, an ID, a header or the routing key; case is ignored
    #[arg(required_unless_present = "selector")]
    text: Option<String>,
    /// Only messages that match this JMS selector
    #[arg(long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Only queues whose name contains this text
    #[arg(long, value_name = "TEXT")]
    queue: Option<String>,
    /// The virtual host
    #[arg(long, value_name = "NAME", default_value = "/")]
    vhost: String,
    /// Stop after this many matches
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
}

fn state(FoundMessage { state, holder, visible_at, message, .. }: &FoundMessage) -> String {
    let mut text = match state {
        MessageState::Ready => "ready",
        MessageState::Unacknowledged => "unacknowledged",
        MessageState::Delayed => "delayed",
        MessageState::Gone => "just removed",
    }
    .to_owned();
    text.extend(holder.iter().map(|it| format!(", delivered {}", relative_time(it.since))));
    text.extend(visible_at.map(|ms| format!(", ready {}", relative_time(ms))));
    text.extend(message.deaths.first().map(|it| format!(", {} in {}", it.reason, it.queue)));
    text.extend(message.error.iter().map(|error| format!(": {error}")));
    text
}

pub(super) fn run(broker: &Broker, args: &FindArgs) -> Result<(), ManageError> {
    let truncate = if broker.json { JSON_BYTES } else { BRIEF_BYTES };
    let mut path = format!("/api/message-search/{}?truncate={truncate}", segment(&args.vhost));
    for (name, value) in
        [("text", &args.text), ("selector", &args.selector), ("queue", &args.queue)]
    {
        path.extend(value.iter().map(|value| format!("&{name}={}", segment(value))));
    }
    let progress = |text: &str| {
        if io::stderr().is_terminal() {
            write!(io::stderr(), "\r\x1b[K{text}").ok();
        }
    };
    let mut all = MessageSearchPage { next: Some(String::new()), ..MessageSearchPage::default() };
    while let (Some(after), room @ 1..) = (&all.next, usize::from(args.limit) - all.matches.len()) {
        let step = format!("{path}&limit={room}&after={}", segment(after));
        let mut page = broker.get::<MessageSearchPage>(&step)?.body;
        all.matches.append(&mut page.matches);
        let (looked_at, queues_skipped) =
            (all.looked_at + page.looked_at, all.queues_skipped + page.queues_skipped);
        all = MessageSearchPage { matches: all.matches, looked_at, queues_skipped, ..page };
        progress(&format!(
            "{} of {} queues, {looked_at} messages",
            all.queues_done, all.queues_total
        ));
    }
    progress("");
    let text = table!(all.matches, |found| {
        "queue" => found.queue,
        "state" => state(found),
        "consumer" => found.holder.as_ref().and_then(|it| it.consumer_tag.as_ref()),
        "connection" => found.holder.as_ref().and_then(|it| it.connection.as_ref()),
        "body" => found.message.content.payload,
    });
    let reply = Reply { body: (), json: json!(all) };
    broker.show(&reply, if all.matches.is_empty() { "no matches" } else { &text });
    let mut summary = format!("searched {}", counted(all.looked_at, "message"));
    if all.queues_skipped > 0 {
        let skipped = all.queues_skipped;
        summary += &format!("; streams and unreadable queues that were skipped: {skipped}");
    }
    if all.next.is_some() {
        summary += "; stopped at --limit";
    }
    complain(&summary);
    Ok(())
}
