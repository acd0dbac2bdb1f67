//! `isthmus migrate status`

use std::collections::{BTreeSet, HashSet};

use clap::Args;
use isthmus_api::migrations::{MoveKind, MoveState, MoveStatus, MoveTotals, OldClient};
use serde_json::json;

use super::cutover;
use crate::api_client::Reply;
use crate::objects::list_path;
use crate::table::{cell, printable, table};
use crate::{Broker, ManageError, say};

#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    /// Only these moves
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Only the moves of this virtual host
    #[arg(long, value_name = "NAME")]
    vhost: Option<String>,
    /// Check whether the whole old broker can be switched off; exits with 1 unless it can
    #[arg(long, conflicts_with = "names")]
    switch_off: bool,
    /// Show only the migration that `start` has begun
    #[arg(long, conflicts_with_all = ["names", "vhost", "switch_off"])]
    migration: bool,
    /// Show only the manual moves, with their counts and checksums
    #[arg(long, conflicts_with_all = ["migration", "switch_off"])]
    moves: bool,
}

pub(super) fn list(broker: &Broker, path: &str) -> Result<Vec<Reply<MoveStatus>>, ManageError> {
    broker.get_rows(path)
}

/// The status of the moves with these names.
pub(super) fn of(
    broker: &Broker,
    path: &str,
    names: &[&str],
) -> Result<Vec<Reply<MoveStatus>>, ManageError> {
    let (mut moves, names) = (list(broker, path)?, names.iter().collect::<HashSet<_>>());
    moves.retain(|one| names.contains(&one.name.as_str()));
    Ok(moves)
}

pub(super) fn run(broker: &Broker, args: &StatusArgs) -> Result<(), ManageError> {
    if args.switch_off {
        return super::switch_off::run(broker, args.vhost.as_deref());
    }
    let is_plain = !args.moves && args.names.is_empty() && args.vhost.is_none() && !broker.json;
    let migration = if args.migration || is_plain { cutover::latest(broker)? } else { None };
    if args.migration {
        let missing = || ManageError::Usage("no migration has been started".to_owned());
        cutover::print(broker, &migration.ok_or_else(missing)?);
        return Ok(());
    }
    let mut moves = list(broker, &list_path("/api/migrations", args.vhost.as_deref()))?;
    if let Some(migration) = migration {
        cutover::print(broker, &migration);
        cutover::print_next_step(broker, &migration)?;
        if moves.is_empty() {
            return Ok(());
        }
    }
    if let Some(missing) = args.names.iter().find(|it| !moves.iter().any(|one| one.name == **it)) {
        return Err(ManageError::Usage(format!("there is no move '{}'", printable(missing))));
    }
    moves.retain(|one| args.names.is_empty() || args.names.contains(&one.name));
    print(broker, &moves);
    if !broker.json && moves.iter().any(|one| one.to.is_none()) {
        say("`isthmus migrate status --switch-off` checks the whole old broker.");
    }
    Ok(())
}

/// The messages that were taken, and those that were stored.
fn counts(leg: &MoveTotals) -> [Option<u64>; 2] {
    [&leg.taken, &leg.stored].map(|sum| sum.as_ref().map(|sum| sum.count))
}

fn checksums(leg: &MoveTotals) -> Option<String> {
    let (taken, stored) = (&leg.taken.as_ref()?.checksum, &leg.stored.as_ref()?.checksum);
    Some(if taken == stored { taken.clone() } else { format!("{taken} != {stored}") })
}

fn legs(one: &MoveStatus) -> impl Iterator<Item = (&str, &MoveTotals)> {
    std::iter::once(("forward", &one.forward)).chain(one.back.as_ref().map(|back| ("back", back)))
}

/// The counts and checksums of each direction, in words.
pub(super) fn totals(one: &MoveStatus) -> Vec<String> {
    let lines = legs(one).map(|(name, leg)| {
        let [taken, stored] = counts(leg).map(|count| cell(&count));
        format!("{name}: {taken} read, {stored} written, checksum {}", cell(&checksums(leg)))
    });
    lines.collect()
}

