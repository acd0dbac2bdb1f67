//! `isthmus encryption`

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use isthmus_broker::storage::encryption::{KEY_BYTES, LocalMasterKey, Secret};
use serde_json::{Value, json};

use super::keys::ago;
use super::table::{self, cell};
use super::{Broker, ManageError, Target, say};
use crate::Host;
use crate::api_client::{ApiError, refused};
use crate::complain;

const POLL_EVERY: Duration = Duration::from_millis(500);

/// `--wait` prints the progress at most this often.
const REPORT_EVERY: Duration = Duration::from_secs(2);

/// How long `--wait` tolerates a broker that does not respond, as during a failover.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub struct EncryptionArgs {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Option<EncryptionCommand>,
}

#[derive(Debug, Subcommand)]
enum EncryptionCommand {
    /// Show each node's state and keys; exits with 1 if a node is unreachable or failing
    Status {
        /// Show the progress until every node has converted its files
        #[arg(long)]
        wait: bool,
        /// Exit with 1 unless all data is encrypted on every node
        #[arg(long)]
        check: bool,
    },
    /// Create a new data key; existing files are re-encrypted in the background
    RotateDataKey {
        /// Only on this node, by name or number
        #[arg(long)]
        node: Option<String>,
        /// Show the progress until the files are re-encrypted
        #[arg(long)]
        wait: bool,
    },
    /// Re-encrypt the data keys with the current master key; no data is rewritten
    RotateMasterKey {
        /// Only on this node, by name or number
        #[arg(long)]
        node: Option<String>,
    },
    /// Write a new master key to a file, for encryption.key_file; needs no broker
    GenerateKey {
        /// The file; it must not exist
        file: PathBuf,
    },
}

pub(super) fn run(args: &EncryptionArgs, host: &dyn Host) -> Result<(), ManageError> {
    let connect = || Broker::new(&args.target, host);
    match &args.command {
        None => status(&connect()?, false, None).map(drop),
        Some(EncryptionCommand::Status { wait, check }) => {
            let status = status(&connect()?, *wait, None)?;
            if *check { require_encrypted(nodes(&status)) } else { Ok(()) }
        }
        Some(EncryptionCommand::RotateDataKey { node, wait }) => {
            let broker = connect()?;
            let rotated = rotate(&broker, "data", node.as_deref(), *wait)?;
            if *wait { status(&broker, true, Some(nodes(&rotated))).map(drop) } else { Ok(()) }
        }
        Some(EncryptionCommand::RotateMasterKey { node }) => {
            rotate(&connect()?, "master", node.as_deref(), false).map(drop)
        }
        Some(EncryptionCommand::GenerateKey { file }) => generate_key(file, args.target.json),
    }
}

fn nodes(response: &Value) -> &[Value] {
    response["nodes"].as_array().map_or(&[], Vec::as_slice)
}

/// Rotates the `data` or `master` key. If a status follows, that is the only JSON printed.
fn rotate(
    broker: &Broker,
    key: &str,
    node: Option<&str>,
    status_follows: bool,
) -> Result<Value, ManageError> {
    let path = format!("/api/encryption/rotate-{key}-key");
    let body = json!({ "node": node }).to_string().into_bytes();
    // A failure is reported by the rotation.
    let before = broker.old_get("/api/encryption").unwrap_or_default();
    let (code, response) = broker.api.answer("POST", &path, Some(body))?;
    let is_done = code == 200 && !nodes(&response).is_empty();
    if !broker.json {
        for node in nodes(&response).iter().filter(|node| node["rotated"] == true) {
            let (name, id) = (cell(&node["name"]), cell(&node[format!("{key}_key")]));
            let earlier = nodes(&before).iter().find(|earlier| earlier["name"] == node["name"]);
            let keys = earlier.and_then(|earlier| earlier["keys"].as_array());
            if !keys.is_some_and(|keys| keys.iter().all(|key| key["master_key"] == id.as_str())) {
                say(&format!("{name}: the {key} key is now {id}"));
            } else if id.starts_with("file:") {
                say(&format!(
                    "{name}: the master key is still {id}; put the new key on the first line of the key file"
                ));
            } else {
                say(&format!("{name}: the master key is still {id}"));
            }
        }
    } else if !(nodes(&response).is_empty() || is_done && status_follows) {
        say(&format!("{response:#}"));
    }
    match code {
        _ if is_done => Ok(response),
        200 => Err(ApiError::NotJson(path).into()),
        _ if !nodes(&response).is_empty() => Err(ManageError::Rotation(cell(&response["reason"]))),
        _ => Err(refused("rotation", code, &response).with_hint(&path).into()),
    }
}

