//! Enabling and disabling encryption and rotating keys, on a broker with paged messages and a stream.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::common::client::{Client, bodies, window};
use crate::common::disk::{Gate, HoldingUp, Onlooker, Op, Watched};
use crate::common::keys::{Keys, assert_encrypted, converted, has_plaintext, status_when};
use crate::common::{Node, eventually, in_jumping_time};
use isthmus_broker::BackupOptions;
use isthmus_broker::RecoveryError;
use isthmus_broker::storage::encryption::{Mode, is_encrypted};
use isthmus_broker::storage::fs::Fault;
use isthmus_broker::storage::{Error, SimStorage, Storage, pages};
use isthmus_model::stream::Start;
use isthmus_model::{Shortage, Table};
use isthmus_test_support::seeds::Announce;

const QUEUE: &str = "confidential-orders";
const STREAM: &str = "confidential-events";
const MARKER: &[u8] = b"confidential";

/// How many messages the queue and the stream have, and how many of them are in page files.
const MESSAGES: u8 = 27;
const PAGED: u8 = 24;

/// The name of a page file while it is rewritten ends with this.
const REWRITTEN: &str = ".pag.tmp";

fn messages(numbers: Range<u8>) -> Vec<Vec<u8>> {
    numbers.map(|number| [MARKER, &[number + 1; 200]].concat()).collect()
}

fn start(keys: &Keys, sim: &SimStorage, mode: Mode) -> Node {
    keys.start(Arc::new(sim.clone()), mode).unwrap()
}

