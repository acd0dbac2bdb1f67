//! Delivery streams. A problem is reported for the delivery stream, and not for its source.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use isthmus_api::firehose::{DeliveryReading, DeliveryState};

use crate::api::findings::finding::{About, Finding, GRACE, Kind, Name, Severity};
use crate::api::findings::trend::Increase;
use crate::api::findings::words::{counted, duration, quoted};
use crate::api::stats::time_text;

/// How long error records are reported.
const MEMORY: Duration = Duration::from_secs(15 * 60);

/// How long a database's rollback is reported if the broker has reloaded everything.
const ROLLBACK_MEMORY_MS: u64 = 3_600_000;

/// A failure that outlasts this is unlikely to pass by itself.
const URGENT_AFTER_MS: u64 = 300_000;

/// How full a backlog is when it is reported. A healthy one is delivered at 50%.
const BACKLOG_PERCENT: u64 = 60;

/// How full a backlog or an error queue is when it becomes urgent.
const URGENT_PERCENT: u64 = 80;

/// A record may wait this much longer than the buffer interval: for the delivery before its own.
const SLACK_SECONDS: u64 = 300;

/// Error records, by delivery stream.
#[derive(Debug, Default)]
pub(crate) struct Checks(HashMap<Name, Increase>);

impl Checks {
    pub(crate) fn check(
        &mut self,
        all: &[DeliveryReading],
        is_paused_after_restore: bool,
        (now, now_ms): (Instant, u64),
    ) -> Vec<Finding> {
        let mut before = std::mem::take(&mut self.0);
        let mut found = Vec::new();
        for one in all {
            let mut errors = before.remove(&one.full_name()).unwrap_or_default();
            found.extend(overtaken(one));
            found.extend(rollback(one, now_ms).or_else(|| unknown_rows(one)));
            found.extend(backlog(one).into_iter().chain(secret(one)));
            // The pause after a restore has its own finding.
            if !is_paused_after_restore {
                found.extend(paused(one).or_else(|| failing(one, now_ms)).or_else(|| behind(one)));
            }
            // Records that were redriven or purged need no attention any more.
            let handled = one.counts.redriven + one.counts.purged;
            let recent = errors.observe(one.counts.error_records, MEMORY, now);
            let recent = recent.min(one.counts.error_records.saturating_sub(handled));
            found.extend(error_queue(one).or_else(|| error_records(one, recent)));
            self.0.insert(one.full_name(), errors);
        }
        found
    }
}

fn finding(
    of: &DeliveryReading,
    kind: Kind,
    what: &str,
    reason: String,
    advice: &'static str,
) -> Finding {
    let (name, title) = (of.full_name(), format!("Delivery stream {} {what}", of.name));
    let source = of.source.as_deref().map(|source| (name.0.clone(), source.into()));
    let related = source.map(About::DataStream).into_iter().collect();
    Finding { related, ..Finding::new(kind, About::DeliveryStream(name), title, reason, advice) }
}

fn last_error(of: &DeliveryReading) -> String {
    of.last_error
        .as_ref()
        .map(|error| format!(" Last error: {}", quoted(error)))
        .unwrap_or_default()
}

fn waiting(of: &DeliveryReading) -> String {
    let age = duration(Duration::from_secs(of.oldest_seconds.unwrap_or(0)));
    let cause = match &of.waiting_for {
        _ if of.failing_since.is_some() => last_error(of),
        Some(step) => format!(" The delivery is waiting for {step}."),
        None => String::new(),
    };
    format!("It lags by {}; the oldest has waited for {age}.{cause}", counted(of.lag, "record"))
}

fn overtaken(of: &DeliveryReading) -> Option<Finding> {
    if of.expired_records > 0 {
        let lost = counted(of.expired_records, "record");
        let reason = format!("Retention removed {lost} before delivery.");
        let advice = "Fix or speed up the destination, or raise the retention of the source. Then \
                      run `isthmus delivery-streams acknowledge-losses`.";
        return Some(finding(of, Kind::DeliveryOvertaken, "has lost records", reason, advice));
    }
    let advice = "Fix or speed up the destination, or raise the retention of the source.";
    let retention = of.retention_seconds.filter(|_| !of.keeps_undelivered);
    let (age, retention) = of.oldest_seconds.zip(retention)?;
    (age >= retention - retention / 10).then(|| {
        let kept = duration(Duration::from_secs(retention));
        let reason = format!("{} Its source keeps records for {kept}.", waiting(of));
        finding(of, Kind::DeliveryOvertaken, "is about to lose records", reason, advice)
    })
}

