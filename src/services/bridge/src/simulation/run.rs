//! Runs a scenario: a broker with simulated threads, whose one bridge gets the simulated ends.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp091::Amqp091Encoding;
use isthmus_broker::storage::SimStorage;
use isthmus_broker::{
    Broker, BrokerOptions, Client, Combining, Entering, Environment, Limits, Peer, Receive,
    ServiceRunner, Unrestricted, User,
};
use isthmus_model::{AttachMode, CommandError, Encoding, EncodingId, Encodings, Table, Value};
use isthmus_test_simulation::{simulated, threads, virtual_time};
use isthmus_test_users::{AcceptAll, broker_options};
use tokio::sync::watch;
use tokio::time::sleep;

use super::oracle::{Oracle, Rule};
use super::scenario::{Content, Fault, Interruption, Publish, Scenario, SourceKind};
use super::world::{WORLD, World, number_of};
use crate::pump::Goal;
use crate::stored::{Key, Mode, Owner, Plan, store};
use crate::{Bridges, Config};

const DEAD_LETTER_QUEUE: &str = "bridge.simulated.dead-letters";

/// Without faults, a bridge that finishes no message for this long is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(300);

/// Poison that breaks the connection is found only if later messages arrive. So many seconds apart.
const PROBE_INTERVAL_S: u64 = 10;

/// Runs `scenario` until the bridge is done or stuck, or until the time `end`.
pub(super) fn run(scenario: &Scenario, end: Duration) -> Oracle {
    let world = Arc::new(World::new(scenario));
    WORLD.set(Some(Arc::clone(&world)));
    let result = simulated(scenario.seed, |simulation| {
        let env = Environment::simulated(&simulation, scenario.seed);
        async { Run::new(Arc::clone(&world), env).await.complete(end).await }
    });
    WORLD.set(None);
    result.expect("no thread is stuck");
    std::mem::replace(&mut world.lock().oracle, Oracle::new(scenario))
}

/// The bridge's owner, whose backend is down while the dead-letter queue is to be unavailable.
struct Administrator(Arc<str>, Arc<World>);

impl User for Administrator {
    fn name(&self) -> &Arc<str> {
        &self.0
    }

    fn tags(&self) -> Vec<String> {
        vec!["administrator".to_owned()]
    }

    fn enter(&self, _: &Arc<str>) -> Entering {
        Box::pin(ready(match self.1.has_fault(Fault::DeadLettersUnavailable) {
            true => Err(CommandError::Unavailable("the backend is down".to_owned())),
            false => Ok(Box::new(Unrestricted) as _),
        }))
    }

    fn limits(&self, _: &str) -> Limits {
        Limits::default()
    }
}

/// The bridges of one leader.
struct Leader {
    bridges: Arc<Bridges>,
    _runner: ServiceRunner,
}

impl Leader {
    fn start(world: &Arc<World>, broker: &Broker, env: &Environment) -> Leader {
        let owner: Arc<dyn User> = Arc::new(Administrator("owner".into(), Arc::clone(world)));
        let users = Box::new(move |_: &str| Arc::clone(&owner));
        let (config, network) = (Config::default(), Default::default());
        let bridges = Bridges::new(broker.clone(), env.clone(), config, network, users, u64::MAX);
        let (bridges, mut runner) =
            (Arc::new(bridges), ServiceRunner::new(broker.leads(), env.clone()));
        Arc::clone(&bridges).start(&mut runner, watch::channel(true).1);
        Leader { bridges, _runner: runner }
    }
}

struct Run {
    world: Arc<World>,
    env: Environment,
    broker: Broker,
    leader: Leader,
    key: Key,
}

async fn sleep_until(at: Duration) {
    if at > virtual_time() {
        sleep(at - virtual_time()).await;
    }
}

impl Run {
    async fn new(world: Arc<World>, env: Environment) -> Run {
        let options = BrokerOptions {
            encodings: Encodings(&[(EncodingId::AMQP_0_9_1, &Amqp091Encoding)]),
            threads: threads(),
            ..broker_options(SimStorage::new(1))
        };
        let broker = Broker::start(options, Combining::start).expect("the broker starts");
        let operator = broker.operator().await.expect("the broker leads");
        let mut scenario = world.scenario.clone();
        world.scenario.bug.inspect(|bug| bug.change_settings(&mut scenario));
        let keys = scenario.keys().into_iter().map(|(key, it)| (key.to_owned(), Value::String(it)));
        let plan = Plan {
            value: Value::Map(Table(keys.collect())),
            owner: Owner::User("owner".to_owned()),
            mode: if scenario.goal == Goal::Backlog(None) { Mode::Draining } else { Mode::Running },
            since_ms: Some(env.now_ms()),
            remaining: None,
            resumed_after: None,
            halt: None,
            writer: isthmus_broker::secrets::Writer::Nobody,
        };
        let key = Key { vhost: "/".into(), name: "simulated".into() };
        let definition = Config::default().read(&key.vhost, &key.name, &plan.value);
        definition.expect("the definition is valid");
        store(&broker, &operator, &key, Some(&plan)).await.expect("the bridge is stored");
        Run { leader: Leader::start(&world, &broker, &env), world, env, broker, key }
    }

