//! `isthmus migrate plan-aws`.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use isthmus_api::messages::{MessagePage, ScheduledPage};
use isthmus_api::queues::Queue;
use isthmus_api::traces::{MessageEventKind, TraceEnd, TraceLine};
use isthmus_migrate::to_aws::{self, Inventory, Options, Sample};
use isthmus_outbound::aws::is_region;
use serde_json::json;

use super::{folder, plan, progress, report};
use crate::api_client::segment;
use crate::table::printable;
use crate::units::{duration, seconds_in};
use crate::{Broker, ManageError, complain, say};

/// Enough of a body to tell text from binary data.
const SAMPLED_BYTES: usize = 4096;

#[derive(Debug, Args)]
pub(super) struct PlanAwsArgs {
    /// The AWS region, such as eu-central-1
    #[arg(long)]
    region: String,
    /// The virtual host
    #[arg(long, value_name = "NAME", default_value = "/")]
    vhost: String,
    /// Put this before the name of each queue and topic at AWS
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Make this queue a FIFO queue; can be repeated
    #[arg(long, value_name = "QUEUE")]
    fifo: Vec<String>,
    /// Move this queue although it looks like a delay queue, or has the messages of a framework such
    /// as Celery; can be repeated
    #[arg(long, value_name = "QUEUE")]
    include: Vec<String>,
    /// How many messages of each queue's backlog to inspect, without consuming them
    #[arg(long, value_name = "COUNT", default_value_t = 200)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    sample: u16,
    /// How long to sample live traffic, at most 1h; 0 inspects only backlogs
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = seconds_in::<u64>(0..=3600))]
    duration: u64,
    /// How long a request from this broker to SQS takes, which limits the rate of a FIFO group
    #[arg(long, value_name = "DURATION", default_value = "30ms", value_parser = latency)]
    latency: Duration,
    /// Write main.tf and resources.json to this folder
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Overwrite these files if they exist with other content
    #[arg(long, requires = "out")]
    force: bool,
}

fn latency(text: &str) -> Result<Duration, String> {
    Some(duration(text)?).filter(|it| !it.is_zero()).ok_or_else(|| "must not be 0".to_owned())
}

/// Adds live traffic from a trace, which never delays messages. Returns how long it has lasted.
fn observe(
    broker: &Broker,
    args: &PlanAwsArgs,
    samples: &mut HashMap<&str, Sample>,
) -> Result<Duration, ManageError> {
    if args.duration == 0 || samples.is_empty() {
        return Ok(Duration::ZERO);
    }
    let path =
        format!("/api/trace/{}?payload=true&seconds={}", segment(&args.vhost), args.duration);
    let (lines, start) = (broker.api.lines("trace", &path)?, Instant::now());
    // Empty lines are keep-alives.
    for line in lines.map_while(Result::ok).filter_map(|line| serde_json::from_str(&line).ok()) {
        match line {
            TraceLine::End { reason: TraceEnd::Time } => {
                return Ok(Duration::from_secs(args.duration));
            }
            TraceLine::Message(event) => {
                let queues = match event.event {
                    MessageEventKind::Publish => event.queues.as_deref().unwrap_or_default(),
                    _ => event.queue.as_slice(),
                };
                for name in queues {
                    samples.get_mut(&**name).into_iter().for_each(|it| it.add_traced(&event));
                }
            }
            TraceLine::End { .. } | TraceLine::Skipped { .. } => {}
        }
    }
    let observed = start.elapsed();
    complain(&format!("the connection was lost after {} s of sampling", observed.as_secs()));
    Ok(observed)
}

fn inventory(broker: &Broker, args: &PlanAwsArgs) -> Result<Inventory, ManageError> {
    let path = |resource: &str| format!("/api/{resource}/{}", segment(&args.vhost));
    let all = broker.get::<Vec<Queue>>(&path("queues"))?.body;
    let (candidates, others): (Vec<_>, Vec<_>) = all.into_iter().partition(to_aws::is_candidate);
    let mut named = args.fifo.iter().chain(&args.include);
    if let Some(name) = named.find(|name| candidates.iter().all(|queue| queue.name != **name)) {
        let text = format!("vhost '{}' has no queue '{name}' that can move to SQS", args.vhost);
        return Err(ManageError::Usage(printable(&text)));
    }
    let path_of = |queue: &Queue| format!("{}/{}", path("queues"), segment(&queue.name));
    let (mut display, mut samples) = (progress::Display::new(), HashMap::new());
    for queue in &candidates {
        display.show(&format!("sampling queue {} of {}", samples.len() + 1, candidates.len()));
        let query = format!("limit={}&truncate={SAMPLED_BYTES}", args.sample);
        let page = broker.get::<MessagePage>(&format!("{}/messages?{query}", path_of(queue)))?;
        let sample: &mut Sample = samples.entry(&*queue.name).or_default();
        page.messages.iter().for_each(|message| sample.add_browsed(message));
    }
    drop(display);
    let observed =
        progress::during("sampling live traffic", || observe(broker, args, &mut samples))?;
    let mut queues = Vec::new();
    for queue in &candidates {
        let sample = samples.remove(&*queue.name).unwrap_or_default();
        queues.push((broker.get(&path_of(queue))?.body, sample));
    }
    Ok(Inventory {
        source: format!("vhost {}", args.vhost),
        queues,
        others,
        exchanges: broker.get(&path("exchanges"))?.body,
        bindings: broker.get(&path("bindings"))?.body,
        definitions: broker.get(&path("definitions"))?.body,
        connections: broker.get(&format!("{}/connections", path("vhosts")))?.body,
        observed,
        has_scheduled: !broker.get::<ScheduledPage>(&path("scheduled"))?.jobs.is_empty(),
    })
}

pub(super) fn run(broker: &Broker, args: &PlanAwsArgs) -> Result<(), ManageError> {
    let PlanAwsArgs { vhost, region, fifo, include, .. } = args;
    if !is_region(region) {
        return Err(ManageError::Usage("--region needs a name such as eu-central-1".to_owned()));
    }
    let (inventory, prefix) = (inventory(broker, args)?, args.prefix.as_deref().unwrap_or(""));
    let options = Options { vhost, region, prefix, fifo, include, latency: args.latency };
    let (plan, resources) = to_aws::plan(&inventory, &options);
    let mut next = "Nothing was changed. Add --out DIR to write the OpenTofu files.".to_owned();
    if let Some(out) = &args.out {
        let files = [
            (out.join("resources.json"), report::json_text(&json!(resources)) + "\n"),
            (out.join("main.tf"), to_aws::MODULE.to_owned()),
        ];
        folder::create(out)?;
        folder::write_files(out, &files, args.force)?;
        next = format!(
            "Wrote main.tf and resources.json to {}. Next, in that folder:\n  \
             tofu init && tofu apply    # then give the broker the outputs policies and grant\n  \
             tofu output -json moves > moves.json\n  \
             isthmus migrate move QUEUE --to moves.json",
            plan::quoted(out)
        );
    }
    if broker.json {
        let mut report = report::json(&plan, &inventory.source);
        report["resources"] = json!(resources);
        say(&report::json_text(&report));
    } else {
        say(&report::text(&plan, &inventory.source, true));
        say(&next);
    }
    if report::open_items(&plan) > 0 { Err(ManageError::Manual) } else { Ok(()) }
}
