//! `isthmus migrate start`, and the status and the end of what it starts.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use isthmus_api::migrations::following::{
    FinishMigration, FinishMigrationResult, FollowDirection, HOLD_SECONDS_MAX, MigrationPreview,
    MigrationState, MigrationStatus, StartMigration,
};

use super::moves::{option, passwords};
use super::{progress, switch_off};
use crate::api_client::Reply;
use crate::objects::uptime;
use crate::table::{cell, printable, table};
use crate::units::seconds_in;
use crate::{Broker, ManageError, complain, say};

const PATH: &str = "/api/migration";

/// How long `finish` waits for a change while backlogs are being moved.
const DRAIN_PATIENCE: Duration = Duration::from_secs(30);

/// The same otherwise. RabbitMQ lists a closed connection for some seconds.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(super) struct StartArgs {
    /// The old broker: amqp(s)://USER@HOST for RabbitMQ, tcp:// or ssl://USER@HOST for ActiveMQ.
    /// Repeat it for a failover pair
    #[arg(long, value_name = "URI", required = true)]
    from: Vec<String>,
    /// RabbitMQ's management API or ActiveMQ's Jolokia, as http(s)://USER@HOST:PORT.
    /// ISTHMUS_MANAGEMENT_PASSWORD has its password, if that is another one
    #[arg(long, value_name = "URL")]
    management: String,
    /// A file containing the password for the old broker; otherwise it is read from
    /// ISTHMUS_SOURCE_PASSWORD, or prompted for
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// The virtual host that ActiveMQ moves to [default: /]
    #[arg(long, value_name = "NAME")]
    vhost: Option<String>,
    /// How long a queue must be without consumers at a broker before its messages leave that
    /// broker; longer than a consumer's restart, and shorter than any time to live that publishers
    /// set on messages [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = seconds_in::<u64>(1..=HOLD_SECONDS_MAX))]
    hold: Option<u64>,
    /// Another key for the bridges, such as migration-protocol=amqp091
    #[arg(long, value_name = "KEY=VALUE")]
    option: Vec<String>,
    /// Check both brokers, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// The latest migration.
pub(super) fn latest(broker: &Broker) -> Result<Option<Reply<MigrationStatus>>, ManageError> {
    let Reply { body, json } = broker.get::<Option<MigrationStatus>>(PATH)?;
    Ok(body.map(|body| Reply { body, json }))
}

fn announce(preview: &MigrationPreview) -> String {
    let MigrationPreview { vhosts, queues, topics, bridges, bridges_available, .. } = preview;
    let summary = format!(
        "{}: virtual hosts: {vhosts}, queues: {queues}, topics: {topics}, bridges: up to {bridges} \
         of {bridges_available}.\n\
         New queues, exchanges and bindings are copied in both directions:\n\
         now {} to this broker, and {} to the old broker. Deletions are not copied.",
        printable(&preview.from),
        preview.copies_here,
        preview.copies_old
    );
    let warnings = preview.warnings.iter().map(|text| format!("Warning: {}", printable(text)));
    [summary].into_iter().chain(warnings).collect::<Vec<_>>().join("\n")
}

pub(super) fn start(broker: &Broker, args: &StartArgs) -> Result<(), ManageError> {
    let [password, management_password] =
        passwords(&args.from, Some(&args.management), args.source_password_file.as_ref())?;
    let request = StartMigration {
        from: args.from.clone(),
        password,
        management: args.management.clone(),
        management_password,
        vhost: args.vhost.clone(),
        hold_seconds: args.hold,
        options: args.option.iter().map(|text| option(text)).collect::<Result<_, _>>()?,
    };
    let check = || broker.post_for::<MigrationPreview>(&format!("{PATH}/preview"), &request);
    let preview = progress::during("checking both brokers", check)?;
    match (broker.json, args.dry_run) {
        (true, true) => say(&format!("{:#}", preview.json)),
        (true, false) => complain(&announce(&preview)),
        (false, _) => say(&announce(&preview)),
    }
    if args.dry_run {
        return Ok(());
    }
    let post = || broker.post_for::<MigrationStatus>(PATH, &request);
    let status = progress::during("creating the moves", post)?;
    print(broker, &status);
    if !broker.json {
        say(
            "Point your applications at this broker in any order, then run `isthmus migrate finish`.",
        );
    }
    Ok(())
}

