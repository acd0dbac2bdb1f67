//! What clients cost that wait for a message.
//!
//! A program of its own, for its allocator: it copies a buffer whenever that grows, which takes too
//! long where other tests read large frames.
#![allow(clippy::unwrap_used)] // a failed test may panic
#![allow(clippy::disallowed_methods)] // a test awaits its own tasks

mod common;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use isthmus_broker::storage::SimStorage;
use isthmus_broker::{Peer, Receive};
use isthmus_contract::{AttachMode, Command};
use isthmus_model::QueueOptions;
use isthmus_test_support::allocations::{Counting, live_bytes};
use isthmus_test_users::AcceptAll;

use self::common::client::{batch, durable_queue};
use self::common::{Node, VHOST, eventually};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Counts how often a future is polled. No `async fn`, which would keep room for it twice.
fn counted<T>(polls: &AtomicUsize, future: impl Future<Output = T>) -> impl Future<Output = T> {
    let mut future = Box::pin(future);
    std::future::poll_fn(move |cx| {
        polls.fetch_add(1, Ordering::Relaxed);
        future.as_mut().poll(cx)
    })
}

#[tokio::test]
async fn waiting_clients_take_little_memory_and_no_processor() {
    static POLLS: AtomicUsize = AtomicUsize::new(0);
    const CLIENTS: usize = 25_000;
    const QUEUES: usize = 50;
    let node = Node::start(&SimStorage::new(1)).unwrap();
    let user = AcceptAll::default().user("anna");
    let connect = || {
        let here = Peer::plain(([127, 0, 0, 1], 0).into());
        node.broker.connect(Arc::clone(&user), VHOST, here, "test")
    };
    let publisher = connect().await.unwrap();
    let queues: Vec<Arc<str>> = (0..QUEUES).map(|at| format!("q{at}").into()).collect();
    for queue in &queues {
        let change = durable_queue(queue, QueueOptions::default());
        publisher.ask(|token| Command::Topology { token, change }).await.unwrap();
    }
    let receive = Receive {
        max: 10,
        wait: Duration::from_secs(3600),
        mode: AttachMode::Consume,
        lease: Some(Duration::from_secs(30)),
    };
    let mut waiting = Vec::with_capacity(CLIENTS);
    let before = live_bytes();
    for at in 0..CLIENTS {
        let queue = Arc::clone(&queues[at % QUEUES]);
        let client = connect().await.unwrap();
        waiting.push(tokio::spawn(counted(&POLLS, async move {
            let messages = client.receive(&queue, receive).await.unwrap();
            // Who is gone holds nothing: the next would get the message.
            (client, messages.len())
        })));
        tokio::task::yield_now().await;
    }
    // The last client's request is still waiting for its turn.
    tokio::time::sleep(Duration::from_millis(50)).await;
    let bytes = (live_bytes() - before) / CLIENTS as isize;
    eprintln!("{bytes} bytes for each of {CLIENTS} clients that wait, their tasks included");
    assert!(bytes < 2170, "{bytes} bytes a client");
    let polls = POLLS.load(Ordering::Relaxed);
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(POLLS.load(Ordering::Relaxed), polls, "nobody is woken for nothing");
    publisher.publish(batch("", "q0", &[vec![1]])).await.unwrap();
    eventually("one has got it", || waiting.iter().any(|waits| waits.is_finished())).await;
    assert!(POLLS.load(Ordering::Relaxed) < polls + 10);
    waiting.iter().for_each(|waits| waits.abort());
}
