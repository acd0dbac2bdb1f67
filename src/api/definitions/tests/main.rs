//! The crate as another crate uses it, without the management API.
#![allow(clippy::unwrap_used)] // a failed test may panic

use std::sync::Arc;

use isthmus_auth::{Directory, HashCost, Hashing, SharedDirectory};
use isthmus_broker::storage::SimStorage;
use isthmus_broker::{Broker, BrokerOptions, Combining};
use isthmus_definitions::{Definitions, Document, LeftOut, LeftOutCode, preview};
use isthmus_test_users::broker_options;
use serde_json::{Value, json};

const COST: HashCost =
    HashCost { memory_kib: 8, iterations: 1, lanes: 1, password_bytes_max: 100, give_back: || {} };

/// The definitions of a new broker.
fn start() -> Definitions {
    let directory = SharedDirectory::default();
    let users = Arc::clone(&directory);
    let options = BrokerOptions {
        on_settings: Box::new(move |ledger| {
            let settings = ledger.settings().iter();
            users.store(Arc::new(Directory::new(settings, |key, error| panic!("{key}: {error}"))));
        }),
        ..broker_options(SimStorage::new(1))
    };
    Definitions {
        broker: Broker::start(options, Combining::start).unwrap(),
        directory,
        hashing: Hashing::new(COST).unwrap(),
        settings_lock: Arc::default(),
        aws: None,
        links: None,
        starts_links: false,
        default_queue_type: None,
        adopts_sessions: false,
        author: None,
    }
}

fn parse(document: &Value) -> Document {
    Document::parse(document.to_string().as_bytes()).unwrap()
}

fn shop() -> Document {
    let mut document = Document::default();
    let binding = json!({ "vhost": "shop", "source": "events", "destination": "jobs",
                          "destination_type": "queue", "routing_key": "job.#" });
    for (section, object) in [
        ("bindings", binding),
        ("queues", json!({ "vhost": "shop", "name": "jobs" })),
        ("exchanges", json!({ "vhost": "shop", "name": "events", "type": "topic" })),
        ("exchanges", json!({ "vhost": "shop", "name": "dice", "type": "x-recent-history" })),
        ("users", json!({ "name": "app", "password": "secret" })),
        ("vhosts", json!({ "name": "shop" })),
    ] {
        document.push(section, object);
    }
    document
}

