//! Random scenarios for each pair of ends, and fixed ones for rates and limits.

use std::time::Duration;

use isthmus_test_support::seeds::seeds;

use super::oracle::Oracle;
use super::run::run;
use super::scenario::DestinationKind::{self, Api, Broker, Function, Kinesis, Sqs};
use super::scenario::SourceKind::{self, Leased, Local, Remote, Stream};
use super::scenario::{Content, Fault, Interruption, Scenario};
use crate::definition::Order;
use crate::pump::Goal;

const SEEDS: u64 = 10;

const CONSUMERS: &[SourceKind] = &[Remote, Local];
const STREAMS: &[SourceKind] = &[Stream { shards: 1 }, Stream { shards: 3 }];

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Runs `scenario` until `end` at the latest, and fails if it violates the contract.
fn check(scenario: &Scenario, end: Duration) -> Oracle {
    let oracle = run(scenario, end);
    let settings = Scenario { messages: Vec::new(), ..scenario.clone() };
    if std::env::var_os("ISTHMUS_SEED").is_some() {
        eprintln!("{settings:?}\n{}", oracle.events.join("\n"));
    }
    assert!(oracle.violations.is_empty(), "{:?} in {settings:?}", oracle.violations);
    oracle
}

fn check_seeds(sources: &[SourceKind], destinations: &[DestinationKind]) {
    let mut failed = Vec::new();
    for seed in seeds(SEEDS) {
        let scenario = Scenario::random(seed, sources, destinations);
        if std::panic::catch_unwind(|| check(&scenario, Duration::MAX)).is_err() {
            eprintln!("failing seed {seed}; repeat with ISTHMUS_SEED={seed}");
            failed.push(seed);
        }
    }
    assert_eq!(failed, [0u64; 0], "these seeds fail");
}

#[test]
fn random_queue_to_broker() {
    check_seeds(CONSUMERS, &[Broker]);
}

#[test]
fn random_queue_to_aws() {
    check_seeds(CONSUMERS, &[Sqs, Kinesis]);
}

#[test]
fn random_queue_to_function() {
    check_seeds(CONSUMERS, &[Function]);
}

#[test]
fn random_leased_queue_to_function() {
    check_seeds(&[Leased { is_fifo: false }], &[Function]);
}

#[test]
fn random_leased_fifo_queue_to_function() {
    check_seeds(&[Leased { is_fifo: true }], &[Function]);
}

#[test]
fn random_stream_to_broker_or_aws() {
    check_seeds(STREAMS, &[Broker, Sqs, Kinesis]);
}

#[test]
fn random_stream_to_function() {
    check_seeds(STREAMS, &[Function]);
}

#[test]
fn random_queue_to_api() {
    check_seeds(&[Remote, Local, Leased { is_fifo: false }, Leased { is_fifo: true }], &[Api]);
}

#[test]
fn random_stream_to_api() {
    check_seeds(STREAMS, &[Api]);
}

#[test]
fn an_outage_of_an_api_uses_no_attempts_and_dead_letters_nothing() {
    let statuses = [301, 401, 403, 404, 429, 502, 503].map(Fault::Answers);
    for fault in statuses.into_iter().chain([Fault::Unreachable, Fault::Stalls]) {
        let mut scenario = Scenario { order: Order::Strict, ..Scenario::new(Local, Api) };
        scenario.function.receives_max = Some(1);
        scenario.add_messages(3, 12, 4, Duration::ZERO);
        scenario.faults.push((seconds(0)..seconds(120), fault));
        assert_eq!(check(&scenario, Duration::MAX).arrivals().count(), 36, "{fault:?}");
    }
}

#[test]
fn nothing_is_sent_to_an_api_before_its_retry_after() {
    let mut scenario = Scenario::new(Local, Api);
    scenario.add_messages(3, 1, 4, seconds(1));
    scenario.faults.push((seconds(0)..Duration::from_millis(900), Fault::ThrottlesRequests(100)));
    let oracle = check(&scenario, Duration::MAX);
    assert!(oracle.arrivals().all(|(_, at)| at >= seconds(5)));
    assert_eq!(oracle.uploaded_bytes, 4 * 4);
}

