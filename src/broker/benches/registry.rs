//! How long clients wait to connect or to disconnect while somebody lists all connections.
//!
//! `cargo bench -p isthmus-broker --bench registry`. The figures are in
//! `docs/internals/adr/0009-shared-maps.md`.
//!
//! One thread lists without a pause. Two others connect and disconnect, each after a short rest: a
//! thread that never rested would measure how long the kernel leaves it the processor.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use dashmap::DashMap;
use parking_lot::Mutex;

/// How long each form is measured at a time, and how often.
const TURN: Duration = Duration::from_secs(1);
const TURNS: usize = 3;

/// How long a client rests before it connects again.
const REST: Duration = Duration::from_micros(50);

struct Connection {
    id: u64,
    /// The user and the virtual host.
    said: Mutex<(Arc<str>, Arc<str>)>,
}

impl Connection {
    fn status(&self) -> Status {
        let (user, vhost) = self.said.lock().clone();
        Status { id: self.id, _user: user, _vhost: vhost }
    }
}

/// What a list tells of a connection.
struct Status {
    id: u64,
    _user: Arc<str>,
    _vhost: Arc<str>,
}

/// A way to keep the connections.
trait Registry: Default + Sync {
    fn add(&self, connection: Arc<Connection>);
    fn remove(&self, id: u64);
    /// All of them, oldest first.
    fn list(&self) -> Vec<Status>;
}

type Ordered = BTreeMap<u64, Arc<Connection>>;

/// One lock, held until the list is complete.
#[derive(Default)]
struct LockedWhileListing(Mutex<Ordered>);

impl Registry for LockedWhileListing {
    fn add(&self, connection: Arc<Connection>) {
        self.0.lock().insert(connection.id, connection);
    }

    fn remove(&self, id: u64) {
        self.0.lock().remove(&id);
    }

    fn list(&self) -> Vec<Status> {
        self.0.lock().values().map(|connection| connection.status()).collect()
    }
}

/// One lock, held until the references are copied.
#[derive(Default)]
struct LockedWhileCopying(Mutex<Ordered>);

impl Registry for LockedWhileCopying {
    fn add(&self, connection: Arc<Connection>) {
        self.0.lock().insert(connection.id, connection);
    }

    fn remove(&self, id: u64) {
        self.0.lock().remove(&id);
    }

    fn list(&self) -> Vec<Status> {
        let all: Vec<_> = self.0.lock().values().cloned().collect();
        all.iter().map(|connection| connection.status()).collect()
    }
}

/// Many locks, each held until the references behind it are copied.
#[derive(Default)]
struct Sharded(DashMap<u64, Arc<Connection>>);

impl Registry for Sharded {
    fn add(&self, connection: Arc<Connection>) {
        self.0.insert(connection.id, connection);
    }

    fn remove(&self, id: u64) {
        self.0.remove(&id);
    }

    fn list(&self) -> Vec<Status> {
        let mut all: Vec<_> = self.0.iter().map(|entry| Arc::clone(entry.value())).collect();
        all.sort_unstable_by_key(|connection| connection.id);
        all.iter().map(|connection| connection.status()).collect()
    }
}

#[derive(Default)]
struct Measured {
    lists: usize,
    /// How long each client took to connect and to disconnect.
    waits: Vec<Duration>,
}

impl Measured {
    fn print(mut self, form: &str) {
        self.waits.sort_unstable();
        let share = |part: f64| self.waits[((self.waits.len() - 1) as f64 * part) as usize];
        eprintln!(
            "  {form}: {:.0} lists/s; a client waits {:?}, p99 {:?}, at most {:?}",
            self.lists as f64 / (TURN * TURNS as u32).as_secs_f64(),
            share(0.5),
            share(0.99),
            share(1.0),
        );
    }
}

/// Measures one turn with so many connections that stay.
fn measure<R: Registry>(staying: u64, measured: &mut Measured) {
    let registry = R::default();
    let (user, vhost): (Arc<str>, Arc<str>) = ("anna".into(), "/".into());
    let connect = |id| {
        let said = Mutex::new((Arc::clone(&user), Arc::clone(&vhost)));
        registry.add(Arc::new(Connection { id, said }));
    };
    (0..staying).for_each(connect);
    let is_over = AtomicBool::new(false);
    let come_and_go = |first: u64| {
        let mut waits = Vec::new();
        for id in first.. {
            if is_over.load(Ordering::Relaxed) {
                break;
            }
            let begun = Instant::now();
            connect(id);
            registry.remove(id);
            waits.push(begun.elapsed());
            thread::sleep(REST);
        }
        waits
    };
    thread::scope(|scope| {
        let clients = [1 << 32, 2 << 32].map(|first| scope.spawn(move || come_and_go(first)));
        let begun = Instant::now();
        while begun.elapsed() < TURN {
            let list = black_box(registry.list());
            assert!(list.len() as u64 >= staying && list.is_sorted_by_key(|status| status.id));
            measured.lists += 1;
        }
        is_over.store(true, Ordering::Relaxed);
        for client in clients {
            measured.waits.extend(client.join().expect("no client panics"));
        }
    });
}

fn main() {
    for staying in [10_000, 100_000] {
        let [mut listing, mut copying, mut sharded] = [(); 3].map(|()| Measured::default());
        // In turns, so that whatever else the machine does meanwhile counts for all alike.
        for _ in 0..TURNS {
            measure::<LockedWhileListing>(staying, &mut listing);
            measure::<LockedWhileCopying>(staying, &mut copying);
            measure::<Sharded>(staying, &mut sharded);
        }
        eprintln!("{staying} connections");
        listing.print("one lock while listing");
        copying.print("one lock while copying references");
        sharded.print("many locks");
    }
}
