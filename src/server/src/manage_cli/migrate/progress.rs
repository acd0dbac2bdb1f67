//! Waits for moves to catch up, with a progress bar on a terminal.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::status;
use crate::manage_cli::objects::uptime;
use crate::manage_cli::table::printable;
use crate::manage_cli::{Broker, ManageError};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Without a terminal, a line is printed this often.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// How long either broker may be down before the command gives up. The moves do not.
const OUTAGE_MAX: Duration = Duration::from_secs(120);

const BAR_WIDTH: u64 = 24;

/// Longer lines would wrap, and could not be redrawn.
const LINE_CHARS_MAX: usize = 79;

/// The messages that a move has taken in its direction, and those that are left if that is known.
fn counts(one: &Value) -> (u64, Option<u64>) {
    let (leg, left) =
        if one["direction"] == "back" { ("back", "here") } else { ("forward", "left") };
    (one[leg]["taken"]["count"].as_u64().unwrap_or(0), one[left].as_u64())
}

fn bar(moves: &[Value], moved_before: u64) -> String {
    let moved = moves.iter().map(|one| counts(one).0).sum::<u64>().saturating_sub(moved_before);
    let rate: u64 = moves.iter().filter_map(|one| one["rate"].as_u64()).sum();
    let known = moves.iter().filter_map(|one| counts(one).1);
    let Some(left) = known.reduce(|a, b| a + b) else {
        return format!("{moved} moved, {rate} messages/s");
    };
    let total = moved + left;
    let filled = (moved * BAR_WIDTH).checked_div(total).unwrap_or(BAR_WIDTH);
    let (done, rest) = ("#".repeat(filled as usize), "-".repeat((BAR_WIDTH - filled) as usize));
    let time = left.checked_div(rate).map(|s| format!(", {} left", uptime(s))).unwrap_or_default();
    format!("[{done}{rest}] {moved} of {total}, {rate} messages/s{time}")
}

/// Writes to standard error: one line that is redrawn, or a log.
struct Display {
    is_terminal: bool,
    logged_at: Instant,
}

impl Display {
    fn show(&mut self, line: &str) {
        let line = printable(line);
        if self.is_terminal {
            let line: String = line.chars().take(LINE_CHARS_MAX).collect();
            write!(io::stderr(), "\r\x1b[K{line}").ok();
        } else if self.logged_at.elapsed() >= LOG_INTERVAL {
            self.logged_at = Instant::now();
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

/// Returns the status of the moves once none has a backlog.
pub(super) fn wait(broker: &Broker, path: &str, names: &[&str]) -> Result<Vec<Value>, ManageError> {
    let mut display =
        Display { is_terminal: io::stderr().is_terminal(), logged_at: Instant::now() };
    let (mut worked_at, mut moved_before) = (Instant::now(), None);
    // Under live load, many moves are never all caught up at the same moment.
    let mut waiting: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    loop {
        let problem = match status::of(broker, path, names) {
            Ok(moves) => {
                let is_busy = |one: &&Value| {
                    matches!(one["state"].as_str(), Some("moving" | "rolling back" | "failing"))
                };
                let busy: Vec<&Value> = moves.iter().filter(is_busy).collect();
                waiting.retain(|name| busy.iter().any(|one| one["name"] == **name));
                if waiting.is_empty() {
                    return Ok(moves);
                }
                let before = moved_before.get_or_insert(moves.iter().map(|it| counts(it).0).sum());
                // One failing move must not hide the progress of the others.
                let failing = busy.iter().find(|one| one["state"] == "failing");
                match failing.filter(|_| busy.iter().all(|one| one["state"] == "failing")) {
                    Some(one) => Err(format!("{}: {}", status::name(one), status::reason(one))),
                    None => Ok(bar(&moves, *before)),
                }
            }
            Err(error) => Err(error.to_string()),
        };
        match problem {
            Ok(line) => {
                worked_at = Instant::now();
                display.show(&line);
            }
            Err(problem) if worked_at.elapsed() < OUTAGE_MAX => display.show(&problem),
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
    use serde_json::json;

    use super::*;

    #[test]
    fn the_bar_shows_this_run_of_all_moves() {
        let moves = [
            json!({ "forward": { "taken": { "count": 350 } }, "left": 700, "rate": 10 }),
            json!({ "direction": "back", "back": { "taken": { "count": 0 } }, "here": 50 }),
        ];
        let expected = "[######------------------] 250 of 1000, 10 messages/s, 1 min 15 s left";
        assert_eq!(bar(&moves, 100), expected);
        assert_eq!(bar(&[json!({ "rate": 3 })], 0), "0 moved, 3 messages/s");
    }
}
