//! `isthmus encryption`

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use isthmus_api::encryption::{
    DataKeyUsage, EncryptionReport, EncryptionRotation, EncryptionState, NodeEncryption,
    NodeKeyRotation, RotateEncryptionKey,
};
use isthmus_api::field;
use isthmus_api::nodes::NodeDetails;
use isthmus_broker::storage::encryption::{KEY_BYTES, LocalMasterKey, RecoveryKey, Secret};
use serde::Deserialize;
use serde_json::json;

use super::keys::time_ago;
use super::table::{cell, table};
use super::{Broker, ManageError, Target, say};
use crate::Host;
use crate::api_client::{ApiError, Reply, refused};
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
        /// Test the master keys; exit with 1 unless they work and all data is encrypted on every node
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
    /// Write a private recovery key to a file, and print encryption.recovery_public_key; needs no
    /// broker
    GenerateRecoveryKey {
        /// The file; it must not exist
        file: PathBuf,
    },
}

pub(super) fn run(args: &EncryptionArgs, host: &dyn Host) -> Result<(), ManageError> {
    let connect = || Broker::new(&args.target, host);
    match &args.command {
        None => status(&connect()?, false, None).map(drop),
        Some(EncryptionCommand::Status { wait, check }) => {
            let broker = connect()?;
            let do_keys_work = !*check || test_master_keys(&broker)?;
            let status = status(&broker, *wait, None)?;
            if !do_keys_work {
                return Err(ManageError::Unwell);
            }
            if *check { require_encrypted(&status.nodes) } else { Ok(()) }
        }
        Some(EncryptionCommand::RotateDataKey { node, wait }) => {
            let broker = connect()?;
            let rotated = rotate(&broker, "data", node.as_deref(), *wait)?;
            if *wait { status(&broker, true, Some(&rotated)).map(drop) } else { Ok(()) }
        }
        Some(EncryptionCommand::RotateMasterKey { node }) => {
            rotate(&connect()?, "master", node.as_deref(), false).map(drop)
        }
        Some(EncryptionCommand::GenerateKey { file }) => generate_key(file, args.target.json),
        Some(EncryptionCommand::GenerateRecoveryKey { file }) => {
            generate_recovery_key(file, args.target.json)
        }
    }
}

/// Has every node test its master key; false if a test fails or cannot run.
pub(super) fn test_master_keys(broker: &Broker) -> Result<bool, ManageError> {
    let path = "/api/encryption/check";
    let report = match broker.api.answer("GET", path, None)? {
        (200, response) => Reply::<EncryptionReport>::decode(path, response)?.body,
        (code, response) => {
            return Err(refused("key test", code, &response).with_hint("POST", path).into());
        }
    };
    let mut all_work = true;
    for node in report.nodes.iter().filter(|node| node.status.state != EncryptionState::Plain) {
        let (name, details) = (cell(&node.name), node.status.details.as_ref());
        if let Some(error) = details.and_then(|it| it.key_problems.master_key_error()) {
            complain(&format_args!("{name}: the master key does not work: {}", cell(error)));
            all_work = false;
        } else if !details.is_some_and(|it| it.master_key_tested) {
            let why = if details.is_some() { "has no data key" } else { "is unreachable" };
            complain(&format_args!("{name}: the master key was not tested: the node {why}"));
            all_work = false;
        }
    }
    Ok(all_work)
}

/// Whether a running node may have a master key.
pub(super) fn may_be_encrypted(nodes: &[NodeDetails]) -> bool {
    let mut states =
        nodes.iter().filter(|node| node.running).map(|node| node.stats.encryption.as_ref());
    states.any(|summary| summary.is_none_or(|summary| summary.state != EncryptionState::Plain))
}

fn keys(node: &NodeEncryption) -> Option<&[DataKeyUsage]> {
    node.status.details.as_ref().map(|details| details.keys.as_slice())
}

