//! `elasticmq.conf`.

use std::path::Path;

use isthmus_migrate::Outcome::{Changed, Manual, Same, Unsupported};
use isthmus_migrate::{Files, Item, MemoryDisk, Outcome, Plan, plan_path};
use serde_json::{Value, json};

fn plan(text: &str) -> Plan {
    crate::plan(&[("elasticmq.conf", text)]).expect("a plan")
}

fn item<'p>(plan: &'p Plan, subject: &str) -> &'p Item {
    let found = plan.items.iter().find(|item| item.subject == subject);
    found.unwrap_or_else(|| panic!("no {subject} in {:#?}", plan.items))
}

fn at(plan: &Plan, subject: &str) -> (Outcome, usize) {
    (item(plan, subject).outcome, item(plan, subject).origin.line.unwrap_or(0))
}

fn attributes<'p>(plan: &'p Plan, name: &str) -> &'p Value {
    let mut queues = plan.definitions["queues"].as_array().into_iter().flatten();
    &queues.find(|queue| queue["name"] == name).expect(name)["attributes"]
}

#[test]
fn both_spellings_become_sqs_attributes() {
    for [visibility, dead_letters, count, deduplication] in [
        [
            "defaultVisibilityTimeout",
            "deadLettersQueue",
            "maxReceiveCount",
            "contentBasedDeduplication",
        ],
        [
            "default-visibility-timeout",
            "dead-letters-queue",
            "max-receive-count",
            "content-based-deduplication",
        ],
    ] {
        let plan = plan(&format!(
            "include classpath(\"application.conf\")
            queues {{
              jobs {{
                {visibility} = 2 minutes, delay = 3000
                {dead_letters} {{ name = failed, {count} = 3 }}
                fifo = true, {deduplication} = on
                tags {{ team = shop, \"a.b\" = 007 }}
              }}
              failed {{ fifo = true }}
            }}"
        ));
        let expected = json!({
            "VisibilityTimeout": "120", "DelaySeconds": "3", "ContentBasedDeduplication": "true",
            "dead_letter_queue": "failed.fifo", "delivery_limit": 2, "groups": "strict",
            "deduplicates_by_group": false, "Tag.team": "shop", "Tag.a.b": "007",
            "CreatedTimestamp": "0",
        });
        assert_eq!(attributes(&plan, "jobs.fifo"), &expected);
        assert_eq!(at(&plan, &format!("queues.jobs.{visibility}")), (Same, 4));
        let others = plan.items.iter().filter(|item| item.outcome != Same);
        assert_eq!(others.map(|item| &*item.subject).collect::<Vec<_>>(), ["clients' credentials"]);
    }
}

#[test]
fn mistakes_are_items_with_their_lines() {
    let plan = plan(
        "queues.a.dealy = 1s
        queues.a.delay = 1 hour
        queues.a.receiveMessageWait = soon
        queues.a.deadLettersQueue.name = b
        queues { orders.fifo {} }
        queues.c = 5
        rest-sqs.bind-port = 99999
        rest-sqs.sqs-limits = relaxed
        queus {}",
    );
    let expected = [
        ("queues.a.dealy", Manual),
        ("queues.a.delay", Changed),
        ("queues.a.receiveMessageWait", Manual),
        ("queues.a.deadLettersQueue", Manual),
        ("queues.orders", Manual),
        ("queues.c", Manual),
        ("rest-sqs.bind-port", Manual),
        ("rest-sqs.sqs-limits", Unsupported),
        ("queus", Manual),
    ];
    for (index, (subject, outcome)) in expected.into_iter().enumerate() {
        assert_eq!(at(&plan, subject), (outcome, index + 1), "{subject}");
    }
    assert!(item(&plan, "queues.a.dealy").detail.ends_with("did you mean delay?"));
    assert_eq!(attributes(&plan, "a"), &json!({ "CreatedTimestamp": "0", "DelaySeconds": "900" }));
}

#[test]
fn undefined_targets_are_created() {
    let plan = plan(
        "queues.a { fifo = true, deadLettersQueue { name = dead, maxReceiveCount = 1 } }
        queues.b { copyTo = audit, moveTo = dead }",
    );
    assert_eq!(at(&plan, "queues.a.deadLettersQueue"), (Changed, 1));
    assert_eq!(at(&plan, "queue audit"), (Changed, 2));
    assert_eq!(plan.definitions["queues"].as_array().map(Vec::len), Some(4));
    let targets = json!([{ "queue": "audit" }, { "queue": "dead" }]);
    let expected = json!({ "forward-to": targets, "forward-mode": "only" });
    assert_eq!(plan.definitions["policies"][0]["definition"], expected);
}

#[test]
fn addresses_and_the_account_become_settings() {
    let plan = plan(
        "rest-sqs { bind-hostname = \"::\", bind-port = 4100 }
        node-address { host = queues.example, port = 80, context-path = sqs }
        aws.accountId = 001234567890
        messages-storage { password = hunter2 }",
    );
    assert_eq!(plan.settings["listeners"]["aws"].as_str(), Some("[::]:4100"));
    assert_eq!(plan.settings["aws"]["url"].as_str(), Some("http://queues.example:80"));
    assert_eq!(plan.settings["aws"]["accounts"][0].as_str(), Some("001234567890=/"));
    assert_eq!(at(&plan, "node-address.context-path"), (Manual, 2));
    assert!(!format!("{plan:?}").contains("hunter2"));
}

#[test]
fn includes_and_stored_queues_are_read_and_urls_are_not() {
    let main = "queues { include required(file(\"/opt/more\")) }
        include url(\"https://user:hunter2@config.invalid/a.conf\")
        include \"missing.conf\"
        queues-storage { enabled = true, path = \"/data/queues.conf\" }";
    let files = [
        ("elasticmq.conf", main),
        ("more.conf", "\na.delay = 1s\nb.delay = 1s"),
        ("queues.conf", "queues { b.delay = 2s }"),
    ];
    let plan = crate::plan(&files).expect("a plan");
    assert_eq!(item(&plan, "queues.a.delay").origin.to_string(), "conf/more.conf:2");
    assert_eq!(attributes(&plan, "b")["DelaySeconds"], "2");
    assert_eq!(at(&plan, "include of a URL"), (Manual, 2));
    assert_eq!(at(&plan, "include missing.conf"), (Manual, 3));
    assert!(!plan.items.iter().any(|item| item.subject.starts_with("file ")));
    assert!(!format!("{plan:?}").contains("hunter2"));
}

#[test]
fn placeholders_come_from_the_file_and_variables_only() {
    let text = "queues.a { delay = 1s, delay = ${?PATH}, tags.path = ${PATH}, tags.env = x${ENV} }
        queues.b = ${queues.a}";
    let disk = MemoryDisk([("elasticmq.conf".into(), text.into())].into());
    let files = Files { disk: &disk, variables: [("ENV".into(), "1".into())].into() };
    let plan = plan_path(Path::new("elasticmq.conf"), None, &files).expect("a plan");
    assert_eq!(
        attributes(&plan, "b"),
        &json!({ "CreatedTimestamp": "0", "DelaySeconds": "1", "Tag.env": "x1" })
    );
    let unresolved = plan.items.iter().filter(|item| item.subject.starts_with("placeholder"));
    assert_eq!(unresolved.map(|item| item.outcome).collect::<Vec<_>>(), [Changed, Manual]);
}

#[test]
fn broken_files_are_errors() {
    let deep = format!("\n{}b = 1", "a.".repeat(10_000));
    let chain: String = (0..5_000).map(|n| format!("a{n} = ${{a{}}}, ", n + 1)).collect();
    for (text, line) in [
        ("queues {\n  a = \"open\n}", 2),
        ("\n\ninclude \"elasticmq.conf\"", 3),
        ("[1]", 1),
        (&deep, 2),
        (&chain, 1),
    ] {
        let error = crate::plan(&[("elasticmq.conf", text)]).expect_err("broken");
        assert_eq!(error.origin.line, Some(line), "{error}");
    }
}

#[test]
fn test_mode_takes_the_region_and_accepts_visible_differences() {
    let mut plan = plan(
        "rest-sqs.sqs-limits = relaxed
        aws { region = eu-west-1, accountId = queue }
        auto-create-queues.enabled = true",
    );
    plan.use_test_mode();
    assert_eq!(plan.settings["aws"]["test_region"].as_str(), Some("eu-west-1"));
    let open = plan.items.iter().filter(|item| item.is_open());
    let mut open: Vec<_> = open.map(|item| (&*item.subject, item.is_advisory)).collect();
    open.sort_unstable();
    let expected = [
        ("auto-create-queues.enabled", false),
        ("aws.accountId", true),
        ("rest-sqs.sqs-limits", true),
    ];
    assert_eq!(open, expected);
}
