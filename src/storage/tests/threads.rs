//! Simulated threads, without an async runtime.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime},
};

use crate::common::{contents, payload, shared, tiny};
use isthmus_storage::{
    EncodeEntry, EntryMeta, HardState, Log, LogId, LogOptions, LogWriter, SimStorage, Storage,
    Threads, WriterEvent, WriterOptions,
    fs::Fault,
    threads::{Host, Next, Simulation, pause},
};
use parking_lot::Mutex;

/// A clock that the test sets.
#[derive(Clone, Default)]
struct Clock(Arc<Mutex<Duration>>);

impl Host for Clock {
    fn now(&self) -> Duration {
        *self.0.lock()
    }

    // `World::run_until` checks for work by itself.
    fn wake(&self) {}

    fn run(&self, body: Box<dyn FnOnce() + Send>) {
        body();
    }
}

struct World {
    clock: Clock,
    simulation: Simulation,
    threads: Threads,
}

impl World {
    fn new(seed: u64) -> World {
        let clock = Clock::default();
        let simulation = Simulation::new(seed, clock.clone());
        let threads = Threads::simulated(&simulation);
        World { clock, simulation, threads }
    }

    /// Runs the threads until all are idle or the clock would pass `end`.
    fn run_until(&self, end: Duration) {
        loop {
            match self.simulation.step() {
                Next::Step => {}
                Next::StepAt(at) if at <= end => *self.clock.0.lock() = at,
                Next::StepAt(_) | Next::Nothing => return,
            }
        }
    }
}

const LONG: Duration = Duration::from_secs(3600);

/// The order in which three threads do three steps each.
fn order_of_steps(seed: u64) -> Vec<(usize, usize)> {
    let world = World::new(seed);
    let steps = Arc::new(Mutex::new(Vec::new()));
    for thread in 0..3 {
        let steps = Arc::clone(&steps);
        let body = move || {
            for step in 0..3 {
                steps.lock().push((thread, step));
                pause();
            }
        };
        world.threads.spawn("worker", body).unwrap();
    }
    world.run_until(LONG);
    world.simulation.finish().unwrap();
    Arc::into_inner(steps).unwrap().into_inner()
}

#[test]
fn a_seed_determines_the_order() {
    let orders: BTreeSet<_> = (0..100).map(order_of_steps).collect();
    assert!(orders.len() > 80, "only {} orders", orders.len());
    for seed in 0..10 {
        assert_eq!(order_of_steps(seed), order_of_steps(seed));
    }
}

#[test]
fn waiting_advances_virtual_time() {
    let world = World::new(1);
    let (signal, lock) = (world.threads.signal(), Mutex::new(()));
    let threads = world.threads.clone();
    let begin = threads.wall_clock();
    let wait = move || {
        let mut guard = lock.lock();
        let timed_out = signal.wait_for(&mut guard, Duration::from_secs(60));
        (timed_out, threads.wall_clock())
    };
    let thread = world.threads.spawn("waits", wait).unwrap();
    let real = SystemTime::now();
    world.run_until(LONG);
    assert!(real.elapsed().unwrap() < Duration::from_secs(30));
    let (timed_out, end) = thread.join().unwrap();
    assert!(timed_out);
    let passed = end.duration_since(begin).unwrap();
    assert!((60_000..60_100).contains(&passed.as_millis()), "{passed:?}");
}

#[test]
fn names_stuck_threads() {
    let world = World::new(1);
    let (sender, receiver) = world.threads.channel::<()>();
    world.threads.spawn("stuck", move || receiver.recv()).unwrap();
    world.threads.spawn("finished", || ()).unwrap();
    world.run_until(LONG);
    assert_eq!(world.simulation.finish(), Err(vec!["stuck".to_owned()]));
    drop(sender);
    world.simulation.finish().unwrap();
}

#[test]
fn join_returns_a_panic() {
    let world = World::new(1);
    let thread = world.threads.spawn("fails", || panic!("on purpose")).unwrap();
    assert!(thread.join().is_err());
}

