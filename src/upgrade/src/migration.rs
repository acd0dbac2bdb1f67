//! Turns a migration of release 0.5, whose moves followed their consumers, into manual moves.
//!
//! Without the migration's setting, release 0.5 treats the moves as manual too.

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

/// None unless a migration is running.
pub(crate) fn notices(ledger: &Ledger) -> Vec<Notice> {
    let is_running = |it: &&Arc<Table>| matches!(it.get("finished_ms"), None | Some(Value::Null));
    let Some(migration) = stored(ledger).filter(is_running) else { return Vec::new() };
    let origin = migration.get("origin").and_then(Value::as_str);
    let object = format!("migration from {}", origin.unwrap_or_default());
    let mut notices = vec![Notice { action: Action::Convert, object, detail: DETAIL.to_owned() }];
    for (key, moves) in topic_moves(ledger) {
        let relays = running_relays(ledger, &key.vhost, &moves);
        for Relay { name, .. } in relays.iter().filter(|it| it.is_covered_by(&relays)) {
            let detail = format!(
                "The move of a wildcard also brings this topic, so its messages arrive twice. Run \
                 `isthmus migrate finish '{name}' --vhost '{}' --force` after the upgrade.",
                key.vhost
            );
            notices.push(Notice::new(Action::Review, "move", &key.vhost, name, detail));
        }
    }
    notices
}

fn topic_moves(ledger: &Ledger) -> impl Iterator<Item = (&SettingKey, TopicMoves)> {
    let progress = ledger.settings().of_kind(SettingKind::Progress);
    let own = progress.filter(|(key, _)| TopicMoves::is_key(key));
    own.map(|(key, table)| (key, TopicMoves::read(table)))
}

pub(crate) fn convert(ledger: &Ledger) -> Vec<Fact> {
    if stored(ledger).is_none() {
        return Vec::new();
    }
    let mut facts = vec![Fact::Setting { key: key(), value: None }];
    for (key, mut moves) in topic_moves(ledger) {
        // Nothing would start the moves that these subscriptions wait for.
        moves.awaited.clear();
        let relays = running_relays(ledger, &key.vhost, &moves);
        complete_takeovers(&mut moves, &relays);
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

/// A running bridge that forwards a topic to the old broker.
struct Relay<'l> {
    queue: Arc<str>,
    /// That of its move.
    name: &'l str,
    binding_key: &'l str,
}

impl Relay<'_> {
    fn is_covered_by(&self, all: &[Relay<'_>]) -> bool {
        let own = self.binding_key;
        all.iter().any(|wide| wide.binding_key != own && covers(wide.binding_key, own))
    }
}

fn running_relays<'l>(ledger: &'l Ledger, vhost: &str, moves: &TopicMoves) -> Vec<Relay<'l>> {
    let all = ledger.settings().of_kind(SettingKind::ComponentParameter);
    all.filter_map(|(key, table)| {
        let (_, bridge) = key.component_and_name().filter(|it| it.0 == "shovel")?;
        let Value::Map(keys) = table.get("value")? else { return None };
        let relay = Relay {
            queue: format!("bridge.{bridge}").into(),
            name: keys.get("migration")?.as_str()?,
            binding_key: keys.get("src-exchange-key")?.as_str()?,
        };
        let runs = *key.vhost == *vhost && table.get("mode")?.as_str() == Some("running");
        (runs && moves.relays.contains(&relay.queue)).then_some(relay)
    })
    .collect()
}

/// The move of a wildcard took no messages until it replaced the moves of the topics that it covers.
fn complete_takeovers(moves: &mut TopicMoves, relays: &[Relay<'_>]) {
    for relay in relays {
        if relay.is_covered_by(relays) {
            moves.closed.insert(Arc::clone(&relay.queue));
        } else {
            moves.closed.remove(&relay.queue);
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
            (convert(&ledger).len(), !notices(&ledger).is_empty())
        };
        assert_eq!(outcome(json!({ "hold_seconds": 30, "finished_ms": null })), (1, true));
        assert_eq!(outcome(json!({ "hold_seconds": 30, "finished_ms": 1 })), (1, false));
        assert_eq!(outcome(json!({ "stage": "relaying" })), (0, false));
    }

    #[test]
    fn topics_withhold_nothing_afterwards() {
        let back = |name, key| {
            let value = json!({ "migration": format!("topic://{name}"), "src-exchange-key": key });
            let fields = json!({ "mode": "running", "value": value });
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
        let [_, covered] = &notices(&ledger)[..] else { panic!("not two notices") };
        assert!(covered.detail.contains("finish 'topic://narrow' --vhost '/' --force"));
        let facts = convert(&ledger);
        ledger.apply(&LogEntry { time: Time(2), facts });
        let moves = TopicMoves::read(ledger.settings().get(&TopicMoves::key("/")).expect("kept"));
        assert!(moves.awaited.is_empty());
        assert_eq!(moves.closed, [Arc::from("bridge.narrow")].into());
        assert_eq!(convert(&ledger), []);
    }
}
