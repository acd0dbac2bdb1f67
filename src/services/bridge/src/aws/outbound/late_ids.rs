//! Stores the deduplication ids that reached AWS late, so that a restart or a failover does not make
//! a bridge send a reused id while AWS still remembers it.
//!
//! Each request with such ids adds one setting. It belongs to the destination, so that it also
//! protects a bridge that replaces this one.

use std::sync::Arc;

use isthmus_model::{Command, CommandError, ManageOp, SettingKey, SettingKind, Table, Value};

use super::history::{LATE_ID_MS, LateId};
use crate::context::Context;
use crate::definition::Service;
use crate::supervisor::Shared;

const PREFIX: &str = "late-ids/";
const DESTINATION: &str = "destination";
const EXPIRES_MS: &str = "expires-ms";
/// The hash and the send time of each id, in turn.
const IDS: &str = "ids";

/// Settings that are removed in one turn.
const REMOVALS_MAX: usize = 200;

/// Adds the stored ids of `service` to the bridge's history.
pub(crate) fn load(cx: &Context, service: &Service) {
    let settings = cx.shared.broker.settings().borrow().clone();
    let first = SettingKey::of_vhost(SettingKind::Progress, &cx.vhost, PREFIX);
    for (_, table) in settings.starting_at(first).take_while(|(key, _)| is_ours(key)) {
        if table.get(DESTINATION).and_then(Value::as_str) == Some(&service.resource)
            && let Some(Value::List(numbers)) = table.get(IDS)
        {
            cx.meter.history.restore(numbers.chunks(2).filter_map(|pair| match *pair {
                [Value::Uint(hash), Value::Uint(sent_ms)] => Some(LateId { hash, sent_ms }),
                _ => None,
            }));
        }
    }
}

/// Stores the ids that the bridge's history has gained.
pub(crate) async fn save(cx: &Context, service: &Service) -> Result<(), CommandError> {
    let ids = cx.meter.history.unsaved();
    let Some(newest_ms) = ids.iter().map(|id| id.sent_ms).max() else { return Ok(()) };
    let numbers = ids.iter().flat_map(|id| [id.hash, id.sent_ms]).map(Value::Uint);
    let table = Table(vec![
        (DESTINATION.to_owned(), Value::String(service.resource.clone())),
        (EXPIRES_MS.to_owned(), Value::Uint(newest_ms.saturating_add(LATE_ID_MS))),
        (IDS.to_owned(), Value::List(numbers.collect())),
    ]);
    let name = format!("{PREFIX}{:032x}", u128::from_le_bytes(cx.env().random()));
    let key = SettingKey::of_vhost(SettingKind::Progress, &cx.vhost, &name);
    cx.shared.broker.operator().await?.set(key, Some(table)).await?;
    cx.meter.history.mark_saved(&ids);
    Ok(())
}

/// Removes the ids that AWS has forgotten.
pub(crate) async fn remove_expired(shared: &Shared) -> Result<(), CommandError> {
    let (settings, now_ms) = (shared.broker.settings().borrow().clone(), shared.env.now_ms());
    let has_expired = |(key, table): &(&SettingKey, &Arc<Table>)| {
        is_ours(key) && matches!(table.get(EXPIRES_MS), Some(Value::Uint(ms)) if *ms < now_ms)
    };
    let expired = settings.of_kind(SettingKind::Progress).filter(has_expired);
    let expired: Vec<SettingKey> = expired.map(|(key, _)| key.clone()).collect();
    for keys in expired.chunks(REMOVALS_MAX) {
        let removal =
            |key| |token| Command::Manage { token, op: ManageOp::Set { key, value: None } };
        let removals: Vec<_> = keys.iter().cloned().map(removal).collect();
        shared.broker.operator().await?.ask_all(removals).await?;
    }
    Ok(())
}

fn is_ours(key: &SettingKey) -> bool {
    key.name.starts_with(PREFIX)
}
