//! Switches back and forth under load in virtual time, with failing calls and crashing leaders.
//!
//! No confirmed message may be lost or overtaken, and only the broker in charge may have clients.

mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use isthmus_api::migrations::cutover::SwitchBrokers;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::world::{IDLE, QUEUES, READ, World};
use crate::backlogs::{end_pause, keep_moving};
use crate::snapshot::Backlog;
use crate::stage::Stage;
use crate::switch::switch;

const SEEDS: u64 = 150;
const TERMS: usize = 12;

/// What a leader does in the background, for `length`.
async fn work(world: &World, counted: Option<Vec<Backlog>>, length: Duration) {
    let ((stop, stopped), stage) = (watch::channel(false), world.0.lock().stage.clone());
    end_pause(world, &stage, counted, &stopped).await;
    let stopping = async {
        sleep(length).await;
        stop.send_replace(true);
    };
    tokio::join!(keep_moving(world, stage.in_charge().other(), &stopped), stopping);
}

/// A leader that finishes what it finds, and is then asked to switch.
async fn lead(world: &World) {
    work(world, None, Duration::from_millis(300)).await;
    let from = world.0.lock().stage.in_charge();
    let decision = switch(world, from, &SwitchBrokers::default()).await;
    work(world, decision.ok().and_then(|it| it.counted), Duration::from_millis(300)).await;
}

fn step(stage: &Stage) -> String {
    format!("{stage:?}").split(", later").next().unwrap_or_default().to_owned()
}

/// Returns the stages in which a leader has crashed.
async fn run(world: &World) -> BTreeSet<String> {
    let mut crashes = BTreeSet::new();
    for _ in 0..TERMS {
        let lifetime = {
            let mut state = world.0.lock();
            (state.failures, state.has_direct_client) =
                (state.below(3) as u32, state.below(8) == 0);
            Duration::from_millis(state.below(2500))
        };
        if timeout(lifetime, lead(world)).await.is_err() {
            crashes.insert(step(&world.0.lock().stage));
        }
    }
    {
        let mut state = world.0.lock();
        (state.failures, state.has_direct_client, state.is_producing) = (0, false, false);
    }
    work(world, None, Duration::from_secs(20)).await;
    crashes
}

fn check(world: &World) -> Result<(), String> {
    let mut state = world.0.lock();
    let at = state.stage.reached().ok_or("clients still wait")?;
    for (number, (name, _)) in QUEUES.iter().enumerate().take(IDLE) {
        let waiting = Vec::from(state.queue(at, number).ready.clone());
        let mut known = BTreeSet::new();
        let mut first = Vec::from_iter(
            state.seen[number].iter().chain(&waiting).copied().filter(|it| known.insert(*it)),
        );
        if number >= READ {
            first.sort_unstable();
        }
        if !first.iter().copied().eq(0..state.sent[number]) {
            return Err(format!("of {} messages, '{name}' got {first:?}", state.sent[number]));
        }
    }
    state.violations.pop().map_or(Ok(()), Err)
}

#[test]
fn nothing_is_lost_or_overtaken_whenever_the_leader_crashes() {
    let mut crashes = BTreeSet::new();
    for seed in 0..SEEDS {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(async {
            let world = World::new(seed);
            let applications = async {
                loop {
                    sleep(Duration::from_millis(10)).await;
                    world.0.lock().tick();
                }
            };
            tokio::select! {
                biased;
                stages = run(&world) => crashes.extend(stages),
                () = applications => {}
            }
            assert_eq!(check(&world), Ok(()), "seed {seed}");
        });
    }
    assert_eq!(
        crashes.len(),
        6,
        "each stage of both directions must have had a crash: {crashes:?}"
    );
}