fn backlog(of: &DeliveryReading) -> Option<Finding> {
    let percent = 100 * of.lag_bytes / of.lag_bytes_max?.max(1);
    (percent >= BACKLOG_PERCENT).then(|| {
        let what =
            if percent < 100 { "is close to its backlog limit" } else { "is throttling puts" };
        let reason =
            format!("Its backlog is {percent}% full; puts are throttled at 100%. {}", waiting(of));
        let advice = "Fix or speed up the destination, or raise aws.firehose.backlog_bytes.";
        finding(of, Kind::DeliveryBacklog, what, reason, advice)
            .graded(Severity::Urgent, percent >= URGENT_PERCENT)
    })
}

fn secret(of: &DeliveryReading) -> Option<Finding> {
    let reason = format!("Its destination has a secret, but {}.", of.secret_error.as_ref()?);
    let advice = "Give all nodes the same secret for the key ring. If deliveries then fail, update \
                  the destination with its secret.";
    Some(finding(of, Kind::DeliverySecret, "may fail after a failover", reason, advice))
}

fn rollback(of: &DeliveryReading, now_ms: u64) -> Option<Finding> {
    let database = of.database.as_ref()?;
    let (reloaded, lost) = (database.reloaded_records, database.missing_records);
    let unknown = unknown_reason(of);
    let is_recent = now_ms.saturating_sub(database.last_rollback_at?) < ROLLBACK_MEMORY_MS;
    let lacks_rows = lost > 0 || database.lost_replay_from.is_some();
    (lacks_rows || is_recent && unknown.is_none()).then(|| {
        let replay = database.lost_replay_from.map(|from| {
            format!(
                " It also lost a replay, which is not repeated. If its rows are missing or \
                 outdated, run: {}",
                replay_command(of, &time_text(from))
            )
        });
        let redrive = database.lost_redrive_from.map(time_text).map(|from| {
            format!(
                " These include redriven records, which the source may still have. If it has all \
                 records since {from}, delete their rows and run: {}",
                replay_command(of, &from)
            )
        });
        let rest = match lost {
            0 => String::new(),
            _ => format!("; up to {} cannot be reloaded", counted(lost, "record")),
        };
        let reason = format!(
            "{} lacked records that it had committed, as after a failover or a restore. Reloading \
             covers {}{rest}.{}{}{}",
            of.target,
            counted(reloaded, "record"),
            redrive.unwrap_or_default(),
            replay.unwrap_or_default(),
            unknown.map(|reason| format!(" {reason}")).unwrap_or_default(),
        );
        let advice = if lacks_rows {
            "Check which rows are missing. Restore them from a backup or the source, or put their \
             records again. Then run `isthmus delivery-streams acknowledge-losses`."
        } else {
            "Other writers may have lost commits too. Synchronous replication prevents this."
        };
        let what = "found that its database lost commits";
        finding(of, Kind::DeliveryRollback, what, reason, advice).graded(Severity::Urgent, lost > 0)
    })
}

fn unknown_rows(of: &DeliveryReading) -> Option<Finding> {
    let advice = "Check the table. If no rows are missing, run `isthmus delivery-streams \
                  acknowledge-losses`. Exclude isthmus_firehose_offsets from schema migrations, and \
                  include it in backups.";
    let what = "cannot tell whether its database lost rows";
    Some(finding(of, Kind::DeliveryRollback, what, unknown_reason(of)?, advice))
}

fn unknown_reason(of: &DeliveryReading) -> Option<String> {
    let database = of.database.as_ref()?;
    let causes = [
        (
            database.positions_missing_at,
            "its positions in isthmus_firehose_offsets were gone, as after a migration that drops \
             that table or a restore without it",
        ),
        (
            database.positions_outdated_at,
            "its destination had changed to one with older positions, as after reverting a move \
             to another schema or database",
        ),
        (
            database.table_replaced_at,
            "its table was replaced while isthmus_firehose_offsets was not, as after a restore of \
             that table alone",
        ),
    ];
    let causes =
        causes.iter().filter_map(|(at, cause)| Some(format!("At {}, {cause}.", time_text((*at)?))));
    let causes = Vec::from_iter(causes).join(" ");
    (!causes.is_empty()).then(|| {
        format!(
            "{causes} It continues with new records and reloads nothing. If {} lacks rows, run \
             this with the time of the first missing one: {}",
            of.target,
            replay_command(of, "TIME"),
        )
    })
}

