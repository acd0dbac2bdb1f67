//! Merges the fetched messages of all partitions by their arrival time, so that the results of a
//! backlog have the order that they would have had live.
//!
//! A query that reads these results relies on more: each commit ends between two arrival times.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Range;

use datafusion_common::{Result, exec_datafusion_err, exec_err};
use isthmus_query_protocol::{Endpoint, Fetched, Plan, Position, Wanted};

use super::messages::{Batch, Messages};
use super::{Input, alignment};
use crate::plan::Program;

/// The most records that are decoded together, their bytes, and the most rows that windows make of them.
const STEP_RECORDS: usize = 4_096;
const STEP_BYTES: usize = 1 << 20;
const STEP_ROWS: usize = 65_536;

/// Reads get smaller, down to the minimum, as the fetched messages approach the last size.
const READ_BYTES_MIN: usize = 64 << 10;
const READ_BYTES_MAX: usize = 1 << 20;
const FETCHED_BYTES: usize = 4 << 20;

/// A sparse partition advances to the earliest of so many messages, because one may have a fast clock.
const LOOK_AHEAD: usize = 4;

/// The fetched messages of a partition.
struct Part {
    input: usize,
    id: String,
    messages: Messages,
    /// The position whose event time was looked up.
    peeked: Option<u64>,
}

/// Inputs whose results can meet. Others do not wait for each other.
struct Group {
    inputs: BTreeSet<usize>,
    /// It waits for a quiet partition.
    is_blocked: bool,
}

/// The next messages to process.
#[derive(Default)]
pub struct Step {
    /// Consecutive messages of a part, in the order of their arrival.
    runs: Vec<(usize, Range<usize>)>,
    /// It has more of an upstream query's commit, which the last step began.
    pub continues_commit: bool,
    /// Its group and arrival time, if it may end within such a commit.
    open: Option<(usize, u64)>,
}

/// The records of a step for one input, with their partitions' new positions and last arrivals.
pub struct Piece<'a> {
    pub input: usize,
    pub batch: Batch<'a>,
    pub ends: Vec<(&'a str, u64, u64)>,
}

pub struct Merge {
    parts: Vec<Part>,
    groups: Vec<Group>,
    /// The group that had the last step.
    turn: usize,
    open: Option<(usize, u64)>,
    step_records: usize,
    memory_limit_bytes: u64,
}

/// Whether one table of another query can read the results of both.
fn is_shared(one: Option<&Endpoint>, other: Option<&Endpoint>) -> bool {
    match one.zip(other) {
        Some((Endpoint::Topic { .. }, Endpoint::Topic { .. })) => true,
        Some((Endpoint::Exchange { name, .. }, Endpoint::Exchange { name: other, .. })) => {
            name == other
        }
        _ => one == other,
    }
}

fn groups(plan: &Plan, inputs: &[Input]) -> Vec<Group> {
    let by_target = plan.outputs.iter().map(|one| {
        let all =
            plan.outputs.iter().filter(|it| is_shared(it.target.as_ref(), one.target.as_ref()));
        all.flat_map(|output| output.inputs.iter().flatten().copied()).collect()
    });
    let by_state = inputs.iter().zip(0..).map(|(input, at)| &input.usage.peers | &[at].into());
    let mut groups = Vec::<Group>::new();
    for mut inputs in by_state.chain(by_target).filter(|it: &BTreeSet<usize>| !it.is_empty()) {
        let joined: Vec<_> = groups.extract_if(.., |it| !it.inputs.is_disjoint(&inputs)).collect();
        inputs.extend(joined.into_iter().flat_map(|group| group.inputs));
        groups.push(Group { inputs, is_blocked: false });
    }
    groups
}

impl Step {
    /// Whether it begins an upstream query's commit without finishing it.
    pub fn begins_commit(&self) -> bool {
        self.open.is_some() && !self.continues_commit
    }
}

