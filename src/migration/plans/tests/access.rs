//! A plan admits no client that its source refuses.

use isthmus_migrate::Outcome::Manual;
use isthmus_migrate::{Plan, WiderAccess};
use serde_json::{Value, json};

use crate::inspect::{assert_imports, defined, item, setting, with_variables};
use crate::jms::{assert_access, checked};

const JAAS: &str = "<jaasAuthenticationPlugin configuration='a'/>";
const TCP: &str = "<transportConnector uri='tcp://0.0.0.0:1'/>";
const TLS: &str = "<transportConnector uri='ssl://0.0.0.0:2?needClientAuth=true'/>";
const USERS: (&str, &str) = ("users.properties", "app=ENC(x)\nbatch=ENC(x)");

fn activemq(plugins: &str, connectors: &str, more: &[(&str, &str)]) -> Plan {
    let xml = format!(
        "<beans><broker><plugins>{plugins}</plugins>\
         <transportConnectors>{connectors}</transportConnectors></broker></beans>"
    );
    checked(&[&[("activemq.xml", xml.as_str())], more].concat())
}

fn artemis(core: &str) -> Plan {
    checked(&[("broker.xml", &format!("<core xmlns='urn:activemq:core'>{core}</core>"))])
}

fn rabbitmq(text: &str) -> Plan {
    checked(&[("rabbitmq.conf", text)])
}

fn mosquitto(text: &str) -> Plan {
    checked(&[("mosquitto.conf", text), ("acl", "topic #")])
}

#[test]
fn guest_stays_only_if_the_source_admits_it() {
    let open = "listener 1\nallow_anonymous true\n";
    let cases = [
        (true, activemq("", TCP, &[])),
        (false, activemq("", TLS, &[])),
        (false, activemq(JAAS, TCP, &[])),
        (false, activemq("<shiroPlugin/>", TCP, &[])),
        (true, artemis("<security-enabled>false</security-enabled>")),
        (false, artemis("")),
        (true, mosquitto(open)),
        (false, mosquitto(&format!("per_listener_settings true\n{open}listener 2"))),
        (
            false,
            mosquitto(&format!("{open}require_certificate true\ncafile a\ncertfile b\nkeyfile c")),
        ),
        (true, rabbitmq("heartbeat = 5")),
        (false, rabbitmq("include /missing.conf")),
        (false, rabbitmq("definitions.https.url = https://example.com/d")),
    ];
    for (at, (has_guest, plan)) in cases.into_iter().enumerate() {
        assert_eq!(setting(&plan, "auth.guest") != false, has_guest, "case {at}");
    }
}

#[test]
fn one_copied_acl_does_not_stand_for_two() {
    let listener = |port, acl| format!("listener {port}\nallow_anonymous true\nacl_file {acl}\n");
    for (second, permissions) in [("/inner/acl", 1), ("/outer/acl", 0)] {
        let listeners = listener(1, "/inner/acl") + &listener(2, second);
        let plan = mosquitto(&format!("per_listener_settings true\n{listeners}"));
        assert_eq!(defined(&plan, "permissions").len(), permissions);
    }
}

#[test]
fn group_members_are_not_trimmed() {
    let plugins = format!(
        "{JAAS}<authorizationPlugin><map><authorizationMap><authorizationEntries>\
         <authorizationEntry queue='q' read='readers'/>\
         </authorizationEntries></authorizationMap></map></authorizationPlugin>"
    );
    let plan = activemq(&plugins, TCP, &[USERS, ("groups.properties", "readers=app, batch")]);
    assert_access(&plan, "+ app consume q\n- batch consume q");
    assert_eq!(item(&plan, "group readers").outcome, Manual);
}

#[test]
fn users_that_the_broker_may_not_accept_are_restricted() {
    assert_eq!(defined(&activemq(JAAS, TCP, &[USERS]), "users")[0]["loopback_only"], true);
    for (option, users) in [("", 1), ("credentialsInvalidate=true", 3)] {
        let config = format!(
            "a {{ x.GuestLoginModule sufficient {option}; x.PropertiesLoginModule sufficient; }};"
        );
        let plan = activemq(JAAS, TCP, &[USERS, ("login.config", &config)]);
        assert_eq!(defined(&plan, "users").len(), users);
    }
    let config = ("login.config", "a { x.PropertiesLoginModule required baseDir=\"/srv/own\"; };");
    let plan = activemq(JAAS, TCP, &[USERS, config, ("own/users.properties", "real=ENC(x)")]);
    assert_eq!(defined(&plan, "users")[0]["name"], "real");
    let simple = "<simpleAuthenticationPlugin><users><authenticationUser username='u' groups='g'/>\
                  </users></simpleAuthenticationPlugin>";
    assert_eq!(defined(&activemq(simple, TCP, &[]), "users")[0]["password_hash"], "");
}

