//! RabbitMQ. `tests/python/migrate/suite_plan_rabbitmq.py` compares plans with the real broker.

use isthmus_migrate::rabbitmq::plan_running;
use isthmus_migrate::{Api, Error, Origin, Outcome, Plan};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::inspect::{assert_imports, assert_no_secret, defined, item, setting, with_variables};

fn plan(files: &[(&str, &str)]) -> Plan {
    let plan = crate::plan(files).expect("a plan");
    assert_imports(&plan);
    assert_no_secret(&plan);
    plan
}

fn conf(text: &str) -> Plan {
    plan(&[("rabbitmq.conf", text)])
}

fn names<'p>(plan: &'p Plan, section: &str) -> Vec<&'p str> {
    defined(plan, section).iter().filter_map(|object| object["name"].as_str()).collect()
}

const TLS: &str = "listeners.tcp = none\nlisteners.ssl.default = 5671\nssl_options.certfile = c\n\
                   ssl_options.keyfile = k\nssl_options.cacertfile = ca\n";

#[test]
fn prometheus_keys_become_its_listeners_and_settings() {
    let with_plugins =
        |text, plugins| plan(&[("rabbitmq.conf", text), ("enabled_plugins", plugins)]);
    let listeners = |plan: &Plan| {
        json!([setting(plan, "listeners.prometheus"), setting(plan, "listeners.prometheus_tls")])
    };
    let default = with_plugins("", "[rabbitmq_shovel_prometheus].");
    assert_eq!(listeners(&default), json!(["0.0.0.0:15692", null]));
    let disabled = with_plugins("prometheus.tcp.port = 1", "[rabbitmq_management].");
    assert_eq!(listeners(&disabled), json!([null, null]));
    assert_eq!(item(&disabled, "prometheus.tcp.port").outcome, Outcome::Changed);

    const FILES: &str = "prometheus.ssl.certfile = c\nprometheus.ssl.keyfile = k\n";
    for (text, expected) in [
        ("tcp.ip = 127.0.0.1\nprometheus.tcp.port = 9", json!(["127.0.0.1:9", "0.0.0.0:15691"])),
        ("tcp.listener = 10.0.0.1:9", json!(["10.0.0.1:9", "0.0.0.0:15691"])),
        ("ssl.port = 8", json!(["0.0.0.0:15692", "0.0.0.0:8"])),
        ("ssl.port = 8\nprometheus.tcp.listener = none", json!([null, "0.0.0.0:8"])),
    ] {
        assert_eq!(listeners(&conf(&format!("{FILES}prometheus.{text}"))), expected, "{text}");
    }
    let closed = "[{rabbitmq_prometheus, [{tcp_config, []}]}].";
    let closed = plan(&[("rabbitmq.conf", FILES), ("advanced.config", closed)]);
    assert_eq!(listeners(&closed), json!([null, "0.0.0.0:15691"]));

    let options = conf(
        "prometheus.path = /stats\nprometheus.return_per_object_metrics = true\n\
         prometheus.authentication.enabled = $(UNSET)\n\
         prometheus.filter_aggregated_queue_metrics_pattern = ^a",
    );
    assert_eq!(setting(&options, "prometheus.path"), "/stats");
    assert_eq!(setting(&options, "prometheus.per_object_metrics"), true);
    assert_eq!(setting(&options, "prometheus.authentication"), true);
    let filter = item(&options, "prometheus.filter_aggregated_queue_metrics_pattern");
    assert_eq!(filter.outcome, Outcome::Unsupported);
}

#[test]
fn conf_d_needs_no_main_file() {
    for (folder, beside) in [("", "README"), ("", "enabled_plugins"), ("etc/rabbitmq/", "README")] {
        let names = ["conf.d/10.conf", "conf.d/20.conf", "conf.d/30.off", beside];
        let names = names.map(|name| format!("{folder}{name}"));
        let texts = ["heartbeat = 1\nchannel_max = 7", "heartbeat = 2", "heartbeat = 3", "[]."];
        let plan = plan(&Vec::from_iter(names.iter().map(String::as_str).zip(texts)));
        assert_eq!(setting(&plan, "amqp.heartbeat"), "2s", "{names:?}");
        assert_eq!(setting(&plan, "limits.channels_max"), 7);
    }
}