fn replay_command(of: &DeliveryReading, from: &str) -> String {
    let vhost = if of.vhost == "/" { String::new() } else { format!(" --vhost {}", of.vhost) };
    format!("isthmus delivery-streams replay {} --from {from}{vhost}", of.name)
}

fn paused(of: &DeliveryReading) -> Option<Finding> {
    let reason = format!("{} It lags by {}.", of.pause_reason.as_ref()?, counted(of.lag, "record"));
    let advice = "Check its table and CopyOptions, then run `isthmus delivery-streams resume`.";
    let found = finding(of, Kind::DeliveryFailing, "is paused", reason, advice);
    Some(found.graded(Severity::Urgent, of.lag > 0))
}

fn failing(of: &DeliveryReading, now_ms: u64) -> Option<Finding> {
    let is_long = now_ms.saturating_sub(of.failing_since?) >= URGENT_AFTER_MS;
    let reason = format!("It lags by {}.{}", counted(of.lag, "record"), last_error(of));
    let advice = match of.state {
        DeliveryState::Failed => "Fix the cause of the last error. Deliveries then resume.",
        _ => "Check the destination and its credentials. The delivery stream keeps retrying.",
    };
    let found = finding(of, Kind::DeliveryFailing, "is failing", reason, advice);
    Some(found.after(GRACE).graded(Severity::Urgent, is_long))
}

fn behind(of: &DeliveryReading) -> Option<Finding> {
    (of.oldest_seconds? > of.buffer_seconds + SLACK_SECONDS).then(|| {
        let advice = "Check the speed of the destination and of any Lambda function, or raise the \
                      buffer size.";
        finding(of, Kind::DeliveryBehind, "is behind", waiting(of), advice).after(GRACE)
    })
}

fn error_queue(of: &DeliveryReading) -> Option<Finding> {
    let queue = Some(&of.error_queue).filter(|queue| queue.records > queue.redriving)?;
    let percent = 100 * queue.bytes / queue.bytes_max.max(1);
    let (cause, advice) = match &queue.prefix_error {
        Some(error) => (
            format!(" The error prefix is not writable: {}", quoted(error)),
            "Fix the error prefix or the bucket's permissions. The records are then moved there.",
        ),
        None if of.database.as_ref().is_some_and(|database| database.upserts) => (
            last_error(of),
            "List the error records and fix the cause. A redrive only inserts missing rows. To \
             update existing rows in order, replay from the oldest error record, and purge the \
             error queue once its rows have arrived.",
        ),
        None => (
            last_error(of),
            "List the error records, fix the cause, and redrive them; or purge the error queue.",
        ),
    };
    let count = counted(queue.records, "record");
    let reason = format!(
        "Its error queue has {count} and is {percent}% full; deliveries pause at 100%.{cause}"
    );
    let found = finding(of, Kind::DeliveryErrors, "could not deliver some records", reason, advice);
    Some(found.graded(Severity::Urgent, percent >= URGENT_PERCENT))
}

fn error_records(of: &DeliveryReading, count: u64) -> Option<Finding> {
    (count > 0).then(|| {
        let count = counted(count, "record");
        let reason = format!("{count} went to the error output instead.{}", last_error(of));
        let advice = "Read the error records under the error prefix in the S3 bucket, fix the \
                      cause, and put them again.";
        finding(of, Kind::DeliveryErrors, "could not deliver some records", reason, advice)
    })
}

/// All delivery streams together, for `/metrics`, which shows no names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) running: u64,
    pub(crate) failing: u64,
    pub(crate) lag: u64,
    pub(crate) oldest_seconds: u64,
}

