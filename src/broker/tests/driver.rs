//! That nothing is left behind between those who bring inputs, whoever runs the turns.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use crate::common::client::{Client, window};
use crate::common::disk::Gate;
use crate::common::{Setup, eventually};
use isthmus_broker::storage::{SimStorage, Storage};
use isthmus_broker::{Combining, Driver, Input};
use isthmus_model::{Batch, Command, EncodingId, Outcome, Publish, SessionId, Token};

const THREADS: u64 = 8;
const INPUTS: u64 = 2_000;

fn setup() -> Setup {
    let mut setup =
        Setup { checkpoint_after_bytes: u64::MAX, unpaged_bytes_max: u64::MAX, ..Setup::default() };
    setup.log.segment_bytes = 1 << 20;
    setup
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inputs_are_all_taken_in_the_order_of_their_thread() {
    let node = setup().start(Arc::new(SimStorage::new(1))).unwrap();
    let driver = node.driver();
    for round in 0..5 {
        let seen: Arc<Vec<AtomicU64>> = Arc::new((0..THREADS).map(|_| AtomicU64::new(0)).collect());
        std::thread::scope(|scope| {
            for thread in 0..THREADS {
                let (driver, seen) = (Arc::clone(&driver), Arc::clone(&seen));
                scope.spawn(move || {
                    for i in 0..INPUTS {
                        let seen = Arc::clone(&seen);
                        let count = move |_: &mut _| {
                            // Inputs of one thread come in their order.
                            let before = seen[thread as usize].fetch_add(1, Ordering::Relaxed);
                            assert_eq!(before, i);
                        };
                        let input = Input::Inspect(Box::new(count));
                        match thread % 3 {
                            0 => driver.submit(input),
                            1 => driver.submit_elsewhere(input),
                            _ => driver.submit_batched(input),
                        }
                    }
                });
            }
        });
        // Nobody submits anything any more: what is left now would be left for ever.
        eventually(&format!("all inputs of round {round}"), || {
            seen.iter().all(|count| count.load(Ordering::Relaxed) == INPUTS)
        })
        .await;
    }
}

#[tokio::test]
async fn batched_inputs_of_ready_tasks_share_a_turn() {
    let node = setup().start(Arc::new(SimStorage::new(1))).unwrap();
    let ask = |_| {
        let driver = node.driver();
        tokio::spawn(async move {
            let (tell, told) = tokio::sync::oneshot::channel();
            driver.submit_batched(Input::Inspect(Box::new(move |engine| {
                tell.send(engine.turn_times().groups().map(|(_, count)| count).sum()).unwrap();
            })));
            told.await.unwrap()
        })
    };
    let mut turns = std::collections::BTreeSet::<u64>::new();
    for task in Vec::from_iter((0..40).map(ask)) {
        turns.insert(task.await.unwrap());
    }
    // A commit or the timer can start a turn meanwhile.
    assert!(turns.len() <= 4, "{turns:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_wake_is_lost_between_connections() {
    let node = setup().start(Arc::new(SimStorage::new(1))).unwrap();
    let pairs: Vec<_> = (0..8)
        .map(|pair| {
            let broker = node.broker.clone();
            tokio::spawn(async move {
                let queue = format!("q{pair}");
                let mut consumer = Client::connect(&broker).await;
                let mut publisher = Client::connect(&broker).await;
                consumer.declare(&queue).await;
                consumer.consume(&queue, 1, window(1)).await;
                // Everybody waits for somebody all the time: one wake lost, and all is still.
                for i in 0..200u32 {
                    let confirm =
                        publisher.publish_later(&queue, &[i.to_le_bytes().to_vec()], None).await;
                    let deliveries = consumer.deliveries().await;
                    publisher.answer_to(confirm).await.unwrap();
                    let settled = consumer.settle(&deliveries, Outcome::Accept).await;
                    consumer.answer_to(settled).await.unwrap();
                }
            })
        })
        .collect();
    for pair in pairs {
        pair.await.unwrap();
    }
    assert_eq!(
        node.look(|engine| engine.leader().unwrap().dispatcher().counters().acknowledged).await,
        8 * 200
    );
}

/// Keeps the log's thread behind the first commit that it reports once the gate is shut.
struct Keeping {
    combining: Arc<Combining>,
    gate: Arc<Gate>,
    /// The last entry that was reported.
    reported: AtomicU64,
}

impl Driver for Keeping {
    fn submit(&self, input: Input) {
        self.combining.submit(input);
    }

    fn submit_elsewhere(&self, input: Input) {
        let is_new = match &input {
            Input::Committed { index } => {
                self.reported.fetch_max(*index, Ordering::SeqCst) < *index
            }
            _ => false,
        };
        // Asked before the commit is reported: who is answered because of it may shut the gate
        // while this thread is still on its way out.
        let keeps = is_new && self.gate.is_shut();
        self.combining.submit_elsewhere(input);
        if keeps {
            self.gate.pass();
        }
    }
}

#[tokio::test]
async fn log_thread_may_drop_the_last_broker_handle() {
    let (sim, gate) = (SimStorage::new(1), Arc::new(Gate::default()));
    let keeps = Arc::clone(&gate);
    let storage = Arc::new(sim.clone());
    let drive = |engine| {
        let (combining, reported) = (Combining::start(engine), AtomicU64::new(0));
        Arc::new(Keeping { combining, gate: keeps, reported })
    };
    let (broker, failures) = setup().start_with(storage, drive).unwrap();
    let mut client = Client::connect(&broker).await;
    client.declare("q").await;
    gate.shut();
    client.publish("q", &[vec![1; 10]]).await;
    drop(client);
    drop(broker);
    tokio::time::sleep(Duration::from_millis(50)).await;
    gate.open();
    eventually("the log has ended", || sim.lock().is_ok()).await;
    assert!(failures.lock().is_empty(), "{:?}", failures.lock());
}

#[tokio::test]
async fn other_tasks_run_between_long_turns() {
    /// A turn of a millisecond that brings the next one, as a slice of long work does.
    fn work(driver: &Arc<Combining>, turns: Arc<AtomicU64>) {
        let next = Arc::clone(driver);
        driver.submit_elsewhere(Input::Inspect(Box::new(move |_| {
            std::thread::sleep(Duration::from_millis(1));
            if turns.fetch_add(1, Ordering::Relaxed) < 99 {
                work(&next, turns);
            }
        })));
    }
    let mut driver = None;
    let drive = |engine| Arc::clone(driver.insert(Combining::start(engine)));
    let (_broker, _) = setup().start_with(Arc::new(SimStorage::new(1)), drive).unwrap();
    let turns = Arc::new(AtomicU64::new(0));
    let driver = driver.unwrap();
    work(&driver, Arc::clone(&turns));
    let mut seen = 0;
    while seen < 100 {
        tokio::task::yield_now().await;
        let before = std::mem::replace(&mut seen, turns.load(Ordering::Relaxed));
        assert!(seen - before <= 8, "{} long turns in a row", seen - before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publishers_of_many_bytes_wait_for_a_turn_but_not_for_long() {
    let node = setup().start(Arc::new(SimStorage::new(1))).unwrap();
    let (driver, (end, ended), (began, has_begun)) = (node.driver(), channel::<()>(), channel());
    let long_turn = Input::Inspect(Box::new(move |_| {
        began.send(()).unwrap();
        ended.recv().unwrap();
    }));
    let turning = std::thread::spawn(move || driver.submit(long_turn));
    has_begun.recv().unwrap();
    let batch = Arc::new(Batch::new(EncodingId::AMQP_0_9_1, vec![0; 1 << 20].into(), Vec::new()));
    let publish = Publish { token: Token::SILENT, batch, transaction: None, independent: false };
    let commands = vec![Command::Publish(publish)];
    let start = Instant::now();
    node.driver().submit(Input::Commands { session: SessionId(u64::MAX), commands });
    assert!(start.elapsed() >= Duration::from_millis(2));
    end.send(()).unwrap();
    turning.join().unwrap();
    node.stop().await.unwrap();
}
