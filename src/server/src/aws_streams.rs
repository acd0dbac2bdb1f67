//! The counters of Kinesis and Firehose in `/metrics`.

use isthmus_admin::Count;
use isthmus_aws::Stats;

pub(crate) fn counts(stats: &Stats) -> impl Iterator<Item = Count> {
    let counts = [
        ("isthmus_kinesis_requests_total", "Kinesis requests", stats.kinesis_requests),
        (
            "isthmus_kinesis_requests_refused_total",
            "Kinesis requests that were refused",
            stats.kinesis_refused,
        ),
        (
            "isthmus_kinesis_put_records_total",
            "Records put by Kinesis clients",
            stats.kinesis_put_records,
        ),
        (
            "isthmus_kinesis_put_bytes_total",
            "Bytes put by Kinesis clients",
            stats.kinesis_put_bytes,
        ),
        (
            "isthmus_kinesis_read_records_total",
            "Records read by Kinesis clients",
            stats.kinesis_read_records,
        ),
        (
            "isthmus_kinesis_read_bytes_total",
            "Bytes read by Kinesis clients",
            stats.kinesis_read_bytes,
        ),
        (
            "isthmus_kinesis_throttled_records_total",
            "Kinesis records that were throttled",
            stats.kinesis_throttled_records,
        ),
        (
            "isthmus_kinesis_throttled_reads_total",
            "Kinesis read requests that were throttled",
            stats.kinesis_throttled_reads,
        ),
        ("isthmus_firehose_requests_total", "Firehose requests", stats.firehose_requests),
        (
            "isthmus_firehose_requests_refused_total",
            "Firehose requests that were refused",
            stats.firehose_refused,
        ),
        (
            "isthmus_firehose_put_records_total",
            "Records put by Firehose clients",
            stats.firehose_put_records,
        ),
        (
            "isthmus_firehose_delivered_records_total",
            "Records delivered by delivery streams",
            stats.firehose_delivered_records,
        ),
        (
            "isthmus_firehose_error_records_total",
            "Records that delivery streams wrote to the error output",
            stats.firehose_error_records,
        ),
    ];
    counts.into_iter().map(|(name, help, total)| Count { name, help, reason: None, total })
}
