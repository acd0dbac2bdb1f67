//! `isthmus users import`: the password files of Mosquitto, Artemis and ActiveMQ.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use isthmus_api::definitions::ImportReport;
use isthmus_api::field;
use isthmus_api::users::{Permission, PutUser, User};
use isthmus_auth::{FilePassword, PasswordFile};
use isthmus_text::{LATIN_1, decode, decode_as};
use serde_json::{Value, json};

use super::table::cell;
use super::{Broker, ManageError, say};
use crate::api_client::segment;

/// Bad lines that are shown: a file of the wrong kind has nothing else.
const ERRORS_SHOWN: usize = 20;

#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// Mosquitto's password file, artemis-users.properties or ActiveMQ's users.properties
    file: PathBuf,
    /// The file's format; by default it is detected
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Replace the passwords of existing users instead of skipping them; their tags stay
    #[arg(long)]
    overwrite: bool,
    /// Give the new users all permissions in this virtual host
    #[arg(long, value_name = "NAME")]
    full_access: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// NAME:HASH
    Mosquitto,
    /// Java properties
    Properties,
}

pub(super) fn import(broker: &Broker, args: &ImportArgs) -> Result<(), ManageError> {
    let in_file = read(args)?;
    require_vhost(broker, args.full_access.as_deref())?;
    let existing = broker.get::<Vec<User>>("/api/users")?.body;
    let tags: HashMap<_, _> = existing.into_iter().map(|user| (user.name, user.tags)).collect();
    let (mut users, mut permissions, mut skipped) = (Vec::new(), Vec::new(), Vec::new());
    for (name, password) in in_file {
        let tags = tags.get(&name);
        if tags.is_some() && !args.overwrite {
            skipped.push(name);
            continue;
        }
        if let (Some(vhost), None) = (&args.full_access, tags) {
            let [configure, write, read] = [".*"; 3].map(str::to_owned);
            let (user, vhost) = (name.clone(), vhost.clone());
            permissions.push(Permission {
                user,
                vhost,
                configure,
                write,
                read,
                ..Permission::default()
            });
        }
        let mut user = PutUser { name: Some(name), tags: tags.cloned(), ..PutUser::default() };
        match password {
            FilePassword::Hash(hash) => user.password_hash = Some(hash.text()),
            FilePassword::Plain(password) => user.password = Some(password),
        }
        users.push(user);
    }
    let imported = users.len();
    if let Some(text) = store(broker, &users, &permissions)?.message(imported) {
        return Err(failed(args, text));
    }
    if broker.json {
        say(&format!("{:#}", json!({ "imported": imported, "skipped": skipped })));
        return Ok(());
    }
    for name in &skipped {
        say(&format!("skipped {name}: the user exists; --overwrite replaces its password"));
    }
    say(&format!("imported {imported} of {} users", imported + skipped.len()));
    Ok(())
}

pub(super) fn require_vhost(broker: &Broker, full_access: Option<&str>) -> Result<(), ManageError> {
    if let Some(vhost) = full_access {
        let path = format!("/api/vhosts/{}", segment(vhost));
        broker.api.ask("virtual host of --full-access", "GET", &path, None)?;
    }
    Ok(())
}

/// The users that the broker did not store, with the reasons.
#[derive(Default)]
pub(super) struct Refused {
    names: HashSet<String>,
    reasons: Vec<String>,
}

impl Refused {
    pub(super) fn contains(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    pub(super) fn message(&self, total: usize) -> Option<String> {
        let summary = format!("the broker refused {} of {total} users", self.reasons.len());
        (!self.reasons.is_empty()).then(|| listed(&summary, &self.reasons))
    }
}

/// Stores many users in one request.
pub(super) fn store(
    broker: &Broker,
    users: &[PutUser],
    permissions: &[Permission],
) -> Result<Refused, ManageError> {
    let definitions = json!({ "users": users, "permissions": permissions });
    let response = broker.post_for::<Option<ImportReport>>("/api/definitions", &definitions)?;
    let left_out = response.iter().flat_map(|report| &report.left_out);
    let mut refused = Refused::default();
    for one in left_out.filter(|one| &*one.section == "users") {
        let name = one.object.get(field!(PutUser, name));
        refused.names.extend(name.and_then(Value::as_str).map(str::to_owned));
        refused.reasons.push(format!("user '{}': {}", cell(&name), cell(&one.reason)));
    }
    Ok(refused)
}

fn read(args: &ImportArgs) -> Result<Vec<(String, FilePassword)>, ManageError> {
    let unreadable = |error: std::io::Error| failed(args, error.to_string());
    let content = std::fs::read(&args.file).map_err(unreadable)?;
    // Java reads properties as Latin-1. Hashes are ASCII, so this text also shows the format.
    let latin_1 = decode_as(&content, LATIN_1).map_err(unreadable)?;
    let is_properties = args.file.extension().is_some_and(|ending| ending == "properties");
    let format = match args.format {
        Some(Format::Mosquitto) => PasswordFile::Mosquitto,
        Some(Format::Properties) => PasswordFile::Properties,
        None if is_properties => PasswordFile::Properties,
        None => PasswordFile::detect(&latin_1).ok_or_else(|| {
            let why = "it has no password hash of Mosquitto or Artemis; for Java properties with \
                       plain passwords, add --format properties";
            failed(args, why.to_owned())
        })?,
    };
    let text = match format {
        PasswordFile::Properties => latin_1,
        PasswordFile::Mosquitto => decode(&content).map_err(unreadable)?,
    };
    let users = format.read(&text).map_err(|errors| {
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        failed(args, listed("nothing was imported", &errors))
    })?;
    if users.is_empty() {
        return Err(failed(args, "it has no users".to_owned()));
    }
    Ok(users)
}

fn listed(summary: &str, problems: &[String]) -> String {
    let shown = &problems[..problems.len().min(ERRORS_SHOWN)];
    let text = format!("{summary}:\n  {}", shown.join("\n  "));
    match problems.len() - shown.len() {
        0 => text,
        more => format!("{text}\n  and {more} more"),
    }
}

fn failed(args: &ImportArgs, what: String) -> ManageError {
    ManageError::File { path: args.file.display().to_string(), what }
}
