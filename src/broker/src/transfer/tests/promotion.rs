//! Promoting a node that is behind, also with a power cut at every operation.

use super::*;
use crate::RestorePause;
use crate::promotion::{detach, promote};

fn promoted(sim: &SimStorage) -> Result<u64, RecoveryError> {
    let options = RaftLogOptions { log: log_options(), ..RaftLogOptions::default() };
    promote(&shared(sim), options, RECEIVER).map(|promoted| promoted.index)
}

#[test]
fn promotion_keeps_what_was_committed() {
    let sim = behind(1, LAST, 200);
    assert_eq!(promoted(&sim).unwrap(), BEHIND);
    let options = RaftLogOptions { log: log_options(), ..RaftLogOptions::default() };
    let (found, log) = recover_member(&shared(&sim), options, RECEIVER, u64::MAX, |_| {}).unwrap();
    assert_eq!(log.file().last_log_id().index, BEHIND, "the uncommitted entries are gone");
    let expected = fold(&history(LAST, u64::MAX, 200), BEHIND);
    let len = |ledger: &Ledger| ledger.queue(QUEUE).unwrap().runs.len();
    assert_eq!(len(&found.ledger), len(&expected));
    assert!(RestorePause::of(found.ledger.settings()).is_some());
    let alone = isthmus_cluster::raft::alone(RECEIVER);
    assert_eq!(found.ledger.members().unwrap().members[..], alone[..]);
    log.close().unwrap();
}

#[test]
fn interrupted_promotion_can_be_repeated() {
    assert_repeatable(promoted);
}

#[test]
fn detached_voter_keeps_all_entries() {
    let detached = |sim: &SimStorage| {
        let options = RaftLogOptions { log: log_options(), ..RaftLogOptions::default() };
        detach(&shared(sim), options, RECEIVER).map(|detached| detached.index)
    };
    assert_eq!(detached(&behind(1, LAST, 200)).unwrap(), LAST);
    assert_repeatable(detached);
}

fn assert_repeatable(promoted: impl Fn(&SimStorage) -> Result<u64, RecoveryError>) {
    let whole = behind(1, LAST, 200);
    promoted(&whole).unwrap();
    let expected = start(&whole).unwrap();
    for cut in 0.. {
        let sim = behind(1, LAST, 200);
        sim.inject(sim.operations() + cut, Fault::PowerCut);
        let is_done = promoted(&sim).is_ok() && !sim.is_cut();
        for disk in [sim.crash(cut), sim.crash(cut + 1), sim.fork()] {
            promoted(&disk).unwrap_or_else(|error| panic!("{cut}: {error}"));
            assert!(start(&disk).unwrap() == expected, "{cut}");
        }
        if is_done {
            assert!(cut > 10, "{cut} cuts");
            break;
        }
    }
}