impl Merge {
    pub fn new(program: &Program, memory_limit_bytes: Option<u64>) -> Merge {
        Merge {
            parts: Vec::new(),
            groups: groups(&program.plan, &program.inputs),
            turn: 0,
            open: None,
            step_records: (STEP_ROWS / program.graph.expansion()).clamp(1, STEP_RECORDS),
            memory_limit_bytes: memory_limit_bytes.unwrap_or(u64::MAX),
        }
    }

    /// Whether an upstream query's commit may be processed only in part.
    pub fn is_within_commit(&self) -> bool {
        self.open.is_some()
    }

    pub fn is_blocked(&self, input: usize) -> bool {
        self.groups.iter().any(|group| group.is_blocked && group.inputs.contains(&input))
    }

    /// Whether there will be a step without waiting.
    pub fn has_backlog(&self, inputs: &[Input]) -> bool {
        let free = self.groups.iter().filter(|it| !it.is_blocked).flat_map(|it| &it.inputs);
        free.into_iter().any(|input| inputs[*input].progress.slowest().is_some())
    }

    fn fetched(&self) -> BTreeSet<(usize, &str)> {
        self.parts.iter().map(|part| (part.input, part.id.as_str())).collect()
    }

    /// The partitions and the size of the next read.
    pub fn wanted(&mut self, inputs: &[Input]) -> (Vec<Wanted>, u64) {
        // Fetching a small rest again is cheaper than a read of its own for each partition.
        let blocked = BTreeSet::from_iter((0..inputs.len()).filter(|at| self.is_blocked(*at)));
        self.parts.retain(|Part { input, id, messages, .. }| {
            let continues = inputs[*input].progress.partitions[id].continues_at(messages.end());
            !(messages.is_low() && continues) || blocked.contains(input)
        });
        let (fetched, mut wanted) = (self.fetched(), Vec::new());
        for (input, it) in inputs.iter().enumerate() {
            for (id, partition) in &it.progress.partitions {
                let is_paused = fetched.contains(&(input, id)) || partition.allowance() == Some(0);
                let position =
                    Position { input, partition: id.clone(), offset: partition.position };
                wanted.push(Wanted { position, is_paused });
            }
        }
        let room =
            FETCHED_BYTES.saturating_sub(self.parts.iter().map(|it| it.messages.size()).sum());
        (wanted, room.clamp(READ_BYTES_MIN, READ_BYTES_MAX) as u64)
    }

    /// Takes the answer to a read, after the inputs have taken its description.
    pub fn add(&mut self, program: &mut Program, fetched: Fetched, mut tail: &[u8]) -> Result<()> {
        let inputs = &mut program.inputs;
        // A partition may be gone, or retention may have passed its messages.
        self.parts.retain(|Part { input, id, messages, .. }| {
            let partition = inputs[*input].progress.partitions.get(id);
            partition.is_some_and(|partition| partition.position == messages.position())
        });
        for partition in fetched.partitions.into_iter().filter(|partition| partition.count > 0) {
            let (input, id) = (partition.input, partition.id.clone());
            let Some(table) = inputs.get_mut(input) else {
                return exec_err!("the broker names an unknown input");
            };
            let allowance = table.progress.partition(&id).allowance();
            let messages = Messages::read(partition, &mut tail, allowance);
            let messages = messages.map_err(|error| exec_datafusion_err!("{error}"))?;
            self.parts.push(Part { input, id, messages, peeked: None });
        }
        self.parts.retain(|part| !part.messages.rest().is_empty());
        Ok(())
    }

    /// The next step. Groups take turns, except within an upstream query's commit.
    pub fn next(&mut self, program: &mut Program) -> Result<Option<Step>> {
        if let Some((group, arrival_ms)) = self.open {
            match self.step(program, group, Some(arrival_ms))? {
                Some(step) if step.runs.is_empty() => self.open = None,
                other => return Ok(other),
            }
        }
        for _ in 0..self.groups.len() {
            self.turn = (self.turn + 1) % self.groups.len();
            let step = self.step(program, self.turn, None)?;
            if step.as_ref().is_some_and(|step| !step.runs.is_empty()) {
                return Ok(step);
            }
        }
        Ok(None)
    }

