//! A destination in memory. It answers as the real ends report what brokers and AWS do.

use std::sync::Arc;
use std::time::Duration;

use isthmus_test_simulation::virtual_time;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::api;
use super::scenario::{Content, DestinationKind, Fault, Publish, Scenario};
use super::world::{Number, State, World, number_of};
use crate::end::{Cause, Destination, Failure, Verdict, Work};
use crate::http::response::{Attempt, Judge};
use crate::message::Message;
use crate::meter::State as Shown;

/// How long a request to AWS waits for its response. A broker that blocks is waited for.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A rate limit admits a burst of this length.
const BURST: Duration = Duration::from_secs(1);

/// What the destination has done with a batch, and what the pump learns of that.
pub(super) struct Reply {
    pub(super) is_stored: Vec<bool>,
    pub(super) verdicts: Vec<Verdict>,
    pub(super) result: Result<(), Failure>,
    /// Whether the request has failed without saying whose fault that is.
    pub(super) is_unexplained: bool,
}

fn outage(state: Shown, text: &str) -> Failure {
    Failure::new(state, text).caused_by(Cause::Outage)
}

fn server_error() -> Failure {
    outage(Shown::Retrying, "InternalError")
}

fn throttled(scenario: &Scenario) -> Failure {
    match scenario.destination {
        DestinationKind::Broker => Failure::new(Shown::Full, "basic.nack"),
        _ => Failure::new(Shown::Throttled, "ThrottlingException"),
    }
}

impl Reply {
    fn new(verdicts: Vec<Verdict>) -> Reply {
        let is_stored = verdicts.iter().map(|verdict| *verdict == Verdict::Accepted).collect();
        Reply { is_stored, verdicts, result: Ok(()), is_unexplained: false }
    }

    fn refused(len: usize, failure: Failure) -> Reply {
        let verdicts = vec![Verdict::Retry(failure.clone()); len];
        Reply { result: Err(failure), ..Reply::new(verdicts) }
    }

    /// Only the first `read` messages are processed, and `answered` of these get their verdicts.
    fn cut_off(mut self, read: usize, answered: usize, failure: Failure) -> Reply {
        self.is_stored[read..].fill(false);
        self.verdicts[answered..].fill(Verdict::InDoubt);
        Reply { is_unexplained: failure.cause == Cause::Unknown, result: Err(failure), ..self }
    }
}

/// Decides about one request.
struct Server<'w> {
    scenario: &'w Scenario,
    state: &'w mut State,
    faults: Vec<Fault>,
    batch: Vec<(Number, Publish)>,
}

impl Server<'_> {
    fn position(&self, content: Content) -> Option<usize> {
        self.batch.iter().position(|(_, publish)| publish.content == content)
    }

    fn reply(&mut self) -> Reply {
        let len = self.batch.len();
        let mut cut = None;
        for fault in self.faults.clone() {
            let rng = &mut self.state.rng;
            match fault {
                Fault::Unreachable | Fault::CredentialsRejected => {
                    return Reply::refused(len, access_failure(fault));
                }
                Fault::ThrottlesRequests(percent) if rng.chance(percent) => {
                    return Reply::refused(len, throttled(self.scenario));
                }
                Fault::FailsRequests(percent) if rng.chance(percent) => cut = Some(server_error()),
                Fault::Disconnects(percent) if rng.chance(percent) => {
                    cut = Some(Failure::temporary("the connection was reset"));
                }
                Fault::Stalls => cut = Some(Failure::temporary("timed out")),
                _ => {}
            }
        }
        if self.position(Content::SpoilsBatch).is_some() && cut.is_none() {
            let mut verdicts = vec![Verdict::InDoubt; len];
            Verdict::blame(&mut verdicts, &Failure::refused("one message is invalid"));
            return Reply::new(verdicts);
        }
        let reply = Reply::new(self.verdicts());
        let poison = [Content::Disconnects, Content::SpoilsBatch].map(|it| self.position(it));
        let poison = poison.into_iter().flatten().min();
        let rng = &mut self.state.rng;
        let (readable, failure) = match (cut, poison) {
            (None, None) => return reply,
            (cut, _) => (poison.unwrap_or(len), cut.unwrap_or(Failure::temporary("closed"))),
        };
        if self.scenario.destination != DestinationKind::Broker {
            let is_read = poison.is_none() && rng.chance(50);
            return reply.cut_off(if is_read { len } else { 0 }, 0, failure);
        }
        let read = rng.below(readable as u64 + 1) as usize;
        reply.cut_off(read, rng.below(read as u64) as usize, failure)
    }

    fn verdicts(&mut self) -> Vec<Verdict> {
        let mut verdicts: Vec<_> = (0..self.batch.len()).map(|at| self.verdict(at)).collect();
        let failed = verdicts.iter().find(|verdict| matches!(verdict, Verdict::Failed(_)));
        if let Some(failed) = failed.cloned()
            && (!self.scenario.function.reports_failures || self.state.rng.chance(20))
        {
            let invoked = verdicts.iter_mut().filter(|verdict| **verdict == Verdict::Accepted);
            invoked.for_each(|verdict| *verdict = failed.clone());
        }
        verdicts
    }

    fn verdict(&mut self, at: usize) -> Verdict {
        let (number, publish) = self.batch[at];
        match publish.content {
            Content::Invalid => return Verdict::Rejected("it is invalid".to_owned()),
            Content::FailsFunction => return Verdict::Failed("it cannot be parsed".to_owned()),
            _ => {}
        }
        let State { rng, rate_used_until, oracle, .. } = self.state;
        for fault in &self.faults {
            match *fault {
                Fault::ThrottlesEntries(percent) if rng.chance(percent) => {
                    return Verdict::Retry(throttled(self.scenario));
                }
                Fault::LimitsRate { bytes_per_s } => {
                    let now = virtual_time();
                    let cost = Duration::from_secs_f64(publish.bytes as f64 / bytes_per_s as f64);
                    let used_until = now.max(*rate_used_until) + cost;
                    if used_until > now + BURST {
                        return Verdict::Retry(throttled(self.scenario));
                    }
                    *rate_used_until = used_until;
                }
                Fault::FailsEntries(percent) if rng.chance(percent) => {
                    return Verdict::Retry(server_error());
                }
                Fault::FailsGroup { group } if group == publish.group => {
                    return Verdict::Retry(server_error());
                }
                Fault::FunctionFails(percent) if rng.chance(percent) => {
                    return Verdict::Failed("the database is down".to_owned());
                }
                _ => {}
            }
        }
        let is_known = self.scenario.deduplicates && oracle.is_stored(number);
        if is_known { Verdict::Known } else { Verdict::Accepted }
    }
}

