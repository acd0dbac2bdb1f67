//! Compares what applied to queues in release 0.5 with what applies after the conversion.

use isthmus_contract::declare;
use isthmus_core::policy::{Effective, NamedPolicy};
use isthmus_core::{Fact, Ledger, LogEntry};
use isthmus_model::{Lifetime, Overflow, QueueId, Time, Value, json};
use serde_json::{Value as Json, json};

use super::*;
use crate::Flag;
use crate::conversion::Origin;

const POLICY: SettingKind = SettingKind::Policy;
const OPERATOR: SettingKind = SettingKind::OperatorPolicy;

fn table(object: Json) -> Table {
    json::table(serde_json::from_value(object).expect("an object"))
}

fn queue(name: &str, arguments: Json) -> Arc<QueueDef> {
    let def = declare::queue(name.into(), Lifetime::Durable, false, table(arguments), "/");
    Arc::new(def.expect("a valid queue"))
}

fn add_policy(to: &mut Conversion, kind: SettingKind, name: &str, rank: (&str, i64), keys: Json) {
    let mut policy = json!({ "pattern": rank.0, "priority": rank.1 });
    policy["definition"] = keys;
    to.add_setting(SettingKey::of_vhost(kind, "/", name), Arc::new(table(policy)));
}

fn without(flags: &[Flag], queues: &[&Arc<QueueDef>]) -> Conversion {
    let mut conversion = Conversion::new(Origin::Stored, flags.to_vec());
    queues.iter().for_each(|def| conversion.add_queue("/", Arc::clone(def), Arc::default()));
    conversion
}

/// Converts twice, and returns the notices of the first time.
fn converted(conversion: &mut Conversion) -> Vec<Notice> {
    convert(conversion);
    let notices = conversion.notices().to_vec();
    let settings = KINDS.map(|kind| conversion.settings(kind));
    for (key, table) in conversion.changes() {
        Policy::parse(key.kind, table).expect("a valid policy");
    }
    convert(conversion);
    assert_eq!(KINDS.map(|kind| conversion.settings(kind)), settings);
    assert!(conversion.notices()[notices.len()..].iter().all(|it| it.action == Action::Review));
    notices
}

/// Without the flags, the first policy that matched a queue applied to it.
fn first_matching(conversion: &Conversion, def: &QueueDef) -> Effective {
    let [policy, operator] = KINDS.map(|kind| {
        let mut policies = ranked(conversion, kind).into_values().flatten();
        let Stored { key, policy, .. } = policies.find(|it| it.policy.matches_queue(def))?;
        Some(Arc::new(NamedPolicy { name: key.name, policy }))
    });
    Effective { policy, operator, ..Effective::NONE }
}

/// What policies make a queue do.
fn effects(effective: &Effective, def: &QueueDef) -> String {
    let both = [&effective.operator, &effective.policy].into_iter().flatten();
    let both = Vec::from_iter(both.map(|named| named.policy.definition()));
    let at_least_once = both.iter().any(|it| it.at_least_once == Some(true));
    let is_classic = def.rabbitmq_type() == "rabbit_classic_queue";
    let is_mirrored = is_classic && both.iter().any(|it| it.is_mirrored);
    let timeout_ms = both.iter().find_map(|it| it.consumer_timeout_ms);
    format!("{:?} {at_least_once} {is_mirrored} {timeout_ms:?}", effective.options(def))
}

fn assert_unchanged(conversion: &mut Conversion, queues: &[&Arc<QueueDef>]) -> Vec<Notice> {
    let before =
        Vec::from_iter(queues.iter().map(|it| effects(&first_matching(conversion, it), it)));
    let (notices, policies) = (converted(conversion), in_effect(conversion));
    let after = Vec::from_iter(queues.iter().map(|it| effects(&policies.of_queue("/", it), it)));
    assert_eq!(after, before, "{:?}", KINDS.map(|kind| conversion.settings(kind)));
    notices
}

fn added(conversion: &Conversion) -> Vec<&str> {
    conversion.changes().map(|(key, _)| &*key.name).collect()
}

