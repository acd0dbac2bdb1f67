//! Jobs: repeats, cron, listing and removal.

use isthmus_model::jobs::{JOBS_MAX, Job, JobOp};
use isthmus_model::{Event, ManageOp, Reply, Sequence, Time};

use super::rig::*;
use crate::dispatcher::Output;

const HOUR: u64 = 3_600_000;

/// A job for the queue `q`. `@` in its head stands for `AMQ_SCHEDULED_`.
fn job(body: &str, head: &str) -> Message {
    durable("q", body).head(head.replace('@', "AMQ_SCHEDULED_")).delayed()
}

fn rig_with(jobs: impl IntoIterator<Item = Message>) -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", queue("q"));
    rig.publish("anna", jobs);
    rig.run();
    rig
}

/// Lets time pass at once, and takes what has fired.
fn after(rig: &mut Rig, ms: u64) -> Vec<String> {
    rig.advance_ms(ms);
    rig.run();
    rig.drain("q")
}

fn manage(rig: &mut Rig, op: JobOp) -> Reply {
    rig.open("operator");
    rig.manage("operator", ManageOp::Jobs { vhost: VHOST.into(), op });
    rig.run();
    match rig.outputs("operator").pop() {
        Some(Output::Event(Event::Done { result: Ok(reply), .. })) => reply,
        other => panic!("{other:?}"),
    }
}

fn jobs(rig: &mut Rig) -> Vec<Job> {
    let (mut all, mut from) = (Vec::new(), Some(0));
    while let Some(first) = from {
        let op = JobOp::List { sequences: first..=Sequence::MAX, due: Time(0)..=Time::NEVER };
        let Reply::Jobs { jobs, next } = manage(rig, op) else { panic!("no list") };
        assert!(jobs.len() <= JOBS_MAX);
        all.extend(jobs);
        from = next;
    }
    all
}

#[test]
fn a_job_repeats_and_ends() {
    let mut rig = rig_with([job("tick", "x-delay=50;@PERIOD=100;@REPEAT=2")]);
    for ms in [50, 100, 100] {
        assert_eq!(rig.timeout_ms(), Some(ms));
        assert_eq!(after(&mut rig, ms), ["tick"]);
    }
    assert_eq!((rig.timeout_ms(), rig.dispatcher.scheduled_count()), (None, 0));
    rig.crash();
    assert!(after(&mut rig, HOUR).is_empty());
}

#[test]
fn no_crash_misses_or_repeats_a_firing() {
    // The leader fails before it proposes, before the commit, or after it, with and without pages.
    for (stage, is_paged) in (0..3).flat_map(|stage| [(stage, false), (stage, true)]) {
        let mut rig = rig_with([job("tick", "@PERIOD=100;@REPEAT=4")]);
        let id = jobs(&mut rig)[0].id;
        for fired in 1..=5 {
            rig.advance_ms(100);
            rig.dispatch();
            assert!(stage < 1 || rig.propose());
            assert!(stage < 2 || rig.commit());
            if is_paged {
                rig.page_out(1000, 0, |_, _| false);
            }
            rig.crash();
            rig.run();
            assert_eq!(rig.counts("q").0, fired, "stage {stage}, paged: {is_paged}");
            let left: Vec<_> = jobs(&mut rig).iter().map(|job| (job.id, job.fired)).collect();
            assert_eq!(left, Vec::from_iter((fired < 5).then_some((id, fired))));
        }
        assert_eq!(after(&mut rig, HOUR).len(), 5);
    }
}

#[test]
fn a_transient_queue_gets_a_firing_only_once_it_is_committed() {
    let mut rig = Rig::new();
    rig.open("anna");
    rig.declare("anna", volatile_queue("q"));
    rig.publish("anna", [job("tick", "@PERIOD=100;@REPEAT=1")]);
    rig.run();
    rig.advance_ms(100);
    rig.dispatch();
    assert_eq!(rig.counts("q").0, 0);
    assert_eq!(after(&mut rig, 0), ["tick"]);
}

