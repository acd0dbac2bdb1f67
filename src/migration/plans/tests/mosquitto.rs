//! Mosquitto. `tests/python/migrate/suite_plan_mosquitto.py` compares plans with the real broker.

use isthmus_migrate::{Outcome, Plan};
use serde_json::{Value, json};

use crate::inspect::{assert_imports, assert_no_secret, defined, item, setting, with_variables};

/// In `mosquitto_passwd`'s form, with a salt and a hash of zeros.
fn password(user: &str) -> String {
    format!("{user}:$7$101${}${}==\n", "A".repeat(16), "A".repeat(86))
}

fn plan(config: &str, others: &[(&str, &str)]) -> Plan {
    let plan = crate::plan(&[&[("mosquitto.conf", config)], others].concat()).expect("a plan");
    assert_imports(&plan);
    plan
}

fn topics<'p>(plan: &'p Plan, user: &str) -> &'p Value {
    let all = defined(plan, "topic_permissions").iter();
    all.clone().find(|one| one["user"] == user && one["exchange"] == "amq.topic").expect("topics")
}

const OPEN: &str = "listener 1883\nallow_anonymous true\n";

#[test]
fn every_line_has_an_item_also_in_files_from_windows() {
    let config = "\u{feff}# A comment\r\nlistener 1883\r\n\r\npassword_file C:\\mosquitto\\passwd\r\n\
                  max_queued_messages 0\r\npersistence true\r\nmax_inflight_mesages 5\r\nfrobnicate 1\r\n";
    let plan = plan(config, &[("passwd", &password("anna"))]);
    let lines = plan.items.iter().filter(|item| item.origin.file.ends_with("mosquitto.conf"));
    assert_eq!(lines.filter_map(|item| item.origin.line).collect::<Vec<_>>(), [2, 4, 5, 6, 7, 8]);
    assert_eq!(item(&plan, "user anna").outcome, Outcome::Same);
    assert!(item(&plan, "persistence").vendor_default);
    assert!(
        item(&plan, "max_inflight_mesages").detail.contains("did you mean max_inflight_messages?")
    );
    assert_eq!(item(&plan, "frobnicate").outcome, Outcome::Manual);
    assert_eq!(setting(&plan, "listeners.mqtt"), json!(["0.0.0.0:1883", "[::]:1883"]));
    assert_eq!(setting(&plan, "listeners.aws"), "off");
    assert_eq!(setting(&plan, "auth.guest"), false);
}

#[test]
fn without_a_listener_only_local_clients_are_anonymous() {
    let local = plan("", &[]);
    assert_eq!(setting(&local, "listeners.mqtt"), json!(["127.0.0.1:1883", "[::1]:1883"]));
    assert_eq!(setting(&local, "listeners.anonymous_users.mqtt"), "anonymous-mqtt");
    assert_eq!(setting(&plan("port 1884\n", &[]), "listeners.anonymous_users"), Value::Null);
}

#[test]
fn rules_that_cannot_be_read_grant_nothing() {
    assert_eq!(defined(&plan(OPEN, &[]), "permissions").len(), 1);
    for line in [
        "acl_file /missing",
        "acl_file ${ACL}",
        "acl_fil acl",
        "acl_file templated",
        "include_dir /missing",
        "plugin /usr/lib/go-auth.so",
        "clientid_prefixes secure-",
        "per_listener_settings {{ separate }}",
        "{% include 'security.conf' %}",
    ] {
        let others = [("acl", "topic #"), ("templated", "topic #\ntopic deny ${TENANT}/#")];
        let plan = plan(&format!("{OPEN}{line}\n"), &others);
        assert!(defined(&plan, "permissions").is_empty(), "{line}");
        assert!(plan.items.iter().any(|i| i.outcome == Outcome::Manual && i.origin.line.is_some()));
    }
}