#[test]
fn the_default_queue_type_applies_to_virtual_hosts_without_their_own() {
    let vhosts = json!({ "vhosts": [
        { "name": "a", "metadata": { "default_queue_type": "undefined" } },
        { "name": "b", "metadata": { "default_queue_type": "classic" } },
    ] });
    let (settings, definitions) = ("default_queue_type = quorum", vhosts.to_string());
    let plan = plan(&[("rabbitmq.conf", settings), ("definitions.json", &definitions)]);
    assert_eq!(setting(&plan, "amqp.default_queue_type"), "quorum");
    let types =
        defined(&plan, "vhosts").iter().map(|it| json!([it["name"], it["default_queue_type"]]));
    assert_eq!(
        Value::from_iter(types),
        json!([["a", "quorum"], ["b", "classic"], ["/", "quorum"]])
    );
    let outcome = |text| item(&conf(text), "default_queue_type").outcome;
    assert_eq!(outcome("default_queue_type = classic"), Outcome::Unverified);
    assert_eq!(outcome("default_queue_type = lazy"), Outcome::Manual);
}

#[test]
fn later_files_override_earlier_ones() {
    let files = [
        (
            "rabbitmq.conf",
            "\u{feff}heartbeat = 60\r\nchannel_max = 1 # few\r\nlisteners.tcp.a = 1\r\ninclude rabbitmq.conf\r\n",
        ),
        (
            "conf.d/10.conf",
            "heartbeat = $(BEAT)\nvm_memory_high_watermark.absolute = 2GB\nframe_mx = 1\n",
        ),
        (
            "advanced.config",
            "[{rabbit, [{tcp_listeners, [{{10,0,0,1}, ${PORT}}, {\"::1\", 3}]}]}]. % end",
        ),
        ("enabled_plugins", "[rabbitmq_web_stomp,\nrabbitmq_mqt]."),
    ];
    let plan = with_variables(&files, &[("BEAT", "5"), ("PORT", "2")]);
    assert_eq!(setting(&plan, "amqp.heartbeat"), "5s");
    assert_eq!(setting(&plan, "limits.channels_max"), 1);
    assert_eq!(setting(&plan, "alarms.memory"), "2000000000 B");
    assert_eq!(setting(&plan, "listeners.amqp"), json!(["10.0.0.1:2", "[::1]:3"]));
    assert_eq!(setting(&plan, "listeners.stomp"), json!(["0.0.0.0:61613", "[::]:61613"]));
    assert_eq!(setting(&plan, "listeners.mqtt"), "off");
    assert!(item(&plan, "frame_mx").detail.contains("did you mean frame_max?"));
    assert_eq!(item(&plan, "plugin rabbitmq_mqt").origin.line, Some(2));
    assert!(item(&with_variables(&files, &[]), "heartbeat").detail.contains("--var BEAT=VALUE"));
}

#[test]
fn plans_select_the_deduplication_of_the_plugin() {
    let policy = json!({ "name": "unique", "vhost": "/", "pattern": "^[\\w-.]+$",
                         "definition": { "x-message-deduplication": true } });
    let definitions = json!({ "policies": [policy] }).to_string();
    let plugins = "[rabbitmq_message_deduplication].";
    let files = [
        ("rabbitmq.conf", "heartbeat = 60"),
        ("enabled_plugins", plugins),
        ("definitions.json", &definitions),
    ];
    let plan = plan(&files);
    assert_eq!(setting(&plan, "amqp.deduplicate_while_queued"), true);
    assert_eq!(item(&plan, "plugin rabbitmq_message_deduplication").outcome, Outcome::Changed);
    assert_eq!(names(&plan, "policies"), ["unique"]);
}

#[test]
fn missing_settings_keep_listeners_local() {
    for line in ["include /missing.conf", "{{ extra_settings }}"] {
        assert_eq!(setting(&conf(line), "listeners.amqp"), "127.0.0.1:5672");
    }
}

