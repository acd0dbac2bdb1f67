//! Keeps partitions and joined tables aligned in event time. All windows between the slowest and the
//! fastest are open at once, so reading ahead would need memory in proportion to the backlog.

use isthmus_query_protocol::Stall;

use super::Input;
use super::partition::Partition;
use crate::ops::Graph;

/// How far a partition may be ahead of the slowest, beyond the watermark's delay.
const DRIFT_MS: i64 = 1_000;

/// A query with less state than this reads past a quiet partition.
const STATE_BYTES_MIN: usize = 1 << 20;

/// Live traffic waits for a quiet partition only once the state has this share of the memory limit.
/// Results and snapshots need the rest.
const LIVE_SHARE: u64 = 4;

/// A partition that is further behind is reported.
const STALL_MS: i64 = 60_000;

/// The inputs with event time that `input` is aligned with, itself included.
fn peers<'a>(inputs: &'a [Input], input: &'a Input) -> impl Iterator<Item = &'a Input> + Clone {
    let all = input.usage.peers.iter().map(|peer| &inputs[*peer]);
    all.filter(|peer| peer.has_event_time() && input.has_event_time())
}

fn partitions<'a>(
    inputs: &'a [Input],
    input: &'a Input,
) -> impl Iterator<Item = &'a Partition> + Clone {
    peers(inputs, input).flat_map(|peer| peer.progress.partitions.values())
}

fn drift(inputs: &[Input], input: &Input) -> i64 {
    DRIFT_MS + peers(inputs, input).map(|peer| peer.progress.delay).max().unwrap_or(0)
}

/// A partition of `input` that is behind this event time keeps another one waiting.
pub fn floor(inputs: &[Input], input: &Input) -> i64 {
    let newest = partitions(inputs, input).map(|it| it.newest.event).max();
    newest.map_or(i64::MIN, |time| time.saturating_sub(drift(inputs, input)))
}

/// A partition of `input` that has passed this event time waits for the others' backlogs.
pub fn ceiling(inputs: &[Input], input: &Input) -> i64 {
    let slowest = peers(inputs, input).filter_map(|peer| peer.progress.slowest()).min();
    slowest.map_or(i64::MAX, |time| time.saturating_add(drift(inputs, input)))
}

/// Whether the partitions of an input, at this event time, must wait until a quiet partition catches
/// up or becomes idle.
pub fn must_wait(
    (inputs, graph): (&[Input], &Graph),
    (input, time): (&Input, i64),
    memory_limit_bytes: u64,
) -> bool {
    let mut quiet = peers(inputs, input).filter_map(|peer| peer.progress.slowest_quiet());
    let is_live = input.progress.is_live(time);
    let bytes_max =
        if is_live { (memory_limit_bytes / LIVE_SHARE) as usize } else { STATE_BYTES_MIN };
    quiet.any(|quiet| time > quiet.saturating_add(drift(inputs, input)))
        && graph.state_bytes() > bytes_max
}

/// Updates all watermarks. An idle input follows its peers, so that it does not hold them back.
pub fn update(inputs: &mut [Input]) {
    for at in 0..inputs.len() {
        let all = partitions(inputs, &inputs[at]);
        let active = all.clone().filter(|it| it.is_open() && !it.is_idle).map(Partition::time);
        let time = active.min().or_else(|| all.clone().map(|it| it.newest.event).max());
        let followed = all.filter_map(|it| it.last_arrival).max().zip(time);
        let progress = &mut inputs[at].progress;
        if let Some(followed) = followed {
            progress.partitions.values_mut().for_each(|partition| partition.follow(followed));
        }
        progress.update();
    }
    for at in 0..inputs.len() {
        if !inputs[at].progress.is_idle() {
            continue;
        }
        let peers = || peers(inputs, &inputs[at]).map(|peer| &peer.progress);
        let active = peers().filter(|it| !it.is_idle()).map(|it| it.watermarks.event).min();
        let followed = active.or_else(|| peers().filter_map(|it| it.quiet_watermark()).min());
        let watermark = &mut inputs[at].progress.watermarks.event;
        *watermark = followed.map_or(*watermark, |followed| followed.max(*watermark));
    }
}

/// The partition that holds a watermark furthest behind its peers. While their backlog waits for it,
/// they cannot get far ahead.
pub fn stall(inputs: &[Input], is_waiting: impl Fn(usize) -> bool) -> Option<Stall> {
    let stalls = inputs.iter().enumerate().filter_map(|(at, input)| {
        let newest = partitions(inputs, input).map(Partition::latest_time).max()?;
        let holding = input.progress.partitions.values().filter(|it| it.holds_watermark());
        let slowest = holding.min_by_key(|it| it.time())?;
        let behind = newest.saturating_sub(slowest.time());
        let is_stalled = behind > drift(inputs, input) + if is_waiting(at) { 0 } else { STALL_MS };
        is_stalled.then_some((behind, input, slowest))
    });
    let (behind, input, partition) = stalls.max_by_key(|(behind, ..)| *behind)?;
    let upstream = partition.upstream.as_ref().filter(|it| it.complete_ms.is_some());
    Some(Stall {
        table: input.usage.table.name.clone(),
        partition: partition.name.clone(),
        behind_ms: (partition.time() > i64::MIN).then_some(behind as u64),
        upstream_query: upstream.map(|upstream| upstream.query.clone()),
    })
}