/// Writes a log with simulated threads. Returns hashes of the disk operations and of the schedule,
/// and when each group of entries was durable.
fn write(seed: u64) -> (u64, u64, Vec<(Duration, u64)>) {
    let world = World::new(seed);
    let sim = SimStorage::new(7);
    let (log, _) = Log::open(shared(&sim), tiny()).unwrap();
    let durable = Arc::new(Mutex::new(Vec::new()));
    let (groups, clock) = (Arc::clone(&durable), world.clock.clone());
    let on_event = move |event| match event {
        WriterEvent::Durable(group) => groups.lock().push((clock.now(), group.index)),
        WriterEvent::Failed(error) => panic!("{error}"),
    };
    let options = WriterOptions { threads: world.threads.clone(), ..WriterOptions::default() };
    let writer = LogWriter::start(log, options, on_event).unwrap();
    for index in 1..=200 {
        let meta = EntryMeta { group: 0, term: 1, index, kind: 7 };
        writer.append(vec![(meta, payload(index, 1, 100))], Box::new(|_| {}));
        world.run_until(Duration::from_millis(index));
    }
    world.run_until(Duration::from_millis(500));
    // Runs the simulated threads until the writer has ended.
    writer.shutdown().unwrap();
    world.simulation.finish().unwrap();
    let (log, recovered) = Log::open(shared(&sim.crash(seed)), tiny()).unwrap();
    assert!(recovered.clean);
    assert_eq!(contents(&log.reader()).len(), 200);
    let durable = durable.lock().clone();
    (sim.digest(), world.simulation.digest(), durable)
}

#[test]
fn log_writer_replays() {
    let mut runs = BTreeSet::new();
    for seed in 0..20 {
        let first = write(seed);
        assert_eq!(first, write(seed));
        assert!(first.2.len() > 2, "all entries were in one group");
        runs.insert(first.0);
    }
    assert!(runs.len() > 15, "only {} different runs", runs.len());
}

/// An entry on a disk that takes [`SYNC`] for each group.
struct OnSlowDisk {
    threads: Threads,
    is_first_of_group: Arc<Mutex<bool>>,
}

const SYNC: Duration = Duration::from_millis(2);

fn sleep(threads: &Threads, time: Duration) {
    threads.signal().wait_for(&mut Mutex::new(()).lock(), time);
}

impl EncodeEntry for OnSlowDisk {
    fn encode(&self, out: &mut Vec<u8>) {
        if std::mem::take(&mut *self.is_first_of_group.lock()) {
            sleep(&self.threads, SYNC);
        }
        out.push(1);
    }
}

/// Entries of each client.
const ENTRIES: u32 = 50;

/// How many groups `clients` need, if each sends its next entry `pause` after a confirm.
fn groups(clients: u32, pause: Duration) -> u32 {
    let world = World::new(1);
    let (is_first_of_group, groups) = (Arc::new(Mutex::new(true)), Arc::new(Mutex::new(0)));
    let (next_is_first, counted) = (is_first_of_group.clone(), groups.clone());
    let on_event = move |_| {
        *next_is_first.lock() = true;
        *counted.lock() += 1;
    };
    let (log, _) = Log::open(shared(&SimStorage::new(1)), tiny()).unwrap();
    let options = WriterOptions { threads: world.threads.clone(), ..WriterOptions::default() };
    let writer = Arc::new(LogWriter::start(log, options, on_event).unwrap());
    let last_index = Arc::new(Mutex::new(0));
    for number in 0..clients {
        let (threads, writer) = (world.threads.clone(), writer.clone());
        let (is_first_of_group, last_index) = (is_first_of_group.clone(), last_index.clone());
        let client = move || {
            sleep(&threads, SYNC * number / clients);
            for _ in 0..ENTRIES {
                *last_index.lock() += 1;
                let meta = EntryMeta { group: 0, term: 1, index: *last_index.lock(), kind: 0 };
                let is_first_of_group = is_first_of_group.clone();
                let entry = OnSlowDisk { threads: threads.clone(), is_first_of_group };
                let is_confirmed = Arc::new(Mutex::new(false));
                let confirm = is_confirmed.clone();
                let done = Box::new(move |result: Result<_, _>| *confirm.lock() = result.is_ok());
                writer.append(vec![(meta, entry)], done);
                // The simulation would wake a waiting thread up to 9 ms late.
                while !*is_confirmed.lock() {
                    sleep(&threads, SYNC / 10);
                }
                sleep(&threads, pause);
            }
        };
        world.threads.spawn("client", client).unwrap();
    }
    drop(writer);
    world.run_until(LONG);
    assert_eq!(*last_index.lock(), u64::from(clients * ENTRIES));
    *groups.lock()
}

