//! `broker.xml`.

use std::collections::BTreeMap;

use isthmus_migrate::Outcome::{Manual, Unsupported};
use isthmus_migrate::Plan;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::jms::{assert_access, checked, item, may, policy, section};

const ALL_TYPES: &str =
    "send consume createAddress createDurableQueue deleteDurableQueue createNonDurableQueue";

fn files(core: &str, more: &[(&str, &str)]) -> Plan {
    let text = format!(
        "<configuration xmlns='urn:activemq' xmlns:xi='http://www.w3.org/2001/XInclude'>\
         <core xmlns='urn:activemq:core'>\n{core}</core></configuration>"
    );
    // An encrypted password, because hashing would take most of the time.
    let users =
        [("artemis-users.properties", "app=ENC(s3cret)"), ("artemis-roles.properties", "apps=app")];
    checked(&[&[("broker.xml", text.as_str())], &users[..], more].concat())
}

fn planned(core: &str) -> Plan {
    files(core, &[])
}

/// Matches, each with the permission types of the role `apps`.
fn security(matches: &[(&str, &str)]) -> String {
    let permission = |kind: &str| format!("<permission type='{kind}' roles='apps'/>");
    let setting = |(name, types): &(&str, &str)| {
        let permissions = String::from_iter(types.split_whitespace().map(permission));
        format!("<security-setting match='{name}'>{permissions}</security-setting>")
    };
    format!(
        "<security-settings>{}</security-settings>",
        String::from_iter(matches.iter().map(setting))
    )
}

#[test]
fn the_most_specific_match_replaces_the_others() {
    let matches =
        [("#", ALL_TYPES), ("pay#", "send"), ("pay.*.open", ALL_TYPES), ("log", "browse")];
    let plan = planned(&security(&matches));
    assert_access(
        &plan,
        "+ app send pay pay.x other
         - app send log jms-subscription-a:b
         + app consume other payroll pay.x.open
         - app consume pay pay.x log
         - app create pay.x
         + app subscribe other other.# pay.*.open
         - app subscribe # * *.x pay.# #.x pay.#.open log log.#",
    );
    assert!(item(&plan, "security-setting log").detail.contains("Not allowed to browse: apps"));
}

#[test]
fn a_queue_has_the_permissions_of_its_address() {
    let addresses = "<addresses>
        <address name='pay'><anycast><queue name='open.payments'/></anycast></address>
        <address name='open.news'><multicast><queue name='a'/><queue name='b'/></multicast></address>
        </addresses><address-settings><address-setting match='#'>
          <dead-letter-address>dead</dead-letter-address>
          <auto-create-dead-letter-resources>true</auto-create-dead-letter-resources>
          <dead-letter-queue-prefix>open.dead.</dead-letter-queue-prefix>
          <auto-create-queues>false</auto-create-queues>
        </address-setting></address-settings>";
    let matches = [("open.#", ALL_TYPES), ("open.news::b", "send"), ("open.x::open.y", "")];
    let plan = planned(&format!("{}{addresses}", security(&matches)));
    assert_access(
        &plan,
        "+ app consume a open.x
         - app consume b open.payments open.dead.pay open.y
         - app send a open.payments
         - app create open.x",
    );
    assert_eq!(policy(&plan, "pay")["forward-to"], json!([{ "queue": "open.payments" }]));
    assert_eq!(section(&plan, "bindings")[0]["routing_key"], "open.news");
}

#[test]
fn a_match_that_cannot_be_read_takes_permissions_away() {
    let plan = planned(&security(&[("#", ALL_TYPES), ("a.${team}.#", "send")]));
    assert_access(&plan, "+ app send b\n- app send a.x");
    let include = "<xi:include href='${artemis.instance}/etc/more.xml'/></security-settings>";
    let core = security(&[("#", ALL_TYPES)]).replace("</security-settings>", include);
    let plan = planned(&core);
    assert_eq!(item(&plan, "include more.xml").outcome, Manual);
    assert_access(&plan, "- app send a b");
    let plan = files(&core, &[("more.xml", "<security-setting match='a'/>")]);
    assert_access(&plan, "+ app send b\n- app send a");
    let properties = [("broker.properties", "securityRoles.a.others.send=true")];
    assert_access(&files(&security(&[("#", ALL_TYPES)]), &properties), "- app send a");
}

#[test]
fn only_disabled_security_allows_anonymous_clients() {
    let acceptors = "<acceptors>
        <acceptor name='a'>tcp://0.0.0.0:1?protocols=CORE,MQTT;sslEnabled=true;keyStorePassword=s3cret</acceptor>
        </acceptors>";
    for (value, anonymous) in [("false", json!({ "mqtts": "anonymous" })), ("${x}", Value::Null)] {
        let plan = planned(&format!("{acceptors}<security-enabled>{value}</security-enabled>"));
        assert_eq!(json!(plan.settings["listeners"].get("anonymous_users")), anonymous);
        assert_eq!(item(&plan, "the Core and HornetQ protocols").outcome, Unsupported);
    }
}