#[test]
fn an_outage_postpones_repeats_and_merges_cron_matches() {
    let mut rig = rig_with([job("cron", "@CRON=0 * * * *"), job("tick", "@PERIOD=100;@REPEAT=1")]);
    assert_eq!(after(&mut rig, 10 * HOUR), ["tick", "cron"]);
    assert_eq!(after(&mut rig, 100), ["tick"]);
    rig.crash();
    rig.run();
    assert_eq!(rig.timeout_ms(), Some(11 * HOUR - rig.clock.log.as_millis()));
}

#[test]
fn a_long_delay_survives_paging() {
    let ms = 100 * 24 * HOUR;
    let mut rig = rig_with([job("late", &format!("x-delay={ms}")), job("soon", "x-delay=5")]);
    rig.page_out(1000, 0, |_, _| false);
    rig.crash();
    assert_eq!(after(&mut rig, ms - 1), ["soon"]);
    assert_eq!(after(&mut rig, 1), ["late"]);
}

#[test]
fn a_period_of_zero_fires_once_per_millisecond_and_pauses_during_an_alarm() {
    let mut rig = rig_with([job("tick", "@PERIOD=0;@REPEAT=-1"), job("once", "x-delay=20")]);
    assert_eq!(after(&mut rig, 0), ["tick"]);
    assert_eq!(rig.timeout_ms(), Some(1));
    rig.dispatcher.set_alarm(true);
    assert_eq!(after(&mut rig, 20), ["once"]);
    assert!(after(&mut rig, 5000).is_empty());
    assert_eq!((jobs(&mut rig).len(), rig.timeout_ms()), (1, Some(1000)));
    rig.dispatcher.set_alarm(false);
    assert_eq!(after(&mut rig, 1000), ["tick"]);
}

#[test]
fn a_deleted_queue_is_created_again_unless_it_was_temporary() {
    let reply = durable("amq.rabbitmq.reply-to.gone", "reply");
    let reply = reply.head("AMQ_SCHEDULED_PERIOD=10;AMQ_SCHEDULED_REPEAT=-1").delayed();
    let mut rig = rig_with([job("tick", "@PERIOD=10;@REPEAT=-1").mandatory(), reply]);
    rig.delete("anna", "q");
    rig.run();
    assert_eq!(after(&mut rig, 10), ["tick"]);
    assert_eq!(Vec::from_iter(jobs(&mut rig).iter().map(|job| &*job.routing_key)), ["q"]);
}

#[test]
fn many_paged_jobs_are_listed_copied_and_removed() {
    let head = |n| if n % 2 == 0 { "x-delay=1000" } else { "@PERIOD=1000;@REPEAT=1" };
    let mut rig = rig_with((0..3000).map(|n| job(&n.to_string(), head(n))));
    rig.page_out(2000, 0, |_, _| false);
    rig.limit_pages(1);
    let ids: Vec<_> = jobs(&mut rig).iter().map(|job| job.id).collect();
    assert_eq!((ids.len(), rig.timeout_ms()), (3000, Some(1000)));

    let jobs_to_copy = vec![ids[2999], ids[0], ids[1500]];
    manage(
        &mut rig,
        JobOp::Copy { jobs: jobs_to_copy, exchange: "".into(), routing_key: "q".into() },
    );
    assert_eq!(rig.drain("q"), ["2999", "0", "1500"]);

    for chunk in ids[2..].chunks(JOBS_MAX) {
        // The second time they are gone.
        for expected in [chunk.len() as u64, 0] {
            let reply = manage(&mut rig, JobOp::Remove(chunk.to_vec()));
            assert!(matches!(reply, Reply::Messages(count) if count == expected), "{reply:?}");
        }
    }
    assert_eq!(rig.discarded(), [("purged", 2998)]);
    assert_eq!(after(&mut rig, 1000), ["0", "1"]);
    rig.crash();
    assert_eq!(after(&mut rig, 1000), ["1"]);
    assert_eq!(rig.dispatcher.scheduled_count(), 0);
}

#[test]
fn a_job_that_has_just_fired_is_not_removed_again() {
    let mut rig = rig_with([job("once", "x-delay=10")]);
    let id = jobs(&mut rig)[0].id;
    rig.advance_ms(10);
    rig.dispatch();
    assert!(matches!(manage(&mut rig, JobOp::Remove(vec![id])), Reply::Messages(0)));
    assert_eq!(rig.drain("q"), ["once"]);
}
