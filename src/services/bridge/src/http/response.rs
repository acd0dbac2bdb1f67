//! What a response says about its message.
//!
//! Many statuses can be about the message or about the whole API: a wrong URL gets 404, as an unknown
//! customer does. Only an accepted request shows that the API works. Until then, such messages wait.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use hyper::header::{DATE, LOCATION, RETRY_AFTER};
use hyper::{Response, StatusCode};
use isthmus_broker::secrets::MASK;
use tokio::time::Instant;

use crate::end::{Cause, Failure, Verdict};
use crate::meter::State;

/// Characters of a response's body that a reason has.
const QUOTED_CHARS_MAX: usize = 200;

/// Masking a shorter secret would garble a text, and so reveal the secret.
const HIDDEN_BYTES_MIN: usize = 4;

const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);

/// How often a message must get an ambiguous refusal before it is dead-lettered.
const REFUSALS_MIN: u32 = 5;

/// More than a bridge can hold. Records are left behind by messages that expire.
const RECORDS_MAX: usize = 1 << 17;

/// A response, without secrets.
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    /// The status and the start of the body.
    pub(crate) text: String,
    pub(crate) retry_after: Option<Duration>,
}

impl Answer {
    /// `hidden` has the secrets that the response may repeat.
    pub(crate) fn of(response: &Response<Bytes>, hidden: &[&str], now: SystemTime) -> Answer {
        let status = response.status();
        if status.is_success() {
            return Answer { status, text: String::new(), retry_after: None };
        }
        let header = |name| response.headers().get(name)?.to_str().ok();
        let date = |text| httpdate::parse_http_date(text).ok();
        let retry_after = header(RETRY_AFTER).and_then(|text| match text.parse() {
            Ok(seconds) => Some(Duration::from_secs(seconds)),
            // The server's clock may differ from this one.
            Err(_) => date(text)?.duration_since(header(DATE).and_then(date).unwrap_or(now)).ok(),
        });
        let mut quoted = match header(LOCATION).filter(|_| status.is_redirection()) {
            Some(url) => {
                let url = url.split('?').next().unwrap_or_default();
                format!("redirects are not followed, and this one leads to {url}")
            }
            None => String::from_utf8_lossy(response.body()).into_owned(),
        };
        let mut hidden = hidden.to_vec();
        hidden.sort_by_key(|secret| Reverse(secret.len()));
        for secret in hidden.iter().filter(|secret| secret.len() >= HIDDEN_BYTES_MIN) {
            quoted = quoted.replace(secret, MASK);
        }
        let words = quoted.split(|c: char| c.is_whitespace() || c.is_control());
        let words =
            words.filter(|word| !word.is_empty()).flat_map(|word| " ".chars().chain(word.chars()));
        let quoted: String = words.take(QUOTED_CHARS_MAX).collect();
        let name = format!("HTTP {} {}", status.as_u16(), status.canonical_reason().unwrap_or(""));
        let colon = if quoted.is_empty() { "" } else { ":" };
        Answer {
            status,
            text: format!("{}{colon}{quoted}", name.trim_end()),
            retry_after: retry_after.map(|wait| wait.min(RETRY_AFTER_MAX)),
        }
    }

    /// A failure for which no message is blamed.
    pub(super) fn failure(&self, state: State) -> Failure {
        let failure = Failure::new(state, &self.text).caused_by(Cause::Outage);
        Failure { retry_after: self.retry_after, ..failure }
    }
}

/// What was known when a request began.
#[derive(Clone, Copy)]
pub(crate) struct Attempt {
    tag: u64,
    began: Instant,
    worked_at: Option<Instant>,
}

/// The latest responses to a message that have had the same status.
struct Record {
    status: u16,
    since: Instant,
    refusals: u32,
}

/// Turns responses into verdicts.
pub(crate) struct Judge {
    dead_letter_statuses: Vec<u16>,
    /// When the newest accepted request began.
    worked_at: Option<Instant>,
    /// By their tags.
    records: HashMap<u64, Record>,
}

impl Judge {
    pub(crate) fn new(dead_letter_statuses: Vec<u16>) -> Judge {
        Judge { dead_letter_statuses, worked_at: None, records: HashMap::new() }
    }

    pub(crate) fn begin(&self, tag: u64) -> Attempt {
        Attempt { tag, began: Instant::now(), worked_at: self.worked_at }
    }

    /// The verdict, and an error if the destination as a whole has failed.
    pub(crate) fn judge(
        &mut self,
        attempt: Attempt,
        answer: &Answer,
    ) -> (Verdict, Result<(), Failure>) {
        let (Attempt { tag, began, worked_at }, status) = (attempt, answer.status.as_u16());
        let record = self.records.remove(&tag).filter(|record| record.status == status);
        if answer.status.is_success() {
            self.worked_at = self.worked_at.max(Some(began));
            return (Verdict::Accepted, Ok(()));
        }
        let mut record = record.unwrap_or(Record { status, since: Instant::now(), refusals: 0 });
        // It got this status both before and after a request that succeeded.
        let is_singled_out = worked_at >= Some(record.since);
        let rejected = || (Verdict::Rejected(answer.text.clone()), Ok(()));
        let waits = |state| (Verdict::Retry(answer.failure(state)), Ok(()));
        let asks_to_wait = answer.retry_after.is_some();
        let outcome = match status {
            _ if self.dead_letter_statuses.contains(&status) => return rejected(),
            401 if is_singled_out => waits(State::Retrying),
            401 | 407 | 511 => (Verdict::Unsent, Err(answer.failure(State::Refused))),
            429 | 503 if asks_to_wait && !is_singled_out => {
                let failure = answer.failure(State::Throttled);
                (Verdict::Retry(failure.clone()), Err(failure))
            }
            429 => waits(State::Throttled),
            408 | 421 | 425 | 503 => waits(State::Retrying),
            // A gateway may have passed the request on.
            502 | 504 | 520..=530 => (Verdict::InDoubt, Err(answer.failure(State::Retrying))),
            300..=399 | 402..=406 | 409 | 410 | 415 | 423 | 426 | 500.. if asks_to_wait => {
                waits(State::Retrying)
            }
            409 | 423 | 500.. => return (Verdict::Failed(answer.text.clone()), Ok(())),
            ..=399 | 402..=406 | 410 | 415 | 426 => {
                record.refusals += 1;
                if record.refusals >= REFUSALS_MIN && is_singled_out {
                    return rejected();
                }
                let advice = format!(
                    "{}; check the URL and the login, or add {status} to dest-dead-letter-statuses",
                    answer.text
                );
                (Verdict::Retry(Failure::temporary(advice).caused_by(Cause::Outage)), Ok(()))
            }
            _ => return rejected(),
        };
        if self.records.len() >= RECORDS_MAX {
            self.records.clear();
        }
        self.records.insert(tag, record);
        outcome
    }
}