#[test]
fn a_certificate_requirement_is_never_lost() {
    for line in
        ["verify = verify_peer", "verify = ${VERIFY}", "verify = MODE", "verfy = verify_peer"]
    {
        let plan = conf(&format!("{TLS}ssl_options.{line}\nmanagement.tcp.port = 8080\n"));
        assert_eq!(setting(&plan, "listeners.client_auth.amqps"), "required", "{line}");
        assert_eq!(setting(&plan, "listeners.amqp"), "off");
        // It serves AMQP over WebSockets.
        assert_eq!(setting(&plan, "listeners.http"), "127.0.0.1:8080");
        assert_eq!(setting(&plan, "auth.certificate_user"), "uri");
    }
    let verifying = format!("{TLS}ssl_options.verify = verify_peer\n");
    let revoking = conf(&format!("{verifying}ssl_options.crl_check = true"));
    assert_eq!(setting(&revoking, "listeners.amqps"), "off");
    let external =
        format!("{verifying}auth_mechanisms.1 = EXTERNAL\nssl_cert_login_from = common_name\n");
    assert_eq!(setting(&conf(&external), "auth.certificate_user"), "common_name");
    let mixed = conf(&format!("{external}mqtt.listeners.ssl.default = 8883"));
    assert_eq!(setting(&mixed, "auth.certificate_user"), "uri");
}

#[test]
fn the_default_user_replaces_guest() {
    let plan = conf(
        "default_user = app\ndefault_pass = 'HUNTER2#x'\ndefault_permissions.write = ^a\nloopback_users.app = true",
    );
    assert_eq!(defined(&plan, "users")[0]["loopback_only"], true);
    assert_eq!(defined(&plan, "permissions")[0]["write"], "^a");
    assert_eq!(setting(&plan, "auth.guest"), false);
    let unresolved = conf("default_pass = $(HUNTER2)");
    assert!(defined(&unresolved, "users").is_empty());
    assert_eq!(setting(&unresolved, "auth.guest"), false);
}

#[test]
fn anonymous_clients_need_the_right_default_password() {
    let config =
        "default_user = app\ndefault_pass = HUNTER2\nmqtt.default_user = app\nmqtt.default_pass = ";
    assert_eq!(setting(&conf(&format!("{config}wrong")), "listeners.anonymous_users"), Value::Null);
    let plan = conf(&format!("{config}HUNTER2"));
    assert_eq!(setting(&plan, "listeners.anonymous_users"), json!({ "mqtt": "anonymous-mqtt" }));
    assert_eq!(defined(&plan, "users")[1]["tags"], json!([]));
}

#[test]
fn a_backend_that_cannot_be_translated_admits_nobody() {
    for backends in [
        "auth_backends.1.authn = ldap\nauth_backends.1.authz = internal",
        "auth_backends.1 = oauth2",
        "auth_backends.1 = ${B}",
    ] {
        let plan = conf(&format!("{backends}\ndefault_pass = HUNTER2\n"));
        assert_eq!(setting(&plan, "auth.backends"), json!(["internal"]));
        assert_eq!(setting(&plan, "auth.guest"), false);
        assert_eq!(defined(&plan, "users")[0]["password_hash"], "");
    }
}

#[test]
fn ldap_queries_are_translated_or_grant_nothing() {
    let advanced = r#"[{rabbit, [{auth_backends, [rabbit_auth_backend_ldap]}]},
      {rabbitmq_auth_backend_ldap, [{servers, ["dc"]}, {use_ssl, true}, {port, 636},
        {other_bind, {"cn=broker", "HUNTER2"}},
        {vhost_access_query, {'or', [{in_group, "cn=${vhost}"}, {'not', {constant, true}}]}},
        {resource_access_query, {for, [{permission, read, {match, {string, "${name}"}, {string, "^a"}}}]}},
        {topic_access_query, {'not', {custom, "x"}}},
        {tag_queries, [{management, {constant, true}}]}]}]."#;
    let plan = plan(&[("rabbitmq.config", advanced)]);
    assert_eq!(
        setting(&plan, "auth.ldap"),
        json!({
            "servers": ["ldaps://dc:636"], "other_bind": "account", "account_dn": "cn=broker", "account_password": "HUNTER2",
            "vhost_access_query": { "or": [{ "in_group": "cn=${vhost}" }, { "not": { "constant": true } }] },
            "resource_access_query": { "for": [{ "variable": "permission", "value": "read", "query": { "match": ["${name}", "^a"] } }] },
            "topic_access_query": { "constant": false },
            "tag_queries": { "management": { "constant": true } },
        })
    );
    assert_eq!(item(&plan, "auth_ldap.queries.topic_access").origin.line, Some(6));
}

