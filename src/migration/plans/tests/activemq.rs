//! `activemq.xml`. tests/python/migrate/suite_plan_activemq.py compares plans with the real broker.

use isthmus_migrate::Outcome::{Changed, Manual, Same};
use isthmus_migrate::{Api, Error, Plan};
use serde_json::{Value, json};

use crate::jms::{assert_access, checked, item, policy, section};

const OPENWIRE: &str = r#"<transportConnectors>
    <transportConnector name="openwire" uri="tcp://0.0.0.0:61616"/></transportConnectors>"#;

const USER: &str = r#"<simpleAuthenticationPlugin><users>
    <authenticationUser username="app" password="s3cret" groups="apps"/>
    </users></simpleAuthenticationPlugin>"#;

fn xml(beans: &str, broker: &str) -> String {
    format!(
        "<beans xmlns='http://www.springframework.org/schema/beans'>{beans}\n\
         <broker xmlns='http://activemq.apache.org/schema/core'>\n{broker}</broker></beans>"
    )
}

fn planned(broker: &str) -> Plan {
    checked(&[("activemq.xml", &xml("", broker))])
}

fn authorized(entries: &str) -> Plan {
    planned(&format!(
        "<plugins>{USER}<authorizationPlugin><map><authorizationMap><authorizationEntries>{entries}\
         </authorizationEntries></authorizationMap></map></authorizationPlugin></plugins>"
    ))
}

fn policy_map(entries: &str) -> String {
    format!("<destinationPolicy><policyMap>{entries}</policyMap></destinationPolicy>")
}

fn dead_letters(queues: &str, prefix: &str) -> String {
    format!(
        "<policyEntry queue='{queues}'><deadLetterStrategy><individualDeadLetterStrategy \
         queuePrefix='{prefix}' expiration='900'/></deadLetterStrategy></policyEntry>"
    )
}

#[test]
fn only_the_sources_listeners_are_open_to_anonymous_clients() {
    let plan = planned(OPENWIRE);
    let listeners = &plan.settings["listeners"];
    assert_eq!(listeners["any"].as_str(), Some("0.0.0.0:61616"));
    assert_eq!(listeners["mqtt"].as_str(), Some("off"));
    assert_eq!(json!(listeners["anonymous_users"]), json!({ "any": "anonymous" }));
    assert_access(&plan, "+ anonymous send a");
}

#[test]
fn what_may_restrict_clients_opens_nothing() {
    for unknown in [
        "<plugins><simpleAuthenticatonPlugin/></plugins>",
        "<plugins><bean class='com.example.Logins'/></plugins>",
        "<plugins><authorizationPlugin/></plugins>",
        "<plugin><shiroPlugin/></plugin>",
        "<jaasAuthenticationPlugin/>",
        "<messageAuthorizationPolicy/>",
        "<plugins><include href='missing.xml'/></plugins>",
    ] {
        let plan = planned(&format!("{OPENWIRE}{unknown}"));
        assert!(plan.settings["listeners"].get("anonymous_users").is_none(), "{unknown}");
        assert!(section(&plan, "permissions").is_empty(), "{unknown}");
    }
    let plan = planned(&format!("<plugins>{USER}<authorisationPlugin/></plugins>"));
    assert_access(&plan, "- app send a");
    assert_eq!(item(&plan, "permissions").outcome, Manual);
}

#[test]
fn a_client_certificate_stays_required_and_replaces_no_password() {
    let plan = planned(
        "<transportConnectors>
           <transportConnector name='a' uri='ssl://0.0.0.0:1?transport.needClientAuth=${unknown}'/>
           <transportConnector name='b' uri='nio+ssl://u:s3cret@[::]:2?password=s3cret'/>
           <transportConnector name='c' uri='ssl://0.0.0.0:3?${options}'/>
         </transportConnectors>",
    );
    assert_eq!(json!(plan.settings["listeners"]["anys"]), json!(["0.0.0.0:1", "[::]:2"]));
    assert_eq!(plan.settings["listeners"]["client_auth"]["anys"].as_str(), Some("required"));
    assert_eq!(plan.settings["auth"]["certificate_user"].as_str(), Some("distinguished_name"));
    assert_eq!(item(&plan, "transportConnector b: password").outcome, Manual);
}

