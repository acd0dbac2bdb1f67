//! Mosquitto: `mosquitto.conf` with its includes, password files, ACL files and bridges.

mod acl;
mod bridges;
mod file;
mod keys;
mod limits;
mod listeners;
mod passwords;
mod patterns;
mod security;
mod users;

use std::path::Path;

use serde_json::json;

use crate::conf::{Entry, last};
use crate::{Error, Files, Origin, Plan, SourceFile};

/// The virtual host of all users and bridges.
const VHOST: &str = "/";

pub(crate) fn detects(file: &SourceFile) -> bool {
    let lines = file.text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let words: Vec<&str> =
        lines.filter_map(|line| line.split_whitespace().next()).take(50).collect();
    // ACL files have `user` and `topic` too.
    let is_own =
        |word: &&&str| keys::KEYS.group(word).is_some() && !["user", "topic"].contains(word);
    let own = words.iter().filter(is_own).count();
    let is_bridge = words.contains(&"connection") && own > 1;
    file.name().starts_with("mosquitto.conf") || is_bridge || own * 2 > words.len()
}

pub(crate) fn plan(found: &[SourceFile], files: &Files<'_>) -> Result<Plan, Error> {
    let mut plan = Plan { product: "Mosquitto".to_owned(), ..Plan::default() };
    plan.define("vhosts", json!({ "name": VHOST }));
    let config = file::read(found, files, &mut plan)?;
    let listeners = listeners::plan(&config, &mut plan);
    limits::plan(&config.entries, &mut plan);
    bridges::plan(&config.entries, files.disk.is_live(), &mut plan);
    note_database(&config, files, &mut plan);
    // The items of the files that it names follow those of the configuration.
    let first_of_users = plan.items.len();
    users::plan(&config, &listeners, files, &mut plan)?;
    let of_users = plan.items.split_off(first_of_users);
    keys::KEYS.report(&config.entries, &mut plan);
    plan.items.extend(of_users);
    Ok(plan)
}

/// A broker that takes Mosquitto's place does not read its database.
fn note_database(config: &file::Config, files: &Files<'_>, plan: &mut Plan) {
    if !files.disk.is_live() {
        return;
    }
    let text = |key| last(&config.entries, key).and_then(Entry::text);
    let path = Path::new(text("persistence_location").unwrap_or_default())
        .join(text("persistence_file").unwrap_or("mosquitto.db"));
    if files.disk.is_file(&path) {
        let detail = "its sessions and messages are not read, and need a move: run `isthmus migrate \
                      import` with this file, then delete it";
        plan.advise(Origin::whole(path.display()), "Mosquitto's data", detail);
    }
}
