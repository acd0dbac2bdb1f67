use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

use super::*;

/// What the runner has made a service do.
#[derive(Clone, Default)]
struct Events(Arc<Mutex<Vec<&'static str>>>);

impl Events {
    fn push(&self, event: &'static str) {
        self.0.lock().push(event);
    }

    /// The new events, once all tasks are idle.
    async fn take(&self) -> Vec<&'static str> {
        sleep(Duration::from_secs(60)).await;
        std::mem::take(&mut self.0.lock())
    }
}

/// Records that the future of a term was dropped or has completed.
struct Term<'e>(&'e Events);

impl Drop for Term<'_> {
    fn drop(&mut self) {
        self.0.push("term ended");
    }
}

#[derive(Clone, Default)]
struct Probe {
    events: Events,
    finishes_early: bool,
}

impl LeaderService for Probe {
    fn name(&self) -> &'static str {
        "probe"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async {
            self.events.push("lead");
            let _term = Term(&self.events);
            if !self.finishes_early {
                pending::<()>().await;
            }
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            sleep(Duration::from_secs(1)).await;
            self.events.push("stepped down");
        })
    }

    fn stand_by(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async { self.events.push("stand by") })
    }
}

fn start(is_leader: bool, probe: Probe) -> (watch::Sender<bool>, ServiceRunner, Events) {
    let (leads, events) = (watch::Sender::new(is_leader), probe.events.clone());
    let mut runner = ServiceRunner::new(leads.subscribe(), Environment::system());
    runner.start(probe);
    (leads, runner, events)
}

#[tokio::test(start_paused = true)]
async fn a_service_runs_only_while_the_node_leads() {
    let (leads, _runner, events) = start(false, Probe::default());
    assert_eq!(events.take().await, ["stand by"]);
    for _ in 0..2 {
        leads.send_replace(true);
        assert_eq!(events.take().await, ["lead"]);
        leads.send_replace(false);
        assert_eq!(events.take().await, ["term ended", "stepped down", "stand by"]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_immediate_reelection_restarts_the_service_after_its_cleanup() {
    let (leads, _runner, events) = start(true, Probe::default());
    assert_eq!(events.take().await, ["lead"]);
    leads.send_replace(false);
    leads.send_replace(true);
    assert_eq!(events.take().await, ["term ended", "stepped down", "lead"]);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_finishes_is_idle_until_the_next_term() {
    let (leads, _runner, events) = start(true, Probe { finishes_early: true, ..Probe::default() });
    assert_eq!(events.take().await, ["lead", "term ended"]);
    leads.send_replace(false);
    assert_eq!(events.take().await, ["stepped down", "stand by"]);
    leads.send_replace(true);
    assert_eq!(events.take().await, ["lead", "term ended"]);
}

#[tokio::test(start_paused = true)]
async fn a_gated_service_needs_both_leadership_and_readiness() {
    let (leads, is_ready) = (watch::Sender::new(true), watch::Sender::new(false));
    let (probe, mut runner) =
        (Probe::default(), ServiceRunner::new(leads.subscribe(), Environment::system()));
    runner.start_when(is_ready.subscribe(), probe.clone());
    assert_eq!(probe.events.take().await, ["stand by"]);
    for condition in [&is_ready, &leads] {
        is_ready.send_replace(true);
        assert_eq!(probe.events.take().await, ["lead"]);
        condition.send_replace(false);
        assert_eq!(probe.events.take().await, ["term ended", "stepped down", "stand by"]);
    }
}

#[tokio::test(start_paused = true)]
async fn services_begin_a_term_in_the_order_of_their_start() {
    struct Named(Events, &'static str);
    impl LeaderService for Named {
        fn name(&self) -> &'static str {
            "named"
        }

        fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
            Box::pin(async { self.0.push(self.1) })
        }
    }
    let (leads, events) = (watch::Sender::new(false), Events::default());
    let mut runner = ServiceRunner::new(leads.subscribe(), Environment::system());
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    for name in names {
        runner.start(Named(events.clone(), name));
    }
    assert!(events.take().await.is_empty());
    leads.send_replace(true);
    assert_eq!(events.take().await, names);
}

#[tokio::test(start_paused = true)]
async fn services_end_with_the_broker() {
    let (leads, mut runner, events) = start(true, Probe::default());
    assert_eq!(events.take().await, ["lead"]);
    drop(leads);
    assert_eq!(events.take().await, ["term ended", "stepped down"]);
    while runner.tasks.try_join_next().is_some() {}
    assert!(runner.tasks.is_empty());
}

#[tokio::test(start_paused = true)]
async fn stopping_waits_until_services_are_dropped() {
    let (_leads, runner, events) = start(true, Probe::default());
    assert_eq!(events.take().await, ["lead"]);
    runner.stop().await;
    assert_eq!(*events.0.lock(), ["term ended"]);
}
