//! The summary at the end.

use std::fmt::Write;

use hdrhistogram::Histogram;

use super::{number, per_second, rate, time};
use crate::run::{Outcome, Usage};
use crate::storm::StormOutcome;
use crate::streams::{Defects, StreamOutcome, Streams};

const MARKS: [(&str, f64); 6] =
    [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999), ("p99.99", 0.9999), ("max", 1.0)];

/// If messages were sent later than this (in microseconds), the summary notes it.
const LATE_US: u64 = 1000;

/// The summary of a run.
pub(crate) fn run(outcome: &Outcome) -> String {
    let (plan, measured, totals) = (&outcome.plan, &outcome.measured, &outcome.totals);
    let mut out = String::new();
    // Writing to a string cannot fail.
    let mut line =
        |name: &str, text: String| writeln!(out, "{name:<12} {text}").unwrap_or_default();
    line("broker", plan.access.target.to_string());
    line(
        "run",
        format!(
            "{:08x}: {} to {}, {} of {} B, {:.1} s measured",
            plan.run_id,
            many(plan.producers, "producer"),
            many(plan.consumers, "consumer"),
            many(plan.addresses, "address"),
            plan.sizes.as_str(),
            outcome.length.as_secs_f64(),
        ),
    );
    let rates = |count, bytes| {
        let mb = per_second(bytes, outcome.length) / 1e6;
        format!("{:>7} msg/s  {mb:>8.1} MB/s", rate(count, outcome.length))
    };
    if plan.producers > 0 {
        line(
            "sent",
            format!("{}  {} in total", rates(measured.sent, measured.sent_bytes), totals.sent),
        );
    }
    if plan.window > 0 {
        line("confirmed", format!("{:>7} msg/s", rate(measured.confirmed, outcome.length)));
    }
    if plan.consumers > 0 {
        let rates = rates(measured.received, measured.received_bytes);
        line("received", format!("{rates}  {} in total", totals.received));
    }
    for (name, histogram) in [("latency", &outcome.end_to_end), ("confirm", &outcome.confirm)] {
        if !histogram.is_empty() {
            line(name, marks(histogram));
        }
    }
    if !outcome.late.is_empty() {
        line("sent late", marks(&outcome.late));
    }
    for (name, usage) in [("broker uses", outcome.broker), ("this uses", outcome.generator)] {
        if let Some(usage) = usage {
            line(name, uses(usage, measured.received.max(measured.sent)));
        }
    }
    line(
        "checked",
        format!(
            "{} expected, {} missing, {} duplicates, {} out of order, {} corrupt, {} refused, {} redelivered",
            outcome.expected,
            outcome.missing,
            totals.duplicates,
            totals.disordered,
            totals.corrupt,
            totals.refused,
            totals.redelivered,
        ),
    );
    if outcome.late.value_at_quantile(0.99) > LATE_US {
        line(
            "note",
            "messages were sent later than scheduled; latencies count from the \
                      scheduled time"
                .to_owned(),
        );
    }
    out
}

/// The summary of `connect`.
pub(crate) fn storm(outcome: &StormOutcome) -> String {
    let mut out = String::new();
    let mut line =
        |name: &str, text: String| writeln!(out, "{name:<12} {text}").unwrap_or_default();
    line("broker", outcome.plan.access.target.to_string());
    line(
        "connections",
        format!("{} opened, {} failed, {} lost", outcome.opened, outcome.failed, outcome.dropped),
    );
    let per_second = rate(outcome.opened, outcome.opening);
    line("opening", format!("{:.2} s, {per_second} per second", outcome.opening.as_secs_f64()));
    if !outcome.login.is_empty() {
        line("login", marks(&outcome.login));
    }
    if let Some(usage) = outcome.broker {
        line("broker uses", uses(usage, outcome.opened));
    }
    out
}

/// The summary of `stream write` or `stream replay`.
pub(crate) fn stream(kind: &str, streams: &Streams, outcome: &StreamOutcome) -> String {
    let mut out = String::new();
    let mut line =
        |name: &str, text: String| writeln!(out, "{name:<12} {text}").unwrap_or_default();
    let StreamOutcome { messages, bytes, batches, length, .. } = *outcome;
    line("broker", streams.access.target.to_string());
    let (count, connections) = (many(streams.count, "stream"), streams.connections);
    let seconds = length.as_secs_f64();
    line(kind, format!("{count}, {}, {seconds:.1} s", many(connections, "connection")));
    let (rate, mb) = (rate(messages, length), per_second(bytes, length) / 1e6);
    line("messages", format!("{rate} msg/s  {mb:.1} MB/s  {messages} in {batches} batches"));
    if !outcome.confirm.is_empty() {
        line("confirm", marks(&outcome.confirm));
    }
    for (name, usage) in [("broker uses", outcome.broker), ("this uses", outcome.generator)] {
        if let Some(usage) = usage {
            line(name, uses(usage, messages));
        }
    }
    if kind == "replay" {
        let Defects { offset_gaps, missing, out_of_order, corrupt } = outcome.defects;
        let order = format!("{missing} missing, {out_of_order} out of order");
        line("checked", format!("{offset_gaps} gaps in the offsets, {order}, {corrupt} corrupt"));
    }
    out
}

fn many(count: usize, what: &str) -> String {
    match (count, what) {
        (1, _) => format!("1 {what}"),
        (_, "address") => format!("{count} addresses"),
        _ => format!("{count} {what}s"),
    }
}

fn marks(histogram: &Histogram<u64>) -> String {
    let marks = MARKS.map(|(name, at)| format!("{name} {}", time(histogram.value_at_quantile(at))));
    marks.join("  ")
}

fn uses(usage: Usage, count: u64) -> String {
    let cpu = usage.cpu.as_secs_f64();
    let mut text = format!("{cpu:.2} CPU-s");
    if count > 0 {
        text += &format!(", {} CPU-s per million", number(cpu * 1e6 / count as f64));
    }
    if let Some(bytes) = usage.peak_bytes {
        text += &format!(", peak {:.0} MiB", bytes as f64 / (1024.0 * 1024.0));
    }
    text
}