#[test]
fn a_group_that_an_api_fails_delays_no_other() {
    let mut scenario = Scenario { order: Order::Strict, ..Scenario::new(Local, Api) };
    scenario.add_messages(100, 4, 4, Duration::from_millis(200));
    scenario.faults.push((seconds(0)..seconds(60), Fault::FailsGroup { group: 0 }));
    let oracle = check(&scenario, Duration::MAX);
    let mut others = oracle.arrivals().filter(|(publish, _)| publish.group != 0);
    assert!(others.all(|(publish, at)| at - publish.at < seconds(1)));
}

#[test]
fn attempts_survive_a_partial_reread_of_a_shard() {
    let mut scenario = Scenario::random(6_812_000_005, STREAMS, &[Function]);
    scenario.faults.clear();
    check(&scenario, Duration::MAX);
}

#[test]
fn a_seed_replays() {
    let events = |seed| {
        let scenario = Scenario::random(seed, &[Remote, Stream { shards: 3 }], &[Sqs, Function]);
        run(&scenario, Duration::MAX).events
    };
    let runs = [0, 1, 2].map(events);
    assert_eq!([0, 1, 2].map(events), runs);
    assert_ne!(runs[0], runs[1]);
}

#[test]
fn held_bytes_stay_bounded_while_the_destination_stalls() {
    let mut scenario = Scenario::new(Remote, Broker);
    scenario.add_messages(200, 1, 1 << 20, Duration::ZERO);
    scenario.faults.push((seconds(0)..seconds(20), Fault::Stalls));
    let peak = check(&scenario, Duration::MAX).held_bytes_peak;
    assert!((64 << 20..=80 << 20).contains(&peak), "it held {peak} bytes");
}

#[test]
fn server_errors_of_one_group_dead_letter_and_reorder_nothing() {
    let mut scenario = Scenario { order: Order::Strict, ..Scenario::new(Local, Sqs) };
    scenario.add_messages(40, 3, 100, Duration::from_millis(500));
    scenario.faults.push((seconds(0)..seconds(60), Fault::FailsGroup { group: 0 }));
    assert_eq!(check(&scenario, Duration::MAX).arrivals().count(), 120);
}

#[test]
fn a_bad_message_is_found_quickly_although_its_group_has_a_backlog() {
    let mut scenario = Scenario { order: Order::Strict, ..Scenario::new(Remote, Sqs) };
    scenario.add_messages(500, 1, 4, Duration::ZERO);
    scenario.messages[0].content = Content::Disconnects;
    assert!(check(&scenario, seconds(180)).arrivals().count() >= 499);
}

#[test]
fn a_throttled_bridge_uploads_little_more_than_its_data() {
    const BYTES_PER_S: u64 = 1 << 20;
    for (destination, groups) in [(Kinesis, 1_000), (Sqs, 1)] {
        let mut scenario = Scenario::new(Local, destination);
        scenario.add_messages(2_000 / groups as u32, groups, 10_000, Duration::ZERO);
        let limit = Fault::LimitsRate { bytes_per_s: BYTES_PER_S };
        scenario.faults.push((seconds(0)..seconds(600), limit));
        let (oracle, data) = (check(&scenario, Duration::MAX), 2_000.0 * 10_000.0);
        let uploads = oracle.uploaded_bytes as f64 / data;
        assert!(uploads <= 1.5, "{destination:?} got the data {uploads:.2} times");
        let took = oracle.arrivals().map(|(_, at)| at).max().expect("messages arrived");
        let usage = data / took.as_secs_f64() / BYTES_PER_S as f64;
        assert!(usage >= 0.6, "{destination:?} got {usage:.2} of its limit");
    }
}

