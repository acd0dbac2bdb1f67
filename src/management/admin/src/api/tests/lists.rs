//! Lists that look at only some of their rows, and groups of connections.

use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};

use super::World;

/// The values of these two fields in each row.
fn pairs(rows: &Value, [a, b]: [&str; 2]) -> Vec<(Value, Value)> {
    rows.as_array().unwrap().iter().map(|row| (row[a].clone(), row[b].clone())).collect()
}

#[tokio::test]
async fn pages_of_queues_are_parts_of_the_whole_list() {
    let world = World::start();
    assert_eq!(world.put("vhosts/other", &Value::Null).await, 201);
    for number in 0..24 {
        let (vhost, name) = (["%2F", "other"][number % 2], format!("q{}", number * 7 % 24));
        world.create_queue(&format!("queues/{vhost}/{name}")).await;
        // The mirror learns of some queues before they have messages, and of others after.
        if number % 2 == 0 {
            world.get("queues").await;
        }
        let body = json!({ "routing_key": name, "payload": "x", "properties": {} });
        for _ in 0..[0, 0, 2, 0, 1][number % 5] {
            let publish = format!("exchanges/{vhost}/amq.default/publish");
            assert_eq!(world.ask(Method::POST, &publish, &body).await.status, 200);
        }
    }
    // Rates fall to 0 after some seconds, so a slow machine sees only the last of the nine queues.
    let growing = world.get("queues?having=messages_details.rate&page=1").await.json;
    let growing = pairs(&growing["items"], ["name", "messages"]);
    assert!(growing.contains(&(json!("q10"), json!(2))), "{growing:?}");
    assert!(growing.iter().all(|(_, messages)| messages != 0), "{growing:?}");
    let sorts = ["", "name", "vhost", "messages", "message_bytes_ready", "consumers", "durable"];
    let filters = ["", "having=messages", "without=message_stats.publish", "having=consumers"];
    let queries = sorts.into_iter().flat_map(|sort| filters.map(|filter| (sort, filter)));
    for ((sort, filter), reverse) in queries.flat_map(|query| [(query, false), (query, true)]) {
        let query = format!("queues?sort={sort}&sort_reverse={reverse}&{filter}");
        // Without a page, every queue is looked at.
        let whole = pairs(&world.get(&query).await.json, ["vhost", "name"]);
        assert_eq!(whole.is_empty(), filter == "having=consumers");
        for (before, expected) in whole.chunks(3).enumerate() {
            let page = world.get(&format!("{query}&page_size=3&page={}", before + 1)).await.json;
            assert_eq!(pairs(&page["items"], ["vhost", "name"]), expected, "{query}, {before}");
            let counts = (&page["total_count"], &page["filtered_count"]);
            assert_eq!(counts, (&json!(24), &json!(whole.len())), "{query}");
        }
    }
    let sums = pairs(&world.get("vhosts").await.json, ["name", "messages"]);
    assert_eq!(sums, [(json!("/"), json!(8)), (json!("other"), json!(6))]);
}

#[tokio::test]
async fn lists_and_groups_follow_connections_that_come_and_go() {
    let world = World::start();
    let users = async || {
        let page = world.get("connections?sort=user&page=1").await.json;
        let users = page["items"].as_array().unwrap().iter().map(|row| row["user"].clone());
        users.collect::<Vec<_>>()
    };
    let (carl, _bert) = (world.connect("carl").await, world.connect("bert").await);
    assert_eq!(users().await, ["bert", "carl"]);
    let _anna = world.connect("anna").await;
    drop(carl);
    while world.broker.connection_count() > 2 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(users().await, ["anna", "bert"]);

    let group = |name, count| json!({ "name": name, "connections": count, "protocols": ["idle"] });
    for (by, largest) in [
        ("user", vec![group("anna", 1), group("bert", 1)]),
        ("address", vec![group("127.0.0.1", 2)]),
        ("application", vec![group("", 2)]),
    ] {
        let expected = json!({ "connections": 2, "groups": largest.len(), "largest": largest });
        assert_eq!(world.get(&format!("connection-groups/{by}")).await.json, expected);
    }
    let of_anna = world.get("connections/username/anna").await.json;
    let names = world.get("connection-groups/user/connections?name=anna").await.json;
    assert_eq!(names, json!([of_anna[0]["name"]]));
    let refused = world.get("connection-groups/colour").await;
    assert_eq!(refused.status, 400);
    assert!(refused.json["reason"].as_str().unwrap().contains("not by 'colour'"));
}

#[tokio::test]
async fn without_the_tag_monitoring_only_ones_own_connections_are_seen() {
    let world = World::start();
    let _clients = (world.connect("anna").await, world.connect("root").await);
    let of_anna = world.get("connections/username/anna").await.json;
    let of_anna = of_anna[0]["name"].as_str().unwrap();
    let world = world.with_tags(&["management"]);
    for list in ["connections?sort=name", "connections?sort=recv_oct", "vhosts/%2F/connections"] {
        let seen = world.get(list).await.json;
        assert!(seen.as_array().unwrap().iter().all(|row| row["user"] == "root"), "{list}: {seen}");
    }
    assert_eq!(world.get("connections?page=1").await.json["total_count"], 1);
    assert_eq!(world.get(&format!("connections/{of_anna}")).await.status, 404);
    let groups = world.get("connection-groups/user").await.json;
    assert_eq!(pairs(&groups["largest"], ["name", "connections"]), [(json!("root"), json!(1))]);
    assert_eq!(world.get("connection-groups/user/connections?name=anna").await.json, json!([]));
}
