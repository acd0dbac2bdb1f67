//! Power cuts under everything that durable messages go through, and whether the tests would
//! notice.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::common::disk::{Watched, When};
use crate::common::keys::{Keys, assert_encrypted, converted};
use crate::common::world::{Broken, Workers, World};
use crate::common::{Node, Setup, simulated};
use isthmus_broker::planted;
use isthmus_broker::storage::encryption::Mode;
use isthmus_broker::storage::fs::{CountedOp, Fault, OpKind, Rng, SyncSite};
use isthmus_broker::storage::{SharedStorage, SimStorage};
use isthmus_test_support::alone::{has_passed, run_alone};
use isthmus_test_support::planted::must_be_noticed;
use isthmus_test_support::seeds::{Announce, seeds};

/// Lives of a disk in one seed.
const LIVES: u64 = 3;

/// How a life ends.
enum End {
    /// The power goes at some operation, chosen before.
    Cut,
    /// The power goes, or the process is killed, while much is under way or when all is done.
    Sudden { kill: bool, waits: bool, sim: SimStorage },
    /// The broker is stopped.
    Clean,
}

/// Chooses how a life on `sim` ends, and the storage that sees to it.
fn choose(rng: &mut Rng, sim: &SimStorage) -> (End, SharedStorage) {
    let plain: SharedStorage = Arc::new(sim.clone());
    match rng.below(10) {
        0..3 => {
            sim.inject(sim.operations() + rng.below(150), Fault::PowerCut);
            (End::Cut, plain)
        }
        3..7 => {
            let (kind, most) = [(OpKind::Sync, 60), (OpKind::SyncDir, 12), (OpKind::Rename, 12)]
                [rng.below(3) as usize];
            let when = if rng.chance(50) { When::Before } else { When::After };
            (End::Cut, Arc::new(Watched::cut_at(sim, kind, rng.below(most), when)))
        }
        7..9 => {
            let (kill, waits, sim) = (rng.chance(30), rng.chance(50), sim.clone());
            (End::Sudden { kill, waits, sim }, plain)
        }
        _ => (End::Clean, plain),
    }
}

/// One life: recover, compare, work, end. Returns the disk that it leaves behind. With `keys`,
/// encryption is enabled or disabled at random.
async fn live(
    rng: &mut Rng,
    world: &mut World,
    sim: &SimStorage,
    keys: Option<&Keys>,
    steps: u64,
) -> Result<SimStorage, Broken> {
    let (end, storage) = choose(rng, sim);
    let started = match keys {
        Some(keys) if rng.chance(65) => keys.start(storage, Mode::Encrypt),
        Some(keys) => keys.start(storage, Mode::Decrypt),
        None => Setup::default().start(storage),
    };
    let node = match started {
        Ok(node) => node,
        // The power went while the log was opened: nobody was told anything.
        Err(_) if sim.is_cut() => return Ok(sim.crash(rng.next_u64())),
        Err(error) => return Err(format!("does not start: {error}")),
    };
    let mut workers = Workers::default();
    let left = tokio::select! {
        biased;
        left = work(rng, world, &node, &mut workers, &end, steps) => left?,
        // Whoever waits for an answer now waits in vain.
        () = failure(&node) => None,
    };
    if let Some(disk) = left {
        return Ok(disk);
    }
    if matches!(end, End::Clean) {
        drop(workers);
        node.stop().await.map_err(|e| format!("does not stop: {e}"))?;
        return Ok(sim.fork());
    }
    // What was answered before the failure may still be on its way.
    node.look(|_| ()).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    world.hear(&mut workers)?;
    Ok(sim.crash(rng.next_u64()))
}

/// Compares and works; returns the disk as it is left, if the end comes suddenly.
async fn work(
    rng: &mut Rng,
    world: &mut World,
    node: &Node,
    workers: &mut Workers,
    end: &End,
    steps: u64,
) -> Result<Option<SimStorage>, Broken> {
    world.verify(node).await?;
    *workers = world.connect(node, 3).await;
    for _ in 0..steps {
        if node.broker.is_encrypted() && rng.chance(3) {
            let broker = node.broker.clone();
            // It fails if the power is cut.
            tokio::spawn(async move { broker.rotate_data_key().await.ok() });
        }
        world.step(node, workers).await?;
    }
    let End::Sudden { kill, waits, sim } = end else {
        return world.settle_down(workers).await.map(|()| None);
    };
    if *waits {
        world.settle_down(workers).await?;
    }
    world.hear(workers)?;
    Ok(Some(if *kill { sim.fork() } else { sim.crash(rng.next_u64()) }))
}