    /// A step of a group, if given `only` with that arrival time. `None` if it needs a read first.
    fn step(
        &mut self,
        Program { inputs, graph, .. }: &mut Program,
        group: usize,
        only: Option<u64>,
    ) -> Result<Option<Step>> {
        let (members, mut ready) = (self.groups[group].inputs.clone(), Vec::new());
        self.groups[group].is_blocked = false;
        members.iter().try_for_each(|input| self.look_ahead(inputs, *input))?;
        for &input in &members {
            let ceiling = alignment::ceiling(inputs, &inputs[input]);
            let partitions = &inputs[input].progress.partitions;
            let own = (0..self.parts.len()).filter(|at| self.parts[*at].input == input);
            let before = ready.len();
            ready.extend(own.filter(|at| partitions[&self.parts[*at].id].newest.event <= ceiling));
            let due = partitions.values().filter(|it| it.has_readable_backlog());
            if due.filter(|it| it.newest.event <= ceiling).count() > ready.len() - before {
                return Ok(None);
            }
        }
        let mut step = self.merge(inputs, group, &ready, only);
        let mut times = BTreeMap::new();
        for Part { input, id, .. } in self.parts_of(&step).into_keys().map(|at| &self.parts[at]) {
            let time = times.entry(*input).or_insert(i64::MIN);
            *time = inputs[*input].progress.partitions[id].newest.event.max(*time);
        }
        let limit = self.memory_limit_bytes;
        let waiting = times.into_iter().find(|(input, time)| {
            alignment::must_wait((inputs, graph), (&inputs[*input], *time), limit)
        });
        if let Some((input, _)) = waiting {
            let arrival_ms = self.first_arrival_ms(&step);
            for peer in inputs[input].usage.peers.clone() {
                inputs[peer].progress.backdate_quiet(arrival_ms as i64);
            }
            (self.groups[group].is_blocked, step) = (true, Step::default());
        }
        Ok(Some(step))
    }

    /// Lets sparse partitions advance to their next message, so that they do not hold the others back.
    fn look_ahead(&mut self, inputs: &mut [Input], input: usize) -> Result<()> {
        let floor = alignment::floor(inputs, &inputs[input]);
        for Part { id, messages, peeked, .. } in
            self.parts.iter_mut().filter(|it| it.input == input)
        {
            let (rest, partition) = (messages.rest(), inputs[input].progress.partition(id));
            partition.newest.arrival = partition.newest.arrival.max(rest[0].arrival_ms as i64);
            let position = Some(messages.position());
            if partition.time() >= floor || std::mem::replace(peeked, position) == position {
                continue;
            }
            // The next results of one query say nothing about those of another.
            if partition.has_several_writers() {
                continue;
            }
            let mut count = rest.len().min(LOOK_AHEAD);
            if partition.upstream.is_some() {
                count = rest.iter().take_while(|it| it.arrival_ms == rest[0].arrival_ms).count();
                if count == rest.len() && partition.continues_at(messages.end()) {
                    continue;
                }
            }
            let mut batch = Batch::default();
            messages.copy_to(messages.next..messages.next + count, &mut batch);
            let time = inputs[input].earliest_time(&batch)?;
            let partition = inputs[input].progress.partition(id);
            partition.reached = partition.reached.max(time);
        }
        Ok(())
    }

