//! Turns a migration of release 0.5, whose moves followed their consumers, into manual moves.
//!
//! Without the migration's setting, release 0.5 treats the moves as manual too.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_core::clients::ClientChange;
use isthmus_core::policy::TopicMoves;
use isthmus_core::{Fact, Ledger};
use isthmus_model::{BRIDGE_CLIENT_PREFIX, SettingKey, SettingKind, Table, Value};

use crate::{Action, Notice};

/// How the sessions begin that remembered which definitions were copied.
const COPIED_DEFINITIONS: &str = "definitions/";

const DETAIL: &str = "It becomes manual moves. Each keeps its direction, but no longer follows its \
    consumers, and new queues, topics and definitions are not copied. Run `isthmus migrate move NAME` \
    when a queue's consumers move, and `isthmus migrate move client://ID --from URI --management URL` \
    before a durable subscriber does. `isthmus migrate status` names the moves that need a command, \
    and `isthmus migrate finish --all` ends them. To avoid this, finish the migration before the upgrade.";

fn key() -> SettingKey {
    SettingKey::global(SettingKind::Parameter, "migration")
}

/// This release's migration has the same key, but a stage and no hold time.
fn stored(ledger: &Ledger) -> Option<&Arc<Table>> {
    let is_old = |it: &&Arc<Table>| it.get("hold_seconds").is_some() && it.get("stage").is_none();
    ledger.settings().get(&key()).filter(is_old)
}

/// `None` unless a migration is running.
pub(crate) fn notice(ledger: &Ledger) -> Option<Notice> {
    let is_running = |it: &&Arc<Table>| matches!(it.get("finished_ms"), None | Some(Value::Null));
    let origin = stored(ledger).filter(is_running)?.get("origin").and_then(Value::as_str);
    let object = format!("migration from {}", origin.unwrap_or_default());
    Some(Notice { action: Action::Convert, object, detail: DETAIL.to_owned() })
}

pub(crate) fn convert(ledger: &Ledger) -> Vec<Fact> {
    if stored(ledger).is_none() {
        return Vec::new();
    }
    let mut facts = vec![Fact::Setting { key: key(), value: None }];
    let progress = ledger.settings().of_kind(SettingKind::Progress);
    for (key, table) in progress.filter(|(key, _)| TopicMoves::is_key(key)) {
        let mut moves = TopicMoves::read(table);
        // Nothing would start the moves that these subscriptions wait for.
        moves.awaited.clear();
        complete_takeovers(&mut moves, &running_relays(ledger, &key.vhost));
        let value = (moves != TopicMoves::default()).then(|| Arc::new(moves.to_table()));
        facts.push(Fact::Setting { key: key.clone(), value });
    }
    for (key, _) in ledger.clients().iter() {
        let name = key.client.strip_prefix(BRIDGE_CLIENT_PREFIX);
        if name.is_some_and(|name| name.starts_with(COPIED_DEFINITIONS)) {
            facts.push(Fact::Client { key: key.clone(), change: ClientChange::Ended });
        }
    }
    facts
}

/// The queues of the running bridges that forward topics to the old broker, with their binding keys.
fn running_relays<'l>(ledger: &'l Ledger, vhost: &str) -> BTreeMap<Arc<str>, &'l str> {
    let all = ledger.settings().of_kind(SettingKind::ComponentParameter);
    all.filter_map(|(key, table)| {
        let (_, name) = key.component_and_name().filter(|it| it.0 == "shovel")?;
        let Value::Map(keys) = table.get("value")? else { return None };
        let topics = keys.get("src-exchange-key")?.as_str()?;
        let runs = *key.vhost == *vhost && table.get("mode")?.as_str() == Some("running");
        runs.then(|| (format!("bridge.{name}").into(), topics))
    })
    .collect()
}

/// The move of a wildcard took no messages until it replaced the moves of the topics that it covers.
fn complete_takeovers(moves: &mut TopicMoves, running: &BTreeMap<Arc<str>, &str>) {
    let relays: Vec<_> = running.iter().filter(|it| moves.relays.contains(it.0)).collect();
    for (relay, key) in &relays {
        if relays.iter().any(|(_, wide)| wide != key && covers(wide, key)) {
            moves.closed.insert(Arc::clone(relay));
        } else {
            moves.closed.remove(*relay);
        }
    }
}

/// Whether release 0.5 replaced the move of the binding key `narrow` by that of `wide`.
fn covers(wide: &str, narrow: &str) -> bool {
    let (mut wide, mut narrow) = (wide.split('.'), narrow.split('.'));
    loop {
        match (wide.next(), narrow.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some(a), Some(b)) if a == b || a == "*" && b != "#" => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use isthmus_core::LogEntry;
    use isthmus_model::{Time, json as convert};
    use serde_json::{Value as Json, json};

    use super::*;

    fn setting(key: SettingKey, fields: &Json) -> Fact {
        let table = convert::table(fields.as_object().expect("an object").clone());
        Fact::Setting { key, value: Some(Arc::new(table)) }
    }

    fn ledger(facts: Vec<Fact>) -> Ledger {
        let mut ledger = Ledger::new();
        let facts = [vec![Fact::Term(1), Fact::DeclareVhost("/".into())], facts].concat();
        ledger.apply(&LogEntry { time: Time(1), facts });
        ledger
    }

    #[test]
    fn only_a_migration_of_release_0_5_is_removed() {
        let outcome = |fields| {
            let ledger = ledger(vec![setting(key(), &fields)]);
            (convert(&ledger).len(), notice(&ledger).is_some())
        };
        assert_eq!(outcome(json!({ "hold_seconds": 30, "finished_ms": null })), (1, true));
        assert_eq!(outcome(json!({ "hold_seconds": 30, "finished_ms": 1 })), (1, false));
        assert_eq!(outcome(json!({ "stage": "relaying" })), (0, false));
    }

    #[test]
    fn topics_withhold_nothing_afterwards() {
        let back = |name, key| {
            let fields = json!({ "mode": "running", "value": { "src-exchange-key": key } });
            setting(SettingKey::parameter("/", "shovel", name), &fields)
        };
        let topics = json!({
            "awaited": { "subscription": null },
            "relays": ["bridge.narrow", "bridge.wide", "bridge.other"],
            "closed": ["bridge.wide"],
        });
        let mut ledger = ledger(vec![
            setting(key(), &json!({ "hold_seconds": 30 })),
            setting(TopicMoves::key("/"), &topics),
            back("narrow", "news.a"),
            back("wide", "news.#"),
            back("other", "prices"),
        ]);
        let facts = convert(&ledger);
        ledger.apply(&LogEntry { time: Time(2), facts });
        let moves = TopicMoves::read(ledger.settings().get(&TopicMoves::key("/")).expect("kept"));
        assert!(moves.awaited.is_empty());
        assert_eq!(moves.closed, [Arc::from("bridge.narrow")].into());
        assert_eq!(convert(&ledger), []);
    }
}
