//! Simulates a cluster with many seeds, and checks that planted bugs are noticed.
#![allow(clippy::unwrap_used)] // a failed test may panic

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};

use isthmus_cluster::planted::refuse_proposals;
use isthmus_sim::{
    EncryptionTally, Faults, LastingFault, MeshTally, Plan, StreamTally, Tally, run, run_mesh,
};
use isthmus_storage::SimStorage;
use isthmus_storage::fs::SyncSite;
use isthmus_test_simulation::virtual_time;
use isthmus_test_support::alone::{has_passed, run_alone};
use isthmus_test_support::planted::must_be_noticed;
use isthmus_test_support::seeds::seeds;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::prelude::*;

/// A plan for three nodes with four faults.
const fn plan(faults: Faults) -> Plan {
    Plan { nodes: 3, events: 4, faults, is_encrypted: false }
}

/// The same with encryption at rest.
const fn encrypted(faults: Faults) -> Plan {
    Plan { is_encrypted: true, ..plan(faults) }
}

/// A plan with two lasting faults of these kinds.
const fn lasting(kinds: &'static [LastingFault]) -> Plan {
    Plan { events: 2, ..plan(Faults::Lasting(kinds)) }
}

fn untouched(_: &SimStorage) {}

/// How many further seeds may run to complete a test's coverage.
const EXTRA_SEEDS_MAX: u64 = 40;

/// openraft refuses one in so many proposals and accepts later ones.
const REFUSED_ONE_IN: u64 = 40;

/// What the ledger of a node says as it panics, which ends the process, where it notices a planted
/// bug before the oracle.
const LEDGER_PANICS: &[&str] = &[
    "the log contradicts itself",
    "log time went back",
    "began after term",
    "have no gaps",
    "which has not begun",
];

/// Runs a test in a process of its own, because a planted bug affects the whole process. The test
/// also passes if that process ends with one of `panics`.
fn in_own_process(name: &str, panics: &[&str], test: impl FnOnce()) {
    let Some(ended) = run_alone(name) else { return test() };
    let said = String::from_utf8_lossy(&ended.stderr);
    let is_noticed = has_passed(&ended) || panics.iter().any(|words| said.contains(words));
    assert!(is_noticed, "{}: {said}", ended.status);
}

/// The name of the first of these counts that is zero.
macro_rules! first_zero {
    ($($count:expr),+) => {
        None$(.or(($count == 0).then_some(stringify!($count))))+
    };
}

fn cover_plan(short: u64, plan: Plan, gap: impl Fn(&Tally) -> Option<&'static str>) {
    cover(short, Tally::and, |seed| Ok(run(seed, plan, &untouched)?.tally), gap);
}