    /// Merges the `ready` parts of a group, until the step is full or one of them needs a read.
    fn merge(&self, inputs: &[Input], group: usize, ready: &[usize], only: Option<u64>) -> Step {
        let partition = |part: &Part| &inputs[part.input].progress.partitions[&part.id];
        let head = |at: &usize| {
            let messages = &self.parts[*at].messages;
            Reverse((messages.rest()[0].arrival_ms, *at, messages.next))
        };
        let mut heads: BinaryHeap<_> = ready.iter().map(head).collect();
        let mut step = Step { continues_commit: only.is_some(), ..Step::default() };
        let (mut records, mut bytes, mut time) = (0, 0, only);
        // The runs before the last arrival time, and whether that time may have more messages.
        let (mut earlier, mut is_cut) = (0, false);
        while let Some(mut first) = heads.peek_mut() {
            let Reverse((arrival_ms, at, start)) = *first;
            if time != Some(arrival_ms) {
                if only.is_some() {
                    break;
                }
                (time, earlier) = (Some(arrival_ms), step.runs.len());
            }
            is_cut = records >= self.step_records || bytes >= STEP_BYTES;
            if is_cut {
                break;
            }
            let (part, mut end) = (&self.parts[at], start);
            while let Some(message) = part.messages.get(end)
                && message.arrival_ms == arrival_ms
                && records < self.step_records
                && bytes < STEP_BYTES
            {
                (records, bytes) = (records + message.records, bytes + message.bytes.len());
                end += 1;
            }
            step.runs.push((at, start..end));
            match part.messages.get(end) {
                Some(next) => *first = Reverse((next.arrival_ms, at, end)),
                None if partition(part).continues_at(part.messages.end()) => {
                    is_cut = true;
                    break;
                }
                None => drop(PeekMut::pop(first)),
            }
        }
        let own = self.parts.iter().enumerate();
        let mut own = own.filter(|(_, part)| self.groups[group].inputs.contains(&part.input));
        if !own.clone().any(|(_, part)| partition(part).upstream.is_some()) {
            return step;
        }
        if is_cut && earlier > 0 {
            step.runs.truncate(earlier);
        } else if is_cut
            || own.any(|(at, part)| {
                !ready.contains(&at) && Some(part.messages.rest()[0].arrival_ms) == time
            })
        {
            step.open = time.map(|time| (group, time));
        }
        step
    }

    /// The earliest arrival time in a step.
    pub fn first_arrival_ms(&self, step: &Step) -> u64 {
        self.parts[step.runs[0].0].messages.rest()[0].arrival_ms
    }

    /// The messages of each part in a step.
    fn parts_of(&self, step: &Step) -> BTreeMap<usize, Range<usize>> {
        let mut ends = vec![0; self.parts.len()];
        step.runs.iter().for_each(|(at, run)| ends[*at] = run.end);
        let used = ends.into_iter().enumerate().filter(|(_, end)| *end > 0);
        used.map(|(at, end)| (at, self.parts[at].messages.next..end)).collect()
    }

    /// The records of a step. Watermarks belong to partitions, so an input with event time gets a
    /// piece for each.
    pub fn pieces<'a>(&'a self, step: &Step, inputs: &[Input]) -> Vec<Piece<'a>> {
        let (mut pieces, mut merged) = (Vec::new(), BTreeMap::new());
        for (at, range) in self.parts_of(step) {
            let Part { input, id, messages, .. } = &self.parts[at];
            let arrival_ms = messages.rest()[range.len() - 1].arrival_ms;
            let end = (id.as_str(), messages.position() + range.len() as u64, arrival_ms);
            let mut piece = Piece { input: *input, batch: Batch::default(), ends: Vec::new() };
            if inputs[*input].has_event_time() {
                messages.copy_to(range, &mut piece.batch);
                piece.ends.push(end);
                pieces.push(piece);
            } else {
                merged.entry(*input).or_insert(piece).ends.push(end);
            }
        }
        for (at, run) in &step.runs {
            let Part { input, messages, .. } = &self.parts[*at];
            if let Some(piece) = merged.get_mut(input) {
                messages.copy_to(run.clone(), &mut piece.batch);
            }
        }
        // A sparse partition holds the watermark back until it is read.
        pieces.sort_by_key(|piece| piece.batch.records.len());
        pieces.extend(merged.into_values());
        pieces
    }

    /// Drops the messages of a step that was processed.
    pub fn finish(&mut self, step: &Step) {
        step.runs.iter().for_each(|(at, run)| self.parts[*at].messages.next = run.end);
        self.parts.retain(|part| !part.messages.rest().is_empty());
        self.open = step.open;
    }
}