#[test]
fn the_defaults_of_backends_are_written_out() {
    let conf = "auth_backends.1 = ldap\nauth_backends.2 = http\nauth_ldap.servers.1 = dc\n";
    let plan = plan(&[("rabbitmq.conf", conf)]);
    for name in ["vhost", "resource", "topic"] {
        let query = setting(&plan, &format!("auth.ldap.{name}_access_query"));
        assert_eq!(query, json!({ "constant": true }));
    }
    assert_eq!(setting(&plan, "auth.http.http_method"), json!("get"));
}

#[test]
fn a_static_shovel_from_an_exchange_becomes_a_parameter() {
    let advanced = r##"[{rabbitmq_shovel, [{shovels, [{up, [
        {source, [{uris, ["amqp://"]}, {queue, <<>>}, {declarations, [{'queue.declare', [{exclusive, true}]},
            {'queue.bind', [{exchange, <<"e">>}, {routing_key, <<"#">>}]}]}]},
        {destination, [{uris, ["amqp://u:HUNTER2@" "hub"]}, {declarations, [{'exchange.declare', []}]}]}]}]}]}]."##;
    let plan = plan(&[("advanced.config", advanced)]);
    assert_eq!(
        defined(&plan, "parameters")[0]["value"],
        json!({
            "src-uri": ["amqp://"], "src-exchange": "e", "src-exchange-key": "#", "dest-uri": ["amqp://u:HUNTER2@hub"],
        })
    );
    assert!(item(&plan, "shovel up").detail.contains("paused"));
    assert_eq!(item(&plan, "shovel up: exchange.declare").origin.line, Some(4));
}

#[test]
fn each_object_has_its_line_and_the_rest_imports() {
    let plan = plan(&[(
        "definitions.json",
        r#"{"rabbit_version": "3.13.7",
      "users": [{"name": "a", "password": "HUNTER2", "tags": ""},
        {"name": "b", "password_hash": "HUNTER2", "hashing_algorithm": "rabbit_password_hashing_md5"}],
      "vhosts": [{"name": "v", "tracing": true, "limits": [["max-queues", 5]]}],
      "permissions": [{"user": "a", "vhost": "v", "configure": "", "write": ".*", "read": ".*"},
        {"user": "b", "vhost": "v", "configure": "", "write": ".*", "read": ".*"}],
      "topic_permissions": [{"user": "a", "vhost": "v", "exchange": "e", "write": "(", "read": ".*"},
        {"user": "b", "vhost": "v", "exchange": "e", "write": "^b"}],
      "policies": [{"vhost": "v", "name": "p", "pattern": "", "definition": {"shards-per-node": 2, "expires": 1000}}],
      "exchanges": [{"vhost": "v", "name": "h", "type": "x-recent-history"}],
      "queues": [{"vhost": "v", "name": "q", "durabel": true},
        {"vhost": "v", "name": "${TENANT}.jobs"},
        {"vhost": "v", "name": "mqtt-subscription-cqos1"}],
      "bindings": [{"vhost": "v", "source": "h", "destination": "q", "destination_type": "queue", "routing_key": ""}],
      "polices": [{}]}"#,
    )]);
    assert_eq!(plan.product, "RabbitMQ 3.13.7");
    for (subject, line, outcome, detail) in [
        ("user a", 2, Outcome::Same, "is imported"),
        ("user b", 3, Outcome::Manual, "without a password"),
        ("virtual host v", 4, Outcome::Unsupported, "without tracing"),
        ("vhost-limits limits in v", 4, Outcome::Unverified, "is imported"),
        ("permissions of b in v", 6, Outcome::Manual, "a topic permission"),
        ("topic permission of a on e in v", 7, Outcome::Manual, "allows no routing key"),
        ("policy p in v", 9, Outcome::Unsupported, "without shards-per-node"),
        ("exchange h in v", 10, Outcome::Unsupported, "x-recent-history"),
        ("queue q in v", 11, Outcome::Manual, "did you mean durable?"),
        ("queue ${TENANT}.jobs in v", 12, Outcome::Manual, "--var TENANT=VALUE"),
        ("binding h -> q () in v", 14, Outcome::Unsupported, "neither is its source"),
        ("polices", 15, Outcome::Manual, "did you mean policies?"),
    ] {
        let item = item(&plan, subject);
        assert_eq!((item.origin.line, item.outcome), (Some(line), outcome), "{item:?}");
        assert!(item.detail.contains(detail), "{item:?}");
    }
    assert_eq!(names(&plan, "queues"), ["q"]);
    assert_eq!(defined(&plan, "permissions").len(), 1);
}