pub(super) fn print(broker: &Broker, status: &Reply<MigrationStatus>) {
    if broker.json {
        return say(&format!("{:#}", status.json));
    }
    let (from, hold) = (printable(&status.from), uptime(status.hold_seconds));
    say(&match status.state {
        MigrationState::Running => {
            format!(
                "Migrating from {from}. Messages follow their consumers after a hold time of {hold}."
            )
        }
        MigrationState::Paused => format!(
            "The migration from {from} is paused after a restore. `isthmus migrate start` resumes it."
        ),
        MigrationState::Finished => format!("The migration from {from} is finished."),
    });
    status.error.iter().for_each(|error| say(&format!("Error: {}", printable(error))));
    for queue in status.queues.iter().filter(|it| it.needs_operator()) {
        let advice = queue.attention.iter().filter(|_| !queue.manual).map(|it| it.advice());
        for text in queue.problem.as_deref().into_iter().chain(advice) {
            let (name, vhost) = (cell(&queue.name), cell(&queue.vhost));
            say(&format!("Needs the operator: {name} in vhost {vhost}: {}", printable(text)));
        }
    }
    if status.queues.is_empty() {
        return;
    }
    // Frameworks such as Celery declare dozens of idle queues.
    let mut queues: Vec<_> = status.queues.iter().collect();
    queues.sort_by_key(|it| {
        let consumers = it.consumers_here.max(it.consumers_old) > Some(0);
        let messages = it.messages_here.max(it.messages_old) > Some(0);
        !consumers && !messages && it.direction == FollowDirection::None
    });
    let text = table!(queues, |one| {
        "vhost" => one.vhost,
        "name" => one.name,
        "forwarded to" => match one.direction {
            FollowDirection::None => None,
            FollowDirection::Here => Some("this broker"),
            FollowDirection::Old => Some("old broker"),
            FollowDirection::Both => Some("both"),
        },
        "set by" => if one.manual { "operator" } else { "consumers" },
        "consumers here" => one.consumers_here,
        "old consumers" => one.consumers_old,
        "messages here" => one.messages_here,
        "old messages" => one.messages_old,
    });
    say(text.trim_end());
}

pub(super) fn finish(broker: &Broker, force: bool) -> Result<(), ManageError> {
    let (mut last, mut changed_at) = (None, Instant::now());
    let wait = || loop {
        let path = format!("{PATH}/finish");
        let result = broker.post_for::<FinishMigrationResult>(&path, &FinishMigration { force })?;
        let remaining = Some(result.json["switch_off"]["blockers"].clone());
        // Clients that keep working change the backlogs too.
        if remaining != last && (result.draining || last.is_none()) {
            (last, changed_at) = (remaining, Instant::now());
        }
        let patience = if result.draining { DRAIN_PATIENCE } else { PATIENCE };
        if result.finished || changed_at.elapsed() >= patience {
            return Ok::<_, ManageError>(result);
        }
        std::thread::sleep(Duration::from_secs(1));
    };
    let result = progress::during("checking the old broker, and moving its last messages", wait)?;
    if broker.json {
        say(&format!("{:#}", result.json));
    } else {
        result.switch_off.iter().for_each(|answer| say(&switch_off::describe(answer)));
    }
    if !result.finished {
        return Err(ManageError::Usage(
            "the migration keeps running; resolve what remains and repeat this, or use --force"
                .to_owned(),
        ));
    }
    if !broker.json {
        say("The migration is finished. Nothing is forwarded or copied any more.");
        result.kept.iter().for_each(|text| say(&format!("Warning: {}", printable(text))));
    }
    Ok(())
}
