//! `isthmus migrate import`: sends the contents of `mosquitto.db` to the broker, in parts.

use std::collections::HashMap;
use std::num::NonZeroU16;
use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use isthmus_api::mqtt_import::{
    BYTES_MAX, ImportedDelivery, ImportedMessage, ImportedSession, ImportedSubscription,
    MqttImport, MqttImportResult, PATH_END,
};
use isthmus_model::mqtt::Reserved;
use isthmus_model::{NOTE_VALUE_BYTES_MAX, now_ms};
use isthmus_mqtt::mosquitto_db::{Database, Message, Owner, Session, Stage};
use serde_json::json;

use super::progress::Display;
use crate::api_client::segment;
use crate::table::printable;
use crate::{Broker, ManageError, complain, say};

/// A request is sent when it has about this size.
const PART_BYTES: usize = 1 << 20;

/// What a session and a message count towards that, beside their contents.
const SESSION_BYTES: usize = 2048;
const MESSAGE_BYTES: usize = 256;

/// Leaves room for Base64 and the rest of a request.
const PAYLOAD_BYTES_MAX: usize = BYTES_MAX / 8 * 5;

/// An in-flight message keeps its packet identifier only if it fits into a note.
const SENT_BYTES_MAX: usize = NOTE_VALUE_BYTES_MAX - 2048;

/// The prefix of the client IDs of moves.
const MOVE_PREFIX: &str = "isthmus-move.";

#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// The file mosquitto.db, of Mosquitto 1.6 or 2.0
    file: PathBuf,
    /// The virtual host of the MQTT clients
    #[arg(long, default_value = "/")]
    vhost: String,
    /// The user of a session, instead of the one in the file; empty for anonymous. Can be repeated
    #[arg(long, value_name = "CLIENT_ID=USER")]
    owner: Vec<String>,
    /// The user of the sessions whose user the file does not record; %c is the client ID
    #[arg(long, value_name = "USER")]
    default_owner: Option<String>,
    /// The session holds the backlog of this `connection` in mosquitto.conf; empty for none. Needed
    /// only if the import cannot tell. Can be repeated
    #[arg(long, value_name = "CLIENT_ID=NAME")]
    bridge: Vec<String>,
    /// Do not import this session. Can be repeated
    #[arg(long, value_name = "CLIENT_ID")]
    skip: Vec<String>,
    /// Replace imported sessions whose clients have not connected here yet. This deletes the
    /// messages that they have collected here
    #[arg(long)]
    replace: bool,
}

fn size(message: &Message<'_>) -> usize {
    MESSAGE_BYTES + message.topic.len() + message.payload.len() + message.properties.len()
}

fn encode(message: &Message<'_>) -> ImportedMessage {
    let payload = Some(message.payload).filter(|bytes| bytes.len() <= PAYLOAD_BYTES_MAX);
    ImportedMessage {
        topic: message.topic.to_owned(),
        payload: payload.map(|bytes| BASE64_STANDARD.encode(bytes)),
        properties: BASE64_STANDARD.encode(message.properties),
        qos: message.qos.bits(),
        retain: message.retain,
        expires_at: message.expires_at_s,
    }
}

/// A session with its messages, which may need several requests.
struct Prepared<'a> {
    head: ImportedSession,
    queued: Vec<&'a Message<'a>>,
    received: Vec<&'a Message<'a>>,
}

