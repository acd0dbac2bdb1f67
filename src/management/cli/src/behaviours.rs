//! Behaviour flags.

use clap::{Args, Subcommand};
use isthmus_api::behaviours::{BehaviourFlag, SetBehaviourFlag};

use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;
use crate::table::table;

#[derive(Debug, Args)]
pub struct BehavioursArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<BehavioursCommand>,
}

#[derive(Debug, Subcommand)]
enum BehavioursCommand {
    /// List behaviour flags; this is the default
    List,
    /// Switch to the new behaviour
    Enable {
        /// The name of the flag
        #[arg(required_unless_present = "all")]
        flag: Option<String>,
        /// Enable every flag that needs no preparation, and say what the others need
        #[arg(long, conflicts_with = "flag")]
        all: bool,
        /// With --all: only show what would change
        #[arg(long, conflicts_with = "flag")]
        dry_run: bool,
    },
    /// Switch to the behaviour of earlier releases
    Disable {
        /// The name of the flag
        flag: String,
    },
}

pub(super) fn run(broker: &Broker, args: &BehavioursArgs) -> Result<(), ManageError> {
    let (flag, enabled) = match &args.command {
        Some(BehavioursCommand::Enable { flag: Some(flag), .. }) => (flag, true),
        Some(BehavioursCommand::Enable { dry_run, .. }) => return enable_all(broker, *dry_run),
        Some(BehavioursCommand::Disable { flag }) => (flag, false),
        None | Some(BehavioursCommand::List) => {
            let flags = broker.get::<Vec<BehaviourFlag>>("/api/behaviours")?;
            let text = table!(flags, |flag| {
                "name" => flag.name,
                "enabled" => flag.enabled,
                "description" => match flag.preparation.as_ref().filter(|_| !flag.enabled) {
                    Some(step) => format!("{} First {step}", flag.description),
                    None => flag.description.clone(),
                },
            });
            broker.show(&flags, &text);
            return Ok(());
        }
    };
    set(broker, flag, enabled)?;
    say(&format!("{flag} is {}", if enabled { "enabled" } else { "disabled" }));
    Ok(())
}

fn set(broker: &Broker, flag: &str, enabled: bool) -> Result<(), ManageError> {
    broker.put(&format!("/api/behaviours/{}", segment(flag)), &SetBehaviourFlag { enabled })
}

fn enable_all(broker: &Broker, is_dry_run: bool) -> Result<(), ManageError> {
    let flags = broker.get::<Vec<BehaviourFlag>>("/api/behaviours")?;
    let disabled = flags.iter().filter(|flag| !flag.enabled);
    let (ready, skipped): (Vec<_>, Vec<_>) =
        disabled.partition(|flag| flag.available && flag.preparation.is_none());
    let names = |flags: &[&BehaviourFlag]| Vec::from_iter(flags.iter().map(|it| it.name.clone()));
    let result = serde_json::json!({ "dry_run": is_dry_run, "enabled": names(&ready), "skipped": names(&skipped) });
    let say = |line: &str| {
        if !broker.json {
            say(line);
        }
    };
    if ready.is_empty() && skipped.is_empty() {
        say("all flags are enabled already");
    }
    for BehaviourFlag { name, description, .. } in ready {
        if !is_dry_run {
            set(broker, name, true)?;
        }
        say(&format!("{} {name}", if is_dry_run { "would enable" } else { "enabled" }));
        say(&format!("  {description}"));
    }
    for BehaviourFlag { name, description, preparation, available, .. } in skipped {
        say(&format!("{} {name}", if is_dry_run { "would skip" } else { "skipped" }));
        say(&format!("  {description}"));
        match preparation {
            Some(step) if !available => say(&format!(
                "  First upgrade all nodes, and {step} Then run: isthmus behaviours enable {name}"
            )),
            Some(step) => {
                say(&format!("  First {step} Then run: isthmus behaviours enable {name}"))
            }
            None => say("  First upgrade all nodes, and then run this command again."),
        }
    }
    if broker.json {
        super::say(&result.to_string());
    }
    Ok(())
}