/// Rotates the `data` or `master` key. If a status follows, that is the only JSON printed.
fn rotate(
    broker: &Broker,
    key: &str,
    node: Option<&str>,
    status_follows: bool,
) -> Result<Vec<NodeKeyRotation>, ManageError> {
    let path = format!("/api/encryption/rotate-{key}-key");
    let body = json!(RotateEncryptionKey { node: node.into() }).to_string().into_bytes();
    // A failure is reported by the rotation.
    let before = broker.get::<EncryptionReport>("/api/encryption");
    let before = before.map(|reply| reply.body.nodes).unwrap_or_default();
    let (code, response) = broker.api.answer("POST", &path, Some(body))?;
    let EncryptionRotation { nodes, reason, .. } =
        EncryptionRotation::deserialize(&response).unwrap_or_default();
    let is_done = code == 200 && !nodes.is_empty();
    if !broker.json {
        for node in nodes.iter().filter(|node| node.rotated) {
            let id = node.data_key.as_ref().or(node.master_key.as_ref());
            let (name, id) = (cell(&node.name), cell(&id));
            let keys = before.iter().find(|earlier| earlier.name == node.name).and_then(keys);
            if !keys.is_some_and(|keys| keys.iter().all(|key| key.master_key == id)) {
                say(&format!("{name}: the {key} key is now {id}"));
            } else if id.starts_with("file:") {
                say(&format!(
                    "{name}: the master key is still {id}; put the new key on the first line of the key file"
                ));
            } else {
                say(&format!("{name}: the master key is still {id}"));
            }
        }
    } else if !(nodes.is_empty() || is_done && status_follows) {
        say(&format!("{response:#}"));
    }
    match code {
        _ if is_done => Ok(nodes),
        200 => Err(ApiError::NotJson(path).into()),
        _ if !nodes.is_empty() => Err(ManageError::Rotation(cell(&reason))),
        _ => Err(refused("rotation", code, &response).with_hint("POST", &path).into()),
    }
}

/// Shows all nodes, or `only` some.
fn status(
    broker: &Broker,
    wait: bool,
    only: Option<&[NodeKeyRotation]>,
) -> Result<EncryptionReport, ManageError> {
    let fetch = || {
        let mut response = broker.get::<EncryptionReport>("/api/encryption")?;
        if let Some(only) = only {
            let json = &mut response.json[field!(EncryptionReport, nodes)];
            let mut nodes = Reply::rows(response.body.nodes, json);
            nodes.retain(|node| only.iter().any(|one| one.name == node.name));
            *json = json!(nodes);
            response.body.nodes = nodes.into_iter().map(|node| node.body).collect();
        }
        Ok::<_, ManageError>(response)
    };
    let mut response = fetch()?;
    let (mut responded, mut reported) = (Instant::now(), None::<Instant>);
    let is_progressing =
        |node: &NodeEncryption| node.status.state.is_converting() && node.status.error.is_none();
    while wait && response.nodes.iter().any(is_progressing) {
        if reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
            for node in response.nodes.iter().filter(|node| node.status.state.is_converting()) {
                complain(&format_args!("{}: {}", cell(&node.name), describe(node)));
            }
            reported = Some(Instant::now());
        }
        std::thread::sleep(POLL_EVERY);
        match fetch() {
            Ok(next) => (response, responded) = (next, Instant::now()),
            Err(error) if responded.elapsed() > OUTAGE_MAX => return Err(error),
            Err(_) => {}
        }
    }
    if broker.json {
        say(&format!("{:#}", response.json));
    } else {
        show(&response.nodes);
    }
    if response.nodes.iter().any(is_failing) { Err(ManageError::Unwell) } else { Ok(response.body) }
}

fn require_encrypted(nodes: &[NodeEncryption]) -> Result<(), ManageError> {
    let is_encrypted = |node: &NodeEncryption| {
        matches!(node.status.state, EncryptionState::Encrypted | EncryptionState::ReEncrypting)
    };
    let others: Vec<_> =
        nodes.iter().filter(|node| !is_encrypted(node)).map(|node| cell(&node.name)).collect();
    if others.is_empty() { Ok(()) } else { Err(ManageError::NotEncrypted(others.join(", "))) }
}

fn is_failing(node: &NodeEncryption) -> bool {
    let problems = node.status.details.as_ref().map(|details| &details.key_problems);
    node.status.error.is_some()
        || problems.is_some_and(|it| it.master_key_error().is_some() || it.rotation_error.is_some())
}

fn describe(node: &NodeEncryption) -> String {
    match &node.status.details {
        Some(details) => progress(node.status.state, details.percent_done, details.remaining_bytes),
        None => cell(&node.status.state),
    }
}