/// Runs seeds and names those that fail. Any change of the code changes what a seed does, so further
/// seeds follow while `gap` names something that none has covered.
fn cover<T: Default + Debug>(
    short: u64,
    add: fn(T, T) -> T,
    run: impl Fn(u64) -> Result<T, String>,
    gap: impl Fn(&T) -> Option<&'static str>,
) {
    // Shows the logs of the nodes if RUST_LOG is set.
    if let Ok(targets) = std::env::var("RUST_LOG") {
        let timer: fn(&mut Writer<'_>) -> std::fmt::Result =
            |out| write!(out, "{:.3?}", virtual_time());
        let logs = tracing_subscriber::fmt::layer().with_timer(timer);
        let targets: Targets = targets.parse().unwrap();
        tracing_subscriber::registry().with(logs).with(targets).try_init().unwrap_or_default();
    }
    let mut sum = T::default();
    let mut broken = Vec::new();
    let chosen = seeds(short);
    // A single repeated seed cannot cover everything.
    let gap = |sum: &T| gap(sum).filter(|_| chosen.end - chosen.start > 1);
    for seed in chosen.start..chosen.end + EXTRA_SEEDS_MAX {
        if seed >= chosen.end && gap(&sum).is_none() {
            break;
        }
        let what = match catch_unwind(AssertUnwindSafe(|| run(seed))) {
            Ok(Ok(tally)) => {
                sum = add(sum, tally);
                continue;
            }
            Ok(Err(what)) => what,
            Err(_) => "a panic".to_owned(),
        };
        eprintln!("seed {seed}: {what}; repeat with ISTHMUS_SEED={seed} RUST_LOG=info");
        broken.push(seed);
        assert!(broken.len() < 5, "seeds {broken:?}");
    }
    eprintln!("{sum:?}");
    assert!(broken.is_empty(), "seeds {broken:?}");
    assert_eq!(gap(&sum), None, "no seed covered this");
}

/// Runs seeds, and checks that together they did enough.
fn run_seeds(short: u64, plan: Plan) {
    cover_plan(short, plan, |sum| {
        let StreamTally { retried, filtered, resumed, trimmed, resharded, .. } = sum.streams;
        let StreamTally { written, merged, moved, sent, .. } = sum.streams;
        first_zero!(sum.checkpoints, sum.page_files, sum.confirmed, sum.settled, sum.redeliveries)
            .or(first_zero!(sum.confirmed_by_protocol, sum.exactly_once, sum.taken, sum.prepared))
            .or(first_zero!(sum.bridged, sum.notified, sum.streams.confirmed, retried, filtered))
            .or(first_zero!(resumed, trimmed, resharded, written, merged, moved))
            .or(match plan.faults {
                // With other faults, few nodes fall behind far enough to be sent a segment.
                Faults::LostTails => first_zero!(sent, sum.tails_lost),
                Faults::All => first_zero!(sum.joined, sum.forwarded),
                _ => None,
            })
    });
}

#[test]
fn single_node_cluster() {
    run_seeds(20, Plan { nodes: 1, ..plan(Faults::Crashes) });
}

#[test]
fn survives_crashes() {
    run_seeds(15, plan(Faults::Crashes));
}

#[test]
fn survives_all_faults() {
    run_seeds(15, plan(Faults::All));
}

#[test]
fn survives_a_crash_at_each_step_of_a_handover() {
    cover_plan(4, Plan { events: 1, ..plan(Faults::Handovers) }, |sum| first_zero!(sum.confirmed));
}

#[test]
fn survives_lost_log_tails() {
    run_seeds(6, plan(Faults::LostTails));
}

#[test]
fn serves_with_each_lasting_fault() {
    let run = |seed| {
        let kind = &LastingFault::ALL[seed as usize % LastingFault::ALL.len()];
        // Another seed, because its remainders choose the clients.
        let plan = Plan { events: 1, ..lasting(std::slice::from_ref(kind)) };
        Ok(run(seed + seed / 10, plan, &untouched)?.tally)
    };
    cover(LastingFault::ALL.len() as u64, Tally::and, run, |sum| {
        first_zero!(sum.confirmed, sum.page_files)
    });
}

#[test]
fn a_lagging_voter_does_not_keep_a_failed_leader() {
    for kind in &[LastingFault::SmallPacketsAndLag, LastingFault::HangingDiskAndLag] {
        let plan = Plan { events: 1, ..lasting(std::slice::from_ref(kind)) };
        cover_plan(2, plan, |sum| first_zero!(sum.confirmed));
    }
}

#[test]
fn elects_on_slow_disks() {
    let plan = Plan { events: 1, ..lasting(&[LastingFault::SlowElection]) };
    cover_plan(3, plan, |sum| first_zero!(sum.confirmed));
}

#[test]
fn serves_with_mixed_lasting_faults() {
    let plan = Plan { events: 3, ..lasting(LastingFault::ALL) };
    cover_plan(2, plan, |sum| first_zero!(sum.confirmed, sum.page_files));
}

#[test]
fn a_seed_with_lasting_faults_replays() {
    must_replay(1, lasting(LastingFault::ALL));
}

#[test]
fn survives_refused_proposals() {
    in_own_process("survives_refused_proposals", &[], || {
        refuse_proposals(REFUSED_ONE_IN);
        run_seeds(8, plan(Faults::All));
    });
}

#[test]
fn encryption_survives_all_faults() {
    cover_plan(16, encrypted(Faults::All), |sum| {
        let EncryptionTally { texts, enabled, disabled, data_keys, master_keys, .. } =
            sum.encryption;
        let EncryptionTally { unavailable, interrupted, encrypted_disks, plain_disks, .. } =
            sum.encryption;
        first_zero!(texts, enabled, disabled, data_keys, master_keys)
            .or(first_zero!(unavailable, interrupted, encrypted_disks, plain_disks))
            .or(first_zero!(sum.snapshots, sum.page_files, sum.streams.written))
    });
}

#[test]
fn encryption_survives_lost_log_tails() {
    let plan = encrypted(Faults::LostTails);
    cover_plan(3, plan, |sum| first_zero!(sum.tails_lost, sum.encryption.texts));
}

#[test]
fn a_seed_replays() {
    must_replay(4, plan(Faults::All));
}

#[test]
fn an_encrypted_seed_replays() {
    must_replay(2, encrypted(Faults::All));
}

fn must_replay(short: u64, plan: Plan) {
    let mut digests = BTreeSet::new();
    for seed in seeds(short) {
        let first = run(seed, plan, &untouched).unwrap();
        let second = run(seed, plan, &untouched).unwrap();
        assert_eq!(first, second, "seed {seed} does not replay");
        assert!(digests.insert(first.digests), "two seeds gave the same run");
    }
}

#[test]
fn mesh_survives_all_faults() {
    let run = |seed| Ok(run_mesh(seed, 4)?.tally);
    cover(5, MeshTally::and, run, |sum| first_zero!(sum.copied, sum.moved, sum.marked));
}

#[test]
fn mesh_without_faults_has_no_duplicates() {
    let run = |seed| {
        let tally = run_mesh(seed, 0)?.tally;
        assert_eq!(tally.duplicates, 0);
        Ok(tally)
    };
    cover(2, MeshTally::and, run, |sum| first_zero!(sum.copied, sum.moved));
}

#[test]
fn a_mesh_seed_replays() {
    for seed in seeds(1) {
        assert_eq!(run_mesh(seed, 4).unwrap(), run_mesh(seed, 4).unwrap(), "seed {seed}");
    }
}

/// Checks that a planted bug is noticed; `known` is the seed that noticed it last.
fn must_notice(what: &str, known: u64, plan: Plan, prepare: &dyn Fn(&SimStorage)) {
    must_be_noticed(what, known, |seed| run(seed, plan, prepare));
}

#[test]
fn unsynced_log_is_noticed() {
    let is_log =
        |site: &SyncSite<'_>| matches!(site, SyncSite::File(name) if name.starts_with("log-"));
    must_notice("a log without syncs", 0, plan(Faults::Crashes), &|disk| disk.ignore_syncs(is_log));
}

#[test]
fn early_confirms_are_noticed() {
    in_own_process("early_confirms_are_noticed", &[], || {
        isthmus_core::planted::say_too_early(true);
        must_notice("answers before a majority has the entry", 0, plan(Faults::All), &untouched);
    });
}

#[test]
fn unsynced_votes_are_noticed() {
    let is_vote = |site: &SyncSite<'_>| match site {
        SyncSite::File(name) => name.starts_with("state"),
        SyncSite::Directory(names) => names.iter().any(|name| name.starts_with("state")),
    };
    must_notice("votes without syncs", 0, plan(Faults::Crashes), &|disk| {
        disk.ignore_syncs(is_vote)
    });
}