fn names<'d>(document: &'d Document, section: &str) -> Vec<&'d str> {
    document.section(section).iter().map(|object| object["name"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn a_plan_lists_its_changes_and_makes_none() {
    let target = start();
    let before = target.export("1").await.unwrap();
    let plan = target.plan(shop(), None).await.unwrap();
    let sections: Vec<&str> = plan.changes().map(|(section, _)| section).collect();
    assert_eq!(sections, ["vhosts", "users", "exchanges", "queues", "bindings"]);
    let [dice] = plan.left_out() else { panic!("{:?}", plan.left_out()) };
    assert_eq!((&dice.object["name"], dice.code), (&json!("dice"), LeftOutCode::Unsupported));

    assert!(target.settings_lock.try_lock().is_err());
    drop(plan);
    assert!(target.settings_lock.try_lock().is_ok());
    assert_eq!(target.export("1").await.unwrap(), before);
}

#[tokio::test]
async fn a_built_document_is_applied_and_moves_to_another_broker() {
    let (first, second) = (start(), start());
    let plan = first.plan(shop(), None).await.unwrap();
    let planned = plan.left_out().to_vec();
    assert_eq!(first.apply(plan).await.unwrap(), planned);
    let exported = first.export("1").await.unwrap();
    assert_eq!(names(&exported, "vhosts"), ["/", "shop"]);
    assert_eq!(names(&exported, "users"), ["app"]);
    assert_eq!(names(&exported, "exchanges"), ["events"]);
    assert_eq!(exported.section("bindings")[0]["routing_key"], "job.#");

    let file = serde_json::to_vec(&exported).unwrap();
    assert_eq!(second.import(Document::parse(&file).unwrap(), None).await.unwrap(), []);
    assert_eq!(second.export("1").await.unwrap(), exported);
}

#[tokio::test]
async fn one_vhost_is_copied_to_another() {
    let target = start();
    target.import(shop(), None).await.unwrap();
    let exported = target.export_vhost("shop").await.unwrap();
    assert!(exported.section("users").is_empty());
    assert_eq!(target.import(exported, Some("/".to_owned())).await.unwrap(), []);
    assert_eq!(names(&target.export_vhost("/").await.unwrap(), "queues"), ["jobs"]);
}

#[tokio::test]
async fn a_reviewed_query_is_neither_reported_as_paused_nor_as_different() {
    let target = start();
    let export = |value: &Value| {
        let query = json!({ "vhost": "/", "component": "query", "name": "q", "value": value });
        parse(&json!({ "parameters": [query] }))
    };
    let sql = "INSERT INTO b SELECT AVG(n) FROM a";
    let old = json!({ "sql": sql, "owner": "guest", "paused": false });
    let (mut resumed, mut other) = (old.clone(), old.clone());
    resumed["semantics"] = "flink".into();
    other["sql"] = sql.replace("AVG", "SUM").into();
    assert_eq!(
        target.preview_import(export(&old), &Default::default()).await.unwrap().0.conversions.len(),
        1
    );

    assert_eq!(target.import(export(&resumed), None).await.unwrap(), []);
    let again = target.preview_import(export(&old), &Default::default()).await.unwrap().0;
    assert_eq!((again.conversions.len(), again.differences.len()), (0, 0));
    assert_eq!(
        target
            .preview_import(export(&other), &Default::default())
            .await
            .unwrap()
            .0
            .conversions
            .len(),
        1
    );
}

#[test]
fn a_preview_names_what_would_be_left_out() {
    let policy = |name: &str, definition: Value| json!({ "vhost": "/", "name": name, "pattern": "x", "definition": definition });
    let document = json!({
        "users": [{ "name": "anna" }],
        "permissions": [{ "user": "bert", "vhost": "/", "configure": "", "write": "", "read": "" }],
        "policies": [
            policy("good", json!({ "max-length": 1 })),
            policy("federated", json!({ "federation-upstream-set": "all" })),
            policy("both", json!({ "shards-per-node": 2, "max-length": 5 })),
            policy("bad", json!({ "max-length": "many" })),
            policy("old", json!({ "max-age": "a week" })),
        ],
        "queues": [
            { "name": "events", "vhost": "/", "arguments": { "x-queue-type": "stream" } },
            { "name": "log", "vhost": "/", "arguments": { "x-queue-type": "journal" } },
        ],
    });
    let left_out = preview(parse(&document), "/", &|_| Default::default()).unwrap();
    let described: Vec<String> = left_out.iter().map(LeftOut::described).collect();
    let expected = [
        "permissions: user 'bert', vhost '/'",
        "queues: name 'log', vhost '/'",
        "policies: name 'both', vhost '/', definition.shards-per-node",
        "policies: name 'bad', vhost '/'",
        "policies: name 'old', vhost '/'",
    ];
    assert_eq!(described, expected);
    assert!(Document::parse(b"{").is_err());
}

#[test]
fn an_administrator_counts_only_if_he_can_log_in() {
    let hash = "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR";
    for (fields, is_usable) in [
        (json!({ "password": "secret" }), true),
        (json!({ "password_hash": hash }), true),
        (json!({ "password": "", "password_hash": hash }), true),
        (json!({}), false),
        (json!({ "password": "" }), false),
        (json!({ "password_hash": "" }), false),
        (json!({ "password": "secret", "password_hash": "" }), false),
        (json!({ "password_hash": "?" }), false),
    ] {
        let mut user = fields;
        user["name"] = "boss".into();
        user["tags"] = "administrator".into();
        let file = json!({ "users": [user] });
        let expected = is_usable.then(|| "boss".to_owned());
        assert_eq!(parse(&file).administrator(), expected, "{file}");
    }
}
