//! A plan admits no client that its source refuses.

use isthmus_migrate::Outcome::Manual;
use isthmus_migrate::Plan;
use serde_json::{Value, json};

use crate::inspect::{defined, item, setting};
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
    assert_eq!(item(&plan, "certificate logins").outcome, Manual);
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
        assert_eq!(setting(&plan, "listeners.amqp"), format!("{host}:5672"));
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
    assert_eq!(setting(&plan, "listeners.mqtts"), "0.0.0.0:2");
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
