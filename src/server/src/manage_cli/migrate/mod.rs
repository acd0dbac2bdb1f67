//! `isthmus migrate`.

mod apply;
mod aws;
mod existing;
mod folder;
mod plan;
mod report;
mod running;
mod source;
mod verify;

use clap::{Args, Subcommand};

use super::{ManageError, Target};
use crate::config::Config;

#[derive(Debug, Args)]
pub(crate) struct MigrateArgs {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: MigrateCommand,
}

#[derive(Debug, Subcommand)]
enum MigrateCommand {
    /// Show what becomes of another broker's configuration, and change nothing; exits with 2 if an
    /// item is manual or unsupported
    Plan(plan::PlanArgs),
    /// Create a plan's users, queues and other definitions on a running Isthmus; exits with 2 if
    /// something is left to do
    Apply(apply::ApplyArgs),
}

pub(super) fn run(args: &MigrateArgs, config: &Config) -> Result<(), ManageError> {
    let target = &args.target;
    match &args.command {
        MigrateCommand::Plan(args) => plan::run(args, target.json, config),
        MigrateCommand::Apply(args) => apply::run(args, target, config),
    }
}
