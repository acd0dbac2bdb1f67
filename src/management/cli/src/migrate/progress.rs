//! Waits for moves to catch up, with a progress bar on a terminal.

use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use isthmus_api::migrations::{MoveDirection, MoveState, MoveStatus};

use super::status;
use crate::api_client::Reply;
use crate::objects::uptime;
use crate::table::printable;
use crate::{Broker, ManageError};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Without a terminal, when the first line is printed, and how often after that.
const FIRST_LOG: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// How long either broker may be down before the command gives up. The moves do not.
const OUTAGE_MAX: Duration = Duration::from_secs(120);

/// The same for a failure that an operator must fix, such as a missing permission.
const REFUSAL_MAX: Duration = Duration::from_secs(5);

const BAR_WIDTH: u64 = 24;

/// Longer lines would wrap, and could not be redrawn.
const LINE_CHARS_MAX: usize = 79;

/// The messages that a move has taken in its direction, and those that are left if that is known.
fn counts(one: &MoveStatus) -> (u64, Option<u64>) {
    let is_leaving = (one.direction == MoveDirection::Back) != one.to.is_some();
    let left = if is_leaving { one.here } else { one.left };
    (one.totals().taken.as_ref().map_or(0, |taken| taken.count), left)
}

/// The progress of all moves since the command began.
#[derive(Default)]
struct Bar {
    moved_before: Option<u64>,
    /// The smallest total so far, because what is left is known only with a delay.
    total: Option<u64>,
}

impl Bar {
    fn line(&mut self, moves: &[&MoveStatus]) -> String {
        let moved: u64 = moves.iter().map(|one| counts(one).0).sum();
        let moved = moved.saturating_sub(*self.moved_before.get_or_insert(moved));
        let rate: u64 = moves.iter().map(|one| one.rate).sum();
        let left: u64 = moves.iter().filter_map(|one| counts(one).1).sum();
        let seen = (left > 0).then_some(moved + left);
        self.total = self.total.filter(|total| *total >= moved).into_iter().chain(seen).min();
        let Some(total) = self.total else { return format!("{moved} moved, {rate} messages/s") };
        let filled = moved * BAR_WIDTH / total;
        let (done, rest) = ("#".repeat(filled as usize), "-".repeat((BAR_WIDTH - filled) as usize));
        let time = (total - moved).checked_div(rate).map(|s| format!(", {} left", uptime(s)));
        format!("[{done}{rest}] {moved} of {total}, {rate} messages/s{}", time.unwrap_or_default())
    }
}

/// Writes to standard error: one line that is redrawn, or a log.
pub(super) struct Display {
    is_terminal: bool,
    log_at: Instant,
}

impl Display {
    pub(super) fn new() -> Display {
        Display { is_terminal: io::stderr().is_terminal(), log_at: Instant::now() + FIRST_LOG }
    }

    pub(super) fn show(&mut self, line: &str) {
        let line = printable(line);
        if self.is_terminal {
            let line: String = line.chars().take(LINE_CHARS_MAX).collect();
            write!(io::stderr(), "\r\x1b[K{line}").ok();
        } else if Instant::now() >= self.log_at {
            self.log_at = Instant::now() + LOG_INTERVAL;
            writeln!(io::stderr(), "{line}").ok();
        }
    }
}

impl Drop for Display {
    fn drop(&mut self) {
        if self.is_terminal {
            self.show("");
        }
    }
}

/// Shows `what` with the elapsed time while `request` runs.
pub(super) fn during<T>(what: &str, request: impl FnOnce() -> T) -> T {
    std::thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            let (mut display, start) = (Display::new(), Instant::now());
            while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                display.show(&format!("{what}: {}", uptime(start.elapsed().as_secs())));
            }
        });
        request()
    })
}

/// Returns the status of the moves once none has a backlog.
pub(super) fn wait(
    broker: &Broker,
    path: &str,
    names: &[&str],
) -> Result<Vec<Reply<MoveStatus>>, ManageError> {
    let (mut display, mut bar, mut worked_at) = (Display::new(), Bar::default(), Instant::now());
    // Under live load, many moves are never all caught up at the same moment.
    let mut waiting: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    loop {
        let mut timeout = OUTAGE_MAX;
        let problem = match status::of(broker, path, names) {
            Ok(rows) => {
                let moves: Vec<&MoveStatus> = rows.iter().map(|row| &row.body).collect();
                let is_busy = |one: &&MoveStatus| {
                    matches!(
                        one.state,
                        MoveState::Moving | MoveState::RollingBack | MoveState::Failing
                    )
                };
                let busy: Vec<&MoveStatus> = moves.iter().copied().filter(is_busy).collect();
                waiting.retain(|name| busy.iter().any(|one| one.name == *name));
                if waiting.is_empty() {
                    return Ok(rows);
                }
                if busy.iter().all(|one| one.refused) {
                    timeout = REFUSAL_MAX;
                }
                // One failing move must not hide the progress of the others.
                let failing = busy.iter().find(|one| one.state == MoveState::Failing);
                match failing.filter(|_| busy.iter().all(|one| one.state == MoveState::Failing)) {
                    Some(one) => {
                        Err(format!("{}: {}", one.name, one.reason.as_deref().unwrap_or_default()))
                    }
                    None => Ok(bar.line(&moves)),
                }
            }
            Err(error) => Err(error.to_string()),
        };
        match problem {
            Ok(line) => {
                worked_at = Instant::now();
                display.show(&line);
            }
            Err(problem) if worked_at.elapsed() < timeout => display.show(&problem),
            Err(problem) => {
                return Err(ManageError::Usage(format!(
                    "{}; the broker keeps retrying, see `isthmus migrate status`",
                    printable(&problem)
                )));
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use isthmus_api::migrations::{MoveChecksum, MoveTotals};

    use super::*;

    #[test]
    fn the_bar_shows_this_run_of_all_moves() {
        let totals = |count| MoveTotals {
            taken: Some(MoveChecksum { count, checksum: String::new() }),
            ..MoveTotals::default()
        };
        let at_rate = |rate| MoveStatus { rate, ..MoveStatus::default() };
        let direction = MoveDirection::Back;
        let moves = |taken: u64, left: u64| {
            [
                MoveStatus { forward: totals(taken), left: Some(left), ..at_rate(10) },
                MoveStatus { direction, back: Some(totals(7)), here: Some(50), ..at_rate(0) },
            ]
        };
        let mut bar = Bar::default();
        bar.line(&moves(100, 950).each_ref());
        let expected = "[######------------------] 250 of 1000, 10 messages/s, 1 min 15 s left";
        assert_eq!(bar.line(&moves(350, 950).each_ref()), expected);
        assert_eq!(Bar::default().line(&[&at_rate(3)]), "0 moved, 3 messages/s");
    }
}