fn prepare<'a>(id: &str, user: Option<String>, session: &'a Session<'a>) -> Prepared<'a> {
    let mut head = ImportedSession { client_id: id.to_owned(), user, ..Default::default() };
    head.expires_at = (session.expiry_interval_s != u32::MAX).then(|| {
        session.expires_at_s.unwrap_or(now_ms() / 1000 + u64::from(session.expiry_interval_s))
    });
    head.subscriptions.extend(session.subscriptions.iter().map(|it| ImportedSubscription {
        filter: it.filter.to_string(),
        qos: it.qos,
        no_local: it.no_local,
        retain_as_published: it.retain_as_published,
        id: it.id,
    }));
    head.subscriptions.sort_by(|one, other| one.filter.cmp(&other.filter));
    let (mut queued, mut received): (Vec<&Message>, Vec<&Message>) = Default::default();
    for (stage, message) in &session.messages {
        // They describe the old broker.
        let is_statistics = Reserved::of_topic(message.topic) == Some(Reserved::System);
        match *stage {
            Stage::Queued => queued.extend((!is_statistics).then_some(message)),
            Stage::Sent(id) if size(message) <= SENT_BYTES_MAX && !is_statistics => {
                let sent = |packet_id| ImportedDelivery { packet_id, message: encode(message) };
                head.sent.extend(NonZeroU16::new(id).map(sent));
            }
            // Until it is released, the client would discard the next message with this identifier.
            Stage::Sent(id) => {
                head.released.extend(NonZeroU16::new(id));
                queued.extend((!is_statistics).then_some(message));
            }
            Stage::Released(id) => head.released.extend(NonZeroU16::new(id)),
            Stage::Received(id) => {
                head.received.extend(NonZeroU16::new(id));
                received.extend(NonZeroU16::new(id).map(|_| message));
            }
        }
    }
    head.queued = queued.len() as u32;
    head.queued_bytes = queued.iter().map(|it| it.payload.len() as u64).sum();
    let state = json!([head.subscriptions, head.sent, head.released, head.received]).to_string();
    let contents = queued.iter().chain(&received).flat_map(|it| [it.topic.as_bytes(), it.payload]);
    head.checksum = contents.fold(crc32c::crc32c(state.as_bytes()), crc32c::crc32c_append);
    Prepared { head, queued, received }
}

struct Sender<'a> {
    broker: &'a Broker,
    path: String,
    part: MqttImport,
    bytes: usize,
    result: MqttImportResult,
    display: Display,
    /// Sessions and messages.
    done: usize,
    total: usize,
}

impl Sender<'_> {
    fn flush(&mut self) -> Result<(), ManageError> {
        let part = std::mem::take(&mut self.part);
        if std::mem::take(&mut self.bytes) > 0 {
            self.result.merge(self.broker.post_for(&self.path, &part)?.body);
            self.display.show(&format!("{} of {} sessions and messages", self.done, self.total));
        }
        Ok(())
    }

    fn count(&mut self, message: &Message<'_>) -> ImportedMessage {
        self.bytes += size(message);
        self.done += 1;
        encode(message)
    }

    fn send_retained(&mut self, messages: &[Message<'_>]) -> Result<(), ManageError> {
        for message in messages {
            let message = self.count(message);
            self.part.retained.push(message);
            if self.bytes >= PART_BYTES {
                self.flush()?;
            }
        }
        self.flush()
    }

    fn send_session(
        &mut self,
        mut head: ImportedSession,
        mut messages: &[&Message<'_>],
    ) -> Result<(), ManageError> {
        loop {
            let mut session = head.clone();
            while self.bytes < PART_BYTES
                && let Some(message) = messages.split_off_first()
            {
                session.messages.push(self.count(message));
            }
            self.bytes += SESSION_BYTES + json!(head).to_string().len();
            head.offset += session.messages.len() as u32;
            head.replace = false;
            self.part.sessions.push(session);
            if self.bytes >= PART_BYTES {
                self.flush()?;
            }
            if messages.is_empty() {
                return Ok(());
            }
        }
    }
}

/// Both sides can contain `=`, as certificate subjects do. The longest client ID in the file wins.
fn split_owner<'a>(text: &'a str, database: &Database<'_>) -> Option<(&'a str, &'a str)> {
    let mut splits = text.rmatch_indices('=').map(|(at, _)| (&text[..at], &text[at + 1..]));
    splits.find(|(id, _)| database.sessions.contains_key(*id)).or_else(|| text.split_once('='))
}

fn why_skipped(args: &ImportArgs, id: &str) -> Option<&'static str> {
    if id.starts_with(MOVE_PREFIX) {
        Some("it belongs to a move, which forwards them only while Mosquitto runs")
    } else {
        args.skip.iter().any(|it| it == id).then_some("--skip names it")
    }
}