impl Totals {
    pub(crate) fn of(all: &[DeliveryReading]) -> Totals {
        let failing = all.iter().filter(|one| one.failing_since.is_some()).count() as u64;
        Totals {
            running: all.len() as u64 - failing,
            failing,
            lag: all.iter().map(|one| one.lag).sum(),
            oldest_seconds: all.iter().filter_map(|one| one.oldest_seconds).max().unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_000_000;

    /// The findings about a delivery stream that buffers for 15 minutes.
    fn found(change: fn(&mut DeliveryReading)) -> Vec<(Kind, Severity)> {
        let mut one = DeliveryReading {
            buffer_seconds: 900,
            retention_seconds: Some(86_400),
            ..DeliveryReading::default()
        };
        change(&mut one);
        let found = Checks::default().check(&[one], false, (Instant::now(), NOW_MS));
        found.iter().map(|finding| (finding.kind, finding.severity)).collect()
    }

    #[test]
    fn buffering_is_no_problem() {
        assert_eq!(found(|one| (one.lag, one.oldest_seconds) = (50_000, Some(910))), []);
    }

    #[test]
    fn a_stall_names_its_cause() {
        let waiting_for = Some("the Lambda function".to_owned());
        let one = DeliveryReading { oldest_seconds: Some(400), waiting_for, ..Default::default() };
        assert!(behind(&one).expect("behind").reason.contains("waiting for the Lambda function"));
    }

    #[test]
    fn direct_puts_are_limited_by_size_instead_of_age() {
        let kinds = |lag_bytes| {
            let one = DeliveryReading {
                lag_bytes,
                lag_bytes_max: Some(100),
                oldest_seconds: Some(200_000),
                retention_seconds: Some(86_400),
                keeps_undelivered: true,
                ..DeliveryReading::default()
            };
            let found = Checks::default().check(&[one], true, (Instant::now(), NOW_MS));
            Vec::from_iter(found.iter().map(|finding| (finding.kind, finding.severity)))
        };
        assert_eq!(kinds(59), []);
        assert_eq!(kinds(60), [(Kind::DeliveryBacklog, Severity::Warning)]);
        assert_eq!(kinds(100), [(Kind::DeliveryBacklog, Severity::Urgent)]);
    }

    #[test]
    fn a_secret_that_other_nodes_cannot_read_is_reported() {
        let found = found(|one| one.secret_error = Some("set cluster.token".to_owned()));
        assert_eq!(found, [(Kind::DeliverySecret, Severity::Warning)]);
    }

    #[test]
    fn missing_rows_are_reported_without_a_time_limit() {
        use isthmus_api::firehose::DatabaseStatus;
        let severities = |missing_records, positions_missing_at| {
            let database = Some(DatabaseStatus {
                last_rollback_at: Some(1),
                missing_records,
                positions_missing_at,
                ..DatabaseStatus::default()
            });
            let one = DeliveryReading { database, ..DeliveryReading::default() };
            let now = (Instant::now(), 2 * ROLLBACK_MEMORY_MS);
            Vec::from_iter(Checks::default().check(&[one], false, now).iter().map(|it| it.severity))
        };
        assert_eq!(severities(0, None), []);
        assert_eq!(severities(0, Some(0)), [Severity::Warning]);
        assert_eq!(severities(1, Some(2)), [Severity::Urgent]);
    }

    #[test]
    fn each_problem_has_its_finding() {
        use Kind::{DeliveryBehind, DeliveryErrors, DeliveryFailing, DeliveryOvertaken};
        use Severity::{Urgent, Warning};
        assert_eq!(found(|one| one.oldest_seconds = Some(1_300)), [(DeliveryBehind, Warning)]);
        assert_eq!(found(|one| one.failing_since = Some(NOW_MS)), [(DeliveryFailing, Warning)]);
        assert_eq!(
            found(|one| (one.failing_since, one.oldest_seconds) = (Some(0), Some(80_000))),
            [(DeliveryOvertaken, Urgent), (DeliveryFailing, Urgent)]
        );
        assert_eq!(
            found(|one| (one.pause_reason, one.lag) = (Some("Why.".into()), 1)),
            [(DeliveryFailing, Urgent)]
        );
        assert_eq!(found(|one| one.expired_records = 1), [(DeliveryOvertaken, Urgent)]);
        assert_eq!(found(|one| one.counts.error_records = 1), [(DeliveryErrors, Warning)]);
    }
}
