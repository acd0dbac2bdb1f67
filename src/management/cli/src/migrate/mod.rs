//! `isthmus migrate`.

mod apply;
mod aws;
mod cutover;
mod existing;
mod folder;
mod import;
mod moves;
mod plan;
mod plan_aws;
mod progress;
mod rehearse;
mod report;
mod running;
mod source;
mod status;
mod switch_off;
mod to_sqs;

use clap::{Args, Subcommand};

use super::{Broker, ManageError, Target};
use crate::Host;

#[derive(Debug, Args)]
pub struct MigrateArgs {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: MigrateCommand,
}

#[derive(Debug, Subcommand)]
enum MigrateCommand {
    /// Show how another broker's configuration is mapped, and change nothing; exits with 2 if an
    /// item is manual or unsupported
    Plan(plan::PlanArgs),
    /// Show what this broker's queues and exchanges become in SQS and SNS, and write OpenTofu files;
    /// exits with 2 if an item is manual or unsupported
    PlanAws(plan_aws::PlanAwsArgs),
    /// Create a plan's users, queues and other definitions on a running Isthmus; exits with 2 if
    /// something is left to do
    Apply(apply::ApplyArgs),
    /// Compare copies of the old broker's live traffic with what this broker would do; exits with 1
    /// for a no-go, and with 2 if a queue was not observed
    Rehearse(rehearse::RehearseArgs),
    /// Relay clients to RabbitMQ or ActiveMQ, so that applications can change their connection strings
    /// in any order
    Start(cutover::StartArgs),
    /// Disconnect the relayed clients, move the backlogs, and serve the clients here; exits with 1 if
    /// there is an obstacle
    Cutover(cutover::CutoverArgs),
    /// Forward what is published here to the old broker until each queue is moved by hand
    #[command(mut_arg("from", |from| from.required_unless_present("to").help("The old broker, as for `move`")))]
    #[command(mut_arg("force", |force| force.hide(true)))]
    Prepare(moves::MoveArgs),
    /// Move queues with their backlog from the old broker or to SQS, and keep forwarding
    Move(moves::MoveArgs),
    /// Import persistent sessions and retained messages from mosquitto.db; exits with 2 if something
    /// was not imported
    Import(import::ImportArgs),
    /// Show whether a cutover would work, or what is left of each move, with its counts and checksums
    Status(status::StatusArgs),
    /// Reverse a cutover (--all), or move queues back to the old broker and keep forwarding what arrives
    /// here
    Rollback(moves::RollbackArgs),
    /// End the migration once the old broker can be switched off, after a cutover if that is missing;
    /// with names, end those moves
    Finish(moves::FinishArgs),
}

pub(super) fn run(args: &MigrateArgs, host: &dyn Host) -> Result<(), ManageError> {
    let target = &args.target;
    match &args.command {
        MigrateCommand::Plan(args) => plan::run(args, target.json, host),
        MigrateCommand::PlanAws(args) => plan_aws::run(&Broker::new(target, host)?, args),
        MigrateCommand::Apply(args) => apply::run(args, target, host),
        MigrateCommand::Rehearse(args) => rehearse::run(&Broker::new(target, host)?, args),
        MigrateCommand::Start(args) => cutover::start(&Broker::new(target, host)?, args),
        MigrateCommand::Cutover(args) => cutover::cut_over(&Broker::new(target, host)?, args),
        MigrateCommand::Prepare(args) => moves::prepare(&Broker::new(target, host)?, args),
        MigrateCommand::Move(args) => moves::start(&Broker::new(target, host)?, args),
        MigrateCommand::Import(args) => import::run(&Broker::new(target, host)?, args),
        MigrateCommand::Status(args) => status::run(&Broker::new(target, host)?, args),
        MigrateCommand::Rollback(args) => moves::roll_back(&Broker::new(target, host)?, args),
        MigrateCommand::Finish(args) => moves::finish(&Broker::new(target, host)?, args),
    }
}

/// The paths of all keys, such as `listeners.mqtt`.
pub fn setting_keys(table: &toml::Table) -> Vec<String> {
    let paths = |(name, value): (&String, &toml::Value)| match value.as_table() {
        Some(inner) => setting_keys(inner).iter().map(|key| format!("{name}.{key}")).collect(),
        None => vec![name.clone()],
    };
    table.iter().flat_map(paths).collect()
}

/// The report that `migrate plan` prints.
pub fn plan_report(plan: &isthmus_migrate::Plan, source: &str) -> String {
    report::text(plan, source, false)
}