#[test]
fn entries_add_up_and_keep_queues_and_topics_apart() {
    let plan = authorized(
        "<authorizationEntry queue='a.>' write='apps' admin='apps'/>
         <authorizationEntry queue='a.b' write='others' read='others, apps'/>
         <authorizationEntry queue='*.*.c,100%u' read='*' write='*'/>
         <authorizationEntry topic='t.*' read='apps'/>",
    );
    assert_access(
        &plan,
        "+ app send a a.b a.b.c 100%u amq.rabbitmq.reply-to.jms.1
         - app send ab b t.x 100app
         + app consume a.b x.y.c
         - app consume a.c t.x amq.rabbitmq.c jms-subscription-x:a.b.c
         - app create b amq.topic jms-subscription-app:a
         - app publish a a.b
         + app subscribe t.x t.* jms-temp-topic.1.2
         - app subscribe t.# # t.x.y a.b jms-temp-topic.#",
    );
    assert!(item(&plan, "durable subscriptions of app").detail.contains("client-ids.app="));
}

#[test]
fn permissions_that_are_too_large_are_not_granted() {
    let entry = |n| format!("<authorizationEntry queue='q{n}.*.*.*.*.*' write='apps'/>");
    let plan = authorized(&String::from_iter((0..1000).map(entry)));
    assert_eq!(item(&plan, "permissions of app").outcome, Manual);
    assert_access(&plan, "- app send other");
}

#[test]
fn placeholders_and_imports_are_resolved() {
    let beans = "<bean class='x.PropertyPlaceholderConfigurer'><property name='locations'>
        <value>file:${activemq.conf}/a.properties</value></property></bean>
        <import resource='classpath:broker-part.xml'/><import resource='https://u:s3cret@h/gone.xml'/>";
    let broker = "<destinations><queue physicalName='${q}'/><queue physicalName='${none:${q}.2}'/>
        <queue physicalName='${loop}'/></destinations>
        <plugins><simpleAuthenticationPlugin><users>
          <authenticationUser username='a' password='${password}'/>
          <authenticationUser username='b' password='${missing}'/>
          <authenticationUser username='c' password='ENC(s3cret)'/>
        </users></simpleAuthenticationPlugin></plugins>";
    let plan = checked(&[
        (
            "activemq.xml",
            &format!("\u{feff}\r\n<?xml version='1.0'?><!-- -->\r\n<beans>{beans}</beans>"),
        ),
        ("broker-part.xml", &xml("<import resource='activemq.xml'/>", broker)),
        ("a.properties", "q = jobs\r\npassword=s3cret\r\nloop=${loop}${loop}"),
    ]);
    let names = Vec::from_iter(section(&plan, "queues").iter().map(|queue| &queue["name"]));
    assert_eq!(names, ["jobs", "jobs.2"]);
    let has_password = |user: &Value| user["password_hash"] != "";
    assert_eq!(
        Vec::from_iter(section(&plan, "users").iter().map(has_password)),
        [true, false, false]
    );
    assert_eq!(item(&plan, "placeholder ${missing}").origin.to_string(), "conf/broker-part.xml:7");
    assert_eq!(item(&plan, "placeholder ${loop}").outcome, Manual);
    assert_eq!(item(&plan, "import gone.xml").origin.line, Some(5));
    assert!(item(&plan, "import activemq.xml").detail.contains("cycle"));
}

#[test]
fn broken_files_have_a_line_and_a_cause() {
    let entity = "<!DOCTYPE beans [<!ENTITY e SYSTEM 'e.txt'>]>\n<beans>&e;</beans>";
    for (text, line, cause) in [
        ("\n<beans>\n<broker>\n</beans>", 4, "expected 'broker'"),
        ("<beans>\n<broker password='a&s3cret;'/></beans>", 2, "unknown entity"),
        ("<beans>\n<broker>\n", 2, "never closed"),
        (entity, 2, "external entities"),
        (&format!("{}{}", "<a>".repeat(100), "</a>".repeat(100)), 1, "nested"),
        ("<beans/>", 1, "no <broker>"),
    ] {
        let error = crate::plan(&[("activemq.xml", text), ("e.txt", "x")]).expect_err("is broken");
        assert_eq!(error.origin.line, Some(line), "{error}");
        assert!(error.what.contains(cause) && !error.what.contains("s3cret"), "{error}");
    }
}