fn sessions<'a>(
    args: &ImportArgs,
    database: &'a Database<'a>,
) -> Result<Vec<Prepared<'a>>, ManageError> {
    let owners: Option<HashMap<_, _>> =
        args.owner.iter().map(|it| split_owner(it, database)).collect();
    let owners = owners.ok_or_else(|| ManageError::Usage("--owner needs CLIENT_ID=USER".into()))?;
    let bridges: Option<HashMap<_, _>> =
        args.bridge.iter().map(|it| split_owner(it, database)).collect();
    let bridges =
        bridges.ok_or_else(|| ManageError::Usage("--bridge needs CLIENT_ID=NAME".into()))?;
    let skipped = args.skip.iter().map(String::as_str);
    let mut named = owners.keys().chain(bridges.keys()).copied().chain(skipped);
    if let Some(id) = named.find(|id| !database.sessions.contains_key(id)) {
        return Err(ManageError::Usage(format!("the file has no session '{id}'")));
    }
    let wanted = database.sessions.iter().filter(|(id, _)| why_skipped(args, id).is_none());
    Ok(Vec::from_iter(wanted.map(|(id, session)| {
        let user = match (owners.get(id).copied(), session.owner) {
            (Some(name), _) | (None, Owner::User(name)) => Some(name.to_owned()),
            (None, Owner::Anonymous) => Some(String::new()),
            (None, Owner::Unknown) => args.default_owner.as_ref().map(|it| it.replace("%c", id)),
        };
        let mut prepared = prepare(id, user, session);
        prepared.head.bridge = bridges.get(id).map(|name| (*name).to_owned());
        prepared
    })))
}

fn send(
    broker: &Broker,
    args: &ImportArgs,
    database: &Database<'_>,
) -> Result<MqttImportResult, ManageError> {
    let sessions = sessions(args, database)?;
    let items: usize = sessions.iter().map(|it| 1 + it.queued.len() + it.received.len()).sum();
    let mut sender = Sender {
        broker,
        path: format!("/api/migrations/{}{PATH_END}", segment(&args.vhost)),
        part: MqttImport::default(),
        bytes: 0,
        result: MqttImportResult::default(),
        display: Display::new(),
        done: 0,
        total: items + database.retained.len(),
    };
    // First, because imported subscriptions would receive them as new messages.
    sender.send_retained(&database.retained)?;
    for Prepared { head, queued, .. } in &sessions {
        sender.done += 1;
        sender.send_session(ImportedSession { replace: args.replace, ..head.clone() }, queued)?;
    }
    sender.flush()?;
    // Last, because imported subscriptions must receive these.
    for Prepared { head, received, .. } in sessions {
        if !received.is_empty() {
            sender.send_session(ImportedSession { offset: head.queued, ..head }, &received)?;
        }
    }
    sender.flush()?;
    Ok(sender.result)
}

pub(super) fn run(broker: &Broker, args: &ImportArgs) -> Result<(), ManageError> {
    let failed = |what| ManageError::File { path: args.file.display().to_string(), what };
    let file = std::fs::read(&args.file).map_err(|error| failed(error.to_string()))?;
    let database = Database::read(&file).map_err(|error| failed(error.to_string()))?;
    let mut result = send(broker, args, &database)?;
    if database.orphans > 0 {
        result.problems.push(format!(
            "{} records without a session or message: Mosquitto has not saved their clients' \
             sessions, or the file is truncated",
            database.orphans
        ));
    }
    for (id, session) in database.sessions.iter().filter(|(_, it)| !it.messages.is_empty()) {
        let count = session.messages.len();
        let describe = |why| format!("session '{id}' with {count} messages: {why}");
        result.skipped.extend(why_skipped(args, id).map(describe));
    }
    result.skipped.sort();
    result.skipped.dedup();
    result.problems.sort();
    result.problems.dedup();
    let MqttImportResult { sessions, subscriptions, messages, retained, .. } = result;
    if broker.json {
        say(&format!("{:#}", json!(result)));
    } else {
        say(&format!(
            "Imported sessions: {sessions}, subscriptions: {subscriptions}, queued messages: \
             {messages}, retained messages: {retained}\nAlready here: {}, expired: {}",
            result.unchanged, result.expired
        ));
        result.skipped.iter().for_each(|it| say(&format!("Skipped: {}", printable(it))));
        result.problems.iter().for_each(|it| complain(&format!("Not imported: {}", printable(it))));
    }
    if result.problems.is_empty() { Ok(()) } else { Err(ManageError::Manual) }
}
