//! Keeps partitions and joined tables aligned in time. All windows between the slowest and the
//! fastest are open at once, so reading ahead would need memory in proportion to the backlog.

use isthmus_query_protocol::{Position, Wanted};

use super::{Clock, Input};
use crate::plan::Program;

/// How far a partition may be ahead of the slowest.
const DRIFT_MS: i64 = 1_000;

/// A query with less state than this reads past a quiet partition.
const STATE_BYTES_MIN: usize = 1 << 20;

fn clock(input: &Input) -> Clock {
    if input.has_event_time() { Clock::Event } else { Clock::Arrival }
}

/// The inputs that `input` is aligned with, itself included.
fn peers<'a>(inputs: &'a [Input], input: &'a Input) -> impl Iterator<Item = &'a Input> {
    let all = input.usage.peers.iter().map(|peer| &inputs[*peer]);
    all.filter(|peer| clock(peer) == clock(input))
}

/// The partitions of the next read. Those that are ahead are paused.
pub fn wanted(program: &mut Program) -> Vec<Wanted> {
    let (inputs, mut wanted) = (&program.inputs, Vec::new());
    for (index, input) in inputs.iter().enumerate() {
        let clock = clock(input);
        let slowest = peers(inputs, input).filter_map(|peer| peer.progress.slowest(clock)).min();
        let limit = slowest.map_or(i64::MAX, |time| time.saturating_add(DRIFT_MS));
        for (id, partition) in &input.progress.partitions {
            let is_paused = partition.newest.of(clock) > limit
                || partition.allowance() == Some(0)
                || (partition.is_blocked && is_ahead_of_quiet(inputs, input, id));
            let position =
                Position { input: index, partition: id.clone(), offset: partition.position };
            wanted.push(Wanted { position, is_paused });
        }
    }
    for Wanted { position, is_paused } in &wanted {
        let progress = &mut program.inputs[position.input].progress;
        progress.partition(&position.partition).is_paused = *is_paused;
    }
    wanted
}

fn is_ahead_of_quiet(inputs: &[Input], input: &Input, id: &str) -> bool {
    let Some(time) = input.progress.replayed_time(id) else { return false };
    let mut quiet = peers(inputs, input).filter_map(|peer| peer.progress.slowest_quiet());
    quiet.any(|quiet| time > quiet.saturating_add(DRIFT_MS))
}

/// Whether a partition's next record must wait until a quiet partition catches up or becomes idle.
pub fn must_wait(program: &mut Program, input: usize, id: &str, arrival_ms: u64) -> bool {
    let inputs = &mut program.inputs;
    let is_blocked = is_ahead_of_quiet(inputs, &inputs[input], id)
        && program.graph.held().map(|it| it.operator.bytes()).sum::<usize>() > STATE_BYTES_MIN;
    inputs[input].progress.partition(id).is_blocked = is_blocked;
    if is_blocked {
        for peer in inputs[input].usage.peers.clone() {
            inputs[peer].progress.backdate_quiet(arrival_ms as i64);
        }
    }
    is_blocked
}

/// Updates all watermarks. An idle input follows its peers, so that it does not hold them back.
pub fn update(inputs: &mut [Input]) {
    inputs.iter_mut().for_each(|input| input.progress.update());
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