#[test]
fn only_rabbitmq_3_gets_a_policy_against_the_delivery_limit() {
    for (version, added) in [("3.13.7", &["no-default-delivery-limit"][..]), ("4.2.5", &[])] {
        let definitions = json!({
            "rabbit_version": version,
            "queues": [{ "vhost": "/", "name": "q", "durable": true, "type": "quorum" }],
            "policies": [{ "vhost": "/", "name": "inactive", "pattern": "",
                "apply-to": "classic_queues", "definition": { "delivery-limit": 1 } }],
        });
        let plan = plan(&[("definitions.json", &definitions.to_string())]);
        assert_eq!(names(&plan, "parameters"), added);
        assert!(defined(&plan, "policies").is_empty());
    }
}

#[test]
fn the_version_selects_the_rules_for_queues_that_are_declared_later() {
    for (version, policies, rules, report) in [
        (json!("3.13.7"), 2, json!(null), "x-delivery-count"),
        (json!("4.2.5"), 0, json!(null), "x-delivery-count"),
        (json!("4.3.2"), 0, json!("4.3"), "x-delivery-count"),
        (json!("4.10.0"), 0, json!("4.3"), "x-delivery-count"),
        (json!(null), 0, json!(null), "the version is unknown"),
    ] {
        let vhosts = json!([{ "name": "/" }, { "name": "shop" }]);
        let definitions = json!({ "rabbit_version": version, "vhosts": vhosts });
        let plan = plan(&[("definitions.json", &definitions.to_string())]);
        assert_eq!(defined(&plan, "parameters").len(), policies, "{version}");
        assert_eq!(json!(plan.definitions)["global_parameters"][0]["value"], rules);
        assert!(item(&plan, "all queues").detail.contains(report), "{version}");
    }
}

