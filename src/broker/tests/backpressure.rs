//! Who is held while paging is behind.

use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::storage::SimStorage;
use isthmus_broker::{Client, Peer};
use isthmus_contract::Command;
use isthmus_model::QueueOptions;
use isthmus_test_users::AcceptAll;

use crate::common::client::{batch, durable_queue};
use crate::common::disk::{Gate, HoldingUp, Watched};
use crate::common::{Node, Setup, VHOST, eventually, in_jumping_time, with_timeout};

const THRESHOLD: u64 = 64 << 10;

async fn connect(node: &Node) -> Client {
    let (user, peer) = (AcceptAll::default().user("anna"), Peer::plain(([127, 0, 0, 1], 0).into()));
    let client = node.broker.connect(user, VHOST, peer, "test").await.unwrap();
    let change = durable_queue("q", QueueOptions::default());
    client.ask(|token| Command::Topology { token, change }).await.unwrap();
    client
}

async fn publish(client: &Client, bytes: u64) {
    let refused = with_timeout(client.publish(batch("", "q", &[vec![0; bytes as usize]]))).await;
    assert!(refused.unwrap().is_empty());
}

#[test]
fn publisher_of_a_backlog_is_held_before_a_light_one() {
    in_jumping_time(async {
        let (sim, gate) = (SimStorage::new(1), Arc::new(Gate::default()));
        let disk = Watched::by(&sim, HoldingUp { suffix: ".pag", gate: Arc::clone(&gate) });
        let setup = Setup {
            unpaged_bytes_max: THRESHOLD,
            checkpoint_after_bytes: u64::MAX,
            ..Setup::default()
        };
        let node = setup.start(Arc::new(disk)).unwrap();
        let (heavy, light) = (connect(&node).await, connect(&node).await);
        gate.shut();
        publish(&heavy, 2 * THRESHOLD).await;
        publish(&heavy, THRESHOLD / 8).await;
        let held = tokio::spawn(async move { publish(&heavy, 10).await });
        tokio::time::sleep(Duration::from_secs(1)).await;
        publish(&light, 10).await;
        assert!(!held.is_finished() && !light.shortage().is_any());

        publish(&connect(&node).await, 2 * THRESHOLD).await;
        eventually("all publishers are held", || light.shortage().paging).await;

        gate.open();
        held.await.unwrap();
        publish(&light, 10).await;
        node.stop().await.unwrap();
    });
}
