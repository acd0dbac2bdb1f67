//! Power cuts while encryption is enabled and disabled, and while keys are rotated.

use std::collections::BTreeMap;

use super::{Pages, files, master, read_pages, unlock_with, used, write_pages};
use crate::common::oracle::Oracle;
use isthmus_storage::{
    Log, Result, SimStorage,
    encryption::{Mode, Randomness, active_key, is_encrypted, stored_keys},
    fs::{Fault, Pace, SyncSite},
    pages::{self, PageFile},
};
use isthmus_test_support::{
    planted::must_be_noticed,
    seeds::{Announce, seeds},
};

/// One disk over several restarts.
struct Run {
    oracle: Oracle,
    /// It panics if one key and nonce cover two texts.
    randomness: Randomness,
    /// The finished page files.
    pages: BTreeMap<u64, Pages>,
    next_file: u64,
    /// The master keys, newest first.
    masters: Vec<u8>,
}

impl Run {
    /// Starts a process. `Ok(None)` if the power fails meanwhile.
    fn start(&mut self, sim: &SimStorage, mode: Option<Mode>) -> Result<Option<Log>, String> {
        let master = master(&self.masters, &self.randomness);
        let unlocked = mode.map(|mode| unlock_with(sim, master, mode, &self.randomness));
        self.oracle.unlocked = match unlocked.transpose() {
            Ok(unlocked) => unlocked,
            Err(_) if sim.is_cut() => return Ok(None),
            Err(error) => return Err(format!("the keys do not open: {error}")),
        };
        // A start has wrapped all keys with the newest one.
        self.masters.truncate(1);
        let Some(log) = self.oracle.recover(sim)? else { return Ok(None) };
        let storage = self.oracle.storage(sim);
        let check = || {
            let unfinished = pages::list(&storage)?.into_iter();
            pages::remove(&storage, unfinished.filter(|file| !self.pages.contains_key(file)))?;
            let read = |(number, pages): (&u64, _)| {
                read_pages(&*PageFile::open(&storage, *number)?, pages)
            };
            self.pages.iter().try_for_each(read)
        };
        match check() {
            Ok(()) => Ok(Some(log)),
            Err(_) if sim.is_cut() => Ok(None),
            Err(error) => Err(format!("a page file does not open: {error}")),
        }
    }

    fn step(&mut self, sim: &SimStorage, log: &mut Log) -> Result<()> {
        let storage = self.oracle.storage(sim);
        let keyring = storage.keyring().filter(|_| active_key(&storage).is_some());
        match (self.oracle.below(40), keyring) {
            (0..=1, _) => {
                self.next_file += 1;
                let pages = write_pages(&storage, self.next_file, &[300, 24, 700])?;
                pages.iter().for_each(|(_, content)| self.oracle.sample(content));
                self.pages.insert(self.next_file, pages);
                Ok(())
            }
            (2..=3, Some(keyring)) if keyring.stored().keys.len() < 8 => {
                keyring.rotate_data_key(8).map(drop)
            }
            (4, Some(keyring)) => keyring.rotate_master_key().map(drop),
            (5..=6, _) => log.follow_key(),
            // Mostly too early, when it must do nothing.
            (7..=8, _) => storage.keyring().map_or(Ok(()), |keyring| keyring.retire().map(drop)),
            (9..=10, _) => self.convert(sim, log),
            _ => self.oracle.step(sim, log),
        }
    }

    /// Replaces all outdated files, as the broker does.
    fn convert(&mut self, sim: &SimStorage, log: &mut Log) -> Result<()> {
        let storage = self.oracle.storage(sim);
        let Some(keyring) = storage.keyring() else { return Ok(()) };
        log.follow_key()?;
        self.oracle.purge_all(sim, log)?;
        let usage = isthmus_storage::encryption::usage(&storage, &|_| None)?;
        for number in usage.outdated_page_files(active_key(&storage)) {
            let pace = Pace { sync_bytes: 500, rest_percent: 0 };
            PageFile::open(&storage, number)?.rewrite(&storage, pace, &|| false)?.install()?;
        }
        assert!(keyring.retire()?, "files are left: {:?}", used(sim));
        Ok(())
    }