#[test]
fn an_unlisted_certificate_is_not_anonymous() {
    let config =
        "a { x.GuestLoginModule sufficient; }; b { x.TextFileCertificateLoginModule required; };";
    let plan = activemq(
        "<jaasDualAuthenticationPlugin configuration='a' sslConfiguration='b'/>",
        &format!("{TCP}{TLS}"),
        &[("login.config", config), ("users.properties", "app=CN=app")],
    );
    assert_eq!(setting(&plan, "listeners.anonymous_users"), json!({ "any": "guest-anonymous" }));
    withheld(plan, &[]);
}

#[test]
fn a_password_among_subjects_needs_no_work() {
    let plan = activemq(
        "<jaasCertificateAuthenticationPlugin configuration='a'/>",
        TLS,
        &[
            ("login.config", "a { x.TextFileCertificateLoginModule required; };"),
            ("users.properties", "admin=admin\nany=/.*/"),
        ],
    );
    assert_ne!(item(&plan, "user admin").outcome, Manual);
    assert_eq!(item(&plan, "user any").outcome, Manual);
    assert!(defined(&plan, "users").is_empty());
}

#[test]
fn stopped_connectors_and_those_with_their_own_users_stay_closed() {
    let stopped =
        activemq("", "<transportConnector uri='tcp://0.0.0.0:1' autoStart='false'/>", &[]);
    assert_eq!(setting(&stopped, "listeners.any"), "off");
    for (option, address) in
        [("autoStart=true", "0.0.0.0:1"), ("autoStart=false", "off"), ("securityDomain=b", "off")]
    {
        let core = format!("<acceptors><acceptor>tcp://0.0.0.0:1?{option}</acceptor></acceptors>");
        assert_eq!(setting(&artemis(&core), "listeners.any"), address);
    }
}

#[test]
fn custom_artemis_plugins_may_restrict_clients() {
    let logging = "org.apache.activemq.artemis.core.server.plugin.impl.LoggingActiveMQServerPlugin";
    for (class, permissions) in [(logging, 1), ("com.example.Tokens", 0)] {
        let plan = artemis(&format!(
            "<security-enabled>false</security-enabled>\
             <broker-plugins><broker-plugin class-name='{class}'/></broker-plugins>"
        ));
        assert_eq!(defined(&plan, "permissions").len(), permissions);
    }
}

#[test]
fn no_listener_is_a_way_around_the_rules_of_amqp() {
    for (line, host) in [
        ("", "0.0.0.0"),
        ("listeners.tcp.1 = 127.0.0.1:5672", "127.0.0.1"),
        ("auth_mechanisms.1 = EXTERNAL", "127.0.0.1"),
    ] {
        let plan = rabbitmq(&format!("management.tcp.port = 80\n{line}"));
        let address = format!("{host}:5672");
        let expected = if line.is_empty() { json!([address, "[::]:5672"]) } else { json!(address) };
        assert_eq!(setting(&plan, "listeners.amqp"), expected);
        assert_eq!(setting(&plan, "listeners.http"), format!("{host}:80"));
    }
}

#[test]
fn rabbitmqs_anonymous_user_is_not_for_stomp_or_certificate_logins() {
    let plan = rabbitmq(
        "default_user = app\ndefault_pass = s3cret\nstomp.listeners.tcp.1 = 1\n\
         anonymous_login_user = app\nanonymous_login_pass = s3cret\nmqtt.ssl_cert_login = true\n\
         mqtt.listeners.ssl.1 = 2\nssl_options.certfile = c",
    );
    assert_eq!(setting(&plan, "listeners.mqtts"), json!(["0.0.0.0:2", "[::]:2"]));
    assert_eq!(setting(&plan, "listeners.anonymous_users"), json!({ "mqtt": "anonymous-mqtt" }));
}

#[test]
fn rabbitmqs_permissions_are_narrowed_without_its_plugins_too() {
    let of_user = |mut object: Value| {
        object["user"] = "eu/app".into();
        object["vhost"] = "/".into();
        [object]
    };
    let definitions = json!({
        "users": [{ "name": "eu/app", "password_hash": "", "tags": "" }],
        "permissions": of_user(json!({ "configure": "", "write": "", "read": ".*" })),
        "topic_permissions": of_user(json!({ "exchange": "e", "write": "^{username}$", "read": "" })),
    });
    let plan = checked(&[("definitions.json", &definitions.to_string())]);
    assert_access(&plan, "+ eu/app consume q\n- eu/app subscribe news");
    assert_eq!(defined(&plan, "topic_permissions")[0]["write"], "^eu/app$");
}

/// The plan without its wider access, which must be of these kinds.
#[track_caller]
fn withheld(mut plan: Plan, expected: &[WiderAccess]) -> Plan {
    plan.withhold_wider_access();
    let manual = plan.items.iter().filter(|item| item.outcome == Manual);
    assert_eq!(Vec::from_iter(manual.filter_map(|item| item.wider_access)), expected);
    assert_imports(&plan);
    plan
}