#[test]
fn entries_out_of_order_are_noticed() {
    in_own_process("entries_out_of_order_are_noticed", LEDGER_PANICS, || {
        refuse_proposals(REFUSED_ONE_IN);
        isthmus_core::planted::ignore_positions(true);
        must_notice("entries that do not follow", 90, plan(Faults::All), &untouched);
    });
}

#[test]
fn formats_that_begin_too_early_are_noticed() {
    in_own_process("formats_that_begin_too_early_are_noticed", &[], || {
        isthmus_core::planted::forget_the_absent(true);
        must_notice("a format that a member does not read", 0, plan(Faults::Crashes), &untouched);
    });
}

#[test]
fn abandoned_fan_outs_are_noticed() {
    in_own_process("abandoned_fan_outs_are_noticed", &[], || {
        isthmus_core::planted::abandon_fan_outs(true);
        must_notice("fan-outs that no leader finishes", 8, plan(Faults::Crashes), &untouched);
    });
}

#[test]
fn forgotten_leases_are_noticed() {
    in_own_process("forgotten_leases_are_noticed", &[], || {
        isthmus_core::planted::forget_leases(true);
        must_notice("taken messages that the log does not know", 20, plan(Faults::All), &untouched);
    });
}

#[test]
fn groups_that_are_open_twice_are_noticed() {
    in_own_process("groups_that_are_open_twice_are_noticed", &[], || {
        isthmus_core::planted::open_groups_twice(true);
        must_notice("messages that pass their group", 10, plan(Faults::None), &untouched);
    });
}

#[test]
fn counts_that_go_back_are_noticed() {
    in_own_process("counts_that_go_back_are_noticed", &[], || {
        isthmus_core::planted::forget_failures(true);
        must_notice("failed deliveries that are not counted", 10, plan(Faults::None), &untouched);
    });
}

#[test]
fn endless_leases_are_noticed() {
    in_own_process("endless_leases_are_noticed", &[], || {
        isthmus_cluster::planted::ignore_leases(true);
        must_notice("leases that never end", 0, plan(Faults::All), &untouched);
    });
}

#[test]
fn forgotten_acknowledgements_are_noticed() {
    in_own_process("forgotten_acknowledgements_are_noticed", &[], || {
        isthmus_cluster::planted::forget_prior_acks(true);
        let what = "nodes that vote with less than they had acknowledged";
        must_notice(what, 0, plan(Faults::LostTails), &untouched);
    });
}

#[test]
fn trusted_clocks_are_noticed() {
    in_own_process("trusted_clocks_are_noticed", &[], || {
        isthmus_broker::planted::trust_own_clock(true);
        must_notice(
            "a leader that trusts its own clock",
            0,
            lasting(&[LastingFault::ClockStep]),
            &untouched,
        );
    });
}

#[test]
fn unfit_leaders_are_noticed() {
    in_own_process("unfit_leaders_are_noticed", &[], || {
        isthmus_broker::planted::keep_unfit_leaders(true);
        must_notice(
            "a leader that never steps down",
            1,
            lasting(&[LastingFault::HangingDisk]),
            &untouched,
        );
    });
}

#[test]
fn missing_repairs_are_noticed() {
    in_own_process("missing_repairs_are_noticed", &[], || {
        isthmus_broker::planted::skip_repair(true);
        must_notice("damage that is not repaired", 0, lasting(&[LastingFault::BitRot]), &untouched);
    });
}

#[test]
fn unguarded_membership_changes_are_noticed() {
    in_own_process("unguarded_membership_changes_are_noticed", &[], || {
        isthmus_cluster::planted::skip_membership_guards(true);
        must_notice("unsafe membership changes", 1, lasting(&[LastingFault::Operator]), &untouched);
    });
}
