//! `isthmus migrate`.

mod apply;
mod aws;
mod existing;
mod folder;
mod following;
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
    /// Connect to RabbitMQ or ActiveMQ and forward each queue to the broker that has its consumers, so
    /// that applications can move in any order
    Start(following::StartArgs),
    /// Forward what is published here to the old broker until each queue is moved, so that
    /// applications can move in any order
    #[command(mut_arg("from", |from| from.required_unless_present("to").help("The old broker, as for `move`")))]
    #[command(mut_arg("force", |force| force.hide(true)))]
    Prepare(moves::MoveArgs),
    /// Move queues with their backlog from the old broker or to SQS, and keep forwarding
    Move(moves::MoveArgs),
    /// Import persistent sessions and retained messages from mosquitto.db; exits with 2 if something
    /// was not imported
    Import(import::ImportArgs),
    /// Show what is left of each move, its counts and checksums, and the old broker's clients
    Status(status::StatusArgs),
    /// Move queues back to the old broker, and keep forwarding what arrives here
    Rollback(moves::RollbackArgs),
    /// Let queues follow their consumers again, after `move` or `rollback`
    Follow(moves::Chosen),
    /// Stop forwarding, once nothing is left; without names, once the old broker can be switched off
    Finish(moves::FinishArgs),
}

pub(super) fn run(args: &MigrateArgs, host: &dyn Host) -> Result<(), ManageError> {
    let target = &args.target;
    match &args.command {
        MigrateCommand::Plan(args) => plan::run(args, target.json, host),
        MigrateCommand::PlanAws(args) => plan_aws::run(&Broker::new(target, host)?, args),
        MigrateCommand::Apply(args) => apply::run(args, target, host),
        MigrateCommand::Rehearse(args) => rehearse::run(&Broker::new(target, host)?, args),
        MigrateCommand::Start(args) => following::start(&Broker::new(target, host)?, args),
        MigrateCommand::Follow(args) => moves::follow(&Broker::new(target, host)?, args),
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
