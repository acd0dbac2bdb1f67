//! The expired certificates that have locked clients out recently, for the node's report.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Longer than the reconnect backoff of most devices.
const REMEMBERED: Duration = Duration::from_secs(900);

const SUBJECTS_MAX: usize = 5;

/// Subjects, the latest first.
#[derive(Debug, Default)]
pub(super) struct Lockouts(Mutex<VecDeque<(String, Instant)>>);

impl Lockouts {
    pub(super) fn add(&self, subject: String) {
        let mut recent = self.0.lock();
        recent.retain(|(known, _)| *known != subject);
        recent.push_front((subject, Instant::now()));
        recent.truncate(SUBJECTS_MAX);
    }

    pub(super) fn subjects(&self) -> Vec<String> {
        let all = self.0.lock();
        let recent = all.iter().filter(|(_, at)| at.elapsed() < REMEMBERED);
        recent.map(|(subject, _)| subject.clone()).collect()
    }
}
