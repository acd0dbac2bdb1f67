//! The broker's side of continuous SQL: it stores queries, assigns them to workers, and reads and
//! commits for them. It does not parse SQL; workers describe a query by its [plan](protocol::Plan).
//!
//! | module | job |
//! |---|---|
//! | `stored` | a query's settings, and the names of its streams |
//! | `term`, `query` | what the leader knows of all queries, and of one |
//! | `board`, `workers` | which worker has which job; polls |
//! | `job`, `commit`, `owner` | the requests of a job, and whose permissions they have |
//! | `sources`, `reading`, `records`, `buffers` | inputs; the hidden streams of topics and exchanges |
//! | `targets`, `results` | outputs; the results of a commit, and those that are refused |
//! | `loops`, `routes` | results that would return to their own statement |
//! | `edits` | what a change of the SQL keeps and discards |
//! | `converted` | the state and the input of a query that an upgrade has converted |
//! | `store` | checkpoints and state, committed together with results |
//! | `manage`, `trials`, `status`, `convert` | what operators do and see; checks and previews |

mod board;
mod buffers;
mod commit;
mod convert;
mod converted;
mod edits;
mod error;
mod holds;
mod job;
mod loops;
mod manage;
mod owner;
mod query;
mod reading;
mod records;
mod results;
mod routes;
mod sources;
mod status;
mod store;
mod stored;
mod targets;
mod term;
mod trials;
mod upstream;
mod wiring;
mod workers;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_broker::{Broker, Environment, LeaderService, User};
use isthmus_model::CommandError;
pub use isthmus_query_protocol as protocol;
use parking_lot::Mutex;
use tokio::sync::watch;

pub use self::error::Error;
pub use self::manage::Action;
pub use self::results::fuzz_commit;
use self::term::Term;

/// How long a request waits for a new leader to start this service.
const TERM_TIMEOUT: Duration = Duration::from_secs(2);

/// Finds one of the broker's own users by name. One who does not exist has no permissions.
pub type Users = Box<dyn Fn(&str) -> Arc<dyn User> + Send + Sync>;

/// The settings of the service.
#[derive(Clone, Debug)]
pub struct Config {
    /// The memory limit of a query that sets none, and of checks and previews.
    pub memory_limit_bytes: u64,
    /// The highest limit that a query may set.
    pub memory_limit_bytes_max: u64,
    /// How many queries the local worker runs, if it can be started.
    pub local_queries_max: u32,
    /// The size of a delivery stream's backlog at which a query that writes to it waits.
    pub firehose_backlog_bytes: u64,
    /// The exchange of MQTT's topics.
    pub topic_exchange: Arc<str>,
    /// Converts a topic to a routing key, or back.
    pub swap_topic: fn(&str) -> String,
    /// Whether a topic filter is valid.
    pub is_topic_filter: fn(&str) -> bool,
}

/// The service. Clones share it.
#[derive(Clone)]
pub struct Queries(Arc<Shared>);

struct Shared {
    broker: Broker,
    env: Environment,
    config: Config,
    users: Users,
    /// `None` while this node does not lead.
    term: watch::Sender<Option<Arc<Term>>>,
    /// Whether there are jobs that no remote worker has.
    needs_local_worker: watch::Sender<bool>,
    /// Why the local worker cannot run.
    local_problem: Mutex<Option<String>>,
}

impl Queries {
    /// The queries of `broker`. They run once this is started as a [`LeaderService`].
    pub fn new(broker: Broker, env: Environment, config: Config, users: Users) -> Queries {
        Queries(Arc::new(Shared {
            broker,
            env,
            config,
            users,
            term: watch::Sender::default(),
            needs_local_worker: watch::Sender::default(),
            local_problem: Mutex::default(),
        }))
    }

    /// Whether there are jobs for a local worker.
    pub fn needs_local_worker(&self) -> watch::Receiver<bool> {
        self.0.needs_local_worker.subscribe()
    }

    /// Reports why the local worker cannot run and how to fix that, or that it can.
    pub fn set_local_problem(&self, problem: Option<String>) {
        *self.0.local_problem.lock() = problem;
    }

    async fn term(&self) -> Result<Arc<Term>, Error> {
        if !*self.0.broker.leads().borrow() {
            return Err(CommandError::NotLeader.into());
        }
        let mut terms = self.0.term.subscribe();
        let term = tokio::time::timeout(TERM_TIMEOUT, terms.wait_for(Option::is_some)).await;
        term.ok().and_then(|term| term.ok()?.clone()).ok_or(CommandError::NotLeader.into())
    }
}

impl LeaderService for Queries {
    fn name(&self) -> &'static str {
        "queries"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(Term::lead(Arc::clone(&self.0)))
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(term) = self.0.term.send_replace(None) {
                term.end().await;
            }
        })
    }
}

/// Runs `work` in its own task: if the client disconnects, it must still complete under its lock.
async fn detached<T: Send + 'static>(
    work: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    isthmus_tasks::reported("api-request", work)
        .spawn()
        .await
        .unwrap_or_else(|_| Err(CommandError::NotLeader.into()))
}

/// 128 random bits as text.
fn random_id(env: &Environment) -> String {
    format!("{:032x}", u128::from_be_bytes(env.random()))
}