async fn failure(node: &Node) {
    while !node.has_failed() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// All that happened in a seed: what each disk was asked for, when the threads went on, and what
/// clients were told.
#[derive(Debug, Default, PartialEq, Eq)]
struct Trace {
    operations: Vec<Vec<CountedOp>>,
    digests: Vec<u64>,
}

/// All lives of a seed. `prepare` is called with every disk before it is used.
fn run(seed: u64, prepare: &dyn Fn(&SimStorage)) -> Result<Trace, Broken> {
    run_with(seed, prepare, None)
}

/// As [`run`]. With `keys`, the last life ends when everything is encrypted.
fn run_with(
    seed: u64,
    prepare: &dyn Fn(&SimStorage),
    keys: Option<&Keys>,
) -> Result<Trace, Broken> {
    let mut rng = Rng::new(seed);
    let mut world = World::new(rng.next_u64());
    let mut sim = SimStorage::new(rng.next_u64());
    let mut trace = Trace::default();
    for _ in 0..LIVES {
        prepare(&sim);
        let steps = 20 + rng.below(60);
        let order = rng.next_u64();
        let (left, order) = simulated(order, async {
            let left = live(&mut rng, &mut world, &sim, keys, steps).await;
            trace.operations.push(sim.trace());
            trace.digests.push(sim.digest());
            left
        });
        trace.digests.extend([order, world.heard()]);
        sim = left?;
    }
    let (verified, order) = simulated(rng.next_u64(), async {
        let started = match keys {
            Some(keys) => keys.start(Arc::new(sim.clone()), Mode::Encrypt),
            None => Node::start(&sim),
        };
        let node = started.map_err(|e| format!("does not start: {e}"))?;
        if keys.is_some() {
            converted(&node).await;
            assert_encrypted(&sim);
        }
        let verified = world.verify(&node).await;
        trace.operations.push(sim.trace());
        verified
    });
    trace.digests.extend([order, world.heard()]);
    verified.map(|()| trace)
}

#[test]
fn confirmed_changes_survive_power_cuts() {
    for seed in seeds(60) {
        let _announce = Announce(seed);
        run(seed, &|_| {}).unwrap();
    }
}

#[test]
fn confirmed_changes_survive_power_cuts_with_encryption() {
    for seed in seeds(20) {
        let _announce = Announce(seed);
        let keys = Keys::new(seed);
        run_with(seed, &|_| {}, Some(&keys)).unwrap();
        assert!(keys.encrypted_texts() > 0);
    }
}

#[test]
fn a_seed_replays() {
    let mut digests = BTreeSet::new();
    let (mut checkpoints, mut pages) = (0, 0);
    for seed in seeds(20) {
        let _announce = Announce(seed);
        let (first, second) = (run(seed, &|_| {}).unwrap(), run(seed, &|_| {}).unwrap());
        for (life, (a, b)) in first.operations.iter().zip(&second.operations).enumerate() {
            let differs = a.iter().zip(b).find(|(a, b)| a != b);
            assert_eq!(differs, None, "life {life} does not replay");
        }
        assert_eq!(first, second);
        assert!(digests.insert(first.digests), "another seed was the same");
        let files = || first.operations.iter().flatten().filter(|op| op.kind == OpKind::Sync);
        checkpoints += files().filter(|op| op.file.ends_with(".ckp.tmp")).count();
        pages += files().filter(|op| op.file.starts_with("pages-")).count();
    }
    eprintln!("{} seeds: {checkpoints} checkpoints, {pages} page files", digests.len());
    assert!(checkpoints > 0 && pages > 0, "nothing went on beside the log");
}

/// Which syncs the disk ignores: their name, the seed that noticed it last, and the syncs.
type Lie = (&'static str, u64, fn(&SyncSite<'_>) -> bool);

/// Syncs that confirmed messages depend on. They are ignored one kind at a time.
const LIES: [Lie; 8] = [
    ("log segments", 0, |site| is_file(site, "log-", "")),
    ("segment headers", 0, |site| is_file(site, "spare-", "")),
    ("the state file", 0, |site| matches!(site, SyncSite::File("state"))),
    ("checkpoints", 0, |site| is_file(site, "", ".ckp.tmp")),
    ("names of segments", 0, |site| touches(site, "log-")),
    ("names of checkpoints", 0, |site| touches(site, "checkpoint-")),
    ("page files", 0, |site| is_file(site, "pages-", "")),
    ("names of page files", 0, |site| touches(site, "pages-")),
];

fn is_file(site: &SyncSite<'_>, begin: &str, end: &str) -> bool {
    matches!(site, SyncSite::File(name) if name.starts_with(begin) && name.ends_with(end))
}

fn touches(site: &SyncSite<'_>, prefix: &str) -> bool {
    matches!(site, SyncSite::Directory(names) if names.iter().any(|n| n.starts_with(prefix)))
}

#[test]
fn an_ignored_sync_is_noticed() {
    for (what, known, lie) in LIES {
        let prepare = |sim: &SimStorage| sim.ignore_syncs(lie);
        must_be_noticed(&format!("no syncs of {what}"), known, |seed| run(seed, &prepare));
    }
}

/// In a process of its own, for all of whose brokers the bug is planted.
#[test]
fn log_purged_before_its_checkpoint_is_durable_is_noticed() {
    let name = "power_cuts::log_purged_before_its_checkpoint_is_durable_is_noticed";
    if let Some(ended) = run_alone(name) {
        let said = String::from_utf8_lossy(&ended.stderr);
        assert!(has_passed(&ended), "{}: {said}", ended.status);
        return;
    }
    planted::purge_log_first(true);
    must_be_noticed("checkpoint and purge of the log swapped", 0, |seed| run(seed, &|_| {}));
}