/// The disk of a stopped broker with messages in page files and in the log. It is plain unless `mode`
/// is [`Mode::Encrypt`].
fn backlog(keys: &Keys, mode: Mode) -> SimStorage {
    let sim = SimStorage::new(1);
    in_jumping_time(async {
        let node = start(keys, &sim, mode);
        let mut client = Client::connect(&node.broker).await;
        client.declare(QUEUE).await;
        client.declare_stream(STREAM).await;
        for numbers in [0..PAGED, PAGED..MESSAGES] {
            for name in [QUEUE, STREAM] {
                client.publish(name, &messages(numbers.clone())).await;
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        drop(client);
        node.stop().await.unwrap();
    });
    assert!(pages::list(&sim).unwrap().len() >= 2);
    assert_eq!(has_plaintext(&sim, MARKER), mode != Mode::Encrypt);
    sim.fork()
}

async fn assert_has_messages(node: &Node) {
    let mut client = Client::connect(&node.broker).await;
    let mut queued = client.take_all(QUEUE, 1).await;
    queued.sort_by_key(|delivery| delivery.first);
    assert_eq!(queued.iter().flat_map(bodies).collect::<Vec<_>>(), messages(0..MESSAGES));
    client.consume_with(STREAM, 2, window(100), Table(vec![Start::First.to_argument()])).await;
    let mut replayed = Vec::new();
    while replayed.len() < MESSAGES.into() {
        replayed.extend(client.deliveries().await.iter().flat_map(bodies).map(<[u8]>::to_vec));
    }
    assert_eq!(replayed, messages(0..MESSAGES));
}

/// Waits for the end of the conversion without any client, and checks the result.
async fn assert_converts(node: &Node, sim: &SimStorage) {
    let status = converted(node).await;
    assert_eq!(status.keys.len(), usize::from(node.broker.is_encrypted()));
    assert_eq!(is_encrypted(sim).unwrap(), node.broker.is_encrypted());
    assert_eq!(has_plaintext(sim, MARKER), !node.broker.is_encrypted());
    if node.broker.is_encrypted() {
        assert_encrypted(sim);
    }
    assert_has_messages(node).await;
    assert!(!node.has_failed());
}

/// Starts in the mode `after` on data of the mode `before`, and rotates the data key if they are
/// equal. Injects `fault` at each operation of that, one in each run, and restarts.
fn interrupt_everywhere(before: Mode, after: Mode, fault: Fault) {
    let keys = Keys::new(1);
    let disk = backlog(&keys, before);
    let convert = |sim: &SimStorage| {
        in_jumping_time(async {
            let Ok(node) = keys.start(Arc::new(sim.clone()), after) else { return };
            if before == after && node.broker.rotate_data_key().await.is_err() {
                return;
            }
            tokio::select! {
                biased;
                () = eventually("a failure", || sim.is_cut() || node.has_failed()) => {}
                _ = status_when(&node, |status| !status.is_converting) => {}
            }
        });
    };
    let undisturbed = disk.fork();
    convert(&undisturbed);
    let operations = undisturbed.trace();
    for part in ["KEYS", ".ckp.tmp", REWRITTEN] {
        assert!(operations.iter().any(|op| op.file.contains(part)), "{part} was not written");
    }
    for op in operations {
        let _announce = Announce(op.number);
        let sim = disk.fork();
        sim.inject(op.number, fault);
        convert(&sim);
        // After a disk error the process restarts with the page cache.
        let sim = if fault == Fault::PowerCut { sim.crash(op.number) } else { sim.fork() };
        in_jumping_time(async { assert_converts(&start(&keys, &sim, after), &sim).await });
    }
}

#[test]
fn power_cuts_while_encryption_is_enabled_lose_nothing() {
    interrupt_everywhere(Mode::Decrypt, Mode::Encrypt, Fault::PowerCut);
}

#[test]
fn power_cuts_while_encryption_is_disabled_lose_nothing() {
    interrupt_everywhere(Mode::Encrypt, Mode::Decrypt, Fault::PowerCut);
}

#[test]
fn power_cuts_during_a_rotation_lose_nothing() {
    interrupt_everywhere(Mode::Encrypt, Mode::Encrypt, Fault::PowerCut);
}

#[test]
fn disk_errors_during_a_rotation_lose_nothing() {
    interrupt_everywhere(Mode::Encrypt, Mode::Encrypt, Fault::Eio);
}

#[test]
fn idle_broker_converts_its_backlog() {
    let keys = Keys::new(1);
    let sim = backlog(&keys, Mode::Decrypt);
    in_jumping_time(async {
        let node = start(&keys, &sim, Mode::Encrypt);
        let first = converted(&node).await.active.unwrap();
        assert_encrypted(&sim);
        let second = node.broker.rotate_data_key().await.unwrap();
        assert_ne!(first, second);
        assert_eq!(converted(&node).await.active, Some(second));
        assert_converts(&node, &sim).await;
        node.stop().await.unwrap();
        let node = start(&keys, &sim, Mode::Decrypt);
        assert_converts(&node, &sim).await;
        node.stop().await.unwrap();
        assert_has_messages(&Node::start(&sim).unwrap()).await;
    });
}

#[test]
fn unfinished_file_of_a_snapshot_does_not_stay_plain() {
    let keys = Keys::new(1);
    let sim = backlog(&keys, Mode::Decrypt);
    // The number belongs to another member.
    let received = sim.create(&pages::file_name(7 << 48)).unwrap();
    received.write_at(b"an unfinished file", 0).unwrap();
    in_jumping_time(async {
        let _node = start(&keys, &sim, Mode::Encrypt);
        // The conversion cannot tell its key, and no checkpoint of an idle standby would remove it.
        assert!(!has_plaintext(&sim, b"an unfinished file"));
    });
}

#[test]
fn failed_directory_sync_of_a_rotation_stops_the_broker() {
    let keys = Keys::new(1);
    let sim = backlog(&keys, Mode::Encrypt);
    in_jumping_time(async {
        let node = start(&keys, &sim, Mode::Encrypt);
        tokio::time::sleep(Duration::from_secs(1)).await;
        // The idle broker creates, writes, syncs and renames a file before that.
        sim.inject(sim.operations() + 4, Fault::Eio);
        let error = node.broker.rotate_data_key().await.unwrap_err().to_string();
        assert!(error.starts_with("cannot sync directory"), "{error}");
        eventually("the failure", || node.has_failed()).await;
    });
}

#[test]
fn stopped_broker_does_not_change_its_keys() {
    let keys = Keys::new(1);
    let sim = backlog(&keys, Mode::Encrypt);
    in_jumping_time(async {
        let node = start(&keys, &sim, Mode::Encrypt);
        let broker = node.broker.clone();
        node.stop().await.unwrap();
        let operations = sim.operations();
        assert!(matches!(broker.rotate_data_key().await, Err(Error::Stopped)));
        assert_eq!(sim.operations(), operations);
    });
}

/// Enables encryption, and holds up the first rewrite of a page file until the gate is opened.
async fn half_encrypted(keys: &Keys, sim: &SimStorage) -> (Node, Arc<Gate>) {
    let gate = Arc::new(Gate::default());
    gate.shut();
    let disk = Watched::by(sim, HoldingUp { suffix: REWRITTEN, gate: Arc::clone(&gate) });
    let node = keys.start(Arc::new(disk), Mode::Encrypt).unwrap();
    eventually("a rewrite", || is_rewriting(sim)).await;
    // In virtual time, which lets it reach the gate.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let status = node.broker.encryption_status().await.unwrap();
    assert!(status.is_converting && status.plain.bytes > 0, "{status:?}");
    (node, gate)
}

fn is_rewriting(sim: &SimStorage) -> bool {
    sim.list().unwrap().iter().any(|name| name.ends_with(REWRITTEN))
}

#[test]
fn backup_during_a_conversion_is_wholly_encrypted() {
    let keys = Keys::new(1);
    let (sim, copy) = (backlog(&keys, Mode::Decrypt), SimStorage::new(2));
    in_jumping_time(async {
        let (node, gate) = half_encrypted(&keys, &sim).await;
        // Nothing can be backed up before the first entry is committed.
        Client::connect(&node.broker).await.declare(QUEUE).await;
        let backup = node.broker.back_up(Arc::new(copy.clone()), BackupOptions::default()).await;
        gate.open();
        let backup = backup.unwrap();
        assert!(backup.master_key.is_some() && backup.page_files >= 2, "{backup:?}");
        assert_converts(&node, &sim).await;
    });
    let copy = copy.crash(1);
    assert!(!has_plaintext(&copy, MARKER));
    assert_encrypted(&copy);
    in_jumping_time(async {
        let refused = Node::start(&copy).err();
        let needs_key = matches!(refused, Some(RecoveryError::Storage(Error::Encrypted { .. })));
        assert!(needs_key, "{refused:?}");
        assert_converts(&start(&keys, &copy, Mode::Encrypt), &copy).await;
    });
}

#[test]
fn conversion_continues_after_a_stop() {
    let keys = Keys::new(1);
    let sim = backlog(&keys, Mode::Decrypt);
    in_jumping_time(async {
        let (node, gate) = half_encrypted(&keys, &sim).await;
        let stopping = tokio::spawn(node.stop());
        tokio::time::sleep(Duration::from_secs(1)).await;
        let has_waited = !stopping.is_finished();
        gate.open();
        assert!(has_waited, "the directory was released during a rewrite");
        stopping.await.unwrap().unwrap();
        assert!(!is_rewriting(&sim) && has_plaintext(&sim, MARKER));
        assert_converts(&start(&keys, &sim, Mode::Encrypt), &sim).await;
    });
}

/// A disk without space for page files, while this is true.
#[derive(Clone)]
struct FullDisk(Arc<AtomicBool>);

impl Onlooker for FullDisk {
    fn around<T>(&self, _file: &str, _op: &Op<'_>, run: impl FnOnce() -> T) -> T {
        run()
    }

    fn is_full(&self, file: &str) -> bool {
        file.starts_with("pages-") && self.0.load(Ordering::Relaxed)
    }
}

#[test]
fn full_disk_is_reported_and_the_conversion_recovers() {
    let keys = Keys::new(1);
    let sim = backlog(&keys, Mode::Decrypt);
    in_jumping_time(async {
        let full = FullDisk(Arc::new(AtomicBool::new(true)));
        let node = keys.start(Arc::new(Watched::by(&sim, full.clone())), Mode::Encrypt).unwrap();
        let status = status_when(&node, |status| status.error.is_some()).await;
        assert!(status.is_converting && status.plain.bytes > 0, "{status:?}");
        assert!(!is_rewriting(&sim), "the failed rewrite still takes space");
        assert_has_messages(&node).await;
        full.0.store(false, Ordering::Relaxed);
        assert_eq!(converted(&node).await.error, None);
        assert_converts(&node, &sim).await;
    });
}

#[test]
fn disk_alarm_pauses_the_conversion() {
    let keys = Keys::new(1);
    let sim = backlog(&keys, Mode::Decrypt);
    in_jumping_time(async {
        let node = start(&keys, &sim, Mode::Encrypt);
        node.broker.set_shortage(Shortage { disk: true, ..Shortage::default() });
        let error = status_when(&node, |status| status.error.is_some()).await.error.unwrap();
        assert!(error.contains("disk alarm"), "{error}");
        assert!(sim.trace().iter().all(|op| !op.file.ends_with(REWRITTEN)));
        node.broker.set_shortage(Shortage::default());
        assert_converts(&node, &sim).await;
    });
}
