//! Moves the losses that SNS, bridges and Firehose stored for themselves into the record of losses.
//!
//! They are removed at their old place in the same entry, so a repetition converts only what a leader
//! with release 0.5 has added since.

use std::sync::Arc;

use isthmus_core::losses::LossRecord;
use isthmus_core::{Fact, Ledger};
use isthmus_model::loss::{Loss, LossReason, Subject, SubjectKind};
use isthmus_model::{SettingKind, Table, Value};
use serde_json::Value as Json;

use crate::delivery_streams::JSON;

/// Losses, each with its time in Unix milliseconds.
type Found = Vec<(Loss, u64)>;

pub(crate) fn convert(ledger: &Ledger) -> Vec<Fact> {
    let (mut facts, mut found) = (Vec::new(), Found::new());
    let now_ms = ledger.calendar().to_unix(ledger.time()).as_millis();
    for (key, table) in ledger.settings().of_kind(SettingKind::Progress) {
        let subject =
            |kind, prefix| Some(Subject::new(kind, &key.vhost, key.name.strip_prefix(prefix)?));
        let rest = if let Some(subject) = subject(SubjectKind::Subscription, "sns/drops/") {
            found.extend(of_subscription(subject, table));
            None
        } else if let Some(subject) = subject(SubjectKind::Bridge, "last-gap/") {
            found.extend(of_bridge(&subject, table));
            None
        } else if let Some(subject) = subject(SubjectKind::DeliveryStream, "firehose/")
            && let Some((losses, rest)) = of_delivery_stream(&subject, table, now_ms)
        {
            found.extend(losses);
            Some(Arc::new(rest))
        } else {
            continue;
        };
        facts.push(Fact::Setting { key: key.clone(), value: rest });
    }
    let mut record = LossRecord::load(ledger.settings());
    found.into_iter().for_each(|(loss, at_ms)| record.add(loss, at_ms));
    facts.extend(record.take_facts());
    facts
}

fn number(table: &Table, field: &str) -> Option<u64> {
    table.get(field)?.as_i64().map(i64::unsigned_abs)
}

fn of_subscription(subject: Subject, table: &Table) -> Option<(Loss, u64)> {
    let mut loss = Loss::new(subject, LossReason::SnsUndeliverable, number(table, "total")?);
    if let Some(error) = table.get("error").and_then(Value::as_str) {
        loss = loss.with_detail(error);
    }
    Some((loss, number(table, "last_ms")?))
}

/// Only the time of the last of each was stored.
fn of_bridge(subject: &Subject, table: &Table) -> Found {
    let fields = [("at-ms", LossReason::SourceGap), ("return-ms", LossReason::BridgeLoop)];
    let loss =
        |(field, reason)| Some((Loss::new(subject.clone(), reason, 1), number(table, field)?));
    fields.into_iter().filter_map(loss).collect()
}

/// The losses in a delivery stream's progress, and the progress without them; `None` if it has none.
fn of_delivery_stream(subject: &Subject, table: &Table, now_ms: u64) -> Option<(Found, Table)> {
    let mut progress: Json = serde_json::from_str(table.get(JSON)?.as_str()?).ok()?;
    let old = progress.pointer_mut("/rewind/notes/losses")?.as_object_mut()?;
    let rollback_ms = old.get("last_rollback_ms").and_then(Json::as_u64).unwrap_or(now_ms);
    let mut take = |field: &str| old.remove(field)?.as_u64();
    let mut found = Found::new();
    let mut add = |reason, count: Option<u64>, replay_from_ms, at_ms| {
        let loss = Loss::new(subject.clone(), reason, count.unwrap_or(0));
        found.extend((loss.count > 0).then_some((Loss { replay_from_ms, ..loss }, at_ms)));
    };
    add(LossReason::Overtaken, take("overtaken"), None, now_ms);
    add(LossReason::DatabaseRollback, take("expired"), None, rollback_ms);
    add(LossReason::RedriveRollback, take("redriven"), take("lost_redrive_ms"), rollback_ms);
    let replay_from_ms = take("lost_replay_ms");
    add(LossReason::ReplayRollback, replay_from_ms.map(|_| 1), replay_from_ms, rollback_ms);
    for (field, reason) in [
        ("positions_missing_ms", LossReason::PositionsMissing),
        ("positions_outdated_ms", LossReason::PositionsOutdated),
        ("table_replaced_ms", LossReason::TableReplaced),
    ] {
        if let Some(at_ms) = take(field) {
            add(reason, Some(1), None, at_ms);
        }
    }
    let rest = Table(vec![(JSON.to_owned(), Value::String(progress.to_string()))]);
    (!found.is_empty()).then_some((found, rest))
}

#[cfg(test)]
mod tests {
    use isthmus_core::LogEntry;
    use isthmus_core::losses::Row;
    use isthmus_model::{SettingKey, Time};
    use serde_json::json;

    use super::*;

    fn progress(name: &str, fields: &[(&str, Value)]) -> Fact {
        let table =
            Table(fields.iter().map(|(name, it)| ((*name).to_owned(), it.clone())).collect());
        let key = SettingKey::of_vhost(SettingKind::Progress, "/", name);
        Fact::Setting { key, value: Some(Arc::new(table)) }
    }

    #[test]
    fn stored_losses_are_moved_once() {
        let losses = json!({
            "overtaken": 3, "last_rollback_ms": 50, "reloaded": 9, "expired": 0, "redriven": 2,
            "lost_redrive_ms": 20, "lost_replay_ms": null, "table_replaced_ms": 60,
        });
        let stream = |losses| {
            let json = json!({ "plan": null, "rewind": { "notes": { "losses": losses } } });
            progress("firehose/archive", &[(JSON, Value::String(json.to_string()))])
        };
        let stored = vec![
            Fact::DeclareVhost("/".into()),
            progress("sns/drops/t:1", &[("total", Value::Uint(4)), ("last_ms", Value::Uint(30))]),
            progress("last-gap/b", &[("at-ms", Value::Uint(40))]),
            stream(losses),
        ];
        let mut ledger = Ledger::new();
        ledger.apply(&LogEntry { time: Time::from_millis(70), facts: stored });
        let facts = convert(&ledger);
        assert!(facts.contains(&stream(json!({ "last_rollback_ms": 50, "reloaded": 9 }))));
        ledger.apply(&LogEntry { time: Time::from_millis(70), facts });
        let shown = Row::all(ledger.settings()).map(|Row { loss, last_ms, .. }| {
            let Loss { subject, reason, count, replay_from_ms, .. } = loss;
            format!("{} {} {count} {last_ms} {replay_from_ms:?}", subject.name, reason.label())
        });
        let expected = [
            "archive overtaken 3 70 None",
            "archive redrive_rollback 2 50 Some(20)",
            "t:1 sns_undeliverable 4 30 None",
            "b source_gap 1 40 None",
            "archive table_replaced 1 60 None",
        ];
        assert_eq!(Vec::from_iter(shown), expected);
        assert_eq!(ledger.settings().of_kind(SettingKind::Progress).count(), 1);
        assert_eq!(convert(&ledger), []);
    }
}
