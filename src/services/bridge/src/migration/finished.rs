//! Remembers finished moves for a while, so that their old broker can still be checked.

use std::sync::Arc;

use isthmus_broker::Unrestricted;
use isthmus_model::{
    BRIDGE_CLIENT_PREFIX, CommandError, IfOpen, NOTE_VALUE_BYTES_MAX, Note, OpenSession,
    json as convert,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::tally::Tally;
use super::{Kind, Leg, Move, survey};
use crate::definition::Input;
use crate::meter::Meter;
use crate::stored::{Key, Mode, Owner, Plan};
use crate::supervisor::Bridges;

/// The persistent session of each virtual host that has the records.
const SESSION: &str = "finished-moves";

/// The records have passwords, so they expire this long after the last `finish`.
const KEPT_MS: u64 = 30 * 24 * 3_600_000;

#[derive(Serialize, Deserialize)]
struct Record {
    bridge: String,
    definition: Json,
    owner: String,
    is_owner_external: bool,
    at_ms: u64,
    messages: u64,
    losses: Vec<String>,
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
        let record = Record {
            bridge: key.name.to_string(),
            definition: convert::json(&plan.value),
            owner: owner.to_owned(),
            is_owner_external: matches!(plan.owner, Owner::ExternalAdministrator(_)),
            at_ms: self.shared.env.now_ms(),
            messages: self.copied(each, is_forced).await,
            losses: self.losses(each, None).await?,
        };
        let value = serde_json::to_vec(&record).ok().filter(|it| it.len() <= NOTE_VALUE_BYTES_MAX);
        let note = Note {
            key: format!("{origin}\n{}", key.name).as_bytes().into(),
            value: value.map(Arc::from),
        };
        let _changing = self.shared.changing.lock().await;
        let client =
            self.shared.broker.client(Arc::clone(&key.vhost), Box::new(Unrestricted)).await?;
        let open = |token| OpenSession {
            token,
            client: format!("{BRIDGE_CLIENT_PREFIX}{SESSION}").into(),
            clean: false,
            expiry_ms: KEPT_MS,
            will: None,
            if_open: IfOpen::TakeOver,
        };
        client.open_session(open).await?;
        client.note(vec![note]).await.map(drop)
    }

    fn restore(&self, vhost: &str, note: &Note) -> Option<Finished> {
        let Record { bridge, definition, owner, is_owner_external, at_ms, messages, losses } =
            serde_json::from_slice(note.value.as_deref()?).ok()?;
        let value = convert::value(definition);
        let definition = self.shared.config.read(vhost, &bridge, &value).ok()?;
        let plan = Plan {
            value,
            owner: match is_owner_external {
                true => Owner::ExternalAdministrator(owner),
                false => Owner::User(owner),
            },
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
