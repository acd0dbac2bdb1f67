//! Runs a query: restores its state, then reads, computes and commits.

use std::time::{Duration, Instant};

use datafusion_common::{Result, exec_datafusion_err};
use isthmus_query_protocol::frame::{self, Record};
use isthmus_query_protocol::{
    Commit, Fetched, Opened, PART_BYTES_MAX, Position, Read, Restore, Restored, Section, Wanted,
};

use super::checkpoint::{self, Checkpoints, Restorer};
use super::{Requests, ask, limits};
use crate::input::{Decoded, Input, Watermarks};
use crate::output::Outbox;
use crate::plan::Program;
use crate::problem;

/// Without results, positions and state are committed this often.
const COMMIT_EVERY: Duration = Duration::from_secs(1);

/// A query without input reports its watermark and memory this often.
const REPORT_EVERY: Duration = Duration::from_secs(60);

/// How long a read waits for records, and so how late a window on processing time can close.
const WAIT_MS: u64 = 500;
const READ_BYTES: u64 = 1 << 20;

/// The most records that are decoded together, and the most rows that windows make of them.
const STEP_RECORDS: usize = 4_096;
const STEP_ROWS: usize = 65_536;

/// A partition is paused while it is this far ahead of one with a backlog. Otherwise the windows
/// between the two would all be open at once.
const DRIFT_MS: i64 = 1_000;

pub struct Run<'a> {
    broker: &'a mut dyn Requests,
    program: Program,
    /// A preview has no state.
    checkpoints: Option<Checkpoints>,
    outbox: Outbox,
    watermarks: Vec<Watermarks>,
    committed_at: Instant,
    has_changed: bool,
}