#[test]
fn a_listener_whose_checks_cannot_be_kept_stays_closed() {
    let tls = "certfile c\nkeyfile k\n";
    for options in [
        "mount_point tenant/".to_owned(),
        "psk_hint hint".to_owned(),
        "certfile ${CERTIFICATE}\nkeyfile k".to_owned(),
        format!("{tls}require_certificate true\ncapath /cas"),
        format!("{tls}require_certificate true\ncafile ca\ncrlfile $(CRL)"),
    ] {
        let plan = plan(&format!("{OPEN}{options}\n"), &[]);
        assert!(item(&plan, "listener").detail.contains("not opened"), "{options}");
        assert_eq!(
            [setting(&plan, "listeners.mqtt"), setting(&plan, "listeners.mqtts")],
            ["off"; 2]
        );
    }
    let unknown = plan(&format!("{OPEN}{tls}cafile ca\nrequire_certificate ${{X}}\n"), &[]);
    assert_eq!(setting(&unknown, "listeners.client_auth.mqtts"), "required");
    let both = |n| format!("listener {n}\n{tls}cafile ca{n}\nrequire_certificate true\n");
    let two = plan(&(both(1) + &both(2)), &[]);
    assert_eq!(setting(&two, "listeners.mqtts"), json!(["0.0.0.0:1", "[::]:1"]));
    assert_eq!(setting(&two, "tls.client_ca"), "ca1");
}

#[test]
fn users_of_one_listener_gain_nothing_at_another() {
    let config = "per_listener_settings true\n\
                  listener 1883 127.0.0.1\npassword_file inner\n\
                  listener 1884\npassword_file outer\nacl_file acl\n\
                  listener 1885\npassword_file outer\nacl_file other\nallow_anonymous true\n";
    let plan = plan(
        config,
        &[
            ("inner", &password("root")),
            ("outer", &password("device")),
            ("acl", "user device\ntopic a/#"),
            ("other", "user device\ntopic read +/b"),
        ],
    );
    let users: Vec<_> =
        defined(&plan, "users").iter().map(|u| json!([u["name"], u["loopback_only"]])).collect();
    assert_eq!(users, [json!(["device", false]), json!(["root", true])]);
    assert_eq!(topics(&plan, "device")["write"], "");
    assert_eq!(topics(&plan, "device")["read"], r"^(?=(?:(?:[^.#$][^.#]*)?\.b$))(?:a(?:\.|$))");
    assert_eq!(setting(&plan, "listeners.anonymous_users"), Value::Null);
}

#[test]
fn device_logins_dollar_topics_and_offline_qos_0_are_planned() {
    let config = "queue_qos0_messages true\nlistener 8883\ncertfile c\nkeyfile k\ncafile ca\n\
                  require_certificate true\nuse_identity_as_username true\nacl_file acl\n";
    let plan = plan(config, &[("acl", "user d\ntopic read #\npattern write $aws/%u")]);
    assert_eq!(setting(&plan, "mqtt.queue_qos0_messages"), true);
    assert_eq!(setting(&plan, "mqtt.queue_qos0_subscriptions"), true);
    assert_eq!(setting(&plan, "mqtt.acknowledge_forbidden"), true);
    assert_eq!(setting(&plan, "mqtt.prefer_certificate"), true);
    assert_eq!(topics(&plan, "d")["write"], r"^(?:\$aws\.d$)");
    assert_eq!(topics(&plan, "d")["read"], "^(?:[^$])");
    assert_eq!(setting(&plan, "auth.certificate_templates.devices"), "ca");
    assert_eq!(topics(&plan, "devices")["write"], r"^(?:\$aws\.{username}$)");
    assert_eq!(topics(&plan, "devices")["read"], "");
    assert_eq!(defined(&plan, "users")[0]["tags"], json!(["certificate:devices"]));
}

#[test]
fn low_limits_apply_to_offline_clients_and_payloads() {
    let limits = "max_queued_messages 50\nmax_queued_bytes 9000\nmessage_size_limit 300\n";
    let with_acl = plan(&format!("{OPEN}{limits}acl_file acl\n"), &[("acl", "topic #")]);
    assert_eq!(setting(&with_acl, "mqtt.offline_messages_max"), Value::Null);
    let plan = plan(&format!("{OPEN}{limits}"), &[]);
    assert_eq!(setting(&plan, "mqtt.offline_messages_max"), 70);
    assert_eq!(setting(&plan, "mqtt.offline_bytes_max"), 9000);
    assert_eq!(setting(&plan, "mqtt.queue_messages_max"), 100_000);
    assert_eq!(setting(&plan, "mqtt.payload_bytes_max"), 300);
}