#[test]
fn prefixes_are_set_for_the_acceptors_protocols() {
    let plan = planned(
        "<acceptors><acceptor name='a'>tcp://0.0.0.0:1?protocols=STOMP;anycastPrefix=q.,/queue/\
         </acceptor></acceptors>",
    );
    assert_eq!(json!(plan.settings["stomp"]), json!({ "anycast_prefixes": ["q."] }));
    assert!(!plan.settings.contains_key("amqp"));
}

#[test]
fn address_settings_are_merged_by_key() {
    let plan = planned(
        "<address-settings>
           <address-setting match='*.eu'><max-size-bytes>1kb</max-size-bytes>
             <address-full-policy>FAIL</address-full-policy></address-setting>
           <address-setting match='a.#'><redelivery-delay>100</redelivery-delay>
             <max-delivery-attempts>3</max-delivery-attempts><expiry-adress/></address-setting>
           <address-setting match='#'><dead-letter-address>DLA</dead-letter-address>
             <auto-delete-queues-delay>5000</auto-delete-queues-delay></address-setting>
         </address-settings><addresses>
           <address name='DLA'><anycast><queue name='dead'/></anycast></address>
           <address name='p'><anycast><queue name='p' last-value-key='id'/></anycast></address>
         </addresses><diverts><divert name='d'><address>p</address><exclusive>true</exclusive>
           <forwarding-address>q</forwarding-address><filter string='n = 1'/></divert></diverts>",
    );
    let expected = json!({
        "prioritized-messages": true, "expiry-scan-period": 30000,
        "dead-letter-queue": "dead", "delivery-limit": 2, "expires-when-empty": 5000,
        "delayed-retry-type": "failed", "delayed-retry-min": 100, "delayed-retry-max": 1000,
        "delayed-retry-multiplier": 1.0, "max-length-bytes": 1024, "overflow": "reject-publish",
    });
    assert_eq!(policy(&plan, "a.eu"), &expected);
    let expected = json!({
        "prioritized-messages": true, "expiry-scan-period": 30000,
        "dead-letter-queue": "dead", "delivery-limit": 9, "last-value-key": "id",
        "forward-to": [{ "queue": "q", "selector": "n = 1" }], "forward-mode": "divert",
    });
    assert_eq!(policy(&plan, "p"), &expected);
    assert!(item(&plan, "expiry-adress").detail.contains("expiry-address?"));
}

fn matches(pattern: &[&str], name: &[&str]) -> bool {
    match (pattern, name) {
        (["#", rest @ ..], _) => (0..=name.len()).any(|skipped| matches(rest, &name[skipped..])),
        ([word, rest @ ..], [first, others @ ..]) => {
            (*word == "*" || word == first) && matches(rest, others)
        }
        _ => pattern.is_empty() && name.is_empty(),
    }
}

fn is_match(pattern: &str, name: &str) -> bool {
    matches(&Vec::from_iter(pattern.split('.')), &Vec::from_iter(name.split('.')))
}

/// Whether every match that Artemis may choose allows the name.
fn allows(settings: &BTreeMap<String, bool>, name: &str) -> bool {
    let rank =
        |it: &str| if it.contains('#') { it.len() } else { 100 + usize::from(!it.contains('*')) };
    let matching = || settings.iter().filter(|(pattern, _)| is_match(pattern, name));
    let best = matching().map(|(pattern, _)| rank(pattern)).max();
    best.is_some() && matching().all(|(pattern, allows)| Some(rank(pattern)) != best || *allows)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn permissions_follow_a_model(
        settings in prop::collection::btree_map(r"([ab*]\.){0,2}[ab*#]", any::<bool>(), 1..6),
        keys in prop::collection::vec(r"([ab*#]\.){0,2}[ab*#]", 4),
    ) {
        let types = |allows: &bool| if *allows { ALL_TYPES } else { "" };
        let plan = planned(&security(&Vec::from_iter(settings.iter().map(|(it, allows)| (&**it, types(allows))))));
        let names = ["a", "b", "c", "a.a", "a.b", "b.a", "c.b", "a.b.a", "b.b.b", "a.c.b.a"];
        for name in names {
            prop_assert_eq!(may(&plan, "app", "consume", name), allows(&settings, name), "{}", name);
        }
        for key in keys.iter().filter(|key| may(&plan, "app", "subscribe", key)) {
            let mut received = names.iter().filter(|name| is_match(key, name));
            prop_assert!(received.all(|name| allows(&settings, name)), "{}", key);
        }
    }
}
