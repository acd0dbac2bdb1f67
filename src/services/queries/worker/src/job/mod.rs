//! One job, in a process of its own: a query that runs out of memory or crashes ends only itself.

mod checkpoint;
mod legacy_state;
mod limits;
mod run;

use std::io::{self, BufRead};
use std::time::Duration;
use std::{process, thread};

use datafusion_common::{Result, exec_datafusion_err};
use isthmus_backoff::backoff;
use isthmus_query_protocol::{JOB_PATH, Job, JobKind, Problem, Semantics, TOKEN_HEADER, frame};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::run::Run;
use crate::broker::{Address, Broker, Failure};
use crate::expr::Averages;
use crate::{plan, problem};

/// DataFusion's planner recurses deeply. The memory limit is raised by this much.
const STACK_BYTES: usize = 32 << 20;

/// The wait after the broker has asked for a request to be repeated. It doubles.
const RETRY_AFTER: Duration = Duration::from_millis(10);
const RETRY_AFTER_MAX: Duration = Duration::from_millis(250);

/// A commit can wait for a slow disk or an election.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The line that the worker writes to a job's standard input.
#[derive(Deserialize, Serialize)]
pub struct Order {
    pub job: Job,
    pub address: Address,
}

/// The requests of a job, as the protocol names them.
pub trait Requests {
    fn call(&mut self, name: &str, request: &[u8]) -> Result<Vec<u8>>;
}

/// The head and the tail of the response.
fn ask<T: DeserializeOwned>(
    broker: &mut dyn Requests,
    name: &str,
    request: &[u8],
) -> Result<(T, Vec<u8>)> {
    let mut response = broker.call(name, request)?;
    let (head, tail) = frame::decode(&response).map_err(|e| exec_datafusion_err!("{e}"))?;
    let head_bytes = response.len() - tail.len();
    response.drain(..head_bytes);
    Ok((head, response))
}

struct Connection {
    broker: Broker,
    token: String,
}

impl Requests for Connection {
    fn call(&mut self, name: &str, request: &[u8]) -> Result<Vec<u8>> {
        let mut refusals = 0;
        loop {
            match self.broker.post(
                &format!("{JOB_PATH}{name}"),
                (TOKEN_HEADER, &self.token),
                request,
            ) {
                Err(Failure { status: Some(429), .. }) => {
                    thread::sleep(backoff(RETRY_AFTER, refusals, RETRY_AFTER_MAX));
                    refusals += 1;
                }
                answer => {
                    return answer.map_err(|failure| exec_datafusion_err!("{}", failure.reason));
                }
            }
        }
    }
}

/// Plans `sql`, and runs it unless it is only to be checked.
pub fn execute(sql: &str, kind: JobKind, broker: &mut dyn Requests) -> Result<(), Problem> {
    let program = plan::program(sql, kind, Averages::Split)?;
    let result = match kind {
        JobKind::Check => broker.call("open", &frame::encode(&program.plan)).map(drop),
        _ => {
            Run::open(broker, sql, program, kind == JobKind::Preview).and_then(|mut run| run.run())
        }
    };
    result.map_err(|error| problem::plain(problem::text(&error)))
}

/// Runs the job on standard input, until that is closed at the latest.
pub fn main() -> Result<(), String> {
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line).map_err(|error| error.to_string())?;
    let Order { job, address } = serde_json::from_str(&line).map_err(|error| error.to_string())?;
    let mut connection = Connection { broker: Broker::new(&address, TIMEOUT)?, token: job.token };
    limits::apply(job.memory_limit_bytes.saturating_add(STACK_BYTES as u64))
        .map_err(|error| format!("cannot set the limits of the query: {error}"))?;

    let run = move || {
        let result = match job.semantics {
            Semantics::Flink => execute(&job.sql, job.kind, &mut connection),
            Semantics::Legacy => Err(problem::plain(
                "this worker has no legacy semantics: upgrade the broker, which converts the query"
                    .into(),
            )),
        };
        let Err(problem) = result else { process::exit(0) };
        // The worker reports it too, in case the broker cannot be reached now.
        let _ = connection.call("fail", &frame::encode(&problem));
        eprintln!("{problem}");
        process::exit(1)
    };
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("internal error: {}", panic.to_string().replace('\n', " "));
        process::exit(1)
    }));
    let spawned = thread::Builder::new().stack_size(STACK_BYTES).spawn(run);
    spawned.map_err(|error| format!("cannot start the query: {error}"))?;
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    Err("the worker has ended".into())
}