fn client(OldClient { role, name, user, address }: &OldClient) -> String {
    format!("{} {} (user {}, at {})", role.name(), cell(name), cell(user), cell(address))
}

pub(super) fn dead_letters(one: &MoveStatus) -> impl Iterator<Item = String> {
    legs(one).filter_map(|(_, leg)| {
        let [taken, stored] = counts(leg).map(Option::unwrap_or_default);
        let queue = cell(&leg.dead_letter_queue);
        (taken > stored).then(|| {
            format!(
                "{} dead-lettered to queue '{queue}'; the header x-isthmus-error has the reason",
                taken - stored
            )
        })
    })
}

/// What does not fit into the row of a move.
fn remarks(one: &MoveStatus) -> Vec<String> {
    let mut lines = Vec::from_iter(one.reason.as_deref().map(printable));
    if one.back.is_some() && one.state != MoveState::Prepared {
        lines.extend(totals(one));
    }
    lines.extend(dead_letters(one));
    if one.state == MoveState::Paused && one.kind != MoveKind::Queue && one.here > Some(0) {
        lines.push("its messages cannot go back; consume them here".to_owned());
    }
    if let Some(url) = &one.to {
        let backlog = one.left.map(|left| format!(", which has {left} messages"));
        let (backlog, consumers) = (backlog.unwrap_or_default(), cell(&one.client_count));
        lines.push(format!("to {}{backlog}; consumers here: {consumers}", printable(url)));
    }
    let clients = one.clients.iter().flatten();
    lines.extend(clients.map(|each| format!("still at the old broker: {}", client(each))));
    lines
}

pub(super) fn print(broker: &Broker, moves: &[Reply<MoveStatus>]) {
    if broker.json {
        return say(&format!("{:#}", json!(moves)));
    }
    if moves.is_empty() {
        return say("There are no moves. `isthmus migrate move` starts one.");
    }
    let text = table!(moves, |one| {
        "vhost" => one.vhost,
        "name" => one.name,
        "state" => one.state,
        "old broker" => one.left.filter(|_| one.to.is_none()),
        "this broker" => one.here,
        "rate/s" => one.rate,
        "read" => counts(one.totals())[0],
        "written" => counts(one.totals())[1],
        "checksums" => checksums(one.totals()),
        "possible duplicates" => one.totals().marked,
        "old clients" => one.client_count.filter(|_| one.to.is_none()),
    });
    say(text.trim_end());
    for one in moves {
        remarks(one).iter().for_each(|line| say(&format!("{}: {line}", cell(&one.name))));
    }
    print_shared(moves);
}

fn print_shared(moves: &[Reply<MoveStatus>]) {
    print_old_brokers(moves.iter().map(|one| &one.body));
    let warnings: BTreeSet<_> = moves.iter().flat_map(|one| &one.warnings).collect();
    warnings.iter().for_each(|text| say(&printable(text)));
}

/// Prints once what is the same for all moves from one old broker.
pub(super) fn print_old_brokers<'m>(moves: impl Iterator<Item = &'m MoveStatus>) {
    let mut shared = BTreeSet::new();
    for one in moves {
        shared.extend(one.stranded.iter().map(|queue| {
            format!(
                "{}: its messages wait here, but its consumers are at the old broker; \
                 `isthmus migrate prepare` forwards them",
                cell(queue)
            )
        }));
        shared.extend(one.losses.iter().map(|text| printable(text)));
        shared.extend(one.drift.as_ref().and_then(super::switch_off::describe_drift));
        shared.extend(one.survey_error.as_deref().map(printable));
        let publishers = one.publishers.iter().flatten();
        shared.extend(publishers.map(|it| format!("still at {}: {}", cell(&one.from), client(it))));
    }
    shared.iter().for_each(|line| say(line));
}