#[test]
fn clients_that_wait_for_confirms_share_one_sync() {
    for clients in [2, 8] {
        let shared = groups(clients, SYNC / 10);
        assert!(shared <= ENTRIES + 2, "{clients} clients: {shared}");
        let in_turns = groups(clients, SYNC * 3 / 4);
        assert!(in_turns > ENTRIES * 3 / 2, "{clients} clients that come back late: {in_turns}");
    }
}

fn entry(index: u64, len: usize) -> Vec<(EntryMeta, Vec<u8>)> {
    vec![(EntryMeta { group: 0, term: 1, index, kind: 7 }, payload(index, 1, len))]
}

#[test]
fn only_many_small_syncs_cause_zero_filling() {
    // Entries, their size, and the space that the log may take in KiB.
    for (count, len, kib) in [(100, 100, 256..320), (12, 70_000, 800..860), (40, 8_000, 1300..1400)]
    {
        let (world, sim) = (World::new(1), SimStorage::new(1));
        let options = LogOptions { segment_bytes: 1 << 20, ..tiny() };
        let (log, _) = Log::open(shared(&sim), options).unwrap();
        let options = WriterOptions { threads: world.threads.clone(), ..WriterOptions::default() };
        let writer = LogWriter::start(log, options, |_| {}).unwrap();
        for index in 1..=count {
            writer.append(entry(index, len), Box::new(drop));
            world.run_until(world.clock.now() + Duration::from_millis(50));
        }
        world.run_until(LONG);
        let used = sim.used() >> 10;
        world.threads.spawn("stop", move || writer.shutdown()).unwrap();
        world.run_until(LONG);
        world.simulation.finish().unwrap();
        assert!(kib.contains(&used), "{used} KiB for {count} entries of {len} bytes");
    }
}

#[test]
fn purges_beside_appends_and_votes_survive_any_fault() {
    for seed in 0..400 {
        let (world, sim) = (World::new(seed), SimStorage::new(seed));
        let options = LogOptions { spares_max: 1, ..tiny() };
        let (log, _) = Log::open(shared(&sim), options).unwrap();
        let (threads, disk) = (world.threads.clone(), sim.clone());
        let client = move || {
            let options = WriterOptions { threads: threads.clone(), ..WriterOptions::default() };
            let writer = LogWriter::start(log, options, |_| {}).unwrap();
            if seed > 0 {
                let fault = if seed % 2 == 0 { Fault::PowerCut } else { Fault::Eio };
                disk.inject(disk.operations() + seed / 2, fault);
            }
            let (mut confirmed, mut term) = (0, 0);
            for index in 1..=24 {
                if index % 10 == 0 {
                    writer.purge_to(LogId { term: 1, index: index - 1 }, Box::new(drop));
                }
                let vote = HardState { term: index / 7, ..HardState::default() };
                writer.save_hard_state(vote, Box::new(drop));
                let (done, result) = threads.channel();
                writer.append(entry(index, 900), Box::new(move |r| drop(done.send(r))));
                if result.recv().unwrap().is_ok() {
                    (confirmed, term) = (index, vote.term);
                }
            }
            (confirmed, term, writer.shutdown())
        };
        let client = world.threads.spawn("client", client).unwrap();
        world.run_until(LONG);
        let (confirmed, term, outcome) = client.join().unwrap();
        world.simulation.finish().unwrap();
        assert!(seed > 0 || outcome.is_ok());
        for disk in [sim.crash(seed), sim.fork()] {
            let segments = disk.list().unwrap().iter().filter(|n| n.starts_with("log-")).count();
            let (log, found) =
                Log::open(shared(&disk), tiny()).unwrap_or_else(|e| panic!("seed {seed}: {e}"));
            assert!(found.last.index >= confirmed && found.hard_state.term >= term, "seed {seed}");
            assert_eq!(contents(&log.reader()).len() as u64, found.last.index - found.purged.index);
            assert!(outcome.is_err() || (found.purged.index == 19 && segments <= 3), "seed {seed}");
        }
    }
}