#[test]
fn every_queue_type_keeps_its_keys_and_its_winning_policy() {
    let definitions = [
        json!({ "delivery-limit": 5, "expires": 1000 }),
        json!({ "ha-mode": "all" }),
        json!({ "ha-mode": "all", "ha-sync-mode": "automatic", "max-length": 7 }),
        json!({ "max-age": "1D", "max-length-bytes": 9, "consumer-timeout": 3 }),
        json!({ "dead-letter-strategy": "at-least-once", "overflow": "reject-publish" }),
        json!({ "dead-letter-strategy": "at-most-once", "queue-mode": "lazy" }),
        json!({ "message-ttl": 1 }),
    ];
    let queues = ["a", "b"]
        .map(|name| [queue(name, json!({})), queue(name, json!({ "x-queue-type": "quorum" }))]);
    let queues = Vec::from_iter(queues.iter().flatten());
    let pairs = definitions.iter().flat_map(|a| definitions.iter().map(move |b| (a, b)));
    for (first, second) in pairs {
        for (name, priority) in [("a", -1), ("p-2", 0), ("p !", 0), ("p (classic)", 0), ("a", 0)] {
            for kind in KINDS {
                // Policies also apply to queues that do not exist yet.
                let mut conversion = without(&[Flag::PolicyQueueTypes], &[]);
                add_policy(&mut conversion, kind, "p", ("^a", 0), first.clone());
                add_policy(&mut conversion, kind, name, (".*", priority), second.clone());
                assert_unchanged(&mut conversion, &queues);
            }
        }
    }
}

#[test]
fn only_a_policy_that_would_lose_an_effect_is_copied() {
    let retries =
        json!({ "delivery-limit": 5, "dead-letter-exchange": "", "alternate-exchange": "x" });
    for (flags, copies) in [(&[Flag::PolicyQueueTypes][..], &["retries (classic)"][..]), (&[], &[])]
    {
        let mut conversion = without(flags, &[]);
        add_policy(&mut conversion, POLICY, "retries", ("^orders$", 0), retries.clone());
        add_policy(&mut conversion, POLICY, "mirrors", (".*", -1), json!({ "ha-mode": "all" }));
        assert_eq!(converted(&mut conversion).len(), copies.len());
        assert_eq!(added(&conversion), copies);
        for (_, copy) in conversion.changes() {
            let keys = json!({ "delivery-limit": 5, "dead-letter-exchange": "" });
            assert_eq!(json::object(copy)["definition"], keys);
        }
    }
}

fn unmarked(name: &str, overflow: &str) -> Arc<QueueDef> {
    queue(name, json!({ "x-max-length-bytes": 1000, "x-overflow": overflow }))
}

#[test]
fn catch_all_policies_discard_nothing_from_an_unmarked_buffer() {
    let (rejects, drops) =
        (unmarked("bridge.a+", "reject-publish"), unmarked("bridge.b", "drop-head"));
    let (named, other) = (unmarked("bridge.c", "reject-publish"), queue("bridge.aa", json!({})));
    let mut conversion = without(&[Flag::BridgeBufferMarks], &[&rejects, &drops, &named, &other]);
    for kind in KINDS {
        let keys = json!({ "message-ttl": 5, "max-length": 10 });
        add_policy(&mut conversion, kind, "bridge.b", (".*", 3), keys);
    }
    add_policy(&mut conversion, POLICY, "c", (r"^bridge\.c", 0), json!({ "delivery-limit": 2 }));
    assert_eq!(converted(&mut conversion).len(), 6);
    let policies = in_effect(&conversion);
    let options = |def: &QueueDef| {
        let options = policies.of_queue("/", def).options(def);
        (options.message_ttl_ms, options.length_max, options.delivery_limit, options.overflow)
    };
    assert_eq!(options(&rejects), (None, Some(10), None, Overflow::RejectPublish));
    assert_eq!(options(&drops), (None, None, None, Overflow::DropHead));
    assert_eq!(options(&named), (None, Some(10), Some(2), Overflow::RejectPublish));
    assert_eq!(options(&other), (Some(5), Some(10), None, Overflow::DropHead));
}

#[test]
fn an_unmarked_buffer_keeps_a_catch_all_policy_that_applied_to_it() {
    let def = unmarked("bridge.a", "reject-publish");
    let flags = [Flag::BridgeBufferMarks, Flag::LinkBufferPolicies, Flag::PolicyQueueTypes];
    for (flags, name) in [(&flags[..], "all (classic)"), (&flags[..2], "bridge.a")] {
        let mut conversion = without(flags, &[&def]);
        let keys = json!({ "delivery-limit": 2, "dead-letter-exchange": "dead" });
        add_policy(&mut conversion, POLICY, "all", (".*", 0), keys);
        assert_unchanged(&mut conversion, &[&def]);
        assert_eq!(added(&conversion), [name]);
    }
}