impl<'a> Run<'a> {
    pub fn open(
        broker: &'a mut dyn Requests,
        program: Program,
        is_preview: bool,
    ) -> Result<Run<'a>> {
        let (opened, _): (Opened, _) = ask(broker, "open", &frame::encode(&program.plan))?;
        let mut run = Run {
            broker,
            program,
            checkpoints: (!is_preview).then(Checkpoints::default),
            outbox: Outbox::default(),
            watermarks: Vec::new(),
            committed_at: Instant::now(),
            has_changed: true,
        };
        if opened.state_bytes > 0 {
            run.restore().map_err(|error| {
                exec_datafusion_err!("cannot restore the state: {}", problem::text(&error))
            })?;
        }
        for Position { input, partition, offset } in opened.positions {
            run.input(input)?.progress.partition(&partition).position = offset;
        }
        run.watermarks = run.program.inputs.iter().map(|it| it.progress.watermarks).collect();
        Ok(run)
    }

    fn input(&mut self, index: usize) -> Result<&mut Input> {
        let input = self.program.inputs.get_mut(index);
        input.ok_or_else(|| exec_datafusion_err!("the broker names an unknown input"))
    }

    fn restore(&mut self) -> Result<()> {
        let (mut restorer, mut cursor) = (Restorer::default(), None);
        loop {
            let (Restored { next }, part) =
                ask(self.broker, "restore", &frame::encode(&Restore { cursor }))?;
            restorer.read(&part, &mut self.program, &mut self.outbox)?;
            cursor = next;
            if cursor.is_none() {
                return restorer.finish();
            }
        }
    }

    /// Returns only when all inputs are bounded and have been read, or with an error.
    pub fn run(&mut self) -> Result<()> {
        self.send_rest(false)?;
        let mut wait_ms = 0;
        loop {
            let request = Read { partitions: self.wanted(), wait_ms, bytes_max: READ_BYTES };
            let (fetched, records) = ask(self.broker, "read", &frame::encode(&request))?;
            self.process(&fetched, &records)?;
            wait_ms = WAIT_MS;

            let progress = || self.program.inputs.iter().map(|input| &input.progress);
            if progress().all(|progress| progress.is_finished()) {
                return self.commit(true);
            }
            let has_backlog = progress().any(|progress| progress.slowest().is_some());
            let period = if self.has_changed { COMMIT_EVERY } else { REPORT_EVERY };
            let has_results = !self.outbox.chunks.is_empty();
            if (has_results && !has_backlog) || self.committed_at.elapsed() >= period {
                self.commit(false)?;
            }
        }
    }

    fn wanted(&mut self) -> Vec<Wanted> {
        let inputs = &mut self.program.inputs;
        let slowest = |input: &Input| input.progress.slowest().filter(|_| input.has_event_time());
        let slowest: Vec<Option<i64>> = inputs.iter().map(slowest).collect();
        let mut wanted = Vec::new();
        for (index, input) in inputs.iter_mut().enumerate() {
            let slowest = input.usage.peers.iter().filter_map(|peer| slowest[*peer]).min();
            let limit = slowest.map_or(i64::MAX, |time| time.saturating_add(DRIFT_MS));
            for (id, partition) in &mut input.progress.partitions {
                partition.is_paused =
                    partition.newest.event > limit || partition.allowance() == Some(0);
                let position =
                    Position { input: index, partition: id.clone(), offset: partition.position };
                wanted.push(Wanted { position, is_paused: partition.is_paused });
            }
        }
        wanted
    }

    fn process(&mut self, fetched: &Fetched, mut tail: &[u8]) -> Result<()> {
        let now = Instant::now();
        for (index, input) in self.program.inputs.iter_mut().enumerate() {
            let own: Vec<_> = fetched.partitions.iter().filter(|it| it.input == index).collect();
            let missed = input.progress.describe(&own, now);
            self.outbox.counts.missed += missed;
            self.has_changed |= missed > 0;
        }
        self.advance()?;

        let step = (STEP_ROWS / self.program.graph.expansion()).clamp(1, STEP_RECORDS);
        for partition in fetched.partitions.iter().filter(|partition| partition.count > 0) {
            let records = (0..partition.count).map(|_| Record::read(&mut tail));
            let records = records.collect::<Result<Vec<_>, _>>();
            let mut records = records.map_err(|error| exec_datafusion_err!("{error}"))?;
            let progress = &mut self.input(partition.input)?.progress;
            let allowance = progress.partition(&partition.id).allowance();
            records.truncate(allowance.map_or(usize::MAX, |count| count as usize));
            for records in records.chunks(step) {
                let input = &mut self.program.inputs[partition.input];
                for (rows, watermarks) in input.read(&partition.id, records, &mut self.outbox)? {
                    self.watermarks[partition.input] = watermarks;
                    self.pass(Some((partition.input, &rows)))?;
                }
                self.has_changed = true;
                self.advance()?;
                if self.outbox.is_half_full() {
                    self.commit(false)?;
                }
            }
        }
        self.program.inputs.iter_mut().for_each(|input| input.progress.catch_up(fetched.now_ms));
        self.advance()
    }

    /// Passes on the watermarks that have moved without a record.
    fn advance(&mut self) -> Result<()> {
        let inputs = &mut self.program.inputs;
        inputs.iter_mut().for_each(|input| input.progress.update());
        // An idle input follows those that it is joined with, so that it does not hold them back.
        let is_active = |input: &Input| input.has_event_time() && !input.progress.is_idle();
        let active = inputs.iter().map(|it| is_active(it).then_some(it.progress.watermarks.event));
        let active: Vec<Option<i64>> = active.collect();
        for input in inputs.iter_mut().filter(|input| input.progress.is_idle()) {
            let least = input.usage.peers.iter().filter_map(|peer| active[*peer]).min();
            let watermark = &mut input.progress.watermarks.event;
            *watermark = least.map_or(*watermark, |least| least.max(*watermark));
        }
        let watermarks: Vec<_> = inputs.iter().map(|input| input.progress.watermarks).collect();
        if watermarks == self.watermarks {
            return Ok(());
        }
        self.watermarks = watermarks;
        self.pass(None)
    }

    fn pass(&mut self, arrived: Option<(usize, &Decoded)>) -> Result<()> {
        // A journal without room records nothing.
        let mut unused = Checkpoints::default();
        let journal = self.checkpoints.as_mut().unwrap_or(&mut unused);
        self.program.graph.run(arrived, &self.watermarks, journal, &mut self.outbox)
    }

    fn commit(&mut self, is_finished: bool) -> Result<()> {
        let (fitting, mut part) = (self.outbox.fitting(), Vec::new());
        let mut replaces_state = false;
        if let Some(checkpoints) = &mut self.checkpoints {
            let unsent = self.outbox.chunks.iter().skip(fitting);
            let sink = &mut |bytes: &[u8]| stage(self.broker, &mut part, bytes);
            replaces_state = checkpoints.write(&mut self.program, unsent, sink)?;
        }
        self.send(fitting, &part, replaces_state, is_finished)?;
        self.send_rest(is_finished)?;
        (self.committed_at, self.has_changed) = (Instant::now(), false);
        Ok(())
    }

    /// Commits the results that are in the state because they did not fit into their own commit.
    fn send_rest(&mut self, is_finished: bool) -> Result<()> {
        while !self.outbox.chunks.is_empty() {
            let (fitting, mut part) = (self.outbox.fitting(), Vec::new());
            if self.checkpoints.is_some() {
                checkpoint::write_sent(fitting, &mut |bytes| stage(self.broker, &mut part, bytes))?;
            }
            self.send(fitting, &part, false, is_finished)?;
        }
        Ok(())
    }

    fn send(
        &mut self,
        chunks: usize,
        state: &[u8],
        replaces_state: bool,
        is_last: bool,
    ) -> Result<()> {
        let chunks: Vec<_> = self.outbox.chunks.drain(..chunks).collect();
        let mut counts = std::mem::take(&mut self.outbox.counts);
        let results = chunks.iter().filter(|chunk| chunk.output.is_some());
        counts.written = results.map(|chunk| chunk.records as u64).sum();
        let inputs = &self.program.inputs;
        let positions = inputs.iter().enumerate().flat_map(|(input, it)| {
            let partitions = it.progress.partitions.iter();
            partitions.map(move |(id, it)| Position {
                input,
                partition: id.clone(),
                offset: it.position,
            })
        });
        let timed = inputs.iter().filter(|input| input.has_event_time());
        let watermark = timed.map(|input| input.progress.watermarks.event).min();
        let mut request = frame::encode(&Commit {
            positions: positions.collect(),
            sections: chunks
                .iter()
                .map(|it| Section { output: it.output, bytes: it.bytes.len() })
                .collect(),
            replaces_state,
            counts,
            watermark_ms: watermark.filter(|time| ![i64::MIN, i64::MAX].contains(time)),
            memory_bytes: limits::memory_bytes(),
            is_finished: is_last && self.outbox.chunks.is_empty(),
        });
        chunks.into_iter().for_each(|chunk| request.extend_from_slice(&chunk.bytes));
        request.extend_from_slice(state);
        self.broker.call("commit", &request).map(drop)
    }
}

/// Adds `bytes` of the state to `part`, and sends each part that is full.
fn stage(broker: &mut dyn Requests, part: &mut Vec<u8>, mut bytes: &[u8]) -> Result<()> {
    while let Some((filling, rest)) = bytes.split_at_checked(PART_BYTES_MAX - part.len()) {
        broker.call("stage", &[&frame::encode(&()), &part[..], filling].concat())?;
        part.clear();
        bytes = rest;
    }
    part.extend_from_slice(bytes);
    Ok(())
}
