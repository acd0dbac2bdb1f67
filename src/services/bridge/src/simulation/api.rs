//! An HTTP API in memory. The real [`Judge`] turns its statuses into verdicts.

use std::time::Duration;

use hyper::StatusCode;
use isthmus_broker::storage::fs::Rng;

use super::destination::Reply;
use super::scenario::{Content, Fault, Publish};
use crate::end::{Cause, Failure, Verdict};
use crate::http::response::{Answer, Attempt, Judge};

/// What a throttled request is told to wait.
const RETRY_AFTER: Duration = Duration::from_secs(5);

enum Outcome {
    Unreachable,
    Broken,
    Status(u16, Option<Duration>),
}

fn outcome(rng: &mut Rng, faults: &[Fault], publish: Publish) -> Outcome {
    let failure = faults.iter().find_map(|fault| {
        Some(match *fault {
            Fault::Unreachable => Outcome::Unreachable,
            Fault::Stalls => Outcome::Broken,
            Fault::Disconnects(percent) if rng.chance(percent) => Outcome::Broken,
            Fault::CredentialsRejected => Outcome::Status(401, None),
            Fault::Answers(status) => Outcome::Status(status, None),
            Fault::ThrottlesRequests(percent) if rng.chance(percent) => {
                Outcome::Status(429, Some(RETRY_AFTER))
            }
            Fault::ThrottlesEntries(percent) if rng.chance(percent) => Outcome::Status(429, None),
            Fault::FailsRequests(percent) if rng.chance(percent) => Outcome::Status(502, None),
            Fault::FunctionFails(percent) if rng.chance(percent) => Outcome::Status(500, None),
            Fault::FailsGroup { group } if group == publish.group => Outcome::Status(503, None),
            _ => return None,
        })
    });
    let status = match publish.content {
        Content::Invalid | Content::SpoilsBatch => 422,
        Content::FailsFunction => 500,
        _ => 204,
    };
    failure.unwrap_or(Outcome::Status(status, None))
}

pub(super) fn reply(
    rng: &mut Rng,
    faults: &[Fault],
    publish: Publish,
    judge: &mut Judge,
    attempt: Attempt,
) -> Reply {
    let outage = |text| Err(Failure::temporary(text).caused_by(Cause::Outage));
    let (verdict, result) = match outcome(rng, faults, publish) {
        Outcome::Unreachable => (Verdict::Unsent, outage("connection refused")),
        Outcome::Broken => (Verdict::InDoubt, outage("the connection was reset")),
        Outcome::Status(code, retry_after) => {
            let status = StatusCode::from_u16(code).expect("it is a status");
            judge.judge(attempt, &Answer { status, text: status.to_string(), retry_after })
        }
    };
    let may_be_stored = verdict == Verdict::InDoubt && publish.content == Content::Valid;
    let is_stored = verdict == Verdict::Accepted || may_be_stored && rng.chance(50);
    Reply { is_stored: vec![is_stored], verdicts: vec![verdict], result, is_unexplained: false }
}