#[test]
fn a_buffer_that_loses_a_catch_all_policy_gets_no_stricter_one() {
    use isthmus_model::federation::{FEDERATION, PURPOSE};
    let [limited, free] = ["federation: a -> b", "federation: c -> d"]
        .map(|name| queue(name, json!({ PURPOSE: FEDERATION })));
    let mut conversion = without(&[Flag::LinkBufferPolicies], &[&limited, &free]);
    add_policy(&mut conversion, POLICY, "all", (".*", 1), json!({ "max-length": 1000 }));
    add_policy(&mut conversion, POLICY, "a", ("^federation: a", 0), json!({ "max-length": 1 }));
    let notices = assert_unchanged(&mut conversion, &[&limited]);
    assert_eq!(
        Vec::from_iter(notices.iter().map(|it| it.action)),
        [Action::Convert, Action::Review]
    );
    assert!(!in_effect(&conversion).of_queue("/", &free).are_any());
}

#[test]
fn queues_log_the_ttl_that_they_had_from_a_policy() {
    let mut facts = Vec::from_iter(Ledger::new().switch_to(isthmus_core::FORMAT_NEWEST));
    facts.push(Fact::DeclareVhost("/".into()));
    let defs = [queue("waits", json!({})), queue("own", json!({ "x-message-ttl": 5 }))];
    for (id, def) in (1..).map(QueueId).zip(defs) {
        facts.push(Fact::DeclareQueue { vhost: "/".into(), id, def });
    }
    let policy = table(json!({ "pattern": ".*", "definition": { "message-ttl": 60 } }));
    let key = SettingKey::of_vhost(OPERATOR, "/", "ttl");
    facts.push(Fact::Setting { key, value: Some(Arc::new(policy)) });
    let mut ledger = Ledger::new();
    ledger.apply(&LogEntry { time: Time(1), facts });

    let conversion = Conversion::of_ledger(&ledger, false);
    let facts = conversion.attribute_facts(&ledger);
    let attributes = Arc::new(Table(vec![(ttl::POLICY_TTL.to_owned(), Value::Uint(60))]));
    assert_eq!(facts, [Fact::QueueAttributes { id: QueueId(1), attributes }]);
    assert_eq!(conversion.notices()[0].object, "operator policy 'ttl' in vhost '/'");
    ledger.apply(&LogEntry { time: Time(2), facts });
    let again = Conversion::of_ledger(&ledger, false);
    assert_eq!((again.attribute_facts(&ledger), again.notices()), (Vec::new(), &[][..]));
}

#[test]
fn objects_with_another_effect_are_named() {
    let stream = |name, age| queue(name, json!({ "x-queue-type": "stream", "x-max-age": age }));
    let queues = [
        stream("short", "1h"),
        stream("long", "9D"),
        queue("q;offset=first", json!({})),
        queue("selects", json!({ "x-jms-selector": "code = 5" })),
        queue("unique", json!({ "x-message-deduplication": true })),
        queue("waits", json!({ "x-queue-type": "quorum", "x-delayed-retry-min": 9 })),
        queue("cached", json!({ "x-message-deduplication": true, "x-cache-size": 9 })),
    ];
    let reviewed = |flags| {
        let mut conversion = without(flags, &Vec::from_iter(&queues));
        let delay = Arc::new(table(json!({ "DelaySeconds": "5" })));
        conversion.add_queue("/", queue("delays", json!({})), delay);
        let age =
            json!({ "pattern": "", "apply-to": "streams", "definition": { "max-age": "1D" } });
        conversion.add_setting(SettingKey::of_vhost(POLICY, "/", "age"), Arc::new(table(age)));
        let prefix = json!({ "virtual-topic-prefix": "G.*." });
        add_policy(&mut conversion, POLICY, "virtual", ("^G", 0), prefix);
        let names = converted(&mut conversion).into_iter().map(|notice| {
            assert_eq!(notice.action, Action::Review);
            notice.object.split('\'').nth(1).unwrap_or_default().to_owned()
        });
        Vec::from_iter(names)
    };
    let all = ["virtual", "delays", "q;offset=first", "selects", "short", "unique", "waits"];
    assert_eq!(reviewed(Flag::ALL), all);
    assert_eq!(reviewed(&[]), ["unique", "waits"]);
}
