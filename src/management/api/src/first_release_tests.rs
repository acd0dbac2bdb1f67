//! The CLI must decode the responses of the first release.

use serde_json::{from_value, json};

use crate::connections::Connection;
use crate::overview::Overview;
use crate::queues::QueueDetails;
use crate::vhosts::Vhost;

#[test]
fn overview() {
    let sent = json!({
        "product_name": "Isthmus", "product_version": "0.1.0",
        "object_totals": { "consumers": 0, "exchanges": 7, "queues": 1, "connections": 0 },
        "queue_totals": { "messages": 3, "messages_ready": 2, "messages_unacknowledged": 1 },
        "message_stats": {
            "publish": 3, "deliver_get": 1, "redeliver": 0, "ack": 0, "drop_unroutable": 0,
        },
    });
    assert_eq!(from_value::<Overview>(sent).expect("an overview").queue_totals.messages, 3);
}

#[test]
fn queue() {
    let sent = json!({
        "name": "jobs", "vhost": "/", "type": "classic", "durable": true, "exclusive": false,
        "auto_delete": false, "arguments": {}, "policy": null, "operator_policy": null,
        "state": "running", "messages": 3, "messages_ready": 2, "messages_unacknowledged": 1,
        "message_bytes_ready": 10, "consumers": 0,
    });
    assert_eq!(from_value::<QueueDetails>(sent).expect("a queue").queue.lengths.messages, 3);
}

#[test]
fn connection_before_login() {
    let sent = json!({
        "name": "127.0.0.1:4000", "user": null, "vhost": null, "protocol": "MQTT",
        "peer_host": "127.0.0.1", "peer_port": 4000, "connected_at": 1, "recv_oct": 0,
        "send_oct": 0, "state": "opening", "ssl": false, "ssl_protocol": null, "ssl_cipher": null,
        "peer_cert_subject": null,
    });
    assert_eq!(from_value::<Connection>(sent).expect("a connection").user, "");
}

#[test]
fn vhost() {
    let sent = json!({
        "name": "/", "messages": 3, "messages_ready": 2, "messages_unacknowledged": 1,
        "tracing": false,
    });
    assert_eq!(from_value::<Vhost>(sent).expect("a virtual host").definition.name, "/");
}
