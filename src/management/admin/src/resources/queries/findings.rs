//! Continuous SQL queries.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use isthmus_api::queries::{QueryState, QueryStatus};
use isthmus_broker::Settings;
use isthmus_broker::losses::Row;
use isthmus_model::loss::{LossReason, Subject, SubjectKind};

use crate::api::findings::finding::{About, Finding, GRACE, Kind, Name};
use crate::api::findings::trend::{Growth, Increase};
use crate::api::findings::words::{counted, growing, quoted};

/// How long rejected records are reported.
const MEMORY: Duration = Duration::from_secs(15 * 60);

/// Longer than the default idle timeout, which ends most stalls.
const STALL_GRACE: Duration = Duration::from_secs(90);

/// Of the limit, for the memory and one more copy of the state. Closing a window needs that.
const MEMORY_PERCENT: u64 = 60;

/// The records that may wait for a paused query before it is reported.
const PAUSED_LAG_MAX: u64 = 1_000_000;

#[derive(Debug, Default)]
struct Trends {
    lag: Growth,
    rejected: Increase,
}

#[derive(Debug, Default)]
pub(crate) struct Checks(HashMap<Name, Trends>);

impl Checks {
    pub(crate) fn check(
        &mut self,
        all: &[QueryStatus],
        settings: &Settings,
        now: Instant,
    ) -> Vec<Finding> {
        let (mut before, mut found) = (std::mem::take(&mut self.0), Vec::new());
        for query in all {
            let name: Name = (query.vhost.as_str().into(), query.name.as_str().into());
            let mut trends = before.remove(&name).unwrap_or_default();
            let finding = |kind, what: &str, reason: String, advice| {
                let title = format!("Query {} {what}", query.name);
                Finding::new(kind, About::Query(name.clone()), title, reason, advice)
            };
            let lag = if query.state == QueryState::Running { query.lag } else { 0 };
            let rate = trends.lag.of_backlog(lag, now);
            let error = query.error.as_ref().map(|error| quoted(&error.to_string()));
            let lags = format!("It lags by {}.", counted(query.lag, "record"));
            found.extend(match query.state {
                QueryState::Failed => {
                    let reason = format!("{lags} Last error: {}", error.unwrap_or_default());
                    let advice = "Fix the cause. The query keeps retrying from its last commit.";
                    Some(finding(Kind::QueryFailed, "is failing", reason, advice).after(GRACE))
                }
                QueryState::Paused if query.error.is_none() && query.lag >= PAUSED_LAG_MAX => {
                    let advice = "Resume or delete the query. Until then, its unread messages \
                                  stay on disk.";
                    Some(finding(Kind::QueryBehind, "is paused with a large backlog", lags, advice))
                }
                QueryState::Paused => query.error.as_ref().map(|why| {
                    let advice =
                        "Resume or delete the query. Until then, its sources keep growing.";
                    let reason = format!("{lags} {why}");
                    finding(Kind::QueryFailed, "is paused since the upgrade", reason, advice)
                }),
                QueryState::Waiting if query.worker.is_none() => {
                    let why = error.unwrap_or_else(|| "no SQL worker has room for it.".to_owned());
                    let advice =
                        "Install isthmus-sql, start another worker, or raise sql.max_queries.";
                    let reason = format!("{lags} Cause: {why}");
                    Some(
                        finding(Kind::QueryWithoutWorker, "has no worker", reason, advice)
                            .after(GRACE),
                    )
                }
                _ => rate.map(|rate| {
                    let advice = "Simplify or split the query, or give its worker more CPU.";
                    finding(Kind::QueryBehind, "is falling behind", growing(rate, lag), advice)
                }),
            });
            found.extend(query.watermark_held_by.as_ref().map(|stall| {
                let reason = format!("Its windows and joins wait for {stall}.");
                let advice = match stall.upstream_query {
                    Some(_) => "Resume or fix that query, or delete it if it is no longer needed.",
                    None => {
                        "Check that partition's publishers and their clocks. If it is often quiet, \
                         lower 'scan.watermark.idle-timeout'."
                    }
                };
                finding(Kind::QueryStalled, "has a stalled watermark", reason, advice)
                    .after(STALL_GRACE)
            }));
            let (used, limit) = (query.memory_bytes, query.memory_limit_bytes);
            let needed = used.saturating_add(query.state_bytes.min(used));
            found.extend((needed > limit / 100 * MEMORY_PERCENT).then(|| {
                let [used, needed, limit] = [used, needed, limit].map(|bytes| bytes >> 20);
                let reason = format!(
                    "It uses {used} MiB, can briefly need {needed} MiB or more, and fails at \
                     {limit} MiB."
                );
                let advice = "Raise the limit with `isthmus queries update --memory-limit`, which \
                              keeps the state, shorten its windows, or set 'over.state-ttl'.";
                finding(Kind::QueryMemory, "is near its memory limit", reason, advice)
            }));
            let counts = query.counts_of_term;
            // The record of losses gets these when the query runs again.
            found.extend((query.overtaken > 0).then(|| {
                let subject = Subject::new(SubjectKind::Query, &query.vhost, &query.name);
                let earlier = Row::of(settings, &subject, LossReason::Overtaken);
                let missed =
                    earlier.map_or(0, |row| row.loss.count).saturating_add(query.overtaken);
                let missed = counted(missed, "record");
                let reason = format!("Retention removed {missed} before the query read them.");
                let advice = "Raise the retention of its sources, or keep the query running.";
                finding(Kind::QueryMissed, "has missed records", reason, advice)
            }));
            let rejected = [counts.late, counts.unreadable, counts.failed];
            let rejected = rejected.into_iter().fold(0, u64::saturating_add);
            let rejected = trends.rejected.observe(rejected, MEMORY, now);
            found.extend((rejected > 0).then(|| {
                let (rejected, stream) = (counted(rejected, "record"), &query.rejected_stream);
                let reason = format!("It has written {rejected} to the stream {stream}.");
                let advice = "Each record there has the reason, and the publisher's topic or key. \
                              Fix the table, the publisher or its clock, or for late records \
                              increase the watermark's delay.";
                finding(Kind::QueryRejects, "rejects records", reason, advice)
            }));
            self.0.insert(name, trends);
        }
        found
    }
}
