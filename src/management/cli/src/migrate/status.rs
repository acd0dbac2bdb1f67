//! `isthmus migrate status`

use std::collections::{BTreeSet, HashSet};

use clap::Args;
use serde_json::{Value, json};

use crate::objects::list_path;
use crate::table::{self, cell, printable};
use crate::{Broker, ManageError, say};

#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    /// Only these moves
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Only the moves of this virtual host
    #[arg(long, value_name = "NAME")]
    vhost: Option<String>,
}

const COLUMNS: [(&str, &str); 11] = [
    ("vhost", "vhost"),
    ("name", "name"),
    ("state", "state"),
    ("old broker", "left"),
    ("here", "here"),
    ("rate/s", "rate"),
    ("taken", "leg.taken.count"),
    ("stored", "leg.stored.count"),
    ("checksums", "checksums"),
    ("marked", "leg.marked"),
    ("old clients", "client_count"),
];

pub(super) fn name(one: &Value) -> String {
    one["name"].as_str().unwrap_or_default().to_owned()
}

pub(super) fn reason(one: &Value) -> &str {
    one["reason"].as_str().unwrap_or_default()
}

pub(super) fn list(broker: &Broker, path: &str) -> Result<Vec<Value>, ManageError> {
    Ok(serde_json::from_value(broker.old_get(path)?).unwrap_or_default())
}

/// The status of the moves with these names.
pub(super) fn of(broker: &Broker, path: &str, names: &[&str]) -> Result<Vec<Value>, ManageError> {
    let (mut moves, names) = (list(broker, path)?, names.iter().collect::<HashSet<_>>());
    moves.retain(|one| one["name"].as_str().is_some_and(|name| names.contains(&name)));
    Ok(moves)
}

pub(super) fn run(broker: &Broker, args: &StatusArgs) -> Result<(), ManageError> {
    let mut moves = list(broker, &list_path("/api/migrations", args.vhost.as_deref()))?;
    if let Some(missing) = args.names.iter().find(|it| !moves.iter().any(|one| one["name"] == **it))
    {
        return Err(ManageError::Usage(format!("there is no move '{}'", printable(missing))));
    }
    moves.retain(|one| args.names.is_empty() || args.names.contains(&name(one)));
    print(broker, &moves);
    Ok(())
}

fn checksums(leg: &Value) -> Value {
    match (&leg["taken"]["checksum"], &leg["stored"]["checksum"]) {
        (taken, stored) if taken == stored => taken.clone(),
        (taken, stored) => format!("{} != {}", cell(taken), cell(stored)).into(),
    }
}

/// The counts and checksums of each direction, in words.
pub(super) fn totals(one: &Value) -> Vec<String> {
    let legs = ["forward", "back"].into_iter().filter(|leg| !one[leg].is_null());
    let words = |name: &str| {
        let [taken, stored] = ["taken", "stored"].map(|sum| cell(&one[name][sum]["count"]));
        format!("{name}: {taken} taken, {stored} stored, checksum {}", cell(&checksums(&one[name])))
    };
    legs.map(words).collect()
}

fn client(client: &Value) -> String {
    let [role, name, user, address] = ["role", "name", "user", "address"].map(|f| cell(&client[f]));
    format!("{role} {name} (user {user}, at {address})")
}

/// What does not fit into the row of a move.
fn remarks(one: &Value) -> Vec<String> {
    let mut lines: Vec<_> = one["reason"].as_str().map(printable).into_iter().collect();
    if !one["back"].is_null() {
        lines.extend(totals(one));
    }
    for leg in [&one["forward"], &one["back"]] {
        let [taken, stored] =
            ["taken", "stored"].map(|sum| leg[sum]["count"].as_u64().unwrap_or(0));
        if taken > stored {
            let queue = cell(&leg["dead_letter_queue"]);
            lines.push(format!("{} expired or were refused; see queue '{queue}'", taken - stored));
        }
    }
    if one["state"] == "paused" && one["kind"] != "queue" && one["here"].as_u64() > Some(0) {
        lines.push("its messages cannot go back; consume them here".to_owned());
    }
    let clients = one["clients"].as_array().into_iter().flatten();
    lines.extend(clients.map(|each| format!("still at the old broker: {}", client(each))));
    lines
}

pub(super) fn print(broker: &Broker, moves: &[Value]) {
    if broker.json {
        return say(&format!("{:#}", json!(moves)));
    }
    if moves.is_empty() {
        return say("There are no moves. `isthmus migrate move` starts one.");
    }
    let row = |one: &Value| {
        let mut row = one.clone();
        row["leg"] = one[one["direction"].as_str().unwrap_or_default()].clone();
        row["checksums"] = checksums(&row["leg"]);
        row
    };
    say(table::text(&moves.iter().map(row).collect::<Vec<_>>(), &COLUMNS).trim_end());
    // These are the same for all moves from one old broker.
    let mut shared = BTreeSet::new();
    for one in moves {
        remarks(one).iter().for_each(|line| say(&format!("{}: {line}", cell(&one["name"]))));
        shared.extend(one["survey_error"].as_str().map(printable));
        let publishers = one["publishers"].as_array().into_iter().flatten();
        shared.extend(
            publishers.map(|it| format!("still at {}: {}", cell(&one["from"]), client(it))),
        );
    }
    shared.iter().for_each(|line| say(line));
}
