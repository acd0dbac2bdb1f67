//! Storage quotas: what counts, and when publishers are refused.

use isthmus_model::{MAX_BYTES, SettingKind, Value};

use super::rig::*;
use crate::vhost_bytes::MESSAGE_OVERHEAD_BYTES;
use crate::{Dispatcher, FORMAT_6, Ledger, Part, RunMap, StorageUsage};

/// What a message of [`body`] counts: it has a head of two bytes.
const EACH: u64 = 1000;

fn body() -> String {
    "x".repeat((EACH - MESSAGE_OVERHEAD_BYTES - 2) as usize)
}

fn counted(runs: &RunMap) -> u64 {
    let bytes = |part: &Part| match part {
        Part::Here(run) => {
            let mark = run.annotations.as_ref().and_then(|it| it.mark.as_ref());
            run.payload_bytes() + u64::from(run.len) * mark.map_or(0, |mark| mark.len() as u64)
        }
        Part::Paged(run) => run.stored_bytes(),
    };
    runs.iter().map(|part| bytes(part) + part.len() * MESSAGE_OVERHEAD_BYTES).sum()
}

impl Rig {
    /// Compares the running totals of an idle dispatcher with a count of all messages.
    pub(super) fn check_storage_usage(&self) {
        for StorageUsage { vhost, bytes, .. } in self.dispatcher.storage_usage(&self.ledger) {
            let queues = self.dispatcher.queues.iter().filter(|queue| queue.vhost == vhost);
            let in_queues = queues.map(|queue| {
                let stored = self.ledger.queue(queue.id).map_or(0, |stored| match stored.stream {
                    Some(_) => stored.quota_bytes(),
                    None => counted(&stored.runs),
                });
                stored + counted(queue.volatile())
            });
            let branches = self.ledger.branches().iter().filter(|(key, _)| key.vhost == vhost);
            let expected = in_queues.sum::<u64>()
                + self.dispatcher.routing.retained().size_of_vhost(&vhost).bytes
                + branches.map(|(_, branch)| branch.bytes()).sum::<u64>();
            assert_eq!(bytes, expected, "the usage of '{vhost}'");
        }
    }

    fn set_quota(&mut self, bytes: i64) {
        let limits = table(&[(MAX_BYTES, Value::Int(bytes))]);
        self.set("anna", SettingKind::VhostLimit, "", Some(limits));
        self.run();
    }

    fn usage(&self) -> (u64, u64, bool) {
        self.check_storage_usage();
        let usage = self.dispatcher.storage_usage(&self.ledger).remove(0);
        (usage.bytes, usage.trash_bytes, usage.is_blocked)
    }

    fn quota_changes(&mut self) -> Vec<bool> {
        self.dispatcher.take_quota_changes().into_iter().map(|(_, is_reached)| is_reached).collect()
    }
}

fn rig_with_quota(bytes: i64) -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("q"));
    rig.set_quota(bytes);
    rig
}

#[test]
fn a_quota_is_reached_until_a_twentieth_is_free() {
    let mut rig = rig_with_quota(40_000);
    rig.declare("anna", volatile_queue("memory"));
    rig.publish("anna", (0..38).map(|_| durable("q", body())));
    rig.publish("anna", [durable("q", body()).head("x-delay=60000").delayed()]);
    rig.run();
    assert!(rig.quota_changes().is_empty());
    rig.publish("anna", [transient("memory", body())]);
    rig.run();
    assert_eq!(rig.quota_changes(), [true]);
    assert_eq!(rig.drain("memory").len(), 1);
    assert!(rig.usage().2, "too little is free");
    rig.purge("anna", "q");
    rig.run();
    assert_eq!((rig.quota_changes(), rig.usage().0), (vec![false], EACH + 11));
}

#[test]
fn the_next_leader_knows_the_usage_and_the_trash_counts() {
    let mut rig = rig_with_quota(10_000);
    rig.publish("anna", (0..10).map(|_| durable("q", body())));
    rig.run();
    assert_eq!(rig.usage(), (10 * EACH, 0, true));
    rig.page_out(3000, 0, |_, _| false);
    let paged = rig.usage().0;
    assert!((10 * EACH..11 * EACH).contains(&paged), "{paged}");
    rig.crash();
    assert_eq!((rig.quota_changes(), rig.usage().0), (vec![true], paged));
    rig.open("anna");
    rig.use_trash("anna");
    rig.purge("anna", "q");
    rig.run();
    assert_eq!(rig.usage(), (paged, paged, true));
    rig.set_quota(-1);
    assert_eq!(rig.quota_changes(), [false]);
    rig.set_quota(0);
    rig.delete_vhost("anna", VHOST);
    rig.run();
    assert_eq!(rig.quota_changes(), [true, false]);
}

#[test]
fn accepted_messages_move_on_and_recurring_jobs_pause() {
    let mut rig = rig_with_quota(-1);
    rig.declare("anna", queue_with("short", |options| dead_letters_to(options, "q")));
    let recurring = durable("q", "tick").head("AMQ_SCHEDULED_PERIOD=50;AMQ_SCHEDULED_REPEAT=-1");
    rig.publish("anna", [recurring.delayed()]);
    rig.run();
    rig.drain("q");
    let due = durable("q", "due").head("x-delay=20").delayed();
    rig.publish("anna", [durable("short", "dead").ttl_ms(10), due]);
    rig.set_quota(0);
    rig.advance_ms(100);
    rig.run();
    let mut arrived = rig.drain("q");
    arrived.sort();
    assert_eq!(arrived, ["dead", "due"]);
    rig.set_quota(-1);
    rig.advance_ms(1000);
    rig.run();
    assert_eq!(rig.drain("q"), ["tick"]);
}

#[test]
fn a_quota_is_refused_while_a_member_would_ignore_it() {
    let (mut rig, mut ledger) = (Rig::new(), Ledger::new());
    let facts = ledger.term_facts(1, rig.options().salt(1), FORMAT_6);
    ledger.apply(&ledger.first_entry(facts, rig.clock.log));
    rig.dispatcher = Dispatcher::new(rig.options(), &ledger, rig.clock);
    rig.ledger = ledger;
    rig.dispatcher.declare_vhost(VHOST);
    rig.open("anna");
    rig.set_quota(0);
    assert!(rig.last_answer("anna").contains("precondition"));
    assert_eq!(rig.usage(), (0, 0, false));
}