/// Shows all nodes, or `only` some.
fn status(broker: &Broker, wait: bool, only: Option<&[Value]>) -> Result<Value, ManageError> {
    let fetch = || {
        let mut response = broker.old_get("/api/encryption")?;
        if let (Some(only), Some(Value::Array(all))) = (only, response.get_mut("nodes")) {
            all.retain(|node| only.iter().any(|one| one["name"] == node["name"]));
        }
        Ok::<_, ManageError>(response)
    };
    let mut response = fetch()?;
    let (mut answered, mut reported) = (Instant::now(), None::<Instant>);
    while wait && nodes(&response).iter().any(|node| is_converting(node) && !has_error(node)) {
        if reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
            for node in nodes(&response).iter().filter(|node| is_converting(node)) {
                complain(&format_args!("{}: {}", cell(&node["name"]), describe(node)));
            }
            reported = Some(Instant::now());
        }
        std::thread::sleep(POLL_EVERY);
        match fetch() {
            Ok(next) => (response, answered) = (next, Instant::now()),
            Err(error) if answered.elapsed() > OUTAGE_MAX => return Err(error),
            Err(_) => {}
        }
    }
    if broker.json {
        say(&format!("{response:#}"));
    } else {
        show(nodes(&response));
    }
    if nodes(&response).iter().any(is_failing) { Err(ManageError::Unwell) } else { Ok(response) }
}

fn require_encrypted(nodes: &[Value]) -> Result<(), ManageError> {
    let is_encrypted =
        |node: &Value| matches!(node["state"].as_str(), Some("encrypted" | "re-encrypting"));
    let others: Vec<_> =
        nodes.iter().filter(|node| !is_encrypted(node)).map(|node| cell(&node["name"])).collect();
    if others.is_empty() { Ok(()) } else { Err(ManageError::NotEncrypted(others.join(", "))) }
}

fn is_converting(node: &Value) -> bool {
    matches!(node["state"].as_str(), Some("encrypting" | "re-encrypting" | "decrypting"))
}

/// Whether the node is unreachable, or its conversion fails.
fn has_error(node: &Value) -> bool {
    !node["error"].is_null()
}

fn is_failing(node: &Value) -> bool {
    let has = |problem: &str| !node["key_problems"][problem].is_null();
    has_error(node) || has("missing_master_key") || has("rotation_error")
}

/// A node's state, with its progress.
fn describe(node: &Value) -> String {
    let state = cell(&node["state"]);
    if !is_converting(node) {
        return state;
    }
    if node["remaining_bytes"] == 0 {
        return format!("{state}, finishing");
    }
    let (percent, left) = (cell(&node["percent_done"]), size(&node["remaining_bytes"]));
    format!("{state}, {percent}% done, {left} left")
}

