//! `isthmus migrate rehearse`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use isthmus_api::rehearsals::{
    Rehearsal, RehearsalState as State, RehearsalVerdict as Verdict, RehearsedRetained,
    StartRehearsal,
};
use serde_json::json;

use super::moves::{passwords, refuse_forgotten_vhost};
use super::progress::Display;
use crate::api_client::{ApiError, segment};
use crate::table::{printable, table};
use crate::units::seconds_in;
use crate::{Broker, ManageError, say};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(super) struct RehearseArgs {
    /// Queues, or MQTT topic filters [default: all]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// The old broker: tcp:// or ssl://USER@HOST, amqp(s)://USER@HOST/VHOST or mqtt(s)://USER@HOST.
    /// Repeat it for a failover pair
    #[arg(long, value_name = "URI", required = true)]
    from: Vec<String>,
    /// RabbitMQ's management API or ActiveMQ's Jolokia, as for `move`; required for both
    #[arg(long, value_name = "URL")]
    management: Option<String>,
    /// A file containing the password for the old broker, as for `move`
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// The virtual host of this broker [default: /]
    #[arg(long, value_name = "NAME")]
    vhost: Option<String>,
    /// How long to observe the traffic: 1s to 1h
    #[arg(long = "duration", value_name = "DURATION", default_value = "60s")]
    #[arg(value_parser = seconds_in::<u64>(1..=3600))]
    seconds: u64,
}

fn count(one: &Rehearsal, verdict: Verdict) -> usize {
    one.queues.iter().filter(|queue| queue.verdict == verdict).count()
}

/// Polling keeps the rehearsal running.
fn follow(broker: &Broker, path: &str, id: &str) -> Result<Rehearsal, ManageError> {
    let mut display = Display::new();
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let one = match broker.get::<Rehearsal>(path) {
            Ok(one) if one.id == id => one.body,
            Ok(_) | Err(ManageError::Api(ApiError::Refused { status: 404, .. })) => {
                let text =
                    "the rehearsal was replaced by another, or lost in a restart or failover";
                return Err(ManageError::Usage(text.to_owned()));
            }
            Err(error) => return Err(error),
        };
        match one.state {
            State::Starting => display.show("creating the taps"),
            State::Observing => display.show(&format!(
                "observing: {} of {} s, {} sampled, {} no-go",
                one.elapsed_seconds,
                one.seconds,
                one.queues.iter().map(|queue| queue.sampled).sum::<u64>(),
                count(&one, Verdict::NoGo)
            )),
            State::Finished | State::Failed => return Ok(one),
        }
    }
}

fn print(one: &Rehearsal) {
    let text = table!(one.queues, |queue| {
        "name" => queue.name,
        "verdict" => queue.verdict,
        "sampled" => queue.sampled,
        "matched" => queue.matched,
    });
    say(text.trim_end());
    for queue in &one.queues {
        queue.reasons.iter().for_each(|text| say(&printable(&format!("{}: {text}", queue.name))));
    }
    if let Some(RehearsedRetained { total, to_copy, conflicting }) = one.retained {
        say(&format!("Retained messages: {total}, {to_copy} to copy, {conflicting} conflicting"));
    }
    say(&printable(&format!("Compared: routing, and contents in {}", one.protocol)));
    for (title, items) in [("Not compared:", &one.not_compared), ("Refused here:", &one.refusals)] {
        if !items.is_empty() {
            say(title);
            items.iter().for_each(|text| say(&format!("  {}", printable(text))));
        }
    }
}

pub(super) fn run(broker: &Broker, args: &RehearseArgs) -> Result<(), ManageError> {
    if args.vhost.is_none() {
        refuse_forgotten_vhost(broker, &args.from[0])?;
    }
    let [password, management_password] =
        passwords(&args.from, args.management.as_ref(), args.source_password_file.as_ref())?;
    let request = StartRehearsal {
        from: args.from.clone(),
        password,
        management: args.management.clone(),
        management_password,
        names: args.names.clone(),
        seconds: args.seconds,
    };
    let path = format!("/api/rehearsals/{}", segment(args.vhost.as_deref().unwrap_or("/")));
    let one = follow(broker, &path, &broker.post_for::<Rehearsal>(&path, &request)?.id)?;
    if broker.json {
        say(&format!("{:#}", json!(one)));
    } else if one.state == State::Finished {
        print(&one);
    }
    match (&one.error, count(&one, Verdict::NoGo), one.refusals.len()) {
        (Some(error), ..) => {
            Err(ManageError::Usage(printable(&format!("the rehearsal failed: {error}"))))
        }
        (None, 0, 0) if count(&one, Verdict::Go) == one.queues.len().max(1) => Ok(()),
        (None, 0, 0) => Err(ManageError::Manual),
        (None, no_go, refused) => {
            Err(ManageError::Usage(format!("{no_go} no-go, {refused} refused here")))
        }
    }
}