#[test]
fn the_consumer_timeout_is_kept_if_the_configuration_is_known() {
    for (name, text, timeout) in [
        ("rabbitmq.conf", "consumer_timeout = 3000", json!("3000ms")),
        ("rabbitmq.conf", "heartbeat = 10", json!("30m")),
        ("definitions.json", r#"{"vhosts": []}"#, json!(null)),
    ] {
        assert_eq!(setting(&plan(&[(name, text)]), "amqp.consumer_timeout"), timeout, "{text}");
    }
    let disabled = "[{rabbit, [{consumer_timeout, undefined}]}].";
    let plan = plan(&[("rabbitmq.conf", "heartbeat = 10"), ("advanced.config", disabled)]);
    assert_eq!(setting(&plan, "amqp.consumer_timeout"), "0ms");
}

#[test]
fn broken_files_are_errors_with_line_and_cause() {
    let deep = format!("\n{}", "[".repeat(100_000));
    for (name, text, cause) in [
        ("rabbitmq.conf", "heartbeat = 1\nHUNTER2", "expected KEY = VALUE"),
        ("advanced.config", "[{rabbit, [{a, 1}\n{default_pass, \"HUNTER2\"}]}].", "',' or ']'"),
        ("advanced.config", "[{rabbit, [\n{default_pass, \"HUNTER2}\n]}].", "a closing quote"),
        ("advanced.config", &deep, "fewer levels"),
        ("definitions.json", "{\"users\": [\n{\"password\": HUNTER2}]}", "invalid JSON"),
        ("definitions.json", "\n\"HUNTER2\"", "expected an object"),
    ] {
        let error = crate::plan(&[(name, text)]).expect_err("broken");
        assert_eq!(error.origin.line, Some(2), "{error}");
        assert!(error.what.contains(cause) && !error.what.contains("HUNTER2"), "{error}");
    }
}

/// Responds with the names that Amazon MQ documents, and refuses what a hosted broker might.
struct Hosted;

impl Api for Hosted {
    fn url(&self) -> &str {
        "https://broker.example"
    }

    fn get(&self, path: &str) -> Result<Option<Value>, Error> {
        Ok(Some(match path {
            "/api/overview" => json!({ "rabbitmq_version": "3.13.7", "node": "n",
                "listeners": [{ "node": "n", "protocol": "amqp/ssl", "ip_address": "::", "port": 5671 },
                    { "node": "n", "protocol": "http/prometheus", "ip_address": "::", "port": 15692 }] }),
            "/api/definitions" => json!({
                "users": [{ "name": "monitoring-AWS-OWNED-DO-NOT-DELETE" }, { "name": "app" }],
                "policies": [{ "vhost": "/", "name": "AWS-DEFAULT-POLICY-CLUSTER-MULTI-AZ" }],
                "parameters": [{ "vhost": "/", "component": "operator_policy", "name": "default_operator_policy_AWS_managed" }],
            }),
            _ => return Err(Error::new(Origin::whole(self.url()), "status 403")),
        }))
    }
}

#[test]
fn amazon_mq_keeps_its_own_objects_and_opens_no_plain_listener() {
    let plan = plan_running(&Hosted).expect("a response").expect("RabbitMQ");
    assert_imports(&plan);
    assert_eq!(names(&plan, "users"), ["app"]);
    assert!(defined(&plan, "policies").is_empty());
    assert_eq!(names(&plan, "parameters"), ["no-default-delivery-limit"]);
    assert_eq!(setting(&plan, "listeners.amqp"), "off");
    assert_eq!(item(&plan, "listener amqp/ssl 5671").outcome, Outcome::Manual);
    // The API does not show whether scrapes need a login.
    assert_eq!(setting(&plan, "listeners.prometheus"), "127.0.0.1:15692");
    assert_eq!(setting(&plan, "prometheus.authentication"), true);
    assert!(item(&plan, "/api/queues").detail.contains("403"));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_erlang_term_has_an_item_or_an_error(term in r#"([\[\]{},"'\\%é1a]|<<|>>|#\{|=>|\$\{X\}|\{a,){0,8}"#) {
        match crate::plan(&[("advanced.config", &format!("[{{rabbit, [{{heartbeat, {term}}}]}}]."))]) {
            Ok(plan) => prop_assert!(plan.items.iter().any(|item| item.origin.line == Some(1))),
            Err(error) => prop_assert_eq!(error.origin.line, Some(1)),
        }
    }
}

#[test]
fn a_user_without_write_gets_no_subscriptions() {
    let definitions = json!({
        "users": [{ "name": "a" }],
        "permissions": [{ "user": "a", "vhost": "/", "configure": "", "write": "", "read": "^orders" }],
        "exchanges": [{ "vhost": "/", "name": "orders.in" }, { "vhost": "/", "name": "orders" }],
        "queues": [{ "vhost": "/", "name": "orders" }],
    });
    let plan = plan(&[
        ("definitions.json", &definitions.to_string()),
        ("rabbitmq.conf", "stomp.listeners.tcp.1 = 1"),
    ]);
    assert_eq!(
        defined(&plan, "permissions")[0]["read"],
        r"^(?!(?:orders\.in)$)(?s:.*?)(?:^orders)"
    );
}

#[test]
fn files_that_rabbitmq_does_not_read_add_nothing() {
    let users = |name| json!({ "vhosts": [], "users": [{ "name": name }] }).to_string();
    let plan = plan(&[
        ("rabbitmq.conf", "listeners.tcp = none\nload_definitions = /etc/rabbitmq/live.json"),
        ("rabbitmq.conf.bak", "mqtt.listeners.tcp.1 = 1"),
        ("test.conf", "stomp.listeners.tcp.1 = 2"),
        ("live.json", &users("app")),
        ("test.json", &users("tester")),
    ]);
    assert_eq!(names(&plan, "users"), ["app"]);
    assert_eq!([setting(&plan, "listeners.mqtt"), setting(&plan, "listeners.stomp")], ["off"; 2]);
    for name in ["rabbitmq.conf.bak", "test.conf", "test.json"] {
        assert_eq!(item(&plan, name).outcome, Outcome::Manual);
    }
}

#[test]
fn an_unresolved_topic_permission_leaves_no_exchange_unrestricted() {
    for (user, exchange) in [("a", "${EXCHANGE}"), ("${USER}", "e")] {
        let definitions = json!({
            "users": [{ "name": "a" }],
            "permissions": [{ "user": "a", "vhost": "/", "configure": "", "write": ".*", "read": "" }],
            "topic_permissions": [{ "user": user, "vhost": "/", "exchange": exchange, "write": "^a", "read": "" }],
        });
        assert!(
            defined(&plan(&[("definitions.json", &definitions.to_string())]), "permissions")
                .is_empty()
        );
    }
}