    /// The files with plain content.
    fn readable(&self, sim: &SimStorage) -> Vec<String> {
        let is_sample =
            |bytes: &[u8]| bytes.first_chunk().is_some_and(|b| self.oracle.samples.contains(b));
        let files = files(sim).into_iter();
        files.filter(|(_, bytes)| bytes.windows(8).any(is_sample)).map(|(name, _)| name).collect()
    }
}

/// Returns whether there was plain content at some time.
fn run_power_cuts(seed: u64, prepare: &dyn Fn(&SimStorage)) -> Result<bool, String> {
    let (oracle, randomness) = (Oracle::new(seed), Randomness::simulated(seed));
    let mut run =
        Run { oracle, randomness, pages: BTreeMap::new(), next_file: 0, masters: vec![1] };
    let mut sim = SimStorage::new(seed);
    let mut was_readable = false;
    for life in 0..6 {
        prepare(&sim);
        let mode = match run.oracle.below(6) {
            0..=2 if !is_encrypted(&sim).unwrap() => None,
            0 => Some(Mode::Decrypt),
            _ => Some(Mode::Encrypt),
        };
        if run.oracle.below(3) == 0 {
            run.masters.insert(0, life + 2);
        }
        // Often during the start.
        let operations = if run.oracle.below(4) == 0 { 20 } else { 300 };
        sim.inject(sim.operations() + run.oracle.below(operations), Fault::PowerCut);
        if let Some(mut log) = run.start(&sim, mode)? {
            let error = std::iter::repeat_with(|| run.step(&sim, &mut log)).find_map(Result::err);
            if !sim.is_cut() {
                return Err(format!("an operation failed without a power cut: {error:?}"));
            }
        }
        sim = sim.crash(run.oracle.below(u64::MAX));
        let readable = run.readable(&sim);
        was_readable |= !readable.is_empty();
        let keys = stored_keys(&sim).map_err(|error| error.to_string())?;
        if keys.is_some_and(|keys| !keys.accepts_plain) && !readable.is_empty() {
            return Err(format!("all is said to be encrypted, but {readable:?} can be read"));
        }
    }
    prepare(&sim);
    let mut log = run.start(&sim, Some(Mode::Encrypt))?.ok_or("an unexpected power cut")?;
    run.convert(&sim, &mut log).map_err(|error| error.to_string())?;
    assert_eq!(run.readable(&sim), [""; 0]);
    assert_eq!((used(&sim).plain.files, used(&sim).keys.len()), (0, 1));
    assert!(run.randomness.encrypted_texts() > 0);
    Ok(was_readable)
}

#[test]
fn nothing_is_lost_and_nothing_stays_readable() {
    let mut was_readable = false;
    for seed in seeds(300) {
        let _announce = Announce(seed);
        was_readable |= run_power_cuts(seed, &|_| {}).unwrap();
    }
    assert!(was_readable, "the search for plain content never finds any");
}

#[test]
fn missing_syncs_are_noticed() {
    type Lie = fn(&SyncSite<'_>) -> bool;
    let lies: [(&str, Lie); 2] = [
        ("the keys", |site| matches!(site, SyncSite::File(name) if name.starts_with("KEYS"))),
        (
            "rewritten pages",
            |site| matches!(site, SyncSite::File(name) if name.ends_with(".pag.tmp")),
        ),
    ];
    for (what, lie) in lies {
        let prepare = |sim: &SimStorage| sim.ignore_syncs(lie);
        must_be_noticed(&format!("no syncs of {what}"), 0, |seed| {
            run_power_cuts(seed, &prepare).map(drop)
        });
    }
}
