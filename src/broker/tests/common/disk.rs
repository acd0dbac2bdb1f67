//! The simulated disk with somebody looking on: to cut the power at a chosen kind of operation, or
//! to hold an operation up.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::sync::Arc;

use isthmus_broker::storage::fs::{Fault, File, Lock, OpKind};
use isthmus_broker::storage::threads::Signal;
use isthmus_broker::storage::{SimStorage, Storage};
use parking_lot::Mutex;

use super::threads;

/// When the onlooker is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum When {
    Before,
    After,
}

/// What is done with a disk, or with a file of it.
pub(crate) enum Op<'a> {
    Create,
    Read,
    Write(&'a [u8], u64),
    Preallocate,
    Sync,
    Rename(&'a str),
    Remove,
    SyncDir,
}

/// Looks on while a disk is used.
pub(crate) trait Onlooker: Clone + Send + Sync + 'static {
    /// Lets `run` do `op` with the file of this name.
    fn around<T>(&self, file: &str, op: &Op<'_>, run: impl FnOnce() -> T) -> T;

    /// Whether a write to the file fails for lack of space.
    fn is_full(&self, _file: &str) -> bool {
        false
    }
}

/// Called around every sync, directory sync and rename.
pub(crate) type Called = Arc<dyn Fn(When, OpKind) + Send + Sync>;

impl Onlooker for Called {
    fn around<T>(&self, _file: &str, op: &Op<'_>, run: impl FnOnce() -> T) -> T {
        let kind = match op {
            Op::Sync => OpKind::Sync,
            Op::SyncDir => OpKind::SyncDir,
            Op::Rename(_) => OpKind::Rename,
            _ => return run(),
        };
        self(When::Before, kind);
        let result = run();
        self(When::After, kind);
        result
    }
}

/// Holds up syncs of the files whose names end so, while the gate is shut.
#[derive(Clone)]
pub(crate) struct HoldingUp {
    pub(crate) suffix: &'static str,
    pub(crate) gate: Arc<Gate>,
}

impl Onlooker for HoldingUp {
    fn around<T>(&self, file: &str, op: &Op<'_>, run: impl FnOnce() -> T) -> T {
        if matches!(op, Op::Sync) && file.ends_with(self.suffix) {
            self.gate.pass();
        }
        run()
    }
}

/// A simulated disk with an onlooker.
#[derive(Clone)]
pub(crate) struct Watched<O = Called> {
    sim: SimStorage,
    onlooker: O,
    /// The names of open files, which change.
    files: Arc<Mutex<HashMap<String, Arc<Mutex<String>>>>>,
}

impl Watched {
    pub(crate) fn new(
        sim: &SimStorage,
        onlooker: impl Fn(When, OpKind) + Send + Sync + 'static,
    ) -> Watched {
        Watched::by(sim, Arc::new(onlooker))
    }

    /// A disk whose power is cut right before or after the operation of this kind that comes
    /// `skip` operations of the kind after now.
    pub(crate) fn cut_at(sim: &SimStorage, kind: OpKind, skip: u64, when: When) -> Watched {
        let left = Mutex::new(Some(skip));
        let cut = sim.clone();
        Watched::new(sim, move |w, k| {
            if (w, k) != (when, kind) {
                return;
            }
            let mut left = left.lock();
            match *left {
                Some(0) => {
                    cut.inject(cut.operations(), Fault::PowerCut);
                    *left = None;
                }
                Some(n) => *left = Some(n - 1),
                None => {}
            }
        })
    }

    /// A disk whose syncs of files wait while the gate is shut.
    pub(crate) fn gated(sim: &SimStorage, gate: &Arc<Gate>) -> Watched {
        let gate = Arc::clone(gate);
        Watched::new(sim, move |when, kind| {
            if (when, kind) == (When::Before, OpKind::Sync) {
                gate.pass();
            }
        })
    }

    /// A disk whose syncs of files wait while the gate is shut, on the thread of this name.
    pub(crate) fn held_up(sim: &SimStorage, thread: &'static str, gate: &Arc<Gate>) -> Watched {
        let gate = Arc::clone(gate);
        Watched::new(sim, move |when, kind| {
            let is_it = std::thread::current().name() == Some(thread);
            if is_it && (when, kind) == (When::Before, OpKind::Sync) {
                gate.pass();
            }
        })
    }
}

impl<O: Onlooker> Watched<O> {
    pub(crate) fn by(sim: &SimStorage, onlooker: O) -> Watched<O> {
        Watched { sim: sim.clone(), onlooker, files: Arc::default() }
    }

    fn open_file(&self, name: &str, file: Arc<dyn File>) -> Arc<dyn File> {
        let mut files = self.files.lock();
        let known =
            files.entry(name.to_owned()).or_insert_with(|| Arc::new(Mutex::new(name.into())));
        Arc::new(WatchedFile { file, name: Arc::clone(known), onlooker: self.onlooker.clone() })
    }
}

impl<O: Onlooker> Storage for Watched<O> {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = self.onlooker.around(name, &Op::Create, || self.sim.create(name))?;
        self.files.lock().remove(name);
        Ok(self.open_file(name, file))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.open_file(name, self.sim.open(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.onlooker.around(from, &Op::Rename(to), || self.sim.rename(from, to))?;
        let mut files = self.files.lock();
        if let Some(known) = files.remove(from) {
            to.clone_into(&mut known.lock());
            files.insert(to.to_owned(), known);
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.onlooker.around(name, &Op::Remove, || self.sim.remove(name))?;
        self.files.lock().remove(name);
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.sim.list()
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.onlooker.around("", &Op::SyncDir, || self.sim.sync_dir())
    }

    fn lock(&self) -> io::Result<Box<dyn Lock>> {
        self.sim.lock()
    }

    fn entropy(&self) -> u64 {
        self.sim.entropy()
    }

    fn location(&self) -> String {
        self.sim.location()
    }
}

struct WatchedFile<O> {
    file: Arc<dyn File>,
    name: Arc<Mutex<String>>,
    onlooker: O,
}

impl<O: Onlooker> WatchedFile<O> {
    fn around<T>(&self, op: &Op<'_>, run: impl FnOnce() -> T) -> T {
        let name = self.name.lock().clone();
        self.onlooker.around(&name, op, run)
    }
}

impl<O> fmt::Debug for WatchedFile<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

impl<O: Onlooker> File for WatchedFile<O> {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.around(&Op::Read, || self.file.read_at(buf, offset))
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        if self.onlooker.is_full(&self.name.lock()) {
            return Err(rustix::io::Errno::NOSPC.into());
        }
        self.around(&Op::Write(buf, offset), || self.file.write_at(buf, offset))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.around(&Op::Sync, || self.file.sync_data())
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.around(&Op::Preallocate, || self.file.preallocate(len))
    }
}

/// Holds up whoever passes while it is shut.
pub(crate) struct Gate {
    shut: Mutex<bool>,
    opened: Signal,
    is_reached: Mutex<bool>,
}

impl Default for Gate {
    fn default() -> Gate {
        Gate { shut: Mutex::new(false), opened: threads().signal(), is_reached: Mutex::new(false) }
    }
}

impl Gate {
    pub(crate) fn shut(&self) {
        *self.shut.lock() = true;
    }

    pub(crate) fn open(&self) {
        *self.shut.lock() = false;
        self.opened.notify_all();
    }

    pub(crate) fn is_shut(&self) -> bool {
        *self.shut.lock()
    }

    /// Whether it has blocked a thread.
    pub(crate) fn is_reached(&self) -> bool {
        *self.is_reached.lock()
    }

    pub(crate) fn pass(&self) {
        let mut shut = self.shut.lock();
        while *shut {
            *self.is_reached.lock() = true;
            self.opened.wait(&mut shut);
        }
    }
}