#[test]
fn unknown_settings_and_invalid_values_are_reported() {
    let entry = "<policyEntry queue='a' gcInactiveDestination='true'\n prioritizedMessages='ja'/>";
    let plan = planned(&format!(
        "{}\n<surprise password='s3cret'/><managementContext createConnector='false'/>\
         <systemUsage limit='1 gb'/>",
        policy_map(entry)
    ));
    assert!(
        item(&plan, "policyEntry gcInactiveDestination").detail.contains("gcInactiveDestinations?")
    );
    assert_eq!(item(&plan, "policyEntry prioritizedMessages").origin.line, Some(4));
    assert_eq!(item(&plan, "surprise").outcome, Manual);
    assert!(item(&plan, "managementContext").vendor_default);
    assert!(!item(&plan, "systemUsage").vendor_default);
}

#[test]
fn one_policy_has_the_chosen_entry_of_each_source() {
    let entries = [dead_letters(">", "ALL."), dead_letters("a.>", "A.")].concat()
        + "<policyEntry queue='a.plain' prioritizedMessages='true'/>";
    let plan = planned(&format!(
        "{}<plugins><redeliveryPlugin><redeliveryPolicyMap><redeliveryPolicyMap>
           <redeliveryPolicyEntries><redeliveryPolicy queue='*.slow' maximumRedeliveries='3'
             useExponentialBackOff='true' initialRedeliveryDelay='50'/></redeliveryPolicyEntries>
         </redeliveryPolicyMap></redeliveryPolicyMap></redeliveryPlugin></plugins>",
        policy_map(&entries)
    ));
    let expected = json!({
        "dead-letter-queue": "A.{queue}", "dead-letter-expired": true,
        "dead-letter-non-persistent": false, "delayed-retry-poison": true, "delivery-limit": 3,
        "delayed-retry-min": 50, "delayed-retry-multiplier": 5.0,
    });
    assert_eq!(policy(&plan, "a.slow"), &expected);
    assert_eq!(policy(&plan, "b.slow")["dead-letter-queue"], "ALL.{queue}");
    assert_eq!(policy(&plan, "a")["dead-letter-queue"], "A.{queue}");
    assert_eq!(policy(&plan, "A.a"), &json!({ "message-ttl": 900 }));
    for queue in ["a.plain", "mqtt-subscription-x"] {
        assert_eq!(policy(&plan, queue)["dead-letter-queue"], Value::Null);
    }
    assert_eq!(policy(&plan, "a.plain")["prioritized-messages"], true);
}

#[test]
fn a_list_of_queues_is_ranked_as_one_name() {
    let entries = [("a.x,b,c", "LIST."), ("*.x", "X."), (">", "ALL."), ("c", "C.")];
    let entries = entries.map(|(queues, prefix)| dead_letters(queues, prefix));
    let plan = planned(&policy_map(&entries.concat()));
    for (queue, expected) in [("a.x", "X.{queue}"), ("b", "LIST.{queue}"), ("c", "C.{queue}")] {
        assert_eq!(policy(&plan, queue)["dead-letter-queue"], expected);
    }
}

#[test]
fn topic_entries_keep_their_own_dead_letter_strategies() {
    let plan = planned(&policy_map(
        "<policyEntry topic='a'/><policyEntry topic='>' topicPrefetch='5'><deadLetterStrategy>
           <sharedDeadLetterStrategy processExpired='false'/></deadLetterStrategy></policyEntry>
         <policyEntry topic='b.>'><deadLetterStrategy>
           <individualDeadLetterStrategy topicPrefix='DLQ.'/></deadLetterStrategy></policyEntry>
         <policyEntry topic='c' prioritizedMessages='true'/>",
    ));
    for (names, outcome) in [(">", Same), ("a", Same), ("b.>", Same), ("c", Manual)] {
        assert_eq!(item(&plan, &format!("policyEntry topic {names}")).outcome, outcome, "{names}");
    }
    let of = |name: &str| {
        let found = section(&plan, "policies").iter().find(|policy| policy["name"] == name);
        let keys = &found.expect("a policy")["definition"];
        json!([keys["dead-letter-queue"], keys["dead-letter-expired"]])
    };
    assert_eq!(of("subscriptions"), json!(["ActiveMQ.DLQ", false]));
    assert_eq!(of("topics:a"), json!(["ActiveMQ.DLQ", true]));
    assert_eq!(of("topics:b.>"), json!(["DLQ.{destination}", true]));
}