/// Group 0 has a message that the function always fails, and the others go on.
fn check_share_beside_a_blocked_group(source: SourceKind) {
    let arrivals = |first: Content| {
        let mut scenario = Scenario { prefetch: 200, ..Scenario::new(source, Function) };
        scenario.order = Order::Batch;
        scenario.add_messages(400, 4, 4, Duration::from_millis(50));
        // It is alone in its batch, or the others of that would fail too.
        scenario.messages.iter_mut().skip(1).for_each(|message| message.at += seconds(1));
        scenario.messages[0].content = first;
        let oracle = check(&scenario, seconds(21));
        oracle.arrivals().filter(|(publish, _)| publish.group != 0).count()
    };
    let (usual, beside) = (arrivals(Content::Valid), arrivals(Content::FailsFunction));
    assert!(usual > 1_000 && beside * 10 >= usual * 8, "{beside} arrived instead of {usual}");
}

#[test]
fn a_blocked_shard_leaves_the_others_their_rate() {
    check_share_beside_a_blocked_group(Stream { shards: 4 });
}

#[test]
fn a_blocked_fifo_group_leaves_the_others_their_rate() {
    check_share_beside_a_blocked_group(Leased { is_fifo: true });
}

#[test]
fn a_long_function_outage_dead_letters_nothing() {
    for source in
        [Leased { is_fifo: false }, Leased { is_fifo: true }, Remote, Stream { shards: 2 }]
    {
        let mut scenario = Scenario::new(source, Function);
        scenario.add_messages(10, 2, 4, Duration::ZERO);
        // Twice as long as ten attempts take.
        scenario.faults.push((seconds(0)..seconds(600), Fault::FunctionFails(100)));
        assert_eq!(check(&scenario, Duration::MAX).arrivals().count(), 20, "{source:?}");
    }
}

#[test]
fn messages_get_past_a_bad_one_in_their_batch_without_an_attempt_limit() {
    for source in [Leased { is_fifo: false }, Leased { is_fifo: true }, Remote] {
        let mut scenario = Scenario::new(source, Function);
        scenario.add_messages(1, 5, 4, Duration::ZERO);
        scenario.messages[0].content = Content::FailsFunction;
        assert_eq!(check(&scenario, seconds(200)).arrivals().count(), 4, "{source:?}");
    }
}

#[test]
fn server_errors_use_up_no_attempts() {
    let mut scenario = Scenario::new(Remote, Function);
    scenario.function.receives_max = Some(3);
    scenario.add_messages(1, 1, 4, Duration::ZERO);
    scenario.faults.push((seconds(0)..seconds(10), Fault::FailsRequests(100)));
    scenario.faults.push((seconds(0)..seconds(45), Fault::FunctionFails(100)));
    assert_eq!(check(&scenario, Duration::MAX).arrivals().count(), 1);
}

#[test]
fn the_last_attempt_is_alone_after_a_timeout_too() {
    let mut scenario = Scenario::new(Local, Function);
    scenario.function.receives_max = Some(2);
    scenario.add_messages(1, 5, 4, Duration::ZERO);
    scenario.messages[0].content = Content::FailsFunction;
    scenario.faults.push((seconds(0)..seconds(15), Fault::Stalls));
    assert_eq!(check(&scenario, Duration::MAX).arrivals().count(), 4);
}

#[test]
fn a_restart_during_the_last_message_does_not_repeat_the_count() {
    let scenario = Scenario::random(24_505_020_400, &[Leased { is_fifo: false }], &[Function]);
    let restarts = scenario.interruptions.iter().any(|(_, it)| *it == Interruption::PlannedStop);
    assert!(restarts && matches!(scenario.goal, Goal::Count(_)), "the seed has another scenario");
    check(&scenario, Duration::MAX);
}

#[test]
fn a_drain_moves_the_whole_backlog_although_acknowledgements_are_lost() {
    let mut scenario = Scenario { goal: Goal::Backlog(None), ..Scenario::new(Remote, Sqs) };
    (scenario.prefetch, scenario.latency_ms) = (20, 200);
    scenario.add_messages(300, 1, 4, Duration::ZERO);
    scenario.interruptions.extend((1..6).map(|at| (seconds(at), Interruption::SourceDisconnects)));
    assert_eq!(check(&scenario, Duration::MAX).arrivals().count(), 300);
}
