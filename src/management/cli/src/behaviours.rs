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
        flag: String,
    },
    /// Switch to the behaviour of earlier releases
    Disable {
        /// The name of the flag
        flag: String,
    },
}

pub(super) fn run(broker: &Broker, args: &BehavioursArgs) -> Result<(), ManageError> {
    let (flag, enabled) = match &args.command {
        Some(BehavioursCommand::Enable { flag }) => (flag, true),
        Some(BehavioursCommand::Disable { flag }) => (flag, false),
        None | Some(BehavioursCommand::List) => {
            let flags = broker.get::<Vec<BehaviourFlag>>("/api/behaviours")?;
            let text = table!(flags, |flag| {
                "name" => flag.name,
                "enabled" => flag.enabled,
                "description" => flag.description,
            });
            broker.show(&flags, &text);
            return Ok(());
        }
    };
    broker.put(&format!("/api/behaviours/{}", segment(flag)), &SetBehaviourFlag { enabled })?;
    say(&format!("{flag} is {}", if enabled { "enabled" } else { "disabled" }));
    Ok(())
}
