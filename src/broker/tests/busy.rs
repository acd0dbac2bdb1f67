//! Clients that always have more to send share the broker, and leave room for others.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use isthmus_broker::storage::SimStorage;
use isthmus_test_simulation::simulated_on;
use tokio::io::AsyncReadExt;
use tokio::runtime::Builder;
use tokio::task::{unconstrained, yield_now};
use tokio::time::{advance, sleep};

use crate::common::client::{Client, Manners};
use crate::common::{Node, Stopwatch};
use crate::connections::roomy;

const MIB: usize = 1 << 20;
/// More than the 61 tasks that tokio polls before it looks at its timers.
const CLIENTS: usize = 100;
const EACH_BYTES: usize = 16 * MIB;

/// How a socket is read directly, and by TLS.
const PIECES: [usize; 2] = [MIB, 4096];

/// Runs in virtual time. The simulation's own scheduler would resume a test only after the flood.
fn with_default_scheduler(test: impl Future<Output = ()>) {
    simulated_on(&mut Builder::new_current_thread(), 0, |_| test).unwrap();
}

/// Waits without a timer, so that a paused clock stands still.
async fn until(is_so: impl Fn() -> bool) {
    let timeout = Stopwatch::begin();
    while !is_so() {
        assert!(!timeout.is_over(), "a client is not read");
        yield_now().await;
    }
}

/// Returns once each of the clients has been read for 2 MiB.
async fn flooded(manners: Manners, piece_bytes: usize) -> (Node, Vec<Client>) {
    let node = roomy().start(Arc::new(SimStorage::new(1))).unwrap();
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let mut client =
            Client::with(&node.broker, Manners { pads_to_bytes: 4096, ..manners }).await;
        // Its reads grow to their full size while nobody else sends.
        client.flood(MIB, piece_bytes).await;
        until(|| client.flood_left() == 0).await;
        clients.push(client);
    }
    // In another order than their timers, or each would be called just as its timer wakes it.
    for client in clients.iter_mut().rev() {
        client.flood(EACH_BYTES, piece_bytes).await;
    }
    until(|| clients.iter().all(|client| client.flood_left() <= EACH_BYTES - 2 * MIB)).await;
    (node, clients)
}

fn left(clients: &[Client]) -> usize {
    clients.iter().map(Client::flood_left).sum()
}

#[tokio::test]
async fn busy_clients_are_read_in_turns() {
    for piece_bytes in PIECES {
        let (_node, clients) = flooded(Manners::default(), piece_bytes).await;
        let most_read =
            clients.iter().map(|client| EACH_BYTES - client.flood_left()).max().unwrap();
        assert!(most_read < EACH_BYTES / 2, "{most_read} bytes of one, 2 MiB of another");
        until(|| left(&clients) == 0).await;
    }
}

#[test]
fn other_tasks_run_between_busy_clients() {
    with_default_scheduler(async {
        for piece_bytes in PIECES {
            let (_node, clients) = flooded(Manners::default(), piece_bytes).await;
            let before = left(&clients);
            // A new task goes to the end of the run queue, as a woken consumer does.
            let after = tokio::spawn(async move { left(&clients) }).await.unwrap();
            assert!(after > 0, "the flood goes on");
            assert!(before - after < MIB, "{} bytes in pieces of {piece_bytes}", before - after);
        }
    });
}

#[tokio::test]
async fn clients_that_leave_while_they_wait_hold_nobody_up() {
    let (_node, mut clients) = flooded(Manners::default(), MIB).await;
    let mut leaving = clients.split_off(CLIENTS / 2);
    assert!(left(&clients) > 0);
    leaving.iter_mut().for_each(Client::close);
    drop(leaving);
    until(|| left(&clients) == 0).await;
}

#[test]
fn client_that_waits_is_not_taken_for_silent() {
    with_default_scheduler(async {
        // So short that the line does not call everybody when it has passed.
        let limit = Duration::from_millis(5);
        let manners = Manners { silence_max: Some(limit), ..Manners::default() };
        let (_node, mut clients) = flooded(manners, MIB).await;
        advance(2 * limit).await;
        until(|| left(&clients) == 0).await;
        assert!(!clients.iter_mut().any(is_closed));
        sleep(2 * limit).await;
        assert!(clients.iter_mut().all(is_closed), "now they are silent");
    });
}

fn is_closed(client: &mut Client) -> bool {
    unconstrained(client.wire.read(&mut [0])).now_or_never().is_some()
}