fn access_failure(fault: Fault) -> Failure {
    match fault {
        Fault::CredentialsRejected => outage(Shown::Refused, "AccessDenied"),
        _ => outage(Shown::Retrying, "connection refused"),
    }
}

/// Tells the oracle if the pump stops waiting for the response.
struct Request<'w> {
    world: &'w World,
    batch: &'w [Message],
    is_answered: bool,
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            self.world.lock().oracle.abandoned(self.batch);
        }
    }
}

#[derive(Clone)]
pub(super) struct MemoryDestination(Arc<World>, Arc<Mutex<Judge>>);

impl MemoryDestination {
    pub(super) async fn open(world: Arc<World>) -> Result<MemoryDestination, Failure> {
        sleep(world.latency()).await;
        // Opening a function or an API sends no request.
        let connects = !world.scenario.processes();
        let faults = [Fault::Unreachable, Fault::CredentialsRejected];
        match faults.into_iter().find(|fault| connects && world.has_fault(*fault)) {
            Some(fault) => Err(access_failure(fault)),
            None => Ok(MemoryDestination(world, Arc::new(Mutex::new(Judge::new(Vec::new()))))),
        }
    }

    fn is_exclusive(&self) -> bool {
        self.0.scenario.destination == DestinationKind::Broker
    }

    fn process(&self, batch: &[Message], attempt: Attempt) -> Reply {
        let (scenario, state) = (&self.0.scenario, &mut *self.0.lock());
        let numbers = batch.iter().map(|message| number_of(&message.body));
        let entries: Vec<_> =
            numbers.map(|number| (number, state.oracle.publish(number))).collect();
        let faults: Vec<_> = scenario.faults_at(virtual_time()).collect();
        let reply = if scenario.destination == DestinationKind::Api {
            api::reply(&mut state.rng, &faults, entries[0].1, &mut self.1.lock(), attempt)
        } else {
            Server { scenario, state, faults, batch: entries }.reply()
        };
        state.oracle.processed(batch, &reply);
        reply
    }
}

impl Destination for MemoryDestination {
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a> {
        Box::pin(async move {
            let (world, began) = (&*self.0, virtual_time());
            world.lock().oracle.sent(batch);
            let attempt = self.1.lock().begin(batch[0].receipt.tag);
            let mut request = Request { world, batch, is_answered: false };
            sleep(world.latency()).await;
            while world.has_fault(Fault::Stalls)
                && (self.is_exclusive() || virtual_time() < began + REQUEST_TIMEOUT)
            {
                sleep(Duration::from_millis(500)).await;
            }
            let mut reply = self.process(batch, attempt);
            sleep(world.latency()).await;
            world.lock().oracle.answered(batch, &reply);
            request.is_answered = true;
            world.scenario.bug.inspect(|bug| bug.change_reply(&mut reply));
            verdicts.clone_from_slice(&reply.verdicts);
            reply.result
        })
    }

    fn idle(&mut self) -> Work<'_> {
        Box::pin(async {
            // The pump calls it anew at least every second.
            if self.is_exclusive() && self.0.has_fault(Fault::Unreachable) {
                return Err(access_failure(Fault::Unreachable));
            }
            std::future::pending().await
        })
    }

    fn share(&self) -> Option<Box<dyn Destination>> {
        (!self.is_exclusive()).then(|| Box::new(self.clone()) as _)
    }
}
