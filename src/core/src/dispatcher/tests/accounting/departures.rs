//! Ends connections in every way, and checks their wills, deliveries and auto-delete queues.

use isthmus_model::presence::Disconnect;
use isthmus_model::{CloseReason, OpenSession, Outcome, QueueDef, Will};

use super::super::clients::persistent;
use super::super::rig::*;
use super::books::Sent;
use super::{CLIENTS, QUEUES, World};
use crate::dispatcher::cleanup::Departure;

const GRACE_MS: u64 = 5000;
const KEEP_ALIVE_S: u16 = 1;

/// Each reason, and the row that it must have.
const REASONS: [(Disconnect, Departure); 10] = [
    (Disconnect::Normal, Departure::Goodbye),
    (Disconnect::Lost, Departure::Lost),
    (Disconnect::Timeout, Departure::Lost),
    (Disconnect::Broker(CloseReason::Forced), Departure::Lost),
    (Disconnect::Broker(CloseReason::TakenOver), Departure::TakenOver),
    (Disconnect::Broker(CloseReason::Shutdown), Departure::NodeStopped),
    (Disconnect::Broker(CloseReason::NotLeader), Departure::NodeStopped),
    (Disconnect::Interrupted, Departure::Outage),
    (Disconnect::NodeSilent, Departure::NodeSilent),
    (Disconnect::Error, Departure::Lost),
];

/// The rows that the seeds must reach.
pub(super) fn rows() -> impl Iterator<Item = String> {
    REASONS.iter().map(|(_, departure)| format!("{departure:?}"))
}

/// Whether the client has ended the connection, and when its will is published.
fn expected(departure: Departure) -> (bool, Option<u64>) {
    match departure {
        Departure::Goodbye => (true, None),
        Departure::Lost | Departure::TakenOver => (true, Some(0)),
        Departure::NodeStopped | Departure::Outage => (false, Some(GRACE_MS)),
        Departure::NodeSilent => (false, Some(GRACE_MS + 2000 * u64::from(KEEP_ALIVE_S))),
    }
}

/// The queues that show what a departure does, whatever the configuration of the others.
struct Probes {
    jobs: String,
    auto_delete: String,
    wills: String,
    /// The consumers of the first two.
    consumers: [u64; 2],
}

impl World {
    /// Ends each client's connection, with all that it has consumed and begun.
    pub(super) fn depart_all(&mut self) {
        self.set_pressure(false, false);
        CLIENTS.iter().for_each(|name| self.depart(name));
    }

    fn depart(&mut self, name: &str) {
        let (reason, departure) = self.random.pick(&REASONS);
        let (is_by_client, will_after_ms) = expected(departure);
        let probes = self.attach_probes(name);
        let held = self.receive_from(name, &probes.jobs);
        let had_last_queue = self.rig.exists(QUEUES[3]);
        self.trace((name, reason));
        match departure {
            Departure::Goodbye => self.rig.last_goodbye(name, None, false),
            Departure::TakenOver => {
                self.rig.open("successor");
                self.rig.open_client("successor", persistent(name));
            }
            _ => {
                self.rig.report_disconnect(name, reason);
                // Some protocols clean up before their session is closed.
                if self.random.percent(50) {
                    probes.consumers.iter().for_each(|id| _ = self.rig.detach(name, *id));
                    self.settle_these(name, &[held], Outcome::Requeue);
                }
            }
        }
        self.reconnect_as(name);
        self.run();

        assert_eq!(self.rig.exists(&probes.auto_delete), !is_by_client, "after {reason:?}");
        assert!(is_by_client || self.rig.exists(QUEUES[3]) == had_last_queue, "after {reason:?}");
        let attach = prefetching(self.rig.token().0, &probes.jobs, 1);
        self.rig.attach(name, attach);
        let again = self.receive_from(name, &probes.jobs);
        assert!(again.redelivered, "{again:?} is not marked after {reason:?}");
        assert_eq!(again.delivery_count, u32::from(is_by_client), "the count after {reason:?}");
        self.check_will(&probes.wills, will_after_ms);
        self.books.exits.insert(format!("{departure:?}"));
    }

    fn attach_probes(&mut self, name: &str) -> Probes {
        let [jobs, auto_delete, wills] =
            ["jobs", "auto-delete", "wills"].map(|kind| format!("{name}.{kind}"));
        let lasting = self.random.pick::<fn(&str) -> QueueDef>(&[queue, volatile_queue]);
        let auto = QueueDef { auto_delete: true, ..lasting(&auto_delete) };
        for def in [queue(&jobs), auto, queue(&wills)] {
            self.rig.declare(name, def);
        }
        self.run();
        let [job, waiting, will] = [&jobs, &auto_delete, &wills].map(|to| {
            self.books.messages.push(Sent { is_persistent: true, ..Sent::default() });
            durable(to, (self.books.messages.len() - 1).to_string())
        });
        let will = Will { batch: batch([will]), delay_ms: 0, keep_alive_s: KEEP_ALIVE_S };
        self.rig.open_client(name, OpenSession { will: Some(will), ..persistent(name) });
        self.rig.publish(name, [job, waiting]);
        let consumers = [&jobs, &auto_delete].map(|queue| {
            let id = self.rig.token().0;
            self.rig.attach(name, prefetching(id, queue, 1));
            id
        });
        Probes { jobs, auto_delete, wills, consumers }
    }

    /// Reads the client's outbox until it has a delivery from `queue`.
    fn receive_from(&mut self, name: &str, queue: &str) -> Got {
        let id = self.rig.status(queue).id;
        for _ in 0..1000 {
            self.run();
            if let Some(got) = self.client(name).held.iter().find(|got| got.queue == id) {
                return got.clone();
            }
            self.read_outbox(name);
        }
        panic!("{name} gets nothing from {queue}");
    }

    fn check_will(&mut self, queue: &str, after_ms: Option<u64>) {
        if after_ms != Some(0) {
            self.rig.advance_ms(after_ms.unwrap_or(2 * GRACE_MS) - 1);
            self.run();
            assert_eq!(self.rig.counts(queue), (0, 0), "the will is early: {after_ms:?}");
            self.rig.advance_ms(1);
            self.run();
        }
        assert_eq!(self.rig.counts(queue), (after_ms.is_some().into(), 0), "due: {after_ms:?}");
    }
}