/// The line of `isthmus status`, from the entries of `/api/nodes`.
pub(super) fn summary(nodes: &[Value]) -> Option<String> {
    // A node of an earlier release has no such field.
    let state_of = |node: &Value| match node.get("encryption") {
        Some(encryption) => encryption.is_object().then(|| describe(encryption)),
        None => node.get("version").map(|_| "plain".to_owned()),
    };
    let known: Vec<_> =
        nodes.iter().filter_map(|node| Some((cell(&node["name"]), state_of(node)?))).collect();
    let (_, first) = known.first()?;
    if known.iter().all(|(_, state)| state == first) {
        return Some(if first == "plain" { "off".to_owned() } else { first.clone() });
    }
    let each: Vec<_> = known.iter().map(|(name, state)| format!("{name}: {state}")).collect();
    Some(each.join("; "))
}

fn show(nodes: &[Value]) {
    let state = |node: &Value| {
        json!({
            "name": node["name"],
            "state": describe(node),
            "encrypted": size(&node["encrypted_bytes"]),
            "plain": size(&node["plain_bytes"]),
        })
    };
    let columns =
        [("node", "name"), ("state", "state"), ("encrypted", "encrypted"), ("plain", "plain")];
    say(table::text(&nodes.iter().map(state).collect::<Vec<_>>(), &columns).trim_end());
    show_keys(nodes);
    for node in nodes {
        let problems = &node["key_problems"];
        for (label, text) in [
            ("error", &node["error"]),
            ("the next start will fail", &problems["missing_master_key"]),
            ("the scheduled rotation is failing", &problems["rotation_error"]),
            ("run rotate-master-key to use the new master key", &problems["unused_master_key"]),
        ] {
            if !text.is_null() {
                say(&format!("\n{}: {label}: {}", cell(&node["name"]), cell(text)));
            }
        }
    }
    if nodes.iter().all(|node| node["state"] == "plain") {
        say("\nTo enable encryption, run `isthmus encryption generate-key FILE`, set \
             encryption.key_file, and restart.");
    }
}

fn show_keys(nodes: &[Value]) {
    let mut rows = Vec::new();
    for node in nodes {
        for key in node["keys"].as_array().into_iter().flatten() {
            let mut row = key.clone();
            row["node"] = node["name"].clone();
            row["created_at"] = ago(&key["created_at"]);
            row["bytes"] = size(&key["bytes"]).into();
            rows.push(row);
        }
    }
    let columns = [
        ("node", "node"),
        ("data key", "id"),
        ("active", "active"),
        ("created", "created_at"),
        ("files", "files"),
        ("size", "bytes"),
        ("master key", "master_key"),
    ];
    if !rows.is_empty() {
        say(&format!("\n{}", table::text(&rows, &columns).trim_end()));
    }
}

fn size(bytes: &Value) -> String {
    let Some(bytes) = bytes.as_u64() else { return cell(bytes) };
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|(_, shift)| bytes >> shift > 0) {
        Some((unit, shift)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}

fn generate_key(path: &Path, as_json: bool) -> Result<(), ManageError> {
    let failed = |what: String| ManageError::File { path: path.display().to_string(), what };
    let mut key = [0; KEY_BYTES];
    getrandom::fill(&mut key).map_err(|error| failed(format!("no random numbers: {error}")))?;
    let hex: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
    write_new(path, &format!("{hex}\n")).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            failed("the file exists, and may hold a key that is in use; choose another".into())
        }
        _ => failed(error.to_string()),
    })?;
    let name = Secret::from_bytes(&key).map(|key| LocalMasterKey::name_of(&key));
    let (name, file) = (name.unwrap_or_default(), path.display().to_string());
    if as_json {
        say(&format!("{:#}", json!({ "file": file, "master_key": name })));
    } else {
        say(&format!("wrote master key {name} to {file}"));
        say("Keep a copy in a safe place: without it, the data and its backups cannot be read.");
    }
    Ok(())
}

/// Creates a private file durably: data must never outlive its key in a power cut.
fn write_new(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    file.write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .and_then(|()| File::open(parent.unwrap_or(Path::new(".")))?.sync_all())
        .inspect_err(|_| drop(fs::remove_file(path)))
}