#[test]
fn certificate_only_listeners_take_no_passwords() {
    let config = "a { x.PropertiesLoginModule required; }; \
                  b { x.TextFileCertificateLoginModule required x.user=subjects; };";
    let files = [("login.config", config), USERS, ("subjects", "device=CN=device")];
    let dual = "<jaasDualAuthenticationPlugin configuration='a' sslConfiguration='b'/>";
    let both = format!("{TCP}{TLS}");
    withheld(activemq(JAAS, &both, &files), &[]);
    let plan = withheld(activemq(dual, &both, &files), &[WiderAccess::PasswordLogin]);
    assert_eq!(setting(&plan, "listeners.anys"), "off");
    assert_eq!(setting(&plan, "listeners.any"), "0.0.0.0:1");

    for (offered, kinds) in
        [("EXTERNAL", &[WiderAccess::PasswordLogin][..]), ("EXTERNAL,PLAIN", &[])]
    {
        let xml = format!(
            "<core><acceptors><acceptor>tcp://0.0.0.0:1?saslMechanisms={offered}</acceptor>\
             </acceptors></core>"
        );
        withheld(checked(&[("broker.xml", &xml), ("artemis-users.properties", "a=b")]), kinds);
    }

    let plan = rabbitmq("auth_mechanisms.1 = EXTERNAL\ndefault_user = app");
    assert_access(&plan, "+ app consume q");
    assert_access(&withheld(plan, &[WiderAccess::PasswordLogin]), "- app consume q\n- app send q");
}

#[test]
fn rabbitmqs_tls_restrictions_fail_closed() {
    let tls = "listeners.ssl.1 = 5671\nssl_options.certfile = c\nssl_options.cacertfile = a\n\
               ssl_options.verify = verify_peer\n";
    withheld(rabbitmq(&format!("{tls}ssl_options.depth = 10")), &[]);
    for (lines, kind, key, value) in [
        ("ssl_options.depth = 1", WiderAccess::CertificateDepth, "listeners.amqps", json!("off")),
        ("listeners.tcp = none", WiderAccess::ConsoleWebsockets, "listeners.http", json!("off")),
    ] {
        let plan = rabbitmq(&format!("{tls}{lines}"));
        assert_ne!(setting(&plan, key), value);
        assert_eq!(setting(&withheld(plan, &[kind]), key), value);
    }
}

#[test]
fn rabbitmqs_oauth_backend_does_not_widen_access() {
    let oauth = "auth_backends.1 = oauth2\nauth_oauth2.resource_server_id = r\n\
                 auth_oauth2.jwks_url = https://example.com/keys";
    assert_eq!(setting(&withheld(rabbitmq(oauth), &[]), "auth.backends"), json!(["oauth2"]));
}

#[test]
fn the_anonymous_copy_of_a_user_is_restricted_too() {
    let definitions = json!({
        "users": [{ "name": "app", "password": "s3cret", "tags": "" }],
        "permissions": [{ "user": "app", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*" }],
        "topic_permissions": [{ "user": "app", "vhost": "/", "exchange": "amq.topic", "write": "^{client_id}$", "read": "^{vhost}$" }],
    });
    let conf =
        "load_definitions = definitions.json\nmqtt.default_user = app\nmqtt.default_pass = s3cret";
    let plan = checked(&[("rabbitmq.conf", conf), ("definitions.json", &definitions.to_string())]);
    let plan = withheld(plan, &[WiderAccess::ClientIdNotation; 2]);
    for permission in defined(&plan, "topic_permissions") {
        assert_eq!([&permission["write"], &permission["read"]], ["", "^/$"]);
    }
}

#[test]
fn artemis_subscriptions_stay_within_their_settings() {
    let setting = |names: &str, types: &str| {
        let mut xml = format!("<security-setting match='{names}'>");
        xml.extend(types.split(' ').map(|it| format!("<permission type='{it}' roles='r'/>")));
        xml + "</security-setting>"
    };
    let xml = format!(
        "<core><security-settings>{}{}</security-settings></core>",
        setting("*.news", "consume createNonDurableQueue"),
        setting("log", "consume createNonDurableQueue createDurableQueue deleteDurableQueue"),
    );
    let files = [
        ("broker.xml", xml.as_str()),
        ("artemis-users.properties", "a=b"),
        ("artemis-roles.properties", "r=a"),
    ];
    let plan = with_variables(&files, &[("client-ids.a", "c")]);
    assert_access(&plan, "+ a subscribe *.news\n+ a create jms-subscription-c:s");
    let plan = withheld(plan, &[WiderAccess::TemporaryTopics, WiderAccess::DurableSubscriptions]);
    assert_access(&plan, "- a subscribe *.news\n- a create jms-subscription-c:s");
    assert_access(&plan, "+ a subscribe eu.news log");
}