#[test]
fn any_origin_and_any_password_are_accepted_only_where_they_were() {
    let websockets = format!("{OPEN}listener 9001\nprotocol websockets\n");
    let open = plan(&websockets, &[]);
    assert_eq!(setting(&open, "websocket.origins"), json!(["*"]));
    assert_eq!(setting(&open, "websocket.origins_at_http"), json!(false));
    assert_eq!(setting(&open, "auth.anonymous_fallback"), true);
    let config = websockets + "websockets_origin https://a.example\npassword_file passwd\n";
    let restricted = plan(&config, &[("passwd", &password("a"))]);
    assert_eq!(setting(&restricted, "websocket.origins"), Value::Null);
    assert_eq!(setting(&restricted, "auth.anonymous_fallback"), Value::Null);
}

#[test]
fn a_forced_client_id_is_the_user_name() {
    let config =
        "listener 1883\nuse_username_as_clientid true\npassword_file passwd\nacl_file acl\n";
    let plan = plan(config, &[("passwd", &password("a.b")), ("acl", "pattern d/%c")]);
    assert_eq!(topics(&plan, "a.b")["write"], r"^(?:d\.a/b$)");
}

#[test]
fn rules_beyond_the_size_of_a_pattern_grant_nothing() {
    let acl: String = (0..4000).map(|n| format!("topic {n}/+/x/+\n")).collect();
    let plan = plan(&format!("{OPEN}acl_file acl\n"), &[("acl", &acl)]);
    assert!(item(&plan, "allow_anonymous").detail.contains("too many"));
    assert!(defined(&plan, "permissions").is_empty());
}

#[test]
fn includes_are_read_once_and_take_variables() {
    let files = [
        ("mosquitto.conf", "include_dir /etc/mosquitto/conf.d\ninclude_dir .\n"),
        ("conf.d/a.conf", "listener $PORT {{ host }}\ninclude_dir ..\n"),
        ("conf.d/b.conf.off", "allow_anonymous true\n"),
    ];
    let plan = with_variables(&files, &[("PORT", "1999"), ("host", "::1")]);
    assert_eq!(setting(&plan, "listeners.mqtt"), "[::1]:1999");
    assert_eq!(setting(&plan, "listeners.anonymous_users"), Value::Null);
    assert!(item(&with_variables(&files, &[]), "listener").detail.contains("--var PORT=VALUE"));
}

#[test]
fn a_broken_acl_is_an_error_with_its_line() {
    for (line, cause) in [
        ("topic raed a", "did you mean read?"),
        ("topik a", "did you mean topic?"),
        ("topic a/#/b", "invalid topic filter"),
    ] {
        let files = [("mosquitto.conf", "acl_file acl"), ("acl", &format!("user a\n{line}"))];
        let error = crate::plan(&files).expect_err("broken");
        assert_eq!(error.origin.line, Some(2));
        assert!(error.what.contains(cause), "{error}");
    }
}

#[test]
fn secrets_stay_out_of_items_and_definitions() {
    let config = "password_file passwd\nHUNTER2\nremote_pasword HUNTER2\nplugin_opt_db_password HUNTER2\n\
                  connection a\naddress hub\nremote_username u\nremote_password HUNTER2\ntopic #\n\
                  connection b\naddress hub\nremote_password x$HUNTER2\n";
    let plan = plan(config, &[("passwd", "anna:HUNTER2\nHUNTER2\n")]);
    assert_no_secret(&plan);
    assert_eq!(setting(&plan, "secrets.a.value"), "HUNTER2");
    assert_eq!(
        defined(&plan, "parameters")[0]["value"]["dest-uri"],
        json!(["mqtt://u:${secret.a}@hub:1883"])
    );
    assert_eq!(defined(&plan, "parameters").len(), 1);
}

#[test]
fn a_bridge_gets_only_the_tls_options_that_apply() {
    let config = "connection a\naddress hub:443\nbridge_cafile ca\nbridge_alpn mqtt\ntopic a\n\
                  connection b\naddress hub\nbridge_certfile c\ntopic b\n";
    let plan = plan(config, &[]);
    let uris = defined(&plan, "parameters").iter().map(|it| &it["value"]["dest-uri"][0]);
    assert_eq!(
        Vec::from_iter(uris),
        ["mqtts://hub:443?cacertfile=ca&alpn=mqtt", "mqtt://hub:1883"]
    );
}
