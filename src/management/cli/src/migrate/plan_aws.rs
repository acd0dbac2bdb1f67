//! `isthmus migrate plan-aws`.

use std::path::PathBuf;

use clap::Args;
use isthmus_api::messages::{MessagePage, ScheduledPage};
use isthmus_api::queues::Queue;
use isthmus_migrate::to_aws::{self, Inventory, Options, Sample};
use isthmus_outbound::aws::is_region;
use serde_json::json;

use super::{folder, plan, progress, report};
use crate::api_client::segment;
use crate::table::printable;
use crate::{Broker, ManageError, say};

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
    /// Plan this queue although it looks like a delay queue; can be repeated
    #[arg(long, value_name = "QUEUE")]
    include: Vec<String>,
    /// How many messages of each queue to inspect, without consuming them
    #[arg(long, value_name = "COUNT", default_value_t = 200)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    sample: u16,
    /// Write main.tf and resources.json to this folder
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Overwrite these files if they exist with other content
    #[arg(long, requires = "out")]
    force: bool,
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
    let (mut display, mut queues) = (progress::Display::new(), Vec::new());
    for queue in &candidates {
        display.show(&format!("sampling queue {} of {}", queues.len() + 1, candidates.len()));
        let path = format!("{}/{}", path("queues"), segment(&queue.name));
        let browse = format!("{path}/messages?limit={}&truncate={SAMPLED_BYTES}", args.sample);
        let sample = Sample::of(&broker.get::<MessagePage>(&browse)?.messages);
        queues.push((broker.get(&path)?.body, sample));
    }
    Ok(Inventory {
        source: format!("vhost {}", args.vhost),
        queues,
        others,
        exchanges: broker.get(&path("exchanges"))?.body,
        bindings: broker.get(&path("bindings"))?.body,
        definitions: broker.get(&path("definitions"))?.body,
        has_scheduled: !broker.get::<ScheduledPage>(&path("scheduled"))?.jobs.is_empty(),
    })
}

pub(super) fn run(broker: &Broker, args: &PlanAwsArgs) -> Result<(), ManageError> {
    let PlanAwsArgs { vhost, region, fifo, include, .. } = args;
    if !is_region(region) {
        return Err(ManageError::Usage("--region needs a name such as eu-central-1".to_owned()));
    }
    let (inventory, prefix) = (inventory(broker, args)?, args.prefix.as_deref().unwrap_or(""));
    let options = Options { vhost, region, prefix, fifo, include };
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
