//! Deduplication: messages whose key was seen before are dropped.

use std::collections::HashMap;

use isthmus_model::{Batch, Record, Time};

use super::Routing;
use super::route::headers_of;
use crate::Ledger;
use crate::dedup::{DedupKey, DedupOptions, DedupScope, DedupWindow};
use crate::dispatcher::turn::Turn;

/// Keys that are forgotten for one that is remembered, so that no message has to pay for a window
/// full of keys whose time was over long ago.
const FORGET_MAX: usize = 16;

/// The windows of exchanges and queues, durable or not.
#[derive(Debug)]
pub(super) struct DedupWindows(HashMap<DedupScope, DedupWindow>);

/// A message's key in the window of an exchange or queue.
pub(crate) struct DedupEntry {
    window: DedupScope,
    /// How many keys the window holds.
    size: u32,
    key: DedupKey,
    /// Until when the key is remembered.
    until: Time,
    /// Whether the message, and so its key, is written to the log.
    is_logged: bool,
}

impl DedupWindows {
    /// What a term begins with.
    pub(crate) fn recover(ledger: &Ledger) -> DedupWindows {
        let windows = ledger.windows().iter();
        DedupWindows(windows.map(|(of, window)| (of.clone(), (**window).clone())).collect())
    }

    fn has(&self, of: &DedupScope, key: &DedupKey, now: Time) -> bool {
        self.0.get(of).is_some_and(|window| window.has(key, now))
    }

    /// Forgets the window of something that is deleted.
    pub(crate) fn forget(&mut self, of: &DedupScope) {
        self.0.remove(of);
    }

    /// Forgets the windows of exchanges of a virtual host that is deleted.
    pub(super) fn forget_exchanges_of(&mut self, vhost: &str) {
        self.0.retain(|of, _| !of.is_exchange_in(vhost));
    }
}

impl Routing {
    /// Whether a key is remembered, committed or not.
    pub(super) fn has_seen(&self, turn: &Turn, entry: &DedupEntry) -> bool {
        self.windows.has(&entry.window, &entry.key, turn.clock.log)
    }

    /// Remembers the key of an enqueued message. It is in the log only if the message is: a key that
    /// outlives its message would keep the publisher from sending it again.
    pub(crate) fn remember(&mut self, turn: &mut Turn, entry: &DedupEntry) {
        let DedupEntry { window: ref of, size, key, until, is_logged } = *entry;
        let window = self.windows.0.entry(of.clone()).or_default();
        let forgotten = remember_in(window, size, (key, until), is_logged, turn.clock.log);
        if !forgotten.is_empty() {
            turn.log_forgotten(of, forgotten);
        }
        if is_logged {
            turn.log_remembered(of, key, until);
        }
    }
}

/// A message's key in a window; `None` for a message that is not compared with others.
pub(super) fn dedup_entry(
    turn: &Turn,
    window: DedupScope,
    options: &DedupOptions,
    is_logged: bool,
    batch: &Batch,
    record: &Record,
) -> Option<DedupEntry> {
    let headers = headers_of(turn.options.encodings, batch, record);
    let (key, until) = options.key_of(&headers, turn.clock.log)?;
    Some(DedupEntry { window, size: options.size, key, until, is_logged })
}

/// Remembers a key in a window of `size` keys; returns those that the log has to forget.
fn remember_in(
    window: &mut DedupWindow,
    size: u32,
    (key, until): (DedupKey, Time),
    is_logged: bool,
    now: Time,
) -> Vec<DedupKey> {
    let mut forgotten = Vec::new();
    if window.forget(&key) && !is_logged {
        forgotten.push(key);
    }
    for _ in 0..FORGET_MAX {
        let Some(old) = window.surplus(size, now) else { break };
        if window.forget(&old) {
            forgotten.push(old);
        }
    }
    window.remember(key, until, is_logged);
    forgotten
}