/// A state, with the progress of its conversion.
fn progress(state: EncryptionState, percent_done: u64, remaining_bytes: u64) -> String {
    let name = cell(&state);
    match remaining_bytes {
        _ if !state.is_converting() => name,
        0 => format!("{name}, finishing"),
        bytes => format!("{name}, {percent_done}% done, {} left", size(bytes)),
    }
}

/// The line of `isthmus status`.
pub(super) fn summary(nodes: &[NodeDetails]) -> Option<String> {
    let state_of = |node: &NodeDetails| {
        let summary = node.stats.encryption.as_ref()?;
        Some(progress(summary.state, summary.percent_done, summary.remaining_bytes))
    };
    let known: Vec<_> =
        nodes.iter().filter_map(|node| Some((cell(&node.name), state_of(node)?))).collect();
    let (_, first) = known.first()?;
    if known.iter().all(|(_, state)| state == first) {
        return Some(if first == "plain" { "off".to_owned() } else { first.clone() });
    }
    let each: Vec<_> = known.iter().map(|(name, state)| format!("{name}: {state}")).collect();
    Some(each.join("; "))
}

fn show(nodes: &[NodeEncryption]) {
    let text = table!(nodes, |node| {
        "node" => node.name,
        "state" => describe(node),
        "encrypted" => cell(&node.status.details.as_ref().map(|it| size(it.encrypted_bytes))),
        "unencrypted" => cell(&node.status.details.as_ref().map(|it| size(it.plain_bytes))),
    });
    say(text.trim_end());
    show_keys(nodes);
    for node in nodes {
        let problems =
            node.status.details.as_ref().map(|it| it.key_problems.clone()).unwrap_or_default();
        let recovery_key = node.status.details.as_ref().and_then(|it| it.recovery_key.clone());
        for (label, text) in [
            ("recovery key", &recovery_key),
            ("error", &node.status.error),
            ("the next start will fail", &problems.missing_master_key),
            ("the key service is unavailable", &problems.key_service_error),
            ("the scheduled rotation is failing", &problems.rotation_error),
            ("run rotate-master-key to use the new master key", &problems.unused_master_key),
        ] {
            if text.is_some() {
                say(&format!("\n{}: {label}: {}", cell(&node.name), cell(text)));
            }
        }
    }
    if nodes.iter().all(|node| node.status.state == EncryptionState::Plain) {
        say("\nTo enable encryption, run `isthmus encryption generate-key FILE`, set \
             encryption.key_file, and restart.");
    }
}

fn show_keys(nodes: &[NodeEncryption]) {
    let rows = Vec::from_iter(
        nodes.iter().flat_map(|node| keys(node).into_iter().flatten().map(move |key| (node, key))),
    );
    let text = table!(rows, |(node, key)| {
        "node" => node.name,
        "data key" => key.id,
        "active" => key.active,
        "created" => time_ago(key.created_at),
        "files" => key.files,
        "size" => size(key.bytes),
        "master key" => key.master_key,
    });
    if !rows.is_empty() {
        say(&format!("\n{}", text.trim_end()));
    }
}

fn size(bytes: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|(_, shift)| bytes >> shift > 0) {
        Some((unit, shift)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}

fn write_random_key(path: &Path) -> Result<Secret, ManageError> {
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
    Ok(Secret::from_bytes(&key).expect("it has the size of a key"))
}

fn generate_recovery_key(path: &Path, as_json: bool) -> Result<(), ManageError> {
    let key = RecoveryKey::of(&write_random_key(path)?);
    let (name, public, file) = (key.name(), key.to_string(), path.display().to_string());
    if as_json {
        say(&format!("{:#}", json!({ "file": file, "recovery_key": name, "public_key": public })));
    } else {
        say(&format!("wrote private recovery key {name} to {file}"));
        say(
            "Keep it offline: it decrypts all data and backups. Add this to [encryption] on every node:",
        );
        say(&format!("recovery_public_key = \"{public}\""));
    }
    Ok(())
}

fn generate_key(path: &Path, as_json: bool) -> Result<(), ManageError> {
    let name = LocalMasterKey::name_of(&write_random_key(path)?);
    let file = path.display().to_string();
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
