use std::sync::Arc;

use isthmus_contract::declare;
use isthmus_model::{Lifetime, json as convert};
use serde_json::{Value as Json, json};

use super::*;

fn table(object: Json) -> Table {
    convert::table(serde_json::from_value(object).expect("an object"))
}

fn key() -> SettingKey {
    SettingKey::parameter("/", COMPONENT, "b")
}

fn merged(mut keys: Json, more: Json) -> Json {
    let more: serde_json::Map<_, _> = serde_json::from_value(more).expect("an object");
    keys.as_object_mut().expect("an object").extend(more);
    keys
}

fn shovel(more: Json) -> Json {
    let ends = json!({ "src-uri": "amqp://", "src-queue": "q", "dest-uri": ["amqp://far"] });
    merged(ends, more)
}

fn lambda(more: Json) -> Json {
    let ends = json!({ "src-queue": "q", "dest-protocol": "lambda", "dest-uri": "arn" });
    merged(merged(ends, json!({ "dest-report-batch-item-failures": true })), more)
}

fn with_bridge(disabled: &[Flag], keys: Json) -> Conversion {
    let mut conversion = Conversion::new(Origin::Stored, disabled.to_vec());
    let mut stored = json!({ "owner": "anna" });
    stored["value"] = keys;
    conversion.add_setting(key(), Arc::new(table(stored)));
    conversion
}

fn add_queue(conversion: &mut Conversion, vhost: &str, name: &str, arguments: Json) {
    let def = declare::queue(name.into(), Lifetime::Durable, false, table(arguments), vhost);
    conversion.add_queue(vhost, Arc::new(def.expect("valid")), Arc::default());
}

fn add_policy(conversion: &mut Conversion, name: &str, pattern: &str, definition: Json) {
    let mut policy = json!({ "pattern": pattern });
    policy["definition"] = definition;
    let key = SettingKey::of_vhost(SettingKind::Policy, "/", name);
    conversion.add_setting(key, Arc::new(table(policy)));
}

/// The value of the bridge's key `name` after the conversion, and the actions of the notices.
fn converted(mut conversion: Conversion, name: &str) -> (Json, Vec<Action>) {
    convert(&mut conversion);
    let actions = conversion.notices().iter().map(|notice| notice.action).collect();
    let once = Arc::clone(conversion.setting(&key()).expect("it stays"));
    let known = conversion.notices().len();
    convert(&mut conversion);
    assert_eq!(conversion.setting(&key()), Some(&once), "a second conversion changes nothing");
    assert!(conversion.notices()[known..].iter().all(|notice| notice.action == Action::Review));
    let stored = convert::object(&once);
    assert_eq!(stored["owner"], "anna");
    (stored["value"][name].clone(), actions)
}

#[test]
fn a_shovel_gets_an_explicit_hold_only_while_release_0_5_can_lead() {
    let run = |disabled: &[Flag], keeps_format_6| {
        let mut conversion = with_bridge(disabled, shovel(json!({ "unroutable": "" })));
        conversion.keeps_format_6 = keeps_format_6;
        converted(conversion, UNROUTABLE)
    };
    let off = &[Flag::ClientDefaults];
    assert_eq!(run(off, true), (json!("hold"), vec![Action::Convert]));
    assert_eq!(run(off, false), (json!(""), vec![]));
    assert_eq!(run(&[], true), (json!("hold"), vec![Action::Convert, Action::Review]));
    assert_eq!(run(&[], false), (json!(""), vec![Action::Review]));
}

#[test]
fn a_shovel_of_another_broker_or_of_this_release_needs_no_notice() {
    let mut conversion = with_bridge(&[], shovel(json!({})));
    conversion.origin = Origin::Document;
    assert_eq!(converted(conversion, UNROUTABLE), (Json::Null, vec![]));
}

#[test]
fn only_what_release_0_5_takes_for_a_shovel_is_stored_with_a_hold() {
    let changes =
        |key, more| setting_for_format_6(&key, &table(json!({ "value": shovel(more) }))).is_some();
    assert!(changes(key(), json!({ "dest-exchange": "x", "dest-queue": "" })));
    assert!(changes(key(), json!({ "src-protocol": "amqp10", "dest-protocol": "local" })));
    assert!(!changes(SettingKey::parameter("/", "other", "b"), json!({})));
    for more in [
        json!({ "unroutable": "drop" }),
        json!({ "dest-queue": "q" }),
        json!({ "src-uri": null }),
        json!({ "src-protocol": "mqtt" }),
        json!({ "dest-protocol": "sqs" }),
        json!({ "migration": "q" }),
    ] {
        assert!(!changes(key(), more.clone()), "{more}");
    }
}