#[test]
fn overlapping_virtual_destinations_are_reported() {
    let plan = planned(
        "<destinationInterceptors><virtualDestinationInterceptor><virtualDestinations>
           <compositeTopic name='*.x'><forwardTo><queue physicalName='q'/></forwardTo></compositeTopic>
           <virtualTopic name='t.>'/>
         </virtualDestinations></virtualDestinationInterceptor></destinationInterceptors>",
    );
    assert_eq!(item(&plan, "overlap of virtualTopic t.>").outcome, Manual);
}

#[test]
fn a_selector_cache_keeps_messages_for_absent_consumers() {
    let topic = "<destinationInterceptors><virtualDestinationInterceptor><virtualDestinations>
        <virtualTopic selectorAware='true'/>
        </virtualDestinations></virtualDestinationInterceptor></destinationInterceptors>";
    let cache = "<plugins><virtualSelectorCacheBrokerPlugin/></plugins>";
    for (plugins, expected) in [("", json!(true)), (cache, Value::Null)] {
        let plan = planned(&format!("{topic}{plugins}"));
        assert_eq!(policy(&plan, "Consumer.a.t")["virtual-topic-selector-aware"], expected);
    }
}

#[test]
fn wrong_credentials_are_accepted_only_if_the_source_accepts_them() {
    let fallback = |plan: Plan| plan.settings["auth"].get("anonymous_fallback").is_some();
    let plugins = "<plugins><simpleAuthenticationPlugin anonymousAccessAllowed='true'/></plugins>";
    assert!(fallback(planned(OPENWIRE)));
    assert!(!fallback(planned(&format!("{OPENWIRE}{plugins}"))));
}

#[test]
fn amazon_mq_always_has_tls_and_logins() {
    let entry =
        "<policyEntry queue='>' gcInactiveDestinations='true' inactiveTimoutBeforeGC='5000'/>";
    let text = format!(
        "<broker xmlns='http://activemq.apache.org/schema/core' \
         schedulePeriodForDestinationPurge='10000'>{}</broker>",
        policy_map(entry)
    );
    let plan = checked(&[("config.xml", &text)]);
    assert_eq!(
        policy(&plan, "a"),
        &json!({ "expires-when-empty": 5000, "expiry-scan-period": 30000 })
    );
    assert_eq!(plan.settings["listeners"]["any"].as_str(), Some("off"));
    assert_eq!(item(&plan, "users").outcome, Manual);
    let plan = checked(&[("config.xml", &text), ("users.properties", "app=s3cret")]);
    assert_access(&plan, "+ app send a");
    assert!(plan.settings["listeners"].get("anonymous_users").is_none());
}

#[test]
fn login_modules_that_are_not_enough_import_no_users() {
    let with = |modules: &str| {
        checked(&[
            (
                "activemq.xml",
                &xml("", "<plugins><jaasAuthenticationPlugin configuration='a'/></plugins>"),
            ),
            (
                "login.config",
                &format!("/* ; */ b {{ x.Other required; }};\na {{ {modules} }}; // }}"),
            ),
            ("users.properties", "guest=s3cret\nold=ENC(s3cret)"),
        ])
    };
    let plan =
        with("x.PropertiesLoginModule sufficient; x.GuestLoginModule sufficient debug=true;");
    let names = Vec::from_iter(section(&plan, "users").iter().map(|user| &user["name"]));
    assert_eq!(names, ["guest", "old", "guest-anonymous"]);
    assert_eq!(item(&plan, "PropertiesLoginModule").outcome, Same);
    assert_eq!(item(&plan, "GuestLoginModule").outcome, Changed);
    assert_eq!(item(&plan, "user old").origin.to_string(), "conf/users.properties:2");

    let plan = with(r#"x.PropertiesLoginModule required; x.LDAPLoginModule required p="s3cret;";"#);
    assert!(section(&plan, "users").is_empty());
}

struct Agent(Option<Value>);

impl Api for Agent {
    fn url(&self) -> &str {
        "http://old:8161"
    }

    fn get(&self, _path: &str) -> Result<Option<Value>, Error> {
        Ok(self.0.clone())
    }
}

#[test]
fn a_refusal_of_jolokia_is_an_error_and_another_api_is_not() {
    let plan = |response| isthmus_migrate::activemq::plan_running(&Agent(response));
    assert!(matches!(plan(None), Ok(None)));
    assert!(matches!(plan(Some(json!([]))), Ok(None)));
    let error = plan(Some(json!({ "status": 403, "error": "Origin" }))).expect_err("is refused");
    assert!(error.what.contains("Origin"), "{error}");
}
