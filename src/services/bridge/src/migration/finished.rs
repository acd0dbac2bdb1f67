//! Remembers finished moves for a while, so that their old broker can still be checked.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use isthmus_broker::Unrestricted;
use isthmus_broker::secrets::{SEALED, Writer};
use isthmus_model::{
    BRIDGE_CLIENT_PREFIX, CommandError, IfOpen, NOTE_VALUE_BYTES_MAX, Note, OpenSession, Table,
    Value, json as convert,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::tally::Tally;
use super::{Kind, Leg, Move, survey};
use crate::definition::Input;
use crate::meter::Meter;
use crate::stored::{Key, Mode, Owner, Plan, VALUE};
use crate::supervisor::Bridges;

/// The persistent session of each virtual host that has the records.
const SESSION: &str = "finished-moves";

/// The records have passwords, so they expire this long after the last `finish`.
const KEPT_MS: u64 = 30 * 24 * 3_600_000;

#[derive(Serialize, Deserialize)]
struct Record {
    bridge: String,
    definition: Json,
    /// The encrypted secrets of the definition, in Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secrets: Option<String>,
    owner: String,
    is_owner_external: bool,
    at_ms: u64,
    messages: u64,
    losses: Vec<String>,
}

impl Record {
    fn read(note: &Note) -> Option<Record> {
        serde_json::from_slice(note.value.as_deref()?).ok()
    }

    /// The definition and its secrets, as the bridge's setting has them.
    fn setting(&self) -> Arc<Table> {
        let mut fields = vec![(VALUE.to_owned(), convert::value(self.definition.clone()))];
        let sealed = self.secrets.as_ref().and_then(|text| BASE64_STANDARD.decode(text).ok());
        fields.extend(sealed.map(|bytes| (SEALED.to_owned(), Value::Binary(bytes))));
        Arc::new(Table(fields))
    }

    /// Encrypts its secrets with the newest key, and returns whether that has changed it.
    fn renew(&mut self, bridges: &Bridges, vhost: &str) -> bool {
        let key = Key::new(vhost, &self.bridge).setting(false);
        let Some(table) = bridges.shared.broker.renewed_secrets(&key, &self.setting()) else {
            return false;
        };
        self.definition = table.get(VALUE).map_or(Json::Null, convert::json);
        self.secrets = match table.get(SEALED) {
            Some(Value::Binary(bytes)) => Some(BASE64_STANDARD.encode(bytes)),
            _ => None,
        };
        true
    }

    fn note(&self, key: Arc<[u8]>) -> Note {
        let value = serde_json::to_vec(self).ok().filter(|it| it.len() <= NOTE_VALUE_BYTES_MAX);
        Note { key, value: value.map(Arc::from) }
    }
}

pub(super) struct Finished {
    /// It has no bridge any more.
    pub(super) was: Move,
    pub(super) at_ms: u64,
    /// The messages of a stream at the old broker that it has copied.
    pub(super) messages: u64,
    pub(super) losses: Vec<String>,
}

impl Bridges {
    /// The messages that a stream's move has dealt with. RabbitMQ's count includes stored offsets.
    async fn copied(&self, each: &Move, is_forced: bool) -> u64 {
        let taken = each.forward.meter.lock().tally.map_or(0, Tally::taken);
        let management = self.trusted_management(each);
        let Some((uri, product)) = management.filter(|_| each.kind() == Kind::Stream && !is_forced)
        else {
            return taken;
        };
        let surveyed = survey::recent(&self.shared, &each.forward.key.vhost, uri, product).await;
        let queue = surveyed.as_ref().as_ref().ok().and_then(|it| it.queues.get(&each.name));
        taken.max(queue.and_then(|it| it.messages).unwrap_or(0))
    }

    /// Call it before the bridges of `each` are deleted.
    pub(super) async fn remember_finished(
        &self,
        each: &Move,
        is_forced: bool,
    ) -> Result<(), CommandError> {
        let Leg { key, plan, definition, .. } = &each.forward;
        let can_be_checked =
            each.management().is_some() || matches!(definition.input, Input::Mqtt(..));
        // After a rollback, the old broker is meant to stay.
        let stays = each.rollback().is_some() && !each.forward.is_running();
        let (Some(origin), Some(owner), true) =
            (each.origin(), plan.owner.name(), can_be_checked && !stays)
        else {
            return Ok(());
        };
        let mut record = Record {
            bridge: key.name.to_string(),
            definition: convert::json(&plan.value),
            secrets: None,
            owner: owner.to_owned(),
            is_owner_external: matches!(plan.owner, Owner::ExternalAdministrator(_)),
            at_ms: self.shared.env.now_ms(),
            messages: self.copied(each, is_forced).await,
            losses: self.losses(each, None).await?,
        };
        let _changing = self.shared.changing.lock().await;
        record.renew(self, &key.vhost);
        let note = record.note(format!("{origin}\n{}", key.name).as_bytes().into());
        self.store_finished(&key.vhost, vec![note]).await
    }

    /// The caller holds the lock for changes.
    pub(crate) async fn renew_finished_secrets(&self) -> Result<(), CommandError> {
        let mut renewed = Vec::new();
        for (key, session) in self.persistent_sessions().await?.iter() {
            if key.client.strip_prefix(BRIDGE_CLIENT_PREFIX) == Some(SESSION) {
                let notes = Vec::from_iter(session.notes.iter().filter_map(|note| {
                    let mut record = Record::read(&note)?;
                    record.renew(self, &key.vhost).then(|| record.note(Arc::clone(&note.key)))
                }));
                renewed.extend((!notes.is_empty()).then(|| (Arc::clone(&key.vhost), notes)));
            }
        }
        for (vhost, notes) in renewed {
            self.store_finished(&vhost, notes).await?;
        }
        Ok(())
    }

    async fn store_finished(&self, vhost: &Arc<str>, notes: Vec<Note>) -> Result<(), CommandError> {
        let client = self.shared.broker.client(Arc::clone(vhost), Box::new(Unrestricted)).await?;
        let open = |token| OpenSession {
            token,
            client: format!("{BRIDGE_CLIENT_PREFIX}{SESSION}").into(),
            clean: false,
            expiry_ms: KEPT_MS,
            will: None,
            if_open: IfOpen::TakeOver,
        };
        client.open_session(open).await?;
        client.note(notes).await.map(drop)
    }

    fn restore(&self, vhost: &str, note: &Note) -> Option<Finished> {
        let record = Record::read(note)?;
        let key = Key::new(vhost, &record.bridge).setting(false);
        let value = self.shared.broker.open_secrets(&key, &record.setting()).get(VALUE)?.clone();
        let Record { bridge, owner, is_owner_external, at_ms, messages, losses, .. } = record;
        let definition = self.shared.config.read(vhost, &bridge, &value).ok()?;
        let plan = Plan {
            value,
            owner: match is_owner_external {
                true => Owner::ExternalAdministrator(owner),
                false => Owner::User(owner),
            },
            writer: Writer::Nobody,
            mode: Mode::Paused,
            since_ms: Some(at_ms),
            remaining: None,
            resumed_after: None,
            halt: None,
        };
        let (name, meter) =
            (definition.migration.as_ref()?.name.clone(), Meter::new(self.shared.env.clone()));
        let forward =
            Leg { key: Key::new(vhost, &bridge), plan, definition, meter: Arc::new(meter) };
        Some(Finished { was: Move { name, forward, back: None }, at_ms, messages, losses })
    }

    /// The finished moves, the latest first.
    pub(super) async fn finished_moves(&self) -> Result<Vec<Finished>, CommandError> {
        let (clients, mut all) = (self.persistent_sessions().await?, Vec::new());
        for (key, session) in clients.iter() {
            if key.client.strip_prefix(BRIDGE_CLIENT_PREFIX) == Some(SESSION) {
                all.extend(session.notes.iter().filter_map(|note| self.restore(&key.vhost, &note)));
            }
        }
        all.sort_by_key(|it| std::cmp::Reverse(it.at_ms));
        Ok(all)
    }
}

impl Move {
    /// The old broker's scheme, host and port.
    pub(super) fn origin(&self) -> Option<String> {
        self.forward.definition.uris().next().map(|uri| uri.origin())
    }
}