#[test]
fn a_lambda_consumer_keeps_its_ten_attempts() {
    let run =
        |disabled: &[Flag], more| converted(with_bridge(disabled, lambda(more)), RECEIVES_MAX);
    let off = &[Flag::AwsSemantics];
    assert_eq!(run(off, json!({})), (json!(10), vec![Action::Convert]));
    assert_eq!(run(off, json!({ RECEIVES_MAX: -1 })), (json!(-1), vec![]));
    assert_eq!(run(&[], json!({})), (Json::Null, vec![]));
    let remote = run(off, json!({ "src-protocol": "sqs" }));
    assert_eq!(remote, (json!(10), vec![Action::Convert, Action::Review]));
}

#[test]
fn a_lambda_consumer_of_the_configuration_file_is_only_named() {
    let mut conversion = Conversion::new(Origin::Stored, vec![Flag::AwsSemantics]);
    let [plain, limited] =
        [json!({}), json!({ RECEIVES_MAX: 3 })].map(|more| convert::value(lambda(more)));
    conversion.review_configured_bridges([("/", "plain", &plain), ("/", "limited", &limited)]);
    let [notice] = conversion.notices() else { panic!("{:?}", conversion.notices()) };
    assert_eq!((notice.action, &*notice.object), (Action::Review, "bridge 'plain' in vhost '/'"));
    assert_eq!(conversion.changes().count(), 0);
}

#[test]
fn bridges_that_keep_what_they_used_to_drop_are_named() {
    let actions = |keys| converted(with_bridge(&[], keys), UNROUTABLE).1;
    let mqtt = |more| merged(json!({ "src-protocol": "mqtt", "dest-exchange": "jobs" }), more);
    for keys in [lambda(json!({ "dest-report-batch-item-failures": null })), mqtt(json!({}))] {
        assert_eq!(actions(keys), [Action::Review]);
    }
    for more in [json!({ "dest-exchange": "amq.topic" }), json!({ "unroutable": "drop" })] {
        assert_eq!(actions(mqtt(more)), []);
    }
}

#[test]
fn a_bridge_with_a_literal_variable_is_paused() {
    let mode = |more| {
        let keys = merged(json!({ "src-queue": "a", "dest-queue": "b" }), more);
        let mut conversion = with_bridge(&[], keys.clone());
        convert(&mut conversion);
        let stored = convert::object(conversion.setting(&key()).expect("it stays"));
        assert_eq!(stored["value"], keys);
        (stored.get("mode").cloned(), converted(with_bridge(&[], keys), "dest-queue").1)
    };
    for more in [
        json!({ "dest-queue": "${header.to}" }),
        json!({ "src-queue": "${name}" }),
        json!({ "dest-publish-properties": { "type": "${group}" } }),
    ] {
        assert_eq!(mode(more), (Some(json!("paused")), vec![Action::Pause]));
    }
    for more in [
        json!({ "set-headers": { "to": "${group}" }, "dest-group": "${group}" }),
        json!({ "dest-uri": "amqp://anna:${secret.far}@far" }),
        json!({ "src-queue": "${name}", "migration": "${name}" }),
    ] {
        assert_eq!(mode(more), (None, vec![]));
    }
}

#[test]
fn a_local_redrive_policy_still_decides() {
    let limit = |more| {
        let mut conversion = with_bridge(&[Flag::AwsSemantics], lambda(more));
        let quorum = json!({ "x-queue-type": "quorum" });
        let redrives = merged(quorum.clone(), json!({ "x-dead-letter-exchange": "dead" }));
        add_queue(&mut conversion, "/", "q", redrives.clone());
        add_queue(&mut conversion, "a b", "other", redrives);
        add_queue(&mut conversion, "/", "by-policy", quorum.clone());
        add_queue(&mut conversion, "/", "without-exchange", quorum);
        add_policy(&mut conversion, "p", "^by-policy$", json!({ "dead-letter-exchange": "dead" }));
        converted(conversion, RECEIVES_MAX).0
    };
    for more in [
        json!({}),
        json!({ "src-queue": "by-policy" }),
        json!({ "src-queue": "other", "src-uri": "amqp://anna@/a%20b?heartbeat=5" }),
        json!({ "filter": "a = 1", "unselected": "drop" }),
    ] {
        assert_eq!(limit(more.clone()), Json::Null, "{more}");
    }
    for more in [
        json!({ "src-queue": "without-exchange" }),
        json!({ "src-queue": "missing" }),
        json!({ "src-uri": "amqp://far" }),
        json!({ "filter": "a = 1" }),
        json!({ "src-consumer-args": { "x-priority": 1 } }),
    ] {
        assert_eq!(limit(more.clone()), json!(10), "{more}");
    }
}