    async fn complete(mut self, end: Duration) {
        let world = Arc::clone(&self.world);
        let (user, peer) = (AcceptAll::default().user("auditor"), ([127, 0, 0, 1], 0).into());
        let auditor = self.broker.connect(user, "/", Peer::plain(peer), "test");
        let publishing = async {
            for publish in &world.scenario.messages {
                sleep_until(publish.at).await;
                world.publish(*publish);
            }
        };
        tokio::pin!(publishing);
        // The backlog is there before the bridge counts it.
        let is_published = futures_util::poll!(&mut publishing).is_ready();
        let auditor = auditor.await.expect("the auditor connects");
        let mut has_reached_goal = false;
        let running = async {
            tokio::select! {
                biased;
                () = async {
                    if !is_published {
                        publishing.await;
                    }
                    std::future::pending().await
                } => {}
                () = async {
                    self.interrupt().await;
                    has_reached_goal = self.wait(end).await;
                } => {}
            }
            self.leader.bridges.stop().await;
            // Until a dead letter that is still being written has arrived.
            sleep(Duration::from_secs(1)).await;
        };
        let (is_over, audit_due) = (watch::Sender::new(false), &world.audit_due);
        tokio::join!(
            biased;
            async {
                running.await;
                is_over.send_replace(true);
                audit_due.notify_one();
            },
            async {
                while !*is_over.borrow() {
                    audit_due.notified().await;
                    audit(&world, &auditor).await;
                }
                audit(&world, &auditor).await;
            }
        );
        let state = &mut *world.lock();
        let counts: Vec<_> = state.meters.iter().map(|meter| meter.lock().counts.clone()).collect();
        state.oracle.check_counts(&counts);
        state.oracle.check_order();
        state.oracle.check_attempts();
        if has_reached_goal {
            state.oracle.check_goal();
        }
    }

    async fn interrupt(&mut self) {
        for (at, interruption) in self.world.scenario.interruptions.clone() {
            sleep_until(at).await;
            self.world.lock().oracle.log(format_args!("{interruption:?}"));
            match interruption {
                Interruption::PlannedStop => {
                    self.leader.bridges.reconcile_only(None, Some(&self.key))
                }
                Interruption::Crash => {
                    // Dropping the workers aborts them.
                    drop(self.leader.bridges.stop());
                    sleep(Duration::from_millis(500)).await;
                    self.leader = Leader::start(&self.world, &self.broker, &self.env);
                }
                Interruption::SourceDisconnects => {
                    self.world.lock().connection += 1;
                    self.world.source_changed.notify_waiters();
                }
            }
        }
    }

    /// Waits until all messages are finished, or `end`. Returns whether the bridge has ended itself.
    async fn wait(&self, end: Duration) -> bool {
        let (world, scenario) = (&self.world, &self.world.scenario);
        let (total, calm_at) = (scenario.messages.len(), scenario.calm_at());
        let (mut progress_at, mut left_before) = (calm_at, total);
        for second in 0u64.. {
            sleep(Duration::from_secs(1)).await;
            let plan = self.leader.bridges.shared.plan(&self.key);
            if plan.is_none_or(|plan| plan.mode == Mode::Drained) {
                return true;
            }
            let (now, mut state) = (virtual_time(), world.lock());
            let left: Vec<_> = state.oracle.unfinished().collect();
            let is_stream = matches!(scenario.source, SourceKind::Stream { .. });
            let is_done = left.is_empty()
                && (is_stream || state.queue.is_empty())
                && scenario.messages.last().is_none_or(|last| now > last.at)
                && scenario.goal != Goal::Backlog(None);
            if is_done || now >= end {
                break;
            }
            let planned = left.iter().filter(|number| **number < total).count();
            if std::mem::replace(&mut left_before, planned) != planned {
                progress_at = now.max(calm_at);
            }
            if now > progress_at + STUCK_AFTER {
                state.oracle.require(false, Rule::Progress, format_args!("stuck with {left:?}"));
                break;
            }
            let needs_probe =
                left.iter().any(|it| state.oracle.publish(*it).content == Content::Disconnects);
            drop(state);
            if needs_probe && now > calm_at && second.is_multiple_of(PROBE_INTERVAL_S) {
                world.publish(Publish {
                    at: now,
                    group: 100 + second,
                    bytes: 4,
                    ..Publish::default()
                });
            }
        }
        false
    }
}

/// Empties the dead-letter queue, which must have all that was settled without being stored.
async fn audit(world: &World, client: &Client) {
    let settled = world.lock().oracle.take_unaudited();
    let all =
        Receive { max: 1_000, wait: Duration::ZERO, mode: AttachMode::ConsumeSettled, lease: None };
    // The queue is missing until the first dead letter.
    while let Ok(letters) = client.receive(DEAD_LETTER_QUEUE, all).await
        && !letters.is_empty()
    {
        for letter in letters {
            let (batch, record) = letter.record();
            let headers = Amqp091Encoding.properties(batch.head(record)).headers;
            let reason = headers.get("x-isthmus-error").and_then(Value::as_str);
            world.lock().oracle.dead_lettered(number_of(letter.body()), reason.unwrap_or_default());
        }
    }
    world.lock().oracle.audit(&settled);
}