#[test]
fn other_effects_are_named_only_where_their_flag_was_disabled() {
    let details = |disabled: &[Flag], keys| {
        let mut conversion = with_bridge(disabled, keys);
        for (queue, attributes) in
            [("q", json!({})), ("raw", json!({ "RawMessageDelivery": "true" }))]
        {
            let endpoint = format!("arn:aws:sqs:eu-west-1:1:{queue}");
            let stored =
                json!({ "protocol": "sqs", "endpoint": endpoint, "attributes": attributes });
            let key = SettingKey::of_vhost(SettingKind::Subscription, "/", &format!("t:{queue}"));
            conversion.add_setting(key, Arc::new(table(stored)));
        }
        convert(&mut conversion);
        assert_eq!(conversion.changes().count(), 0);
        Vec::from_iter(conversion.notices().iter().map(|notice| notice.detail.clone()))
    };
    let to = |protocol, more| merged(json!({ "dest-protocol": protocol }), more);
    let device = json!({ "src-protocol": "sqs", "dest-topic": "d/${header.id}" });
    for (keys, word) in [
        (to("sqs", json!({ "src-queue": "q" })), "envelope"),
        (to("sqs", json!({ "dest-uri": "q.fifo" })), "deduplication ID"),
        (to("sns", json!({})), "all attributes"),
        (to("sqs", json!({ "src-exchange": "amq.topic" })), "x-isthmus-topic"),
        (device.clone(), "device"),
        (json!({ "src-protocol": "kinesis" }), "arrival time"),
    ] {
        let found = details(Flag::ALL, keys.clone());
        assert!(matches!(&found[..], [only] if only.contains(word)), "{keys}: {found:?}");
        assert_eq!(details(&[], keys), [""; 0]);
    }
    for keys in [
        to("sqs", json!({ "src-queue": "raw" })),
        to("sqs", json!({ "src-exchange": "amq.topic", "dest-marks": false })),
        merged(device, json!({ "unroutable": "hold" })),
    ] {
        assert_eq!(details(Flag::ALL, keys), [""; 0]);
    }
}

#[test]
fn upstreams_and_the_policies_that_caught_a_buffer_are_named() {
    let objects = |disabled: &[Flag]| {
        let mut conversion = Conversion::new(Origin::Stored, disabled.to_vec());
        let upstream = SettingKey::parameter("/", "federation-upstream", "hub");
        conversion.add_setting(upstream, Arc::default());
        add_queue(&mut conversion, "/", "bridge.b.dead-letters", json!({}));
        add_queue(&mut conversion, "/", "orders", json!({}));
        for (name, pattern) in [("all", ".*"), ("named", r"^bridge\."), ("orders", "^orders$")] {
            add_policy(&mut conversion, name, pattern, json!({ "max-length": 1 }));
        }
        convert(&mut conversion);
        Vec::from_iter(conversion.notices().iter().map(|notice| notice.object.clone()))
    };
    assert_eq!(objects(&[Flag::LinkDiversion]), ["federation upstream 'hub' in vhost '/'"]);
    assert_eq!(objects(&[Flag::LinkBufferPolicies]), ["policy 'all' in vhost '/'"]);
    assert_eq!(objects(&[]), [""; 0]);
}

#[test]
fn ignored_settings_are_removed_unless_somebody_has_just_written_them() {
    let given = shovel(json!({
        "dest-uri": ["amqp://u:hush@far?x=1&heartbeat=5"], "dest-queue": "b", "src-exchange-key": "k",
    }));
    let expected =
        shovel(json!({ "dest-uri": ["amqp://u:hush@far?heartbeat=5"], "dest-queue": "b" }));
    let value = |conversion: &Conversion| {
        convert::object(conversion.setting(&key()).expect("it exists"))["value"].clone()
    };
    let mut stored = with_bridge(&[], given.clone());
    super::convert(&mut stored);
    super::convert(&mut stored);
    assert_eq!(value(&stored), expected);
    assert!(matches!(stored.notices(), [notice] if !notice.detail.contains("hush")));

    let mut written = with_bridge(&[], given.clone());
    written.origin = Origin::Document;
    super::convert(&mut written);
    assert_eq!(value(&written), given);
}
